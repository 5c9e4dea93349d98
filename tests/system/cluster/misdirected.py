"""Sends requests to the wrong broker. The error codes and their positions in the response must be those of Kafka 3.2.0."""

import struct
import time
from collections.abc import Sequence

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.node import Broker
from system.harness.view import View

NOT_LEADER_OR_FOLLOWER, STALE_CONTROLLER_EPOCH, NOT_COORDINATOR, NOT_CONTROLLER = 6, 11, 16, 41
KEY = "nobody"
GROUP, TRANSACTION = 0, 1
PATIENCE_S = 30

pack, text, array = struct.pack, wire.string, wire.array
# What is asked: name, API and version, body, whether it is flexible; and the place of the code behind the correlation id.
Question = tuple[str, int, int, bytes, bool, int]


def of_leaders(topic: str) -> list[Question]:
    def partition(form: str, *values: int) -> bytes:
        body: bytes = array([text(topic) + array([pack(">i" + form, 0, *values)])])
        return body

    named = b"\x02" + wire.compact_string(topic) + b"\x02" + pack(">i", 0) + b"\0"
    marker = b"\x02" + pack(">qhb", 1, 0, 1) + named + pack(">i", 0) + b"\0\0"
    return [
        ("Produce", 0, 7, wire.produce_body(topic, wire.batch([b"x"])), False, 24),
        ("ListOffsets", 2, 5, pack(">ib", -1, 0) + partition("iq", -1, -1), False, 28),
        ("OffsetForLeaderEpoch", 23, 3, pack(">i", -1) + partition("ii", -1, 0), False, 24),
        ("DeleteRecords", 21, 1, partition("q", 0) + pack(">i", 1000), False, 36),
        ("WriteTxnMarkers", 27, 1, marker, True, 27),
    ]


def of_groups(topic: str) -> list[Question]:
    key, partitions = text(KEY), array([text(topic) + array([pack(">i", 0)])])
    offsets = array([text(topic) + array([pack(">iq", 0, 5) + text("")])])
    join = pack(">ii", 10_000, 10_000) + text("") + text("consumer") + array([text("range") + pack(">i", 0)])
    return [
        ("OffsetCommit", 8, 2, key + pack(">i", -1) + text("") + pack(">q", -1) + offsets, False, 24),
        ("OffsetFetch", 9, 5, key + partitions, False, 8),
        ("JoinGroup", 11, 2, key + join, False, 4),
        ("Heartbeat", 12, 1, key + pack(">i", 1) + text("m"), False, 4),
        ("SyncGroup", 14, 1, key + pack(">i", 1) + text("m") + array([]), False, 4),
        ("DescribeGroups", 15, 1, array([key]), False, 8),
        ("DeleteGroups", 42, 0, array([key]), False, 16),
        ("TxnOffsetCommit", 28, 0, key + key + pack(">qh", 1, 0) + offsets, False, 28),
    ]


def of_transactions(topic: str) -> list[Question]:
    key, partitions = text(KEY), array([text(topic) + array([pack(">i", 0)])])
    return [
        ("InitProducerId", 22, 1, key + pack(">i", 1000), False, 4),
        ("AddPartitionsToTxn", 24, 1, key + pack(">qh", 1, 0) + partitions, False, 28),
        ("EndTxn", 26, 1, key + pack(">qhb", 1, 0, 1), False, 4),
    ]


def of_controllers(topic: str) -> list[Question]:
    moved = b"\x02" + wire.compact_string(topic) + b"\x02" + pack(">i", 0) + b"\0\0\0\0"
    partitions = array([text(topic) + array([pack(">i", 0)])])
    return [
        ("CreatePartitions", 37, 1, array([text(topic) + pack(">ii", 99, -1)]) + pack(">ib", 1000, 1), False, 20),
        ("ElectLeaders", 43, 1, pack(">b", 0) + partitions + pack(">i", 1000), False, 30),
        ("AlterPartitionReassignments", 45, 0, pack(">i", 1000) + moved, True, 5),
        ("ListPartitionReassignments", 46, 0, pack(">i", 1000) + b"\0\0", True, 5),
    ]


def of_brokers_that_stop() -> list[Question]:
    """In the versions of brokers of all ages. The oldest has no client id in its header: that is taken for a broker here."""
    nobody, epoch = pack(">i", 4711), pack(">q", -1)
    bodies = [nobody, nobody, nobody + epoch, nobody + epoch + b"\0"]
    return [("ControlledShutdown", 7, version, body, version >= 3, int(version >= 3)) for version, body in enumerate(bodies)]


def coordinator(broker: Broker, kind: int) -> int:
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with wire.Connection(broker.address) as connection:
            reader = connection.ask(wire.FIND_COORDINATOR, 1, text(KEY) + pack(">b", kind))
        reader.i32()
        error, _, found = reader.i16(), reader.string(), reader.i32()
        if not error:
            return int(found)
        time.sleep(0.2)
    raise HarnessError(f"{broker.name} returned no coordinator")


def check(brokers: Sequence[Broker], topic: str, view: View) -> int:
    """Returns how many questions were refused as they should be."""
    in_charge = [
        (view.partitions[0].leader, NOT_LEADER_OR_FOLLOWER, of_leaders(topic)),
        (coordinator(brokers[0], GROUP), NOT_COORDINATOR, of_groups(topic)),
        (coordinator(brokers[0], TRANSACTION), NOT_COORDINATOR, of_transactions(topic)),
        (view.controller, NOT_CONTROLLER, of_controllers(topic)),
        (view.controller, STALE_CONTROLLER_EPOCH, of_brokers_that_stop()),
    ]
    for right, code, questions in in_charge:
        wrong = next(broker for broker in brokers if broker.id != right)
        for name, api, version, body, flexible, place in questions:
            with wire.Connection(wrong.address) as connection:
                reader = connection.ask(api, version, body, flexible)
            (told,) = struct.unpack_from(">h", reader.data, reader.position + place)
            if told != code:
                raise HarnessError(f"{wrong.name} responded to {name} with {told} instead of {code}; the right broker is {right}")
    return sum(len(questions) for _, _, questions in in_charge)
