"""A producer and a consumer that record their results, and the verification of those records. Requires confluent-kafka.

    load.py produce BOOTSTRAP TOPIC PARTITIONS LEDGER RATE SIZE idempotent|once
    load.py follow BOOTSTRAP TOPIC PARTITIONS SEEN
    load.py verify BOOTSTRAP TOPIC PARTITIONS LEDGER SEEN SIZE REPEATED

Records are numbered; number N goes to partition N % PARTITIONS. LEDGER has a line per acknowledgement: partition, offset (-1
if unknown), number. SEEN has the same for each record that was consumed during the test. `idempotent` retries failed requests,
as most clients do; `once` never retries. On SIGTERM the producer and the consumer print a summary and exit.

During a leader change an idempotent librdkafka may bump its producer epoch and resend records that are already stored (its issue
4953). `verify` leaves the check of epochs to its caller: REPEATED gets a line for each such record, with its partition, its first
offset and its acknowledged offset.
"""

import json
import signal
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

SILENCE_S = 60
FLUSH_S = 120
# The broker in the rack of the concurrent consumer.
NEAREST_BROKER = 2
CLIENT = {
    # Of its own log nothing but what ends it: lost connections are what this is about.
    "log_level": 2,
    # Until a dead leader's session ends, the others still name it. The client asks again only at this interval.
    "topic.metadata.refresh.interval.ms": 300,
    "retry.backoff.ms": 50,
    "reconnect.backoff.max.ms": 500,
}


def payload(number: int, size: int) -> bytes:
    """Tells its number, and is as long and as it should be to the last byte."""
    head = b"%d:" % number
    return head + bytes((number + i) & 0xFF for i in range(4)) * ((size - len(head)) // 4)


def number_of(message: Message) -> int:
    value = message.value()
    assert isinstance(value, bytes)
    return int(value.split(b":", 1)[0])


def place_of(message: Message) -> tuple[int, int]:
    partition, offset = message.partition(), message.offset()
    assert partition is not None and offset is not None
    return partition, offset


def end_by_signal() -> threading.Event:
    """Set once this process is asked to end."""
    ended = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: ended.set())
    return ended


class Acknowledged:
    """Writes the ledger, and keeps the longest time in which a partition had no acknowledgement."""

    def __init__(self, ledger: Path, partitions: int) -> None:
        # By line, so that it can be followed.
        self.ledger = ledger.open("w", buffering=1, encoding="ascii")
        self.count = self.failed = 0
        self.last = [time.monotonic()] * partitions
        self.longest = [0.0] * partitions
        self.error: KafkaError | None = None

    def settle(self, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            self.failed += 1
            self.error = self.error or error
            return
        partition, offset = message.partition(), message.offset()
        assert partition is not None
        # A record that was repeated may have been stored long before; then only that is told.
        self.ledger.write(f"{partition} {-1 if offset is None else offset} {number_of(message)}\n")
        now = time.monotonic()
        self.longest[partition] = max(self.longest[partition], now - self.last[partition])
        self.last[partition] = now
        self.count += 1


def produce(bootstrap: str, topic: str, partitions: int, ledger: Path, rate: int, size: int, mode: str) -> str:
    ended, acknowledged = end_by_signal(), Acknowledged(ledger, partitions)
    sending = {"enable.idempotence": True} if mode == "idempotent" else {"message.send.max.retries": 0, "max.in.flight": 1}
    producer = Producer({**CLIENT, **sending, "bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 5,
                         "message.timeout.ms": 1000 * FLUSH_S})
    number, began = 0, time.monotonic()
    while not ended.is_set():
        due = int((time.monotonic() - began) * rate)
        # A cluster without a leader fills the queue; what is due then waits.
        while number < due and not ended.is_set():
            try:
                producer.produce(topic, payload(number, size), partition=number % partitions, on_delivery=acknowledged.settle)
                number += 1
            except BufferError:
                producer.poll(0.05)
        producer.poll(0.005)
    unsettled = producer.flush(FLUSH_S)
    acknowledged.ledger.close()
    if unsettled:
        sys.exit(f"{unsettled} records were neither acknowledged nor rejected within {FLUSH_S} s")
    failed = f", {acknowledged.failed} failed ({acknowledged.error})" if acknowledged.failed else ""
    return f"{acknowledged.count} records acknowledged{failed}, longest pause of a partition {max(acknowledged.longest):.1f} s"


def consumer_of(bootstrap: str, settings: dict[str, object] | None = None) -> Consumer:
    """One that is told when an offset that it has reached is gone."""
    return Consumer({**CLIENT, "bootstrap.servers": bootstrap, "group.id": "cluster", "enable.auto.commit": False,
                     "check.crcs": True, "auto.offset.reset": "error", **(settings or {})})


class RackConsumer:
    """Reads from the replica in its rack, if there is one.

    When that replica becomes the leader, librdkafka may move the partition to the former leader and leave it there
    (docs/troubleshooting.md, "Known librdkafka problems"). `is_stuck` tells so from the client's own statistics.
    """

    def __init__(self, bootstrap: str, topic: str, offsets: list[int]) -> None:
        self.is_stuck = False
        self.misplaced: set[int] = set()
        # Each partition with each broker that has led it.
        self.leaders: set[tuple[int, int]] = set()
        self.client = consumer_of(
            bootstrap, {"client.rack": f"rack-{NEAREST_BROKER}", "statistics.interval.ms": 500, "stats_cb": self.read_statistics})
        self.client.assign([TopicPartition(topic, partition, offset) for partition, offset in enumerate(offsets)])

    def read_statistics(self, report: str) -> None:
        partitions = [it for topic in json.loads(report)["topics"].values() for it in topic["partitions"].values()]
        self.leaders |= {(it["partition"], it["leader"]) for it in partitions}
        misplaced = {it["partition"] for it in partitions if it["leader"] == NEAREST_BROKER
                     and it["broker"] not in (NEAREST_BROKER, -1) and (it["partition"], it["broker"]) in self.leaders}
        # A single report may catch a partition while it moves.
        self.is_stuck, self.misplaced = bool(misplaced & self.misplaced), misplaced


def follow(bootstrap: str, topic: str, partitions: int, seen: Path) -> str:
    """Reads records as they come and notes them. No offset may be left out, come twice, or be taken back."""
    ended, following, restarts = end_by_signal(), [0] * partitions, 0
    consumer = RackConsumer(bootstrap, topic, following)
    with seen.open("w", buffering=1, encoding="ascii") as out:
        while not ended.is_set():
            if consumer.is_stuck:
                consumer.client.close()
                consumer, restarts = RackConsumer(bootstrap, topic, following), restarts + 1
            for message in consumer.client.consume(1000, timeout=0.1):
                if (error := message.error()) is not None:
                    if error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION):
                        sys.exit(f"a consumer at offsets {following} is out of range: {error}")
                    continue
                partition, offset = place_of(message)
                if offset != following[partition]:
                    sys.exit(f"partition {partition}: a consumer received offset {offset}, expected {following[partition]}")
                following[partition] = offset + 1
                out.write(f"{partition} {offset} {number_of(message)}\n")
    consumer.client.close()
    restarted = f"; restarts because librdkafka stayed on a former leader: {restarts}" if restarts else ""
    return f"a concurrent consumer read {sum(following)} records without gaps or duplicates{restarted}"


