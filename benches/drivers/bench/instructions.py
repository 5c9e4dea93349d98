"""User-space instructions per request and thread, counted by callgrind."""

import contextlib
import random
import re
import struct
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from system.harness import wire
from system.harness.broker import HarnessError, Server

TOPIC = "counted"
PARTITIONS = 64
BATCH = wire.batch([bytes(900)])
QUIET_S = 0.5
# A checkpoint falls into some of the repeats, so the cheapest one counts.
REPEATS = 3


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

    def run(self, workload: "Workload", laps: int) -> None:
        """In a lap each connection sends one request, for all partitions or for another one than the other connections."""
        for _ in range(laps):
            for connection, partition in zip(self.connections, self.random.sample(range(PARTITIONS), PARTITIONS), strict=True):
                if not workload.request(self, connection, range(PARTITIONS) if workload.is_wide else [partition]):
                    raise HarnessError(f"a request failed: {workload.name}")


class Workload(NamedTuple):
    name: str
    request: Callable[[Client, wire.Connection, Sequence[int]], bool]
    is_wide: bool
    laps: int


PRODUCE = Workload("Produce, 1 partition", Client.produce, False, 4)
WORKLOADS = (
    PRODUCE,
    Workload("Fetch, 1 partition", Client.fetch, False, 4),
    Workload("Metadata", Client.metadata, False, 2),
    Workload("Produce, 64 partitions", Client.produce, True, 1),
    Workload("Fetch, 64 partitions", Client.fetch, True, 1),
)


class Counts(NamedTuple):
    seconds: float
    by_thread_name: dict[str, float]


class Callgrind:
    """Starts a server under callgrind, and reads its counters."""

    def __init__(self, server: Server) -> None:
        self.server = server
        server.settings |= {"io.driver": "epoll", "idle.poll.us": 0}
        # Valgrind runs one thread at a time, so shards would log stalls.
        server.start(("env", "RUST_LOG=error", "valgrind", "--tool=callgrind", "--separate-threads=yes", "--max-threads=2000",
                      "--fair-sched=yes", "--callgrind-out-file=/dev/null"))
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

    def totals(self) -> Counts:
        """The clock, and what has run since the start."""
        counts = dict.fromkeys([*self.shards.values(), "other"], 0.0)
        for number, count in re.findall(r"^events-(\d+): (\d+)", self._command("status", "internal"), re.MULTILINE):
            counts[self.shards.get(int(number), "other")] += int(count)
        return Counts(time.monotonic(), counts)

    def cheapest(self, work: Callable[[], None], idle_rates: dict[str, float]) -> Counts:
        """Of several repeats of `work`, each less what the threads run per second when they are idle."""
        repeats = []
        began, before = self.totals()
        for _ in range(REPEATS):
            work()
            ended, after = self.totals()
            net = {name: after[name] - before[name] - idle_rates.get(name, 0) * (ended - began) for name in after}
            repeats.append(Counts(ended - began, net))
            began, before = ended, after
        return min(repeats, key=lambda repeat: sum(repeat.by_thread_name.values()))


def measure(server: Server, rounds: int) -> dict[str, float]:
    callgrind = Callgrind(server)
    with contextlib.ExitStack() as opened:
        client = Client([opened.enter_context(wire.Connection(server.bootstrap, 60)) for _ in range(PARTITIONS)])
        if error := wire.create_topic(client.connections[0], TOPIC, PARTITIONS, {"durability": "os"}):
            raise HarnessError(f"the topic was refused with error {error}")
        idle = callgrind.cheapest(lambda: time.sleep(QUIET_S), {})
        idle_rates = {name: count / idle.seconds for name, count in idle.by_thread_name.items()}
        figures: dict[str, float] = {}
        for workload in WORKLOADS:
            figures |= count(callgrind, client, workload, workload.laps * rounds, idle_rates)
    return figures


def count(callgrind: Callgrind, client: Client, workload: Workload, laps: int, idle_rates: dict[str, float]) -> dict[str, float]:
    # So that fetches find their batches in memory.
    client.run(PRODUCE, 1)
    counts = callgrind.cheapest(lambda: client.run(workload, laps), idle_rates).by_thread_name
    figures = {f"{workload.name}: instructions": sum(counts.values()) / (laps * PARTITIONS)}
    if others := [count for name, count in counts.items() if name not in ("shard-0", "other")]:
        figures[f"{workload.name}: shard 0 against the others' mean"] = counts["shard-0"] * len(others) / sum(others)
    return figures
