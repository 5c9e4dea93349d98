"""Runs inside the virtual machine of tests/run linux.

    guest.py FILE_SYSTEM...

Each argument is the type of the file system on the next disk, from /dev/vda on.
"""

import contextlib
import json
import os
import platform
import string
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from system.emulator import output
from system.harness import wire
from system.harness.broker import HarnessError, Load, Server, answers, events, program
from system.harness.expectation import await_true, expect

TIMEOUT_S = 120
CONTROL_GROUPS = Path("/sys/fs/cgroup")
SETTINGS = {"cluster.mode": "standalone", "num.shards": 1, "cache.bytes": 32 << 20, "log.segment.bytes": 256 << 10,
            "log.cleaner.dedupe.buffer.size": 8 << 20, "idle.poll.us": 0}
# By topic: batches that go through the journal, that are large enough to bypass it, and that stay in the page cache.
LOADS = {
    "small": ("--record-size", "8KiB", "--rate", "20/s"),
    "large": ("--record-size", "200KiB", "--rate", "5/s"),
    "cached": ("--record-size", "16KiB", "--rate", "10/s", "--topic-config", "durability=os"),
}
# The kill comes when the topics have this many segments. A log bypasses the journal only after 16 large batches.
SEGMENTS = {"small": 2, "large": 24, "cached": 2}
# An idle broker has written its last checkpoint after this long.
IDLE_S = 8


class Broker:
    """A broker with a new log directory on a mounted disk."""

    def __init__(self, disk: Path, driver: str) -> None:
        self.disk, self.work = disk, Path(tempfile.mkdtemp())
        self.server = Server(disk / self.work.name, self.work / "server.log", SETTINGS | {"io.driver": driver})

    def log(self) -> str:
        return str(self.server.log.read_text(encoding="utf-8", errors="replace"))

    def ledger(self, topic: str) -> Path:
        return self.work / f"{topic}.ledger"

    def load(self, topic: str) -> Load:
        options = ("--topic", topic, "--create-topics", "--threads", 1, "--warmup", "0s", "--duration", "1000s")
        return Load(self.server.bootstrap, self.work / f"{topic}.log", *options, "--ledger", self.ledger(topic), *LOADS[topic])

    def is_filled(self, topic: str) -> bool:
        return len(list((self.server.directory / f"{topic}-0").glob("*.log"))) >= SEGMENTS[topic]

    def verify(self, topic: str) -> int:
        """Reads the topic back, and returns how many records its ledger has as acknowledged."""
        result = self.work / "verify.json"
        output(program("thalweg-loadgen"), "verify", "--bootstrap-server", self.server.bootstrap, "--ledger", self.ledger(topic),
               "--timeout", f"{TIMEOUT_S}s", "--json", result)
        acknowledged = int(json.loads(result.read_text(encoding="utf-8"))["audit"]["acknowledged"])
        expect(acknowledged > 0, f"no record of {topic} was acknowledged")
        return acknowledged

    def produce(self, value: bytes, timeout_s: float = TIMEOUT_S) -> None:
        with wire.Connection(self.server.bootstrap, timeout_s=timeout_s) as connection:
            error, _ = wire.produce(connection, "orders", wire.batch([value]))
        expect(error == 0, f"a Produce failed with error {error}")


def killed_under_load(broker: Broker) -> str:
    broker.server.start()
    loads = [broker.load(topic) for topic in LOADS]
    await_true("every topic has its segments", lambda: all(map(broker.is_filled, LOADS)))
    broker.server.kill()
    for load in loads:
        load.interrupt()
    for load in loads:
        load.wait(TIMEOUT_S)
    broker.server.start()
    return f"{sum(map(broker.verify, LOADS))} acknowledged records are there"


def killed_while_the_disk_stalls(broker: Broker) -> str:
    """The first process is in a control group whose writes are held back, and the second is not."""
    device, group = broker.disk.stat().st_dev, CONTROL_GROUPS / broker.work.name
    group.mkdir()

    def limit_writes(rate: str) -> None:
        (group / "io.max").write_text(f"{os.major(device)}:{os.minor(device)} wbps={rate}", encoding="ascii")

    broker.server.start(through=["sh", "-c", 'echo $$ >"$0" && exec "$@"', group / "cgroup.procs"])
    with wire.Connection(broker.server.bootstrap, timeout_s=TIMEOUT_S) as connection:
        expect(wire.create_topic(connection, "orders", 1) == 0, "the topic was not created")
    broker.produce(b"before")
    time.sleep(IDLE_S)
    limit_writes("2")
    with contextlib.suppress(TimeoutError):
        broker.produce(b"late", timeout_s=2)
        raise HarnessError("a record was acknowledged although the disk stalls")
    broker.server.kill()
    broker.server.launch()
    await_true("the broker waits for the write", lambda: events(broker.log(), "event=late_write_awaited"))
    expect(not answers(broker.server.port), "the broker serves while a write of its predecessor is in flight")
    limit_writes("max")
    await_true("the broker serves", lambda: answers(broker.server.port))
    broker.produce(b"after")
    broker.server.kill()
    broker.server.start()
    with wire.Connection(broker.server.bootstrap, timeout_s=TIMEOUT_S) as connection:
        error, _, records = wire.fetch(connection, "orders", 0)
    expect(error == 0 and b"before" in records and b"after" in records, f"a Fetch returned error {error} and {records!r}")
    return "the next start waited for the write"


def check(scenario: Callable[[Broker], str], disk: Path, driver: str) -> None:
    name, began, broker = f"{scenario.__name__} on {disk.name} with {driver}", time.monotonic(), Broker(disk, driver)
    try:
        result = scenario(broker)
        broker.server.stop()
        expect("] ERROR " not in broker.log(), "the broker has logged an error")
    except (HarnessError, OSError, wire.Closed, subprocess.TimeoutExpired) as error:
        lines = [line for line in broker.log().splitlines() if not events(line, "event=shard_stalled")]
        sys.exit("\n".join([f"FAIL  {name}: {error!r}", *lines[-20:]]))
    print(f"ok  {name}: {result}, {time.monotonic() - began:.1f} s", flush=True)


def main(*file_systems: str) -> None:
    print(f"Linux {platform.release()}", flush=True)
    output("mount", "-t", "cgroup2", "none", CONTROL_GROUPS)
    (CONTROL_GROUPS / "cgroup.subtree_control").write_text("+io", encoding="ascii")
    disks = Path(tempfile.mkdtemp())
    for letter, kind in zip(string.ascii_lowercase, file_systems, strict=False):
        (disks / kind).mkdir()
        output("mount", "-t", kind, f"/dev/vd{letter}", disks / kind)
        for driver in ("uring", "epoll"):
            check(killed_under_load, disks / kind, driver)
    check(killed_while_the_disk_stalls, disks / "xfs", "uring")


if __name__ == "__main__":
    main(*sys.argv[1:])
