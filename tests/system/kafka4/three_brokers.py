"""Three brokers with a ZooKeeper, with the group settings of the single brokers."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from system.harness.broker import free_port
from system.harness.node import Broker, ZooKeeper
from system.harness.schema import values_of
from system.kafka4.router import ANY, Router
from system.kafka4.single_broker import GROUP_SETTINGS, Settings

SETTINGS: Settings = {
    "zookeeper.session.timeout.ms": 6000,
    "zookeeper.connection.timeout.ms": 60_000,
    "num.shards": 1,
    "auto.create.topics.enable": "false",
    "controlled.shutdown.retry.backoff.ms": 200,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 3,
}


class MixedCluster:
    def __init__(self, home: Path, kinds: tuple[str, ...], more: Settings) -> None:
        home.mkdir(parents=True)
        self.zookeeper = ZooKeeper(home, free_port())
        settings = GROUP_SETTINGS | SETTINGS | {"zookeeper.connect": self.zookeeper.address} | more
        self.brokers = [Broker(home, number, kind, free_port(), settings) for number, kind in enumerate(kinds, 1)]
        self.addresses = [broker.address for broker in self.brokers]

    def start(self) -> None:
        """The first broker becomes the controller."""
        self.zookeeper.serve()
        for broker in self.brokers:
            broker.start()
            self.await_brokers()

    def await_brokers(self, in_sync: bool = False) -> None:
        """Waits until each running broker knows exactly those that run, and if asked has them all in every ISR."""
        running = [broker for broker in self.brokers if broker.runs]
        for broker in running:
            router = Router([broker.address])
            router.insist(ANY, "Metadata", 12, Topics=None if in_sync else [], until=lambda found: all(
                len(nodes) == len(running) for nodes in (found["Brokers"], *values_of("IsrNodes", found))))
            router.close()


@contextmanager
def running_cluster(home: Path, kinds: tuple[str, ...] = ("thalweg",) * 3,
                    more: Settings | None = None) -> Iterator[MixedCluster]:
    cluster = MixedCluster(home, kinds, more or {})
    try:
        cluster.start()
        yield cluster
        for broker in cluster.brokers:
            broker.check()
    finally:
        for node in (*cluster.brokers, cluster.zookeeper):
            node.discard()
