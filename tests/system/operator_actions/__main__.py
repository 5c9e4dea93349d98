"""Handles the files of a stopped broker as operators do, at random, and checks what the next start makes of them.

    operator-actions [--mode standalone|zookeeper|kraft] [--rounds N] [--kafka-rounds N] [--first-seed N] [--keep]
    operator-actions --seed N [--kafka] [--mode ...]     replays one round, and keeps its files

A round starts a broker with two log directories, and writes records of each durability, committed offsets and topics. It stops
the broker (cleanly or with SIGKILL), copies its files, writes more and stops it again. Then come one or two actions
(operator_actions/actions.py). In a Kafka round, real Kafka first runs on the directories and takes records. The next start must
meet four requirements:

    1. No batch that was on disk before the start is gone.
    2. The broker serves every acknowledged record that the remaining files hold, or refuses and logs the cause.
    3. After a refusal or a start with something missing, undoing the actions brings everything back.
    4. No offset is given to two acknowledged records without a warning.

Requirement 2 has one exemption: under KRaft, a log whose topic id was removed becomes a stray, as in Kafka, and a warning must
say so. Records that only an overwritten journal file had are exempt from all four
(docs/internals/format.md, "Undetected changes").
So are records that a killed Kafka had written beyond its recovery point, if an action has removed them.

`thalweg verify` must find no damage in files that no action has touched. A seed repeats the choices, but not the timing.
Requires tests/system/install-clients kafka 3.2.0, or 4.4.0 for kraft.
Environment: THALWEG_SERVER, THALWEG, THALWEG_FIRST_SEED, TMPDIR.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError
from system.operator_actions.installation import MODES
from system.operator_actions.trial import Trial


def run(mode: str, seed: int, with_kafka: bool, keep: bool) -> bool:
    home = Path(tempfile.mkdtemp(prefix=f"thalweg-operator-{seed}."))
    trial = Trial(home, mode, seed, with_kafka)
    try:
        trial.run()
    except (HarnessError, OSError) as error:
        print(f"FAIL seed {seed}: {'; '.join(trial.story)}\n    {error}\n    files and logs: {home}")
        print(f"    replay: tests/run operator-actions --mode {mode} --seed {seed}{' --kafka' * with_kafka}", flush=True)
        return False
    finally:
        trial.discard()
    print(f"ok   seed {seed}: {'; '.join(trial.story)}" + f" ({home})" * keep, flush=True)
    if not keep:
        shutil.rmtree(home)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mode", choices=MODES, default="standalone")
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--kafka-rounds", type=int, default=1)
    parser.add_argument("--first-seed", type=int, default=int(os.environ.get("THALWEG_FIRST_SEED", "0")))
    parser.add_argument("--seed", type=int)
    parser.add_argument("--kafka", action="store_true", help="with --seed: it is a Kafka round")
    parser.add_argument("--keep", action="store_true", help="keep the files of rounds that pass")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if options.seed is not None:
        return 0 if run(options.mode, options.seed, options.kafka, keep=True) else 1
    kinds = [False] * options.rounds + [True] * options.kafka_rounds
    passed = [run(options.mode, seed, with_kafka, options.keep) for seed, with_kafka in enumerate(kinds, options.first_seed)]
    print(f"{options.mode}: {sum(passed)} of {len(passed)} rounds passed, from seed {options.first_seed}")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
