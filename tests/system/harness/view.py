"""The cluster metadata as brokers report it: live brokers, leaders and ISRs."""

import struct
from collections.abc import Iterable
from dataclasses import dataclass, field

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.node import Broker

# A broker that just started, or was killed meanwhile, has no answer, or none yet.
SILENT = (OSError, wire.Closed)
# Kafka says so of thousands of partitions, and goes on with them.
REQUEST_TIMED_OUT = 7


@dataclass(frozen=True)
class Partition:
    number: int
    leader: int
    replicas: frozenset[int]
    in_sync: frozenset[int]
    # The replicas in the order in which they are preferred as leaders.
    order: tuple[int, ...]
    leader_epoch: int = field(compare=False)

    def __str__(self) -> str:
        return f"{self.number}: leader {self.leader}, in sync {sorted(self.in_sync)} of {sorted(self.replicas)}"


@dataclass(frozen=True)
class View:
    """The cluster as one broker knows it."""
    brokers: frozenset[int]
    controller: int
    partitions: tuple[Partition, ...]

    def __str__(self) -> str:
        partitions = "; ".join(map(str, self.partitions))
        return f"brokers {sorted(self.brokers)}, controller {self.controller}, partitions {partitions or 'none'}"


def read_partition(reader: wire.Reader) -> Partition:
    _error, number, leader, leader_epoch = reader.i16(), reader.i32(), reader.i32(), reader.i32()
    replicas, in_sync, _offline = (reader.array(wire.Reader.i32) for _ in range(3))
    return Partition(number, leader, frozenset(replicas), frozenset(in_sync), tuple(replicas), leader_epoch)


def look(broker: Broker, topic: str | None) -> View | None:
    """Metadata v7 of one broker, for one topic or for all; None if it does not answer."""
    asked = struct.pack(">i", -1) if topic is None else wire.array([wire.string(topic)])
    try:
        with wire.Connection(broker.address, timeout_s=5) as connection:
            reader = connection.ask(wire.METADATA, 7, asked + b"\0")
    except SILENT:
        return None
    reader.i32()
    brokers = reader.array(lambda r: (r.i32(), r.string(), r.i32(), r.string()))
    reader.string()
    controller = reader.i32()
    topics = reader.array(lambda r: (r.i16(), r.string(), r.i8(), r.array(read_partition)))
    partitions = (found for _, _, _, partitions in topics for found in partitions)
    return View(frozenset(id for id, *_ in brokers), controller, tuple(sorted(partitions, key=lambda found: found.number)))


def create_topic(controller: Broker, topic: str, partitions: int, replicas: int, settings: dict[str, str]) -> None:
    """CreateTopics v2. Not all partitions need be there when it ends."""
    configs = wire.array([wire.string(key) + wire.string(value) for key, value in settings.items()])
    asked = wire.string(topic) + struct.pack(">ihi", partitions, replicas, 0) + configs
    with wire.Connection(controller.address, timeout_s=40) as connection:
        reader = connection.ask(wire.CREATE_TOPICS, 2, wire.array([asked]) + struct.pack(">i?", 30_000, False))
    reader.i32()
    ((_, error, message),) = reader.array(lambda r: (r.string(), r.i16(), r.string()))
    if error not in (0, REQUEST_TIMED_OUT):
        raise HarnessError(f"{controller.name} failed to create the topic: error {error}, {message}")


def high_watermarks(brokers: Iterable[Broker], topic: str, view: View) -> dict[int, int]:
    """Where each partition ends for its consumers."""
    by_id = {broker.id: broker for broker in brokers}
    found = {}
    for partition in view.partitions:
        leader = by_id[partition.leader]
        with wire.Connection(leader.address) as connection:
            error, _, offset = wire.list_offset(connection, topic, wire.LATEST, partition.number)
        if error:
            raise HarnessError(f"{leader.name} returned no end offset for partition {partition.number}: error {error}")
        found[partition.number] = offset
    return found
