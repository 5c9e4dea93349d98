"""Light members of a KIP-848 consumer group. They send heartbeats, and fetch nothing."""

import contextlib
import heapq
import os
import select
import struct
import time
import uuid
from collections import Counter, deque
from dataclasses import dataclass, field

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.wire import compact_string

HEARTBEAT, VERSION = 68, 1
LEAVE_EPOCH = -1
REBALANCE_TIMEOUT_MS = 300_000
COORDINATOR_ERRORS = (14, 15, 16)
BACKOFF_S = 0.1
NULL = b"\0"
Partition = tuple[bytes, int]


@dataclass
class Member:
    connection: wire.Connection
    id: str = field(default_factory=lambda: str(uuid.uuid4()))
    epoch: int = 0
    owned: frozenset[Partition] = frozenset()
    # The encoded assignment, until a heartbeat has acknowledged it.
    unacknowledged: bytes | None = None

    def send(self, group: str, topics: list[str]) -> None:
        body = compact_string(group) + compact_string(self.id) + struct.pack(">i", self.epoch) + NULL + NULL
        if self.epoch == 0:
            subscription = bytes([len(topics) + 1]) + b"".join(map(compact_string, topics))
            body += struct.pack(">i", REBALANCE_TIMEOUT_MS) + subscription + NULL + NULL + b"\1"
        else:
            body += struct.pack(">i", -1) + NULL + NULL + NULL + (self.unacknowledged or NULL)
        self.connection.send(HEARTBEAT, VERSION, body + NULL, flexible=True)

    def receive(self) -> float:
        """Returns the seconds until the next heartbeat, which follows a new assignment at once."""
        reader = self.connection.receive()[1]
        reader.raw(5)
        error, message = reader.i16(), reader.raw(max(reader.varint() - 1, 0)).decode()
        if error in COORDINATOR_ERRORS:
            return BACKOFF_S
        if error:
            raise HarnessError(f"ConsumerGroupHeartbeat failed with error {error}: {message}")
        reader.raw(max(reader.varint() - 1, 0))
        self.epoch, interval_ms, self.unacknowledged = reader.i32(), reader.i32(), None
        if reader.i8() >= 0:
            start, owned = reader.position, read_assignment(reader)
            if owned != self.owned:
                self.owned, self.unacknowledged = owned, reader.data[start : reader.position]
        return 0 if self.unacknowledged else float(interval_ms / 1000)


def read_assignment(reader: wire.Reader) -> frozenset[Partition]:
    owned: list[Partition] = []
    for _ in range(reader.varint() - 1):
        topic, count = reader.raw(16), reader.varint() - 1
        owned += [(topic, index) for index in struct.unpack(f">{count}i", reader.raw(4 * count))]
        reader.raw(1)
    return frozenset(owned)


class Group:
    """On a single broker. `topics` are at most 126, and have `partitions` partitions in total.

    It yields after each heartbeat: even at idle priority, a thread can keep its core from the producer until the next tick.
    """

    def __init__(self, bootstrap: str, name: str, topics: list[str], partitions: int, size: int, connections_max: int) -> None:
        self.name, self.topics, self.partitions = name, topics, partitions
        self.stack = contextlib.ExitStack()
        connections = [self.stack.enter_context(wire.Connection(bootstrap, 60)) for _ in range(min(size, connections_max))]
        # Creates the offsets topic, if this is the first group.
        wire.find_coordinator(connections[0], name)
        self.members = [Member(connections[number % len(connections)]) for number in range(size)]
        self.due = [(0.0, number) for number in range(size)]
        self.in_flight: dict[int, deque[int]] = {connection.socket.fileno(): deque() for connection in connections}
        self.epochs = Counter({0: size})
        self.poll = self.stack.enter_context(select.epoll())
        for descriptor in self.in_flight:
            self.poll.register(descriptor, select.EPOLLIN)

    def settle(self, patience_s: float) -> None:
        """Joins all members, and returns when the group is stable."""
        deadline = time.monotonic() + patience_s
        while not self.is_stable():
            if time.monotonic() > deadline:
                raise HarnessError(f"{self.name} is not stable after {patience_s} s")
            self.send_due()
            self.receive()

    def send_due(self) -> None:
        while self.due and self.due[0][0] <= time.monotonic():
            number = heapq.heappop(self.due)[1]
            self.members[number].send(self.name, self.topics)
            self.in_flight[self.members[number].connection.socket.fileno()].append(number)
            os.sched_yield()

    def receive(self) -> None:
        wait_s = max(self.due[0][0] - time.monotonic(), 0) if self.due else BACKOFF_S
        for descriptor, _ in self.poll.poll(wait_s):
            if not self.in_flight[descriptor]:
                raise HarnessError("the broker closed a member's connection")
            number = self.in_flight[descriptor].popleft()
            member = self.members[number]
            self.epochs[member.epoch] -= 1
            pause_s = member.receive()
            self.epochs[member.epoch] += 1
            heapq.heappush(self.due, (time.monotonic() + pause_s, number))
            os.sched_yield()

    def is_stable(self) -> bool:
        """All members are at one epoch, have acknowledged an even share, and own each partition once."""
        if self.epochs[self.members[0].epoch] < len(self.members):
            return False
        share = self.partitions // len(self.members)
        if any(member.unacknowledged or len(member.owned) < share for member in self.members):
            return False
        owned = [partition for member in self.members for partition in member.owned]
        return len(owned) == len(set(owned)) == self.partitions

    def leave(self) -> None:
        """Otherwise the members would time out during a later round."""
        while any(self.in_flight.values()):
            self.receive()
        for member in self.members:
            member.epoch = LEAVE_EPOCH
            member.send(self.name, self.topics)
        for member in self.members:
            member.receive()
