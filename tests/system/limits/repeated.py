"""Requests that are repeated until the broker refuses them, and the largest that a controller may send."""

import itertools
import struct
from collections.abc import Callable

from system.harness import wire
from system.harness.broker import answers
from system.harness.expectation import expect
from system.harness.wire import unsigned_varint
from system.limits.client import MEMORY_BYTES_MAX, Broker

LEADER_AND_ISR, STOP_REPLICA, UPDATE_METADATA, JOIN_GROUP, ALTER_PARTITION = 4, 5, 6, 11, 56
COORDINATOR_NOT_AVAILABLE = 15
PARTITIONS = 200


def until_refused(what: str, send: Callable[[int], int], bytes_each: int, refusal: int) -> None:
    """The refusal must come before the requests hold a quarter of the memory, and not with the first."""
    errors = enumerate(map(send, range(MEMORY_BYTES_MAX // 4 // bytes_each)))
    taken, error = next(((number, error) for number, error in errors if error), (0, 0))
    expect(taken and error == refusal, f"{what}: error {error} after {taken} requests")


def members_of_many_groups_are_bounded_in_bytes(broker: Broker) -> None:
    metadata_bytes = 1 << 20
    protocols = wire.array([wire.string("range") + wire.sized(bytes(metadata_bytes))])
    rest = struct.pack(">ii", 600_000, 600_000) + wire.string("") + wire.string("other") + protocols
    with broker.log_in() as connection:

        def join(number: int) -> int:
            return int(connection.ask(JOIN_GROUP, 1, wire.string(f"members-{number}") + rest).i16())

        until_refused("members", join, metadata_bytes, COORDINATOR_NOT_AVAILABLE)


def offsets_of_many_groups_are_bounded_in_bytes(broker: Broker) -> None:
    metadata = wire.string("m" * 4096)
    offsets = wire.array([struct.pack(">iq", partition, 0) + metadata for partition in range(PARTITIONS)])
    rest = struct.pack(">ihq", -1, 0, -1) + wire.array([wire.string("wide") + offsets])
    with broker.log_in() as connection:
        wire.create_topic(connection, "wide", PARTITIONS)

        def commit(number: int) -> int:
            answer = connection.ask(wire.OFFSET_COMMIT, 2, wire.string(f"offsets-{number}") + rest)
            return int.from_bytes(answer.data[-2:], "big")

        until_refused("offsets", commit, len(rest), COORDINATOR_NOT_AVAILABLE)
        expect(commit(0) == 0, "a group cannot replace its offsets")


def compact(element: bytes, count: int) -> bytes:
    return bytes(unsigned_varint(count + 1) + element * count)


def controller_requests(topics: int, name_bytes: int, partitions: int, replicas: int) -> dict[tuple[int, int], bytes]:
    """By API key and version."""
    name, ids = compact(b"t", name_bytes), compact(bytes(4), replicas)

    def body(head_bytes: int, id_bytes: int, partition: bytes, tail: bytes) -> bytes:
        topic = name + bytes(id_bytes) + compact(partition + b"\0", partitions) + b"\0"
        return bytes(head_bytes) + compact(topic, topics) + tail + b"\0"

    state = bytes(16) + ids + bytes(4) + ids
    return {(LEADER_AND_ISR, 6): body(17, 16, state + b"\1\1\0\0", b"\1"), (STOP_REPLICA, 3): body(16, 0, bytes(9), b""),
            (UPDATE_METADATA, 7): body(16, 16, state + b"\1", b"\1"),
            (ALTER_PARTITION, 1): body(12, 0, bytes(8) + ids + bytes(5), b"")}


def is_answered(broker: Broker, api: tuple[int, int], body: bytes) -> bool:
    with broker.log_in() as connection:
        try:
            connection.ask(*api, body, flexible=True)
        except wire.Closed:
            expect(answers(broker.server.port), f"the broker exited on API {api[0]}")
            return False
    return True


def controller_requests_are_bounded_above_a_large_cluster(broker: Broker) -> None:
    for api, body in controller_requests(200, 249, 1000, 3).items():
        expect(is_answered(broker, api, body), f"API {api[0]} with 200,000 partitions was rejected")
    too_large = ((300_000, 0, 0, 0), (1, 1, 300_000, 0), (1, 32_767, 3000, 0))
    for api, body in itertools.chain.from_iterable(controller_requests(*sizes).items() for sizes in too_large):
        expect(not is_answered(broker, api, body), f"API {api[0]} accepted {len(body)} bytes of names or lists")


CHECKS = (controller_requests_are_bounded_above_a_large_cluster, members_of_many_groups_are_bounded_in_bytes,
          offsets_of_many_groups_are_bounded_in_bytes)
