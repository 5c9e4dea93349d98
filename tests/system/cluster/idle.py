"""Idle partitions next to the busy ones: they receive a few records at the start, and no more until all faults are over.

Traffic hides replication bugs, because every write makes the replicas report their actual positions.
"""

import time
from collections.abc import Callable
from typing import Protocol

from system.cluster import segments
from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.node import Broker
from system.harness.view import SILENT, View, create_topic

TOPIC = "idle"
BATCHES, RECORDS_PER_BATCH = 3, 4
DEADLINE_S = 60
# The broker sets a batch's offset and leader epoch, and leaves what follows as it is.
UNCHANGED_FROM = 16


class AwaitView(Protocol):
    def __call__(self, what: str, deadline_s: float, met: Callable[[View], bool], asked: Broker | None = None,
                 topic: str = ...) -> View: ...


class IdleTopic:
    """The topic, and the batches that were acknowledged, by partition and base offset."""

    def __init__(self, brokers: list[Broker], partitions: int, await_view: AwaitView) -> None:
        self.brokers, self.await_view = {broker.id: broker for broker in brokers}, await_view
        self.acknowledged: list[dict[int, bytes]] = [{} for _ in range(partitions)]

    def create(self, controller: Broker, settings: dict[str, str]) -> None:
        # The batches have a fixed timestamp in the past.
        create_topic(controller, TOPIC, len(self.acknowledged), len(self.brokers), settings | {"retention.ms": "-1"})
        for _ in range(BATCHES):
            self.write()

    def is_in_sync(self, found: View) -> bool:
        return len(found.partitions) == len(self.acknowledged) and all(
            partition.leader in self.brokers and partition.in_sync == set(self.brokers) for partition in found.partitions)

    def await_full_isr(self) -> View:
        return self.await_view("every idle partition has a full ISR", DEADLINE_S, self.is_in_sync, topic=TOPIC)

    def at_each_leader(self, what: str, attempt: Callable[[wire.Connection, int], str | None]) -> None:
        """Repeats `attempt` for each partition until it returns no error: leadership may still be moving."""
        deadline, found = time.monotonic() + DEADLINE_S, self.await_full_isr()
        for number in range(len(self.acknowledged)):
            while True:
                leader = self.brokers[found.partitions[number].leader]
                try:
                    with wire.Connection(leader.address) as connection:
                        error = attempt(connection, number)
                except SILENT as silence:
                    error = repr(silence)
                if error is None:
                    break
                if time.monotonic() > deadline:
                    raise HarnessError(f"{TOPIC}-{number} {what} after {DEADLINE_S} s; {leader.name} leads: {error}")
                time.sleep(0.1)
                found = self.await_full_isr()

    def write(self) -> None:
        """One batch to each partition, with acks=all. The ISR must be full afterwards too: a write that is acknowledged because a
        stuck follower was dropped proves nothing."""
        def attempt(connection: wire.Connection, number: int) -> str | None:
            serial = len(self.acknowledged[number])
            batch = wire.batch([b"%d:%d:%d" % (number, serial, record) for record in range(RECORDS_PER_BATCH)])
            error, offset = wire.produce(connection, TOPIC, batch, partition=number)
            if error:
                return f"error {error}"
            if offset in self.acknowledged[number]:
                raise HarnessError(f"{TOPIC}-{number} acknowledged offset {offset} twice")
            self.acknowledged[number][offset] = batch[UNCHANGED_FROM:]
            return None

        self.at_each_leader("accepts no write with acks=all", attempt)
        self.await_full_isr()

    def end_of(self, number: int) -> int:
        return max(self.acknowledged[number]) + RECORDS_PER_BATCH

    def check_records(self) -> int:
        """Every leader serves all acknowledged records. Returns how many there are."""
        def attempt(connection: wire.Connection, number: int) -> str | None:
            served: dict[int, bytes] = {}
            following = 0
            while following < self.end_of(number):
                error, high_watermark, data = wire.fetch(connection, TOPIC, following, partition=number)
                # A new leader's high watermark lags until its followers have fetched.
                if error or not data:
                    return f"{self.end_of(number)} were acknowledged, but it ends at offset {high_watermark} (error {error})"
                position = 0
                for header in wire.stored_batches(data):
                    served[header.base_offset] = data[position + UNCHANGED_FROM:position + header.size]
                    position, following = position + header.size, header.base_offset + header.count
            if lost := [offset for offset, batch in self.acknowledged[number].items() if served.get(offset) != batch]:
                raise HarnessError(f"{TOPIC}-{number} lost the acknowledged batches at offsets {lost}")
            return None

        self.at_each_leader("lacks acknowledged records", attempt)
        return RECORDS_PER_BATCH * sum(map(len, self.acknowledged))

    def compare_replicas(self) -> None:
        """All brokers have the same bytes on disk. They must have stopped."""
        for number in range(len(self.acknowledged)):
            name = f"{TOPIC}-{number}"
            logs = [broker.log_of(name) or broker.disks[0] / name for broker in self.brokers.values()]
            segments.compare(name, logs, self.end_of(number))
