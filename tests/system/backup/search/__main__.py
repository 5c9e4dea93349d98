"""Runs random admin operations, backups, restores and kills against a real broker, and checks the promises of docs/backup.md.

    backup-search [--seeds N] [--seed FIRST] [--steps N] [--canary NAME]

- After `backup` exits with 0, `verify` and `restore` accept the result, and a broker serves from it what the original served.
- An update removes no record that only the backup has, unless it was deleted, expired or compacted.
- An update is refused only after the restore of another backup, and then changes nothing.
- An interrupted backup leaves the previous one. An interrupted restore can be completed, and `--cancel` brings back the old data.
- A damaged backup is refused by `verify` if `restore` refuses it, and otherwise restores the same records.

A seed repeats the operations, but not the moment at which a kill strikes. With a canary, the search must find a violation.
Environment: THALWEG_SERVER, THALWEG, THALWEG_FIRST_SEED, TMPDIR.
"""

import argparse
import os
import random
import shutil
import sys
import tempfile
from pathlib import Path

from system.backup.search.model import Violation
from system.backup.search.trial import CANARIES, Trial
from system.harness.broker import HarnessError


def failure_of(seed: int, steps: int, canary: str | None) -> Exception | None:
    """Runs one seed. The files of a failure are kept, unless a canary was meant to cause it."""
    home = Path(tempfile.mkdtemp(prefix="thalweg-backup-search."))
    trial = Trial(seed, home, canary)
    failure: Exception | None = None
    try:
        trial.run(steps)
    except (Violation, HarnessError) as error:
        failure = error
    finally:
        trial.close()
    if failure is None or (canary and isinstance(failure, Violation)):
        shutil.rmtree(home)
    else:
        print("\n".join(trial.history), f"files and logs are in {home}", sep="\n")
    return failure


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds to run")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("THALWEG_FIRST_SEED") or random.randrange(1 << 30)))
    parser.add_argument("--steps", type=int, default=40, help="operations per seed")
    parser.add_argument("--canary", choices=CANARIES, help="; ".join(f"{name}: {effect}" for name, effect in CANARIES.items()))
    options = parser.parse_args()
    for seed in range(options.seed, options.seed + options.seeds):
        print(f"seed {seed}", flush=True)
        failure = failure_of(seed, options.steps, options.canary)
        if options.canary and isinstance(failure, Violation):
            print(f"ok  the search detects the canary {options.canary}: {failure}")
            return 0
        if failure:
            replay = f"tests/run backup-search --seed {seed} --steps {options.steps}"
            print(f"FAILED: {failure}\nreplay with: {replay}", file=sys.stderr)
            return 1
    if options.canary:
        print(f"FAILED: no seed detects the canary {options.canary}", file=sys.stderr)
        return 1
    print(f"ok  {options.seeds} seeds of {options.steps} steps")
    return 0


if __name__ == "__main__":
    sys.exit(main())
