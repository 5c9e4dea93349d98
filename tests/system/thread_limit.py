"""Runs a broker at its thread limit, on both I/O drivers: it refuses to start and names the fix, or serves and stops.

The limit is RLIMIT_NPROC, which the kernel enforces like a pids cgroup. The broker runs as a user of its own, so only
its threads count. Requires util-linux, and root or user namespaces. Environment: THALWEG_SERVER, TMPDIR.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server, free_port
from system.harness.expectation import expect
from system.harness.io_driver import NO_IO_URING, has_io_uring

SHARDS, PARTITIONS = 3, 6
LIMITS = (1, 2, 3, 4, 5, 6, 7, 8, 10, 14)
# File threads end after 5 s without work.
IDLE_S = 6


def as_own_user() -> list[str]:
    if os.geteuid() != 0:
        return ["unshare", "--user", "--map-current-user"]
    user, capabilities = 2_000_000_000 + os.getpid(), "+dac_override"
    return ["setpriv", f"--reuid={user}", f"--inh-caps={capabilities}", f"--ambient-caps={capabilities}", "--pdeathsig=keep"]


class Broker:
    def __init__(self, home: Path, driver: str) -> None:
        self.metrics = f"127.0.0.1:{free_port()}"
        settings = {"io.driver": driver, "num.shards": SHARDS, "cluster.mode": "standalone", "metrics.listener": self.metrics}
        self.server = Server(home / driver, home / f"{driver}.log", settings)
        self.topics = 0

    def starts(self, limit: int) -> bool:
        """Whether it serves. A refusal has to name the fix."""
        self.server.log.unlink(missing_ok=True)
        try:
            self.server.start(through=[*as_own_user(), "prlimit", f"--nproc={limit}"])
        except HarnessError:
            said = self.server.log.read_text(encoding="utf-8", errors="replace")
            if self.server.process is None or self.server.process.poll() != 1 or "TasksMax" not in said:
                raise
            return False
        return True

    def lower_limit(self) -> None:
        """From now on no thread starts."""
        user = as_own_user() if os.geteuid() == 0 else []
        subprocess.run([*user, "prlimit", f"--pid={self.server.pid}", "--nproc=1"], check=True)

    def use(self) -> None:
        """Creates a topic and writes to it, reads the one before, and asks for the metrics."""
        self.topics += 1
        with wire.Connection(self.server.bootstrap, timeout_s=60) as connection:
            expect(wire.create_topic(connection, f"t{self.topics}", PARTITIONS) == 0, "a topic was not created")
            for partition in range(PARTITIONS):
                error, _ = wire.produce(connection, f"t{self.topics}", wire.batch([b"record"]), partition=partition)
                expect(error == 0, f"a Produce failed with error {error}")
                error, end, records = wire.fetch(connection, f"t{max(self.topics - 1, 1)}", 0, partition=partition)
                expect((error, end) == (0, 1) and b"record" in records, f"a Fetch returned error {error} and end offset {end}")
        with urllib.request.urlopen(f"http://{self.metrics}/metrics", timeout=60) as response:
            expect(b"thalweg_io_driver_info" in response.read(), "the metrics are incomplete")


def check(broker: Broker) -> str:
    served: list[int] = []
    for limit in LIMITS:
        if broker.starts(limit):
            broker.use()
            # Every other start has to recover.
            (broker.server.stop if len(served) % 2 else broker.server.kill)()
            served.append(limit)
    expect(served and served[0] > 1, f"it served at the limits {served}")
    expect(broker.starts(1000), "it did not start with 1000 threads")
    broker.lower_limit()
    broker.use()
    time.sleep(IDLE_S)
    broker.use()
    broker.server.stop()
    return f"{SHARDS} shards start with {served[0]} threads"


def main() -> int:
    if subprocess.run([*as_own_user(), "true"], check=False).returncode != 0:
        print("skipped thread-limit: it needs root or user namespaces")
        return 77
    home, failed = Path(tempfile.mkdtemp(prefix="thalweg-thread-limit.")), 0
    for driver in ("uring", "epoll"):
        if driver == "uring" and not has_io_uring():
            print(f"skipped {driver}: {NO_IO_URING}")
            continue
        broker = Broker(home, driver)
        try:
            print(f"ok   {driver}: {check(broker)}", flush=True)
        except (HarnessError, OSError, wire.Closed, subprocess.CalledProcessError) as error:
            failed += 1
            print(f"FAIL {driver}: {error}; the broker's log: {broker.server.log}", flush=True)
        finally:
            broker.server.discard()
    if not failed:
        shutil.rmtree(home)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
