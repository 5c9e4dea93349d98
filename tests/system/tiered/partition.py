"""A partition and the records that it must have. librdkafka writes and reads them; raw requests ask for exact responses."""

import hashlib
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from system.harness import wire
from system.harness.batches import read_batches
from system.harness.broker import HarnessError
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.schema import Message, succeeded, values_of
from system.kafka4.actors import ACCEPT, acquired
from system.kafka4.router import CONTROLLER, Router
from system.kafka4.script import TOPIC_RESOURCE

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = range(-1, -7, -1)
OFFSET_OUT_OF_RANGE = 1
# OUT_OF_ORDER_SEQUENCE_NUMBER, DUPLICATE_SEQUENCE_NUMBER and UNKNOWN_PRODUCER_ID
LOST_PRODUCER_STATE = (45, 46, 59)
# A segment takes 20 whole batches, and never more than SEGMENT_RECORDS_MAX records.
RECORD_BYTES, BATCH_RECORDS, SEGMENT_RECORDS_MAX = 1000, 50, 1036
MONTH_S = 31 * 86_400
# Only the active segment stays on the disk.
TIERED: dict[str, object] = {"remote.storage.enable": "true", "segment.bytes": 1 << 20, "retention.ms": -1,
                             "local.retention.bytes": 1}
CLIENT: dict[str, Any] = {"log_level": 2, "topic.metadata.refresh.interval.ms": 300, "retry.backoff.ms": 50,
                          "reconnect.backoff.max.ms": 300}


@dataclass(frozen=True)
class Record:
    offset: int
    timestamp_ms: int
    value: bytes
    is_aborted: bool = False


