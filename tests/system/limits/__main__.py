"""Tests a broker's limits: before authentication, and with the longest names and lists of every API.

    limits [--only NAME] [--keep]

The brokers listen on loopback. Each is limited to 512 MiB of memory and two minutes of CPU time, which a single request with
quadratic running time exceeds. Requires prlimit. Environment: THALWEG_SERVER, TMPDIR.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError
from system.limits import largest, login, repeated
from system.limits.client import Broker, cpu_seconds

Checks = Sequence[Callable[[Broker], None]]


def run_all(home: Path, groups: Sequence[Checks]) -> bool:
    """Whether every group passes on a broker of its own. They run at once: one waits for its disk while another computes."""
    brokers = [Broker(Path(tempfile.mkdtemp(dir=home))) for _ in groups]
    with ThreadPoolExecutor(len(groups)) as threads:
        try:
            for broker in brokers:
                broker.start()
            passed = list(threads.map(run, brokers, groups))
        except HarnessError as error:
            print(f"FAIL start: {error}")
            return False
        finally:
            for broker in brokers:
                broker.server.discard()
    return all(passed)


def run(broker: Broker, checks: Checks) -> bool:
    name = "prepare"
    try:
        largest.prepare(broker)
        for check in checks:
            name, began = title(check), time.monotonic()
            check(broker)
            used = f"{cpu_seconds(broker.server):.1f} s of CPU and at most {broker.peak_mib()} MiB"
            print(f"ok   {name}: {time.monotonic() - began:.1f} s; so far {used}", flush=True)
        name = "stop"
        broker.server.stop()
    except (HarnessError, OSError, wire.Closed) as error:
        print(f"FAIL {name}: {error}; the broker's log: {broker.server.log}")
        return False
    return True


def title(check: Callable[[Broker], None]) -> str:
    return check.__name__.replace("_", "-")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", metavar="NAME", help="checks whose name contains NAME")
    parser.add_argument("--keep", action="store_true", help="keep the brokers' logs and data")
    options = parser.parse_args()
    everything = (login.CHECKS + largest.TABLES + repeated.CHECKS, largest.REQUESTS, largest.SIZES)
    groups = [[check for check in group if options.only in title(check)] for group in everything]
    if not any(groups):
        parser.error(f"no check matches {options.only}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    home = Path(tempfile.mkdtemp(prefix="thalweg-limits."))
    if not run_all(home, [group for group in groups if group]):
        return 1
    if not options.keep:
        shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
