"""Sends the same seeded sequences of requests to Thalweg and to Kafka 4.4.0, and compares the responses.

    kafka4-differential --seeds 2000 --responses FILE    asks Kafka only for the seeds that FILE lacks, and stores them there
    kafka4-differential --first-seed 137 --seeds 1       replays one seed
    kafka4-differential --record                         records the sample that tests/run kafka4 checks

The sequences have producers of both transaction versions, out-of-order and repeated batches, timeouts, offset commits, and
deletions of topics, groups and offsets. Stored responses are void once the sequences change (kafka4/differential).
Data and logs are kept after a failure. Environment: as for tests/run kafka4.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError
from system.kafka4.differential.comparison import SAMPLE, SAMPLE_SEEDS, Comparison, ask_kafka, load, run, store


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("--seeds", type=int, default=200, metavar="N", help="how many sequences to run (200)")
    option("--first-seed", type=int, default=0, metavar="N", help="the seed of the first one (0)")
    option("--responses", type=Path, metavar="FILE", help="where Kafka's responses are stored between runs")
    option("--record", action="store_true", help="ask Kafka for the sample's seeds again")
    options = parser.parse_args()
    if options.seeds < 1:
        parser.error("--seeds must be at least 1")
    return options


def main() -> int:
    options = arguments()
    seeds = SAMPLE_SEEDS if options.record else range(options.first_seed, options.first_seed + options.seeds)
    path = SAMPLE if options.record else options.responses
    expected = load(path) if path and path.exists() and not options.record else {}
    home = Path(tempfile.mkdtemp(prefix="differential-"))
    if missing := [seed for seed in seeds if seed not in expected]:
        expected |= ask_kafka(home, missing)
        if path:
            store(path, expected)
    comparison = Comparison(expected, run(home, "thalweg", seeds))
    for seed, transcript in comparison.failures.items():
        print(f"FAIL seed {seed}\n{transcript}")
    print(f"{comparison.coverage()}\n{comparison.summary()}" + f"; data and logs are in {home}" * bool(comparison.failures))
    if not comparison.failures:
        shutil.rmtree(home)
    return 1 if comparison.failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HarnessError as error:
        sys.exit(f"kafka4-differential: {error}")
