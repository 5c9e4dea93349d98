"""User-space instructions per request and thread, counted by callgrind.

Valgrind runs one thread at a time, and slowly. With 64 shards, one request then lasts as long as the intervals of the broker's
periodic work, and would be charged for it. So the broker gets a clock that almost stands still (slow_clock.c).
"""

import contextlib
import itertools
import random
import re
import shutil
import struct
import subprocess
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from system.harness import wire
from system.harness.broker import HarnessError, Server

TOPIC = "counted"
PARTITIONS = 64
BATCH = wire.batch([bytes(900)])
# This opens a tail chunk of 128 KiB, which has room for the batches of one round.
FIRST_BATCH = wire.batch([bytes(64 << 10)])
# A request for all partitions costs the same from every shard, and takes valgrind a fifth of a second with 64 of them.
WIDE_CONNECTIONS = 4
# Callgrind would count each byte of a `rep stosb` or `rep movsb` as an instruction.
VECTOR_COPIES = ":".join(f"glibc.cpu.x86_rep_{name}_threshold={1 << 30}" for name in ("stosb", "movsb"))


class Client:
    """As many connections as partitions. The broker spreads both evenly over its shards."""

    def __init__(self, connections: list[wire.Connection]) -> None:
        self.connections = connections
        self.latest_offsets: dict[int, int] = {}
        self.random = random.Random(0)

    def produce(self, connection: wire.Connection, partitions: Sequence[int]) -> bool:
        batches = wire.array([struct.pack(">i", partition) + wire.sized(BATCH) for partition in partitions])
        body = struct.pack(">hhi", -1, -1, 30_000) + wire.array([wire.string(TOPIC) + batches])
        reader = connection.ask(wire.PRODUCE, 3, body)
        [(_, results)] = reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16(), p.i64(), p.i64()))))
        self.latest_offsets |= {partition: offset for partition, _, offset, _ in results}
        return all(error == 0 for _, error, _, _ in results)

    def fetch(self, connection: wire.Connection, partitions: Sequence[int]) -> bool:
        """The latest batch of each partition."""
        wanted = wire.array([struct.pack(">iqi", index, self.latest_offsets[index], len(BATCH)) for index in partitions])
        body = struct.pack(">iiiib", -1, 0, 0, 1 << 20, 0) + wire.array([wire.string(TOPIC) + wanted])
        reader = connection.ask(wire.FETCH, 4, body)
        return len(reader.data) > len(BATCH) * len(partitions)

    def metadata(self, connection: wire.Connection, _: Sequence[int]) -> bool:
        return bool(wire.metadata(connection, [TOPIC])[TOPIC] == (0, PARTITIONS))

    def run(self, workload: Workload, laps: int) -> None:
        """In a lap each connection sends one request, for all partitions or for another one than the other connections."""
        for _ in range(laps):
            partitions = self.random.sample(range(PARTITIONS), workload.connections)
            for connection, partition in zip(self.connections, partitions, strict=False):
                if not workload.request(self, connection, range(PARTITIONS) if workload.is_wide else [partition]):
                    raise HarnessError(f"a request failed: {workload.name}")


class Workload(NamedTuple):
    name: str
    request: Callable[[Client, wire.Connection, Sequence[int]], bool]
    is_wide: bool
    laps: int

    @property
    def connections(self) -> int:
        return WIDE_CONNECTIONS if self.is_wide else PARTITIONS


WORKLOADS = (
    Workload("Produce, 1 partition", Client.produce, False, 4),
    Workload("Fetch, 1 partition", Client.fetch, False, 4),
    Workload("Metadata", Client.metadata, False, 2),
    Workload("Produce, 64 partitions", Client.produce, True, 8),
    Workload("Fetch, 64 partitions", Client.fetch, True, 4),
)