class Partition:
    """Any thread may call its methods, but only one may write."""

    def __init__(self, addresses: list[str], topic: str, index: int) -> None:
        self.addresses, self.topic, self.index = addresses, topic, index
        self.leader = ("leader", topic, index)
        # What was acknowledged, in the order of the offsets.
        self.records: list[Record] = []

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    def router(self) -> closing[Router]:
        return closing(Router(self.addresses))

    def value(self, number: int, size: int = RECORD_BYTES) -> bytes:
        """Differs from every other record in all its parts, and can be compressed to about half."""
        name = f"{self} record {number} ".encode()
        return (name + hashlib.shake_128(name).hexdigest(size // 2).encode())[:size]

    # Writes

    def producer(self, settings: dict[str, Any]) -> Producer:
        return Producer(CLIENT | {"bootstrap.servers": ",".join(self.addresses), "batch.num.messages": BATCH_RECORDS,
                                  "linger.ms": 1000, "message.timeout.ms": 1000 * DEADLINE_S} | settings)

    def write(self, count: int, age_s: int = 600, producer: Producer | None = None) -> None:
        """Each record gets a later timestamp than the one before."""
        first_ms = max([int((time.time() - age_s) * 1000), *(record.timestamp_ms + 1 for record in self.records[-1:])])
        sender = self.producer({"max.in.flight": 1}) if producer is None else producer
        reports: list[tuple[Any, Any]] = []
        for number in range(count):
            sender.produce(self.topic, self.value(len(self.records) + number), partition=self.index, timestamp=first_ms + number,
                           on_delivery=lambda error, message: reports.append((error, message)))
        sender.flush(DEADLINE_S)
        errors = {str(error) for error, _ in reports if error}
        expect(len(reports) == count and not errors, f"{self} has not acknowledged all records: {errors}")
        self.records += [Record(sent.offset(), first_ms + number, sent.value()) for number, (_, sent) in enumerate(reports)]

    def transact(self, *transactions: tuple[int, bool]) -> None:
        """For each transaction: its number of records, and whether it is committed."""
        producer = self.producer({"transactional.id": str(self), "transaction.timeout.ms": 1000 * DEADLINE_S})
        producer.init_transactions(DEADLINE_S)
        for count, is_committed in transactions:
            producer.begin_transaction()
            self.write(count, producer=producer)
            (producer.commit_transaction if is_committed else producer.abort_transaction)(DEADLINE_S)
            self.records[-count:] = [replace(record, is_aborted=not is_committed) for record in self.records[-count:]]
            await_true(f"{self} has the transaction's marker", lambda: self.offset(LATEST) > self.records[-1].offset + 1)

    # Administration

    def configure(self, settings: dict[str, object]) -> None:
        configs = [{"Name": key, "Value": str(value)} for key, value in settings.items()]
        with self.router() as router:
            router.insist(CONTROLLER, "IncrementalAlterConfigs", 1,
                          Resources=[{"ResourceType": TOPIC_RESOURCE, "ResourceName": self.topic, "Configs": configs}])

    def delete_before(self, offset: int) -> None:
        with self.router() as router:
            router.insist(self.leader, "DeleteRecords", 2, TimeoutMs=30_000,
                          Topics=[{"Name": self.topic, "Partitions": [{"PartitionIndex": self.index, "Offset": offset}]}])

    def delete_topic(self) -> None:
        with self.router() as router:
            router.insist(CONTROLLER, "DeleteTopics", 5, TopicNames=[self.topic], TimeoutMs=30_000)

    # Offsets

    def offset_request(self, timestamp: int, timeout_ms: int = 30_000) -> Message:
        return {"ReplicaId": -1, "TimeoutMs": timeout_ms,
                "Topics": [{"Name": self.topic, "Partitions": [{"PartitionIndex": self.index, "Timestamp": timestamp}]}]}

    def offset(self, timestamp: int) -> int:
        with self.router() as router:
            return int(next(values_of("Offset", router.insist(self.leader, "ListOffsets", 11, **self.offset_request(timestamp)))))

    def expect_offset(self, timestamp: int, expected: int) -> None:
        found = self.offset(timestamp)
        expect(found == expected, f"ListOffsets for {timestamp} returns {found} for {self}, expected {expected}")

    def state(self) -> str:
        start, local, uploaded, end = map(self.offset, (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, LATEST))
        return f"{self} starts at {start}, on the disk at {local}, is uploaded up to {uploaded}, and ends at {end}"

    def await_offloaded(self) -> int:
        """Waits until only the active segment is on the leader's disk, and returns its base offset."""
        end = self.offset(LATEST)
        await_true(f"the closed segments of {self} have left the disk",
                   lambda: end - self.offset(EARLIEST_LOCAL) <= SEGMENT_RECORDS_MAX, self.state)
        return self.offset(EARLIEST_LOCAL)

    # Reads

    def fetch(self, offset: int) -> tuple[int, bytes]:
        """The error code and the batches of one Fetch."""
        with self.router() as router, wire.Connection(router.address_of(self.leader), DEADLINE_S) as connection:
            error, _, data = wire.fetch(connection, self.topic, offset, partition=self.index, bytes_max=100_000, wait_ms=100,
                                        bytes_min=1)
        return error, data

    def verify(self, start: int = 0, is_committed: bool = False) -> None:
        """A consumer from `start` on must get exactly the records that were acknowledged before this call."""
        expected = [record for record in self.records[:] if record.offset >= start and not (is_committed and record.is_aborted)]
        expect(expected, f"the test has written nothing to {self} from offset {start} on")
        with self.consumer(start, is_committed) as consumer:
            for record in expected:
                found = self.poll(consumer, record.offset)
                expect(found == replace(record, is_aborted=False),
                       f"{self} returned offset {found.offset} with {found.value[:40]!r} and the time {found.timestamp_ms}, "
                       f"expected offset {record.offset} with {record.value[:40]!r} and the time {record.timestamp_ms}")

    @contextmanager
    def consumer(self, start: int, is_committed: bool) -> Iterator[Consumer]:
        consumer = Consumer(CLIENT | {
            "bootstrap.servers": ",".join(self.addresses), "group.id": "unused", "enable.auto.commit": False,
            "auto.offset.reset": "error", "check.crcs": True, "fetch.wait.max.ms": 100, "fetch.error.backoff.ms": 100,
            "isolation.level": "read_committed" if is_committed else "read_uncommitted"})
        try:
            consumer.assign([TopicPartition(self.topic, self.index, start)])
            yield consumer
        finally:
            consumer.close()

    def poll(self, consumer: Consumer, due: int) -> Record:
        """Waits out errors, except those after which an application would skip records or has been sent damaged ones."""
        deadline, error = time.monotonic() + DEADLINE_S, None
        while time.monotonic() < deadline:
            message: Any = consumer.poll(0.5)
            if message is None:
                continue
            if (error := message.error()) is None:
                return Record(message.offset(), message.timestamp()[1], message.value())
            expect(error.code() not in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION, KafkaError._BAD_MSG),
                   f"a consumer of {self} failed at offset {due}: {error}")
        raise HarnessError(f"{self} has returned no record at offset {due} for {DEADLINE_S} s; the last error is {error}")

    def verify_share_group(self, group: str) -> None:
        """A new share group must be given every record once. The partition may have no transactions."""
        delivered: list[tuple[int, bytes | None]] = []
        with self.router() as router:
            router.configure(group, {"share.auto.offset.reset": "earliest"})
            topic_id = next(values_of("TopicId", router.metadata(self.topic)))
            join = {"GroupId": group, "MemberId": "reader", "SubscribedTopicNames": [self.topic]}
            router.insist(("group", group), "ShareGroupHeartbeat", 1, lambda found: any(values_of("Partitions", found)), **join)
            epoch, held, deadline = 0, list[tuple[int, int, int]](), time.monotonic() + DEADLINE_S
            while len(delivered) < len(self.records):
                expect(time.monotonic() < deadline, f"a share group has received only {len(delivered)} records of {self}")
                batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": [ACCEPT]} for first, last, _ in held]
                found = router.call(self.leader, "ShareFetch", 2, GroupId=group, MemberId="reader", ShareSessionEpoch=epoch,
                                    MaxWaitMs=100, MinBytes=1, MaxBytes=1 << 20, MaxRecords=500, BatchSize=500, Topics=[{
                                        "TopicId": topic_id,
                                        "Partitions": [{"PartitionIndex": self.index, "AcknowledgementBatches": batches}]}])
                epoch, held = (epoch + 1, acquired(found)) if found and succeeded(found) else (0, [])
                delivered += [(record.offset, record.value) for data in values_of("Records", found)
                              for batch in read_batches(data or b"") for record in batch.records
                              if any(first <= record.offset <= last for first, last, _ in held)]
        expect(delivered == [(record.offset, record.value) for record in self.records],
               f"a share group has received other records than {self} has")


class Sequenced:
    """An idempotent producer that repeats a batch until it is acknowledged. Unlike librdkafka it never takes a new epoch, so
    every duplicate is the broker's fault."""

    RECORDS, RECORD_BYTES = 10, 100

    def __init__(self, partition: Partition) -> None:
        self.partition, self.router, self.sequence = partition, Router(partition.addresses), 0
        self.id = self.router.insist(partition.leader, "InitProducerId", 4, TransactionalId=None)["ProducerId"]
        self.last_batch, self.last_offset = b"", -1

    def write(self, age_s: int = 0) -> None:
        records, now_ms = self.partition.records, int((time.time() - age_s) * 1000)
        values = [self.partition.value(len(records) + number, self.RECORD_BYTES) for number in range(self.RECORDS)]
        self.last_batch = wire.batch(values, timestamp=now_ms, producer=(self.id, 0, self.sequence))
        self.last_offset, self.sequence = self.send(), self.sequence + self.RECORDS
        records += [Record(self.last_offset + number, now_ms, value) for number, value in enumerate(values)]

    def expect_remembered(self) -> None:
        offset = self.send()
        expect(offset == self.last_offset, f"{self.partition} stored the batch of offset {self.last_offset} again at {offset}")

    def send(self) -> int:
        topics = [{"Name": self.partition.topic, "PartitionData": [{"Index": self.partition.index, "Records": self.last_batch}]}]
        found: Message | None = None

        def is_acknowledged() -> bool:
            nonlocal found
            found = self.router.call(self.partition.leader, "Produce", 9, Acks=-1, TimeoutMs=10_000, TopicData=topics)
            expect(next(values_of("ErrorCode", found), 0) not in LOST_PRODUCER_STATE,
                   f"{self.partition} has lost the state of producer {self.id}: {found}")
            return found is not None and succeeded(found)

        await_true(f"{self.partition} acknowledges a batch", is_acknowledged, lambda: found)
        return int(next(values_of("BaseOffset", found)))


def create(addresses: list[str], topic: str, settings: dict[str, object], replicas: list[list[int]]) -> list[Partition]:
    """A topic with these replicas for each partition."""
    with closing(Router(addresses)) as router:
        router.insist(CONTROLLER, "CreateTopics", 7, timeoutMs=30_000, Topics=[{
            "Name": topic, "NumPartitions": -1, "ReplicationFactor": -1,
            "Assignments": [{"PartitionIndex": index, "BrokerIds": brokers} for index, brokers in enumerate(replicas)],
            "Configs": [{"Name": key, "Value": str(value)} for key, value in settings.items()]}])
        for index in range(len(replicas)):
            router.end_offset(topic, index)
    return [Partition(addresses, topic, index) for index in range(len(replicas))]
