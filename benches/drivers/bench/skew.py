"""The busiest shard's share of the records and of the shards' CPU time, when some keys are more frequent than others."""

import contextlib
import functools
import hashlib
import itertools
import random
import struct
from collections import Counter
from pathlib import Path

from bench import footprint
from system.harness import wire
from system.harness.broker import HarnessError, Server

TOPIC = "skewed"
PARTITIONS = CONNECTIONS = 64
KEYS = 10_000
REQUEST_RECORDS, RECORD_BYTES = 256, 1000
LAPS = 6
WEIGHTS = {
    "uniform keys": [1.0] * KEYS,
    "Zipf keys": [1 / rank for rank in range(1, KEYS + 1)],
    "one key has half": [KEYS - 1.0] + [1.0] * (KEYS - 1),
}


def draw(weights: list[float]) -> list[Counter[int]]:
    """For each connection, the records of its request by partition."""
    partitions = [hashlib.sha256(b"%d" % key).digest()[0] % PARTITIONS for key in range(KEYS)]
    generator, cumulative = random.Random(0), list(itertools.accumulate(weights))
    return [Counter(generator.choices(partitions, cum_weights=cumulative, k=REQUEST_RECORDS)) for _ in range(CONNECTIONS)]


@functools.cache
def batch(records: int) -> bytes:
    return bytes(wire.sized(wire.batch([bytes(RECORD_BYTES)] * records)))


def produce(connections: list[wire.Connection], requests: list[Counter[int]]) -> None:
    """Sends one request on each connection, and then waits for all responses."""
    for connection, request in zip(connections, requests, strict=True):
        batches = wire.array([struct.pack(">i", partition) + batch(records) for partition, records in request.items()])
        connection.send(wire.PRODUCE, 3, struct.pack(">hhi", -1, -1, 30_000) + wire.array([wire.string(TOPIC) + batches]))
    for connection in connections:
        _, reader = connection.receive()
        [(_, results)] = reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16(), p.i64(), p.i64()))))
        if errors := {error for _, error, _, _ in results if error}:
            raise HarnessError(f"records were refused with errors {errors}")


def shard_cpu_ns(server: Server) -> Counter[str]:
    times: Counter[str] = Counter()
    for task, (ran_ns, _) in footprint.schedules(server).items():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (name := Path(f"/proc/{server.pid}/task/{task}/comm").read_text()).startswith("shard-"):
                times[name] += ran_ns
    return times


def measure(server: Server, rounds: int) -> dict[str, float]:
    shards = server.settings["num.shards"]
    # Polling would count as work.
    server.settings["idle.poll.us"] = 0
    server.start()
    figures = {"an even share, %": 100 / shards}
    with contextlib.ExitStack() as opened:
        connections = [opened.enter_context(wire.Connection(server.bootstrap, 60)) for _ in range(CONNECTIONS)]
        if error := wire.create_topic(connections[0], TOPIC, PARTITIONS, {"durability": "os"}):
            raise HarnessError(f"the topic was refused with error {error}")
        for name, weights in WEIGHTS.items():
            requests = draw(weights)
            produce(connections, requests)
            before = shard_cpu_ns(server)
            for _ in range(LAPS * rounds):
                produce(connections, requests)
            times = shard_cpu_ns(server) - before
            # Partitions go to the shards round-robin, and it does not matter here from which.
            records = Counter(partition % shards for request in requests for partition in request.elements())
            figures[f"{name}: busiest shard's records, %"] = 100 * max(records.values()) / records.total()
            figures[f"{name}: busiest shard's CPU time, %"] = 100 * max(times.values()) / times.total()
    return figures
