"""Brokers on etcd or ZooKeeper, of which one is the controller."""

from pathlib import Path

from system.harness.broker import free_port
from system.harness.etcd import Etcd
from system.harness.expectation import DEADLINE_S
from system.harness.node import ZooKeeper, write_properties
from system.harness.store import Store, connection, members
from system.kafka4.single_broker import Settings
from system.kraft.deployment import KraftBroker, RoutedCluster


class StoreDeployment(RoutedCluster):
    def __init__(self, home: Path, store: str, count: int, more: Settings) -> None:
        self.store: Store = Etcd(home) if store == "etcd" else ZooKeeper(home, free_port())
        settings = connection(self.store, 6000) | {"num.shards": 2, "auto.leader.rebalance.enable": "false"} | more
        brokers = [KraftBroker(home, number, "thalweg", free_port(), settings) for number in range(1, count + 1)]
        super().__init__(home, brokers, members(self.store))
        self.files = {broker: home / f"broker-{broker.id}.properties" for broker in brokers}
        self.lines = {broker: path.read_text(encoding="utf-8").splitlines() for broker, path in self.files.items()}

    def configure(self, broker: KraftBroker, changes: Settings) -> None:
        """Its next start has the original settings with these changes."""
        original: Settings = {key: value for key, _, value in (line.partition("=") for line in self.lines[broker])}
        write_properties(self.files[broker], original | changes)

    def join(self, *brokers: KraftBroker, changes: Settings | None = None) -> None:
        """Starts them, and waits until all running brokers know each other."""
        for broker in brokers:
            self.configure(broker, changes or {})
            broker.start()
        ids = {broker.id for broker in self.present()}
        self.await_view(f"the brokers are {ids}", DEADLINE_S, lambda found: found.brokers == ids and found.controller in ids)

    def leave(self, broker: KraftBroker) -> None:
        broker.stop()
        self.join()
