"""Tests the behaviour of transactions through confluent-kafka.

    confluent_transactions.py BOOTSTRAP

An open transaction over several partitions is hidden from read_committed and visible to read_uncommitted. Its records appear
when it commits, and never when it aborts. A new producer with the same transactional id aborts the previous producer's
transaction and fences that producer. Group offsets in a transaction are committed or aborted with it.
"""

import sys
import uuid
from collections.abc import Callable, Iterable

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 3
PATIENCE_S = 30


def expect(what: str, got: object, wanted: object) -> None:
    if got != wanted:
        sys.exit(f"{what}: got {got}, expected {wanted}")


class Broker:
    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        self.name = f"interop-transactions-{uuid.uuid4().hex[:8]}"

    def producer(self) -> Producer:
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": self.name, "linger.ms": 0})
        producer.init_transactions(PATIENCE_S)
        return producer

    def consumer(self, isolation: str = "read_committed") -> Consumer:
        return Consumer({
            "bootstrap.servers": self.bootstrap, "group.id": self.name, "isolation.level": isolation,
            "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 50,
        })

    def values(self, isolation: str) -> list[str]:
        """All that a consumer reads before it meets the end of each partition, sorted."""
        consumer = self.consumer(isolation)
        values: list[str] = []
        ended: set[int] = set()
        consumer.assign([TopicPartition(self.name, partition, 0) for partition in range(PARTITIONS)])
        while len(ended) < PARTITIONS:
            message = consumer.poll(PATIENCE_S)
            if message is None:
                sys.exit(f"{isolation}: did not reach the end of {PARTITIONS - len(ended)} partitions in {PATIENCE_S} s")
            error = message.error()
            if error is None:
                values.append(message.value().decode())
            elif error.code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
            else:
                raise KafkaException(error)
        consumer.close()
        return sorted(values)

    def expect_values(self, what: str, committed: Iterable[str], all_of_them: Iterable[str]) -> None:
        expect(f"{what}, read_committed", self.values("read_committed"), sorted(committed))
        expect(f"{what}, read_uncommitted", self.values("read_uncommitted"), sorted(all_of_them))

    def write(self, producer: Producer, word: str) -> list[str]:
        """Two records for each partition, in the transaction that is open, and at the broker when this returns."""
        values = [f"{word}-{number}" for number in range(2 * PARTITIONS)]
        for number, value in enumerate(values):
            producer.produce(self.name, value, partition=number % PARTITIONS)
        expect(f"unsent of {word}", producer.flush(PATIENCE_S), 0)
        return values


def refused(what: str, ask: Callable[[], object]) -> KafkaError:
    try:
        ask()
    except KafkaException as error:
        cause: KafkaError = error.args[0]
        return cause
    sys.exit(f"{what} was not rejected")


def commit_and_abort(broker: Broker) -> list[str]:
    producer = broker.producer()
    producer.begin_transaction()
    first = broker.write(producer, "committed")
    broker.expect_values("open", [], first)
    producer.commit_transaction(PATIENCE_S)
    broker.expect_values("committed", first, first)
    producer.begin_transaction()
    second = broker.write(producer, "aborted")
    producer.abort_transaction(PATIENCE_S)
    broker.expect_values("aborted", first, first + second)
    return first


def fence(broker: Broker, committed: list[str]) -> list[str]:
    older = broker.producer()
    older.begin_transaction()
    broker.write(older, "fenced")
    newer = broker.producer()
    expect("the older producer is fenced", refused("its commit", lambda: older.commit_transaction(PATIENCE_S)).code(),
           KafkaError._FENCED)
    newer.begin_transaction()
    committed = committed + broker.write(newer, "newer")
    newer.commit_transaction(PATIENCE_S)
    expect("after the fence", broker.values("read_committed"), sorted(committed))
    return committed


def group_offsets(broker: Broker) -> None:
    producer, consumer, careless = broker.producer(), broker.consumer(), broker.consumer("read_uncommitted")

    def committed(of: Consumer) -> list[int]:
        places = of.committed([TopicPartition(broker.name, partition) for partition in range(PARTITIONS)], PATIENCE_S)
        return [place.offset for place in places]

    def begin(offset: int) -> None:
        producer.begin_transaction()
        offsets = [TopicPartition(broker.name, partition, offset + partition) for partition in range(PARTITIONS)]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE_S)

    begin(1)
    producer.commit_transaction(PATIENCE_S)
    expect("committed offsets", committed(consumer), [1, 2, 3])
    begin(5)
    expect("offsets while others are pending", committed(careless), [1, 2, 3])
    producer.abort_transaction(PATIENCE_S)
    expect("offsets after an abort", committed(consumer), [1, 2, 3])
    consumer.close()
    careless.close()


def main(bootstrap: str) -> None:
    broker = Broker(bootstrap)
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(broker.name, PARTITIONS, 1)])[broker.name].result()
    try:
        fence(broker, commit_and_abort(broker))
        group_offsets(broker)
    finally:
        admin.delete_topics([broker.name])[broker.name].result()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
