"""Group members of librdkafka, each on a thread. ../agent.py describes the commands and the events."""

import os
import sys
import threading
from dataclasses import dataclass
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

POLL_S = 0.2
stopped: set[str] = set()


@dataclass
class Member:
    role: str
    name: str
    bootstrap: str
    group: str
    topic: str

    def run(self) -> None:
        try:
            {"share": self.share, "transform": self.transform}.get(self.role, self.consume)()
            self.report("closed")
        except Exception as error:
            self.report(f"error {error!r}")

    def report(self, event: str) -> None:
        os.write(sys.stdout.fileno(), f"{self.name} {event}\n".encode())

    def report_partitions(self, event: str, partitions: list[Any]) -> None:
        for partition in partitions:
            self.report(f"{event} {partition.topic}-{partition.partition}")

    def subscribe(self) -> Any:
        protocol = {"heartbeat.interval.ms": 300} if self.role == "classic" else {"group.protocol": "consumer"}
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": self.group, "auto.offset.reset": "earliest",
                             "enable.auto.commit": False, **protocol})
        consumer.subscribe([f"^{self.topic}" if self.role == "regex" else self.topic],
                           on_assign=lambda _, partitions: self.report_partitions("assigned", partitions),
                           on_revoke=lambda _, partitions: self.report_partitions("revoked", partitions))
        return consumer

    def records(self, consumer: Any) -> Any:
        while self.name not in stopped:
            if (record := consumer.poll(POLL_S)) is not None:
                if record.error():
                    raise KafkaException(record.error())
                yield record
        consumer.close()

    def consume(self) -> None:
        consumer = self.subscribe()
        for record in self.records(consumer):
            consumer.commit(record, asynchronous=False)
            self.report(f"record {record.value().decode()}")

    def transform(self) -> None:
        producer, consumer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": self.name}), self.subscribe()
        producer.init_transactions()
        for record in self.records(consumer):
            producer.begin_transaction()
            producer.produce(f"{self.topic}-out", b"aborted")
            producer.flush()
            producer.abort_transaction()
            producer.begin_transaction()
            producer.produce(f"{self.topic}-out", record.value())
            producer.send_offsets_to_transaction([TopicPartition(self.topic, record.partition(), record.offset() + 1)],
                                                 consumer.consumer_group_metadata())
            producer.commit_transaction()
            self.report(f"record {record.value().decode()}")

    def share(self) -> None:
        settings = {"bootstrap.servers": self.bootstrap, "group.id": self.group, "share.acknowledgement.mode": "explicit"}
        with ShareConsumer(settings) as consumer:
            consumer.subscribe([self.topic])
            while self.name not in stopped:
                for record in consumer.poll(POLL_S):
                    consumer.acknowledge(record, self.decide(record.value().decode(), record.delivery_count()))
                for error in filter(None, consumer.commit_sync().values()):
                    raise error

    def decide(self, value: str, count: int) -> Any:
        """This client cannot renew locks."""
        self.report(f"delivery {value} {count}")
        action = value.partition(":")[0]
        if action == "poison" or (action == "release" and count == 1):
            return AcknowledgeType.RELEASE
        return AcknowledgeType.REJECT if action == "reject" else AcknowledgeType.ACCEPT


if __name__ == "__main__":
    for words in map(str.split, sys.stdin):
        if words[0] == "stop":
            stopped.add(words[1])
        else:
            threading.Thread(target=Member(*words).run).start()
    os._exit(0)
