"""Checks consumer groups of KIP-848, share groups and the newest API versions, with Kafka 4.4.0 as the oracle.

    kafka4 [--full] [NAME...]     the checks whose names contain a NAME; without one, all of this size

The names begin with:
    consumer. offsets. migration. share. queue. settings. versions. acls. admin.
                 request sequences whose whole responses must be those recorded from Kafka (kafka4/replay.py)
    batches.     damaged record batches get the verdicts of a live Kafka broker (kafka4/batches)
    clients.     scenarios for the Java client, librdkafka and franz-go (kafka4/scenarios.py)
    differential.  seeded sequences of transactions and offset commits get Kafka's responses (tests/run kafka4-differential)
    durability.  kill -9 under load, standalone and on three brokers (kafka4/durability.py)
    features.    both kinds of groups are off until the last broker of Kafka 3.2.0 is replaced (kafka4/feature_gate.py)
    stored.      Kafka loads Thalweg's records, and Thalweg loads Kafka's (kafka4/stored_groups.py)

Data and logs are kept after a failure. Requires the clients from tests/system/install-clients.
Environment: THALWEG_SERVER (default: the release build), TMPDIR, THALWEG_DEADLINE_S (60: how long a wait may take).
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError
from system.kafka4 import replay
from system.kafka4.suite import Suite


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("--full", action="store_true", help="also run against a Kafka broker and on three brokers, and kill more often")
    option("--record", action="store_true", help="run the sequences against Kafka, and store its responses in kafka4/recorded")
    option("--list", action="store_true", help="print the names of the checks")
    option("--show", action="store_true", help="print the whole transcripts of the sequences")
    option("names", nargs="*", metavar="NAME")
    return parser.parse_args()


def run_sequences(options: argparse.Namespace, home: Path, kind: str) -> dict[str, bool]:
    actual = replay.run(home, kind, replay.sequences(options.names))
    if options.show:
        print("\n".join(line for name, lines in actual.items() for line in (f"== {name}", *lines)))
    if options.record:
        replay.record(actual, [each.name for each in replay.sequences()])
    failed = replay.compare(replay.recorded(), actual, kind)
    if actual:
        print(f"{len(actual) - len(failed)} of {len(actual)} sequences on {kind} have the recorded responses", flush=True)
    return {f"{name}.{kind}": name not in failed for name in actual}


def main() -> int:
    options = arguments()
    suite = Suite(options.full, options.names)
    names = [each.name for each in replay.sequences(options.names)] + ([] if options.record else suite.names())
    if options.list or not names:
        print("\n".join(names) or f"no check has {' or '.join(options.names)} in its name; see --list, also with --full")
        return 0 if names else 2
    home, results = Path(tempfile.mkdtemp(prefix="kafka4-")), dict[str, bool]()
    for kind in ("kafka",) if options.record else ("kafka", "thalweg") if options.full else ("thalweg",):
        results |= run_sequences(options, home, kind)
    if not options.record:
        results |= suite.run(home)
    failures = sum(not passed for passed in results.values())
    print(f"{len(results) - failures} passed, {failures} failed" + f"; data and logs are in {home}" * bool(failures))
    if not failures:
        shutil.rmtree(home)
    return 1 if failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HarnessError as error:
        sys.exit(f"kafka4: {error}")