def stored(bootstrap: str, topic: str, partition: int) -> Iterator[Message]:
    """All records of a partition up to where it ends now."""
    consumer = consumer_of(bootstrap)
    try:
        _, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=SILENCE_S)
        consumer.assign([TopicPartition(topic, partition, 0)])
        offset = 0
        while offset < end:
            # It waits until it has as many as it was asked for.
            messages = consumer.consume(min(end - offset, 5000), timeout=SILENCE_S)
            if not messages:
                sys.exit(f"partition {partition} returns no records at offset {offset}, but ends at {end}")
            for message in messages:
                if (error := message.error()) is not None:
                    raise KafkaException(error)
                offset = place_of(message)[1] + 1
                yield message
    finally:
        consumer.close()


def noted(path: Path, partitions: int) -> list[list[tuple[int, int]]]:
    """By partition, (offset, number) of each line."""
    found: list[list[tuple[int, int]]] = [[] for _ in range(partitions)]
    for line in path.read_text(encoding="ascii").splitlines():
        partition, offset, number = map(int, line.split())
        found[partition].append((offset, number))
    return found


def verify(bootstrap: str, topic: str, partitions: int, ledger: Path, seen: Path, size: int, repeated: Path) -> str:
    acknowledged, read, extra = noted(ledger, partitions), noted(seen, partitions), 0
    again: list[tuple[int, int, int]] = []
    for partition in range(partitions):
        expected = {number: offset for offset, number in acknowledged[partition]}
        messages = stored(bootstrap, topic, partition)
        extra += verify_partition(partition, messages, expected, dict(read[partition]), size, again)
    repeated.write_text("".join(f"{at} {first} {second}\n" for at, first, second in again), encoding="ascii")
    unanswered = f", and {extra} that were never acknowledged" if extra else ""
    return f"{sum(map(len, acknowledged))} acknowledged records are present, in order{unanswered}"


def verify_partition(partition: int, messages: Iterator[Message], expected: dict[int, int], read: dict[int, int],
                     size: int, again: list[tuple[int, int, int]]) -> int:
    """How many records are there that nobody acknowledged: they may be, and in any order. `expected` has the offset of each
    acknowledged number, `read` the number that a consumer saw at each offset. `again` gets those that are there before they were
    acknowledged.
    """
    missing, last, extra = set(expected), -1, 0
    for message in messages:
        offset, number = place_of(message)[1], number_of(message)
        place = f"partition {partition}, offset {offset}"
        if message.value() != payload(number, size):
            sys.exit(f"{place}: record {number} differs from what was sent")
        if read.pop(offset, number) != number:
            sys.exit(f"{place}: holds record {number} now, but a consumer saw a different one")
        if number not in expected:
            extra += 1
            continue
        if expected[number] > offset:
            again.append((partition, offset, expected[number]))
            continue
        if number <= last:
            sys.exit(f"{place}: record {number} is duplicated, or out of order after record {last}")
        if expected[number] not in (-1, offset):
            sys.exit(f"{place}: record {number} was acknowledged at offset {expected[number]}")
        missing.discard(number)
        last = number
    if missing:
        first = min(missing)
        lost = f"{len(missing)} acknowledged records are missing, the first is {first} at offset {expected[first]}"
        sys.exit(f"partition {partition}: {lost}")
    if read:
        sys.exit(f"partition {partition}: a consumer saw {len(read)} records that are missing, the first at offset {min(read)}")
    return extra


def main() -> None:
    match sys.argv[1:]:
        case ["produce", bootstrap, topic, partitions, ledger, rate, size, mode]:
            print(produce(bootstrap, topic, int(partitions), Path(ledger), int(rate), int(size), mode))
        case ["follow", bootstrap, topic, partitions, seen]:
            print(follow(bootstrap, topic, int(partitions), Path(seen)))
        case ["verify", bootstrap, topic, partitions, ledger, seen, size, repeated]:
            print(verify(bootstrap, topic, int(partitions), Path(ledger), Path(seen), int(size), Path(repeated)))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main()
    except KafkaException as error:
        sys.exit(str(error))
