"""A broker with one shard and small limits, its clients, and the growth of its resident memory."""

import contextlib
import functools
import re
import select
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

from system.harness import wire
from system.harness.broker import Server, measure
from system.harness.expectation import expect
from system.memory.manual import MIB, TABLE

TOPIC = "held"
TIMEOUT_S = 180
SMALL = {"num.shards": 1, "cache.bytes": 16 * MIB, "write.behind.bytes": 32 * MIB, "idle.poll.us": 0}

Check = Callable[..., float]
CHECKS: dict[Check, tuple[str, ...]] = {}


def check(*uses: str) -> Callable[[Check], Check]:
    """Registers a check. It gets a trial and these rows, and returns the growth in bytes that the manual allows."""

    def register(function: Check) -> Check:
        CHECKS[function] = uses
        return function

    return register


class Skipped(Exception):
    """What this machine lacks for a check."""


@functools.cache
def batch(value_bytes: int) -> bytes:
    return bytes(wire.batch([bytes(value_bytes)]))


class Trial:
    def __init__(self, home: Path, cleanup: contextlib.ExitStack) -> None:
        self.home, self.cleanup = home, cleanup
        self.server = Server(home / "data", home / "server.log", SMALL)
        self.settings = self.server.settings
        self.outcomes: list[str] = []
        cleanup.callback(self.server.discard)

    def start(self, settings: Mapping[str, object] | None = None, memory_bytes: int | None = None) -> None:
        self.settings.update(settings or {})
        self.server.start(self._on_machine_with(memory_bytes) if memory_bytes else ())
        self.client = self.connect()
        self.measure_from_here()

    def restart(self) -> None:
        """Memory that the preparation has freed would hide growth."""
        self.server.stop()
        self.start()

    def _on_machine_with(self, memory_bytes: int) -> list[str]:
        """The start of a command that sees this much memory. Unlike a control group, that needs no root."""
        meminfo = self.home / "meminfo"
        meminfo.write_text(f"MemTotal: {memory_bytes >> 10} kB\nMemAvailable: {memory_bytes >> 10} kB\n")
        command = ["unshare", "-rm", "sh", "-c", 'mount --bind "$0" /proc/meminfo && exec "$@"', str(meminfo)]
        tried = subprocess.run([*command, "true"], capture_output=True, text=True, check=False)
        if tried.returncode != 0:
            raise Skipped(f"it needs a mount namespace: {tried.stderr.strip()}")
        return command

    def _status(self, field: str) -> int:
        found = re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{self.server.pid}/status").read_text())
        expect(found, "the broker has exited")
        return int(found[0]) << 10

    def measure_from_here(self) -> None:
        Path(f"/proc/{self.server.pid}/clear_refs").write_text("5")
        self.baseline = self._status("RssAnon")

    def growth(self) -> int:
        """At its peak, and without the program's code, whose size depends on the build."""
        return self._status("VmHWM") - self._status("RssFile") - self.baseline

    def expect_within(self, allowed: float) -> None:
        growth = self.growth()
        self.outcomes.append(f"{growth / MIB:.0f} MiB of {allowed / MIB:.0f}")
        expect(growth <= allowed, f"memory grew by {growth / MIB:.0f} MiB, and the manual allows {allowed / MIB:.0f}")

    def settle(self) -> None:
        """Waits until memory stops growing. The round trips make the wait longer for a broker that gets little CPU."""
        before = -MIB
        while (now := self.growth()) >= before + MIB:
            before = now
            for _ in range(30):
                self.client.ask(wire.API_VERSIONS, 0, b"")
                time.sleep(0.01)

    def connect(self, address: str | None = None) -> wire.Connection:
        connection: wire.Connection = self.cleanup.enter_context(wire.Connection(address or self.server.bootstrap, TIMEOUT_S))
        return connection

    def connect_slow_reader(self) -> wire.Connection:
        connection = self.connect()
        connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        return connection

    def create(self, partitions: int, configs: Mapping[str, str] | None = None) -> None:
        settings = {"retention.ms": "-1", "durability": "os", **(configs or {})}
        listed = wire.array([wire.string(key) + wire.string(value) for key, value in settings.items()])
        topics = wire.array([wire.string(TOPIC) + struct.pack(">ihi", partitions, 1, 0) + listed])
        self.client.ask(wire.CREATE_TOPICS, 2, topics + struct.pack(">i?", TIMEOUT_S * 1000, False))
        expect(wire.metadata(self.client, [TOPIC])[TOPIC] == (0, partitions), "failed to create the topic")

    def try_produce(self, records: bytes, partitions: Iterable[int]) -> list[int]:
        """Sends one request, and returns each partition's error code."""
        batches = wire.array([struct.pack(">i", partition) + wire.sized(records) for partition in partitions])
        body = struct.pack(">hhi", -1, -1, TIMEOUT_S * 1000) + wire.array([wire.string(TOPIC) + batches])
        reader = self.client.ask(wire.PRODUCE, 3, body)
        [(_, results)] = reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16(), p.i64(), p.i64()))))
        return [error for _, error, _, _ in results]

    def produce(self, records: bytes, partitions: Sequence[int] = (0,), times: int = 1) -> None:
        """In requests of up to 1 MiB, as a producer's are."""
        step = max(1, MIB // len(records))
        for first in [*range(0, len(partitions), step)] * times:
            errors = set(self.try_produce(records, partitions[first:first + step]))
            expect(errors == {0}, f"records were refused with errors {errors}")

    def load(self, *arguments: object) -> None:
        measure(self.server.bootstrap, self.home / "load.log", self.home / "load.json", *arguments, "--warmup", "0s",
                "--drain", f"{TIMEOUT_S}s", timeout_s=2 * TIMEOUT_S)

    def push(self, connections: Sequence[wire.Connection], data: bytes) -> None:
        """Sends as much of `data` on each connection as the broker takes."""
        left = {connection.socket.fileno(): (connection.socket, memoryview(data)) for connection in connections}
        poll = select.poll()
        for descriptor in left:
            poll.register(descriptor, select.POLLOUT)
        while ready := poll.poll(500):
            for descriptor, _ in ready:
                sender, rest = left[descriptor]
                try:
                    rest = rest[sender.send(rest):]
                except ConnectionError:
                    rest = rest[:0]
                left[descriptor] = sender, rest
                if not rest:
                    poll.unregister(descriptor)
        self.settle()

    def for_buffers(self) -> int:
        return TABLE["write buffers and free memory"].size()

    def for_cache(self) -> float:
        """What the manual allows for recent records, with the buffers."""
        cache = TABLE["recent records"]
        return cache.factor() * cache.setting(self.settings) + self.for_buffers()

    def for_writing(self, partitions: int = 1) -> float:
        unflushed, each = TABLE["unflushed records and latest batches"], TABLE["partitions"]
        behind = max(unflushed.setting(self.settings), unflushed.size("at least _"))
        return self.for_cache() + behind + partitions * (each.size("_ each") + each.size("_ more"))
