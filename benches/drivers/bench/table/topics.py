"""Topics that are filled before they are measured."""

import contextlib
import random
import time
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError
from system.interop.topic import is_served

from .servers import SEGMENT_BYTES, Server, wait_for

RECORD_BYTES = 1000
# Of a whole topic. A closed segment is deleted when the topic has grown by this much.
RETENTION_BYTES = 512 << 20
# More partitions than these do not reach the end of a segment within a row.
STAGGERED_PARTITIONS_MAX = 16
FILL_REQUESTS_IN_FLIGHT = 16
SERVED_DEADLINE_S = 60
DELETED_DEADLINE_S = 10


@dataclass(frozen=True)
class Layout:
    """With `staggered`, the partitions start at evenly spread distances from their first deletion. Retention then deletes
    segments from the first second on, as fast as they are written, and not all at once after several gigabytes."""

    partitions: int
    retention: bool = False
    staggered: bool = False
    fill_bytes: int = 0
    # It is written at full speed, and nothing is deleted.
    is_unbounded: bool = False
    # A request has batches for many of its partitions.
    is_keyed: bool = False

    def settings(self) -> dict[str, str]:
        if self.is_keyed:
            # With the default of 10 MiB, the kernel would zero 40 GB for Kafka's mapped indexes of 2,000 partitions.
            return {"segment.index.bytes": str(512 << 10)}
        return {"retention.bytes": str(RETENTION_BYTES // self.partitions)} if self.retention else {}

    def initial_bytes(self, partition: int) -> int:
        if not self.staggered or partition >= STAGGERED_PARTITIONS_MAX:
            return self.fill_bytes // self.partitions
        first_deletion = SEGMENT_BYTES + RETENTION_BYTES // self.partitions
        return first_deletion - SEGMENT_BYTES * (2 * partition + 1) // (2 * self.partitions)


@cache
def batch(records: int) -> bytes:
    values = [random.randbytes(RECORD_BYTES) for _ in range(records)]
    return bytes(wire.batch(values, timestamp=int(time.time() * 1000)))


def create(server: Server, topic: str, layout: Layout, settings: dict[str, str]) -> None:
    """Every partition gets at least one batch, because a log's first append creates its files."""
    server.create_topic(topic, layout.partitions, layout.settings() | settings)
    with wire.Connection(server.bootstrap, SERVED_DEADLINE_S) as connection:
        if not wait_for(lambda: is_served(connection, topic, layout.partitions), SERVED_DEADLINE_S):
            raise HarnessError(f"{topic} is not served {SERVED_DEADLINE_S} s after its creation")
        leaders = wire.leaders(connection, topic)
    # Large batches fill faster, but what is read later has batches that fit into a fetch of 16 KiB.
    records = batch(960 if layout.staggered else 16)
    with contextlib.ExitStack() as stack:
        connections = {address: stack.enter_context(wire.Connection(address, 60)) for address in set(leaders.values())}
        for partition, address in leaders.items():
            body = wire.produce_body(topic, records, partition=partition)
            produce(connections[address], body, max(layout.initial_bytes(partition) // len(records), 1))


def produce(connection: wire.Connection, body: bytes, count: int) -> None:
    for step in range(count + FILL_REQUESTS_IN_FLIGHT):
        if step >= FILL_REQUESTS_IN_FLIGHT and (error := wire.produced(connection.receive()[1])[0]):
            raise HarnessError(f"Produce failed with error {error} while a topic was filled")
        if step < count:
            connection.send(wire.PRODUCE, 3, body)


def delete(server: Server, topic: str) -> None:
    with wire.Connection(server.bootstrap, 60) as connection:
        if error := wire.delete_topic(connection, topic):
            raise HarnessError(f"DeleteTopics for {topic} failed with error {error}")
    wait_for(lambda: not any(any(log_dir.glob(f"{topic}-*")) for log_dir in server.log_dirs), DELETED_DEADLINE_S)


def files(server: Server, topic: str, suffix: str) -> set[Path]:
    try:
        return {path for log_dir in server.log_dirs for path in log_dir.glob(f"{topic}-*/*{suffix}")}
    except FileNotFoundError:
        return set()


def end_offsets(connection: wire.Connection, topic: str, partitions: int) -> list[int]:
    """By partition, on a single broker."""
    return [wire.list_offset(connection, topic, wire.LATEST, partition)[2] for partition in range(partitions)]
