"""The brokers of each mode, and the load and the faults that they go through."""

import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from system.harness import wire
from system.harness.broker import free_port
from system.harness.expectation import await_true, expect
from system.harness.network import LOOPBACK
from system.harness.node import Broker, Node, ZooKeeper, format_storage, java
from system.harness.view import look
from system.kafka4.single_broker import Settings, kraft
from system.kafka_metrics.exporter import Exporter
from system.kafka_metrics.recording import FETCH_WAIT_MS
from system.kraft.quorum import Quorum, new_id, write_identity

OFFSET_OUT_OF_RANGE, CORRUPT_MESSAGE, UNKNOWN_TOPIC_OR_PARTITION, MESSAGE_TOO_LARGE = 1, 2, 3, 10
NOT_ENOUGH_REPLICAS, INVALID_RECORD = 19, 87
# Retention would delete older ones.
RECORDS = wire.batch([b"x" * 100] * 10, timestamp=time.time_ns() // 1_000_000)


@dataclass(frozen=True)
class Mode:
    kafka: str
    brokers: int
    recording: str


MODES = {
    "standalone": Mode("4.4.0", 1, "single.txt"),
    "single": Mode("4.4.0", 1, "single.txt"),
    "zookeeper": Mode("3.2.0", 2, "zookeeper.txt"),
    "kraft": Mode("4.4.0", 2, "kraft.txt"),
}


class ObservedCluster:
    """Kafka's brokers if there is an exporter, and otherwise Thalweg's."""

    def __init__(self, mode: str, home: Path, exporter: Exporter | None = None) -> None:
        self.mode, self.home, self.exporter = mode, home, exporter
        self.brokers: list[Broker] = []
        self.control_plane: Node | None = None
        self.cluster_id = new_id()

    def start(self) -> None:
        """Broker 1 starts first, so it is ZooKeeper's controller."""
        settings = self.start_control_plane()
        for number in range(1, MODES[self.mode].brokers + 1):
            self.brokers.append(self.new_broker(number, settings))
            self.serve(self.brokers[-1])

    def start_control_plane(self) -> Settings:
        if self.mode == "zookeeper":
            self.control_plane = zookeeper = ZooKeeper(self.home, free_port())
            zookeeper.serve()
            return {"zookeeper.connect": zookeeper.address, "auto.leader.rebalance.enable": "false"}
        if self.mode == "kraft":
            settings: Settings = {"auto.leader.rebalance.enable": "false"}
            quorum = Quorum(self.home, java("256m", version=MODES[self.mode].kafka), [LOOPBACK], False, settings)
            quorum.format([])
            self.control_plane, self.cluster_id = quorum.controllers[0], quorum.cluster_id
            self.control_plane.start()
            return {"process.roles": "broker"} | quorum.settings()
        return {}

    def new_broker(self, number: int, settings: Settings) -> Broker:
        port, metrics = free_port(), f"127.0.0.1:{free_port()}"
        settings = settings | {"metrics.listener": metrics, "metrics.kafka.names.enable": "true", "num.shards": 2,
                               "auto.create.topics.enable": "false"}
        if self.mode == "single":
            settings |= kraft(port + 1, {"listeners": f"PLAINTEXT://127.0.0.1:{port}"})
            settings |= {"node.id": number, "controller.quorum.voters": f"{number}@127.0.0.1:{port + 1}"}
        if self.exporter:
            jvm, options = java("384m", version=MODES[self.mode].kafka), [self.exporter.java_option(metrics)]
            broker = Broker(self.home, number, "kafka", port, settings, jvm, java_options=options)
        else:
            broker = Broker(self.home, number, "thalweg", port, settings, ["java"])
        if self.mode == "single" and self.exporter:
            format_storage(jvm, broker.command[-1], self.cluster_id)
        elif "process.roles" in settings:
            write_identity(broker.disks[0], self.cluster_id, number, new_id())
        return broker

    def serve(self, broker: Broker) -> None:
        broker.serve()
        await_true(f"{broker.name} is in the metadata", lambda: (view := look(broker, None)) and broker.id in view.brokers)

    def await_isr_sizes(self, topic: str, sizes: list[int]) -> None:
        """Until every broker that runs knows of them. A size is 0 without a leader, and a deleted topic has none."""
        def are_known(broker: Broker) -> bool:
            view = look(broker, topic)
            return view is not None and [len(each.in_sync) * (each.leader >= 0) for each in view.partitions] == sizes

        await_true(f"the ISR sizes of {topic} are {sizes}", lambda: all(are_known(each) for each in self.brokers if each.runs))

    def create(self, topic: str, assignment: list[list[int]], settings: dict[str, object]) -> None:
        replicas = [struct.pack(f">ii{len(ids)}i", index, len(ids), *ids) for index, ids in enumerate(assignment)]
        configs = [wire.string(key) + wire.string(str(value)) for key, value in settings.items()]
        body = wire.array([wire.string(topic) + struct.pack(">ih", -1, -1) + wire.array(replicas) + wire.array(configs)])
        with wire.Connection(self.brokers[0].address, timeout_s=40) as connection:
            reader = connection.ask(wire.CREATE_TOPICS, 2, body + struct.pack(">i?", 30_000, False))
        _, _, _, error = reader.i32(), reader.i32(), reader.string(), reader.i16()
        expect(error == 0, f"failed to create {topic}: error {error}")
        self.await_isr_sizes(topic, [len(ids) for ids in assignment])
        for index, (leader, *_) in enumerate(assignment):
            self.await_leadership(self.brokers[leader - 1], topic, index)

    def await_leadership(self, broker: Broker, topic: str, index: int) -> None:
        with wire.Connection(broker.address) as connection:
            await_true(f"{topic}-{index} has a leader", lambda: wire.list_offset(connection, topic, wire.LATEST, index)[0] == 0)

    def delete(self, topic: str) -> None:
        with wire.Connection(self.brokers[0].address, timeout_s=40) as connection:
            expect(wire.delete_topic(connection, topic) == 0, f"failed to delete {topic}")
        self.await_isr_sizes(topic, [])

    def discard(self) -> None:
        for node in [*self.brokers, self.control_plane]:
            if node:
                node.discard()


def produce(broker: Broker, topic: str, batch: bytes = RECORDS, partition: int = 0, error: int = 0) -> None:
    with wire.Connection(broker.address) as connection:
        found = wire.produce(connection, topic, batch, partition=partition)[0]
    expect(found == error, f"a Produce to {topic}-{partition} got error {found} instead of {error}")


def fetch(broker: Broker, topic: str, offset: int, error: int = 0, **options: int) -> None:
    with wire.Connection(broker.address) as connection:
        found = wire.fetch(connection, topic, offset, **options)[0]
    expect(found == error, f"a Fetch from {topic} at {offset} got error {found} instead of {error}")


def stages(cluster: ObservedCluster) -> Iterator[tuple[str, list[Broker]]]:
    """Yields the name of each stage that is reached, and the brokers to look at."""
    first, last, ids = cluster.brokers[0], cluster.brokers[-1], [broker.id for broker in cluster.brokers]
    yield "started", cluster.brokers

    cluster.create("orders", [ids, ids[::-1]], {"min.insync.replicas": len(ids)})
    cluster.create("strict.topic", [ids], {"cleanup.policy": "compact", "max.message.bytes": 2000})
    cluster.create("idle", [[last.id]], {})
    cluster.create("deleted", [[first.id]], {})
    for broker, topic, partition in [*3 * [(first, "orders", 0)], (last, "orders", 1), (first, "deleted", 0)]:
        produce(broker, topic, partition=partition)
    fetch(first, "orders", 0)
    fetch(first, "deleted", 0)
    # It is read at once, and again when the wait for more is over.
    fetch(first, "orders", 20, wait_ms=FETCH_WAIT_MS, bytes_min=len(RECORDS) + 1)
    yield "produced and consumed", cluster.brokers

    produce(first, "strict.topic", error=INVALID_RECORD)
    produce(first, "strict.topic", wire.batch([b"x" * 3000]), error=MESSAGE_TOO_LARGE)
    produce(first, "orders", wire.batch([b"x"], crc=1), error=CORRUPT_MESSAGE)
    produce(first, "orders", partition=9, error=UNKNOWN_TOPIC_OR_PARTITION)
    produce(first, 'no "such" topic', error=UNKNOWN_TOPIC_OR_PARTITION)
    fetch(first, "orders", 1000, OFFSET_OUT_OF_RANGE)
    fetch(first, 'no "such" topic', 0, UNKNOWN_TOPIC_OR_PARTITION)
    # No scrape has seen these records when their topic is deleted.
    produce(first, "deleted")
    cluster.delete("deleted")
    yield "errors and a deletion", cluster.brokers

    cluster.create("deleted", [[first.id]], {})
    produce(first, "deleted")
    yield "created again", cluster.brokers

    if last is not first:
        last.stop()
        cluster.await_isr_sizes("orders", [1, 1])
        cluster.await_isr_sizes("idle", [0])
        produce(first, "orders", error=NOT_ENOUGH_REPLICAS)
        yield "follower stopped", [first]

        cluster.serve(last)
        for topic, sizes in {"orders": [2, 2], "strict.topic": [2], "idle": [1]}.items():
            cluster.await_isr_sizes(topic, sizes)
        yield "follower back", [first]
