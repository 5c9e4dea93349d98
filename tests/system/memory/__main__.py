"""Holds the memory table of docs/troubleshooting.md against a broker at each limit.

    memory [--only NAME]

Each check has its own broker on loopback, and asks more of it than a limit allows. The peak of its resident memory may grow by
the sum of the rows that apply. Environment: THALWEG_SERVER, THALWEG_LOADGEN, TMPDIR.
"""

import argparse
import contextlib
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError
from system.memory import background, clients, records  # noqa: F401 (they register their checks)
from system.memory.manual import TABLE
from system.memory.trial import CHECKS, Check, Skipped, Trial

UNMEASURED = {
    # Too small to show in resident memory; engine/tests/it/index_memory.rs counts their allocations.
    "indexes",
    # The kernel's memory.
    "dirty page cache of `os` and `memory`",
    # It would take a hundred thousand uploads to show.
    "the list of remote segments",
}


def passes(check: Check) -> bool:
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as cleanup:
        trial = Trial(Path(home), cleanup)
        try:
            trial.expect_within(check(trial, *(TABLE[use] for use in CHECKS[check])))
            print(f"ok   {check.__name__}: {', then '.join(trial.outcomes)} ({time.monotonic() - began:.0f} s)", flush=True)
        except Skipped as reason:
            print(f"skipped {check.__name__}: {reason}", flush=True)
        except (HarnessError, OSError, wire.Closed) as error:
            log = trial.server.log.read_text(encoding="utf-8") if trial.server.log.exists() else ""
            print(f"FAIL {check.__name__}: {error}\n{log[-1000:]}", flush=True)
            return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", metavar="NAME", help="the checks whose name contains this")
    only = parser.parse_args().only
    if not (chosen := [check for check in CHECKS if only in check.__name__]):
        parser.error(f"no check's name contains {only}")
    if unmatched := UNMEASURED.union(*CHECKS.values()) ^ set(TABLE):
        print(f"FAIL these rows are only in the manual, or only in this test: {sorted(unmatched)}")
        return 1
    with ThreadPoolExecutor(2) as pool:
        return 0 if all(list(pool.map(passes, chosen))) else 1


if __name__ == "__main__":
    sys.exit(main())