class Callgrind:
    """Starts a server under callgrind, and reads its counters."""

    def __init__(self, server: Server) -> None:
        self.server, self.home = server, server.log.parent
        library = self.home / "slow_clock.so"
        source = Path(__file__).with_name("slow_clock.c")
        subprocess.run(["cc", "-std=gnu23", "-O2", "-shared", "-fPIC", "-o", library, source], check=True)
        server.settings |= {"io.driver": "epoll", "idle.poll.us": 0}
        threads_max = 200 + 12 * server.settings["num.shards"]
        server.start(("env", "RUST_LOG=error", f"LD_PRELOAD={library}", f"GLIBC_TUNABLES={VECTOR_COPIES}", "valgrind",
                      "--tool=callgrind", "--separate-threads=yes", f"--max-threads={threads_max}", "--fair-sched=yes",
                      f"--callgrind-out-file={self.home}/profile"))
        if library.name not in Path(f"/proc/{server.pid}/maps").read_text():
            raise HarnessError("the clock of a statically linked server cannot be slowed; use a build for glibc")
        self.shards = self._shard_threads()

    def _command(self, *words: str) -> str:
        command = ["vgdb", f"--pid={self.server.pid}", "--max-invoke-ms=20", *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode != 0:
            raise HarnessError(f"vgdb failed: {done.stderr.strip()}")
        return done.stdout

    def _shard_threads(self) -> dict[int, str]:
        """The names of the shards' threads, by valgrind's thread number."""
        names = {}
        for number, task in re.findall(r"Thread (\d+): .*\(lwpid (\d+)\)", self._command("v.info", "scheduler")):
            with contextlib.suppress(FileNotFoundError):
                names[int(number)] = Path(f"/proc/{self.server.pid}/task/{task}/comm").read_text().strip()
        return {number: name for number, name in names.items() if name.startswith("shard-")}

    def totals(self) -> Counter[str]:
        """The instructions so far, by the name of the thread."""
        counts: Counter[str] = Counter()
        for number, count in re.findall(r"^events-(\d+): (\d+)", self._command("status", "internal"), re.MULTILINE):
            counts[self.shards.get(int(number), "other")] += int(count)
        return counts

    def count(self, work: Callable[[], None], profile: Path | None = None) -> Counter[str]:
        """The instructions during `work`. The directory `profile` gets callgrind's file for each thread."""
        if profile:
            self._command("zero")
        before = self.totals()
        work()
        counts = self.totals() - before
        if profile:
            self._command("dump")
            profile.mkdir(parents=True, exist_ok=True)
            for file in self.home.glob("profile.*-*"):
                shutil.move(file, profile / f"thread-{file.name.rpartition('-')[2]}")
        return counts


def measure(server: Server, rounds: int, profiles: Path | None) -> dict[str, float]:
    callgrind = Callgrind(server)
    with contextlib.ExitStack() as opened:
        client = Client([opened.enter_context(wire.Connection(server.bootstrap, 60)) for _ in range(PARTITIONS)])
        if error := wire.create_topic(client.connections[0], TOPIC, PARTITIONS, {"durability": "os"}):
            raise HarnessError(f"the topic was refused with error {error}")
        if any(wire.produce(client.connections[0], TOPIC, FIRST_BATCH, partition=index)[0] for index in range(PARTITIONS)):
            raise HarnessError("the first batches were refused")
        figures: dict[str, float] = {}
        for workload in WORKLOADS:
            profile = profiles / re.sub(r"\W+", "-", f"{workload.name} {len(callgrind.shards)} shards") if profiles else None
            figures |= count(callgrind, client, workload, workload.laps * rounds, profile)
    return figures


def count(callgrind: Callgrind, client: Client, workload: Workload, laps: int, profile: Path | None) -> dict[str, float]:
    # The first requests create files, threads and buffers.
    client.run(workload, 1)
    counts = callgrind.count(lambda: client.run(workload, laps), profile)
    figures = {f"{workload.name}: instructions": counts.total() / (laps * workload.connections)}
    others = [count for name, count in counts.items() if name not in ("shard-0", "other")]
    if others and not workload.is_wide:
        figures[f"{workload.name}: shard 0 against the others' mean"] = counts["shard-0"] * len(others) / sum(others)
    return figures


def add_slopes(columns: dict[int, dict[str, float]]) -> None:
    """Adds what each shard costs that a column has more than the previous one. If the cost is linear, these are equal."""
    for fewer, more in itertools.pairwise(sorted(columns)):
        for name in (f"{workload.name}: instructions" for workload in WORKLOADS if workload.is_wide):
            columns[more][f"{name} per further shard"] = (columns[more][name] - columns[fewer][name]) / (more - fewer)
