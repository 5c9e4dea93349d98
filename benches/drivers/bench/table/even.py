"""A load that fills all partitions of a topic in step, as producers without keys do. Every log then reaches each threshold of the
broker at the same moment. The load generator's random keys would spread those moments."""

import math
import os
import struct
import time
from concurrent.futures import ThreadPoolExecutor

from system.harness import wire
from system.harness.broker import HarnessError

from . import targets
from .measure import Window
from .report import Metrics
from .servers import cpu_set
from .testbed import Subject
from .topics import RECORD_BYTES

CONNECTIONS = 4
BATCHES_PER_REQUEST = 64
# A partition's index, error code, base offset and append time in a response of Produce v3.
RESULT = struct.Struct(">ihqq")


def request_bodies(topic: str, partitions: int) -> list[bytes]:
    """One cycle of requests. Each has a batch for the partitions that follow those of the one before."""
    batch = wire.sized(wire.batch([os.urandom(RECORD_BYTES)], timestamp=int(time.time() * 1000)))
    starts = range(0, math.lcm(partitions, BATCHES_PER_REQUEST), BATCHES_PER_REQUEST)
    head = struct.pack(">hhii", -1, -1, 30_000, 1) + wire.string(topic)
    return [head + wire.array([struct.pack(">i", (start + step) % partitions) + batch for step in range(BATCHES_PER_REQUEST)])
            for start in starts]


def receive(connection: wire.Connection, due_times: list[float]) -> list[float]:
    """The seconds from the time at which each request was due to its response."""
    waits = []
    for due in due_times:
        _, response = connection.receive()
        waits.append(time.monotonic() - due)
        response.i32()
        response.string()
        errors = {error for _, error, _, _ in RESULT.iter_unpack(response.raw(response.i32() * RESULT.size))}
        if errors != {0}:
            raise HarnessError(f"a Produce request failed with the error codes {sorted(errors - {0})}")
    return waits


def send(connection: wire.Connection, requests: list[tuple[float, bytes]]) -> None:
    for due, body in requests:
        time.sleep(max(0, due - time.monotonic()))
        connection.send(wire.PRODUCE, 3, body)


def latencies(bootstrap: str, bodies: list[bytes], per_second: float, seconds: float) -> list[float]:
    """Sends the requests in turn over all connections, without waiting for responses. Returns the seconds that each took."""
    start = time.monotonic() + 0.2
    requests = [(start + number / per_second, bodies[number % len(bodies)]) for number in range(int(per_second * seconds))]
    waits = [0.0] * len(requests)
    connections = [wire.Connection(bootstrap, timeout_s=40) for _ in range(CONNECTIONS)]
    shares = [requests[first::CONNECTIONS] for first in range(CONNECTIONS)]
    try:
        with ThreadPoolExecutor(2 * CONNECTIONS) as pool:
            senders = [pool.submit(send, connection, share) for connection, share in zip(connections, shares, strict=True)]
            for first, found in enumerate(pool.map(receive, connections, ([due for due, _ in share] for share in shares))):
                waits[first::CONNECTIONS] = found
            for sender in senders:
                sender.result()
    finally:
        for connection in connections:
            connection.socket.close()
    return waits


def steady(subject: Subject, window: Window) -> Metrics:
    """The rate counts whole batches."""
    bodies = request_bodies(subject.topics[0], subject.layouts[0].partitions)
    per_second, own_cpus = subject.rate * 1e6 / len(bodies[0]), os.sched_getaffinity(0)
    os.sched_setaffinity(0, cpu_set(subject.load_cpus))
    try:
        waits = latencies(subject.server.bootstrap, bodies, per_second, window.run_in_s + window.seconds)
    finally:
        os.sched_setaffinity(0, own_cpus)
    measured = sorted(waits[int(per_second * window.run_in_s):])
    return {targets.P50: measured[len(measured) // 2] * 1000, targets.P99: measured[len(measured) * 99 // 100] * 1000,
            targets.PAUSE: measured[-1] * 1000}
