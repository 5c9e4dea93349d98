"""A KRaft cluster of real processes: Kafka's controllers, and brokers that are Kafka's or Thalweg's."""

import re
import shutil
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from system.harness.broker import events, free_port
from system.harness.cluster import Cluster
from system.harness.expectation import DEADLINE_S, expect
from system.harness.network import LOOPBACK, Network
from system.harness.node import QUICK_START, Broker, java
from system.harness.view import create_topic
from system.kafka4.router import ANY, Router
from system.kafka4.single_broker import Settings
from system.kraft.quorum import SOFTWARE, Quorum, feature_levels, new_id, write_identity

CLEAN_MARK = ".kafka_cleanshutdown"
# The releases of Kafka that the tests run with.
VERSIONS = ("3.9.1", "4.0.2", "4.2.2", "4.3.2", "4.4.0")


@dataclass
class Layout:
    version: str = "4.4.0"
    kinds: Sequence[str] = ("thalweg",) * 3
    controllers: int = 1
    is_dynamic: bool = False
    disks: int = 1
    # A network namespace for each process, so that it can be cut off.
    has_namespaces: bool = False
    session_ms: int = 4000
    broker_settings: Settings = field(default_factory=dict)
    controller_settings: Settings = field(default_factory=dict)
    format_options: Sequence[str] = ()
    broker_heap: str = "256m"
    broker_jvm: tuple[str, ...] = QUICK_START
    controller_heap: str = "96m"
    # The program of the kind `older`.
    older_server: str | None = None


class KraftBroker(Broker):
    """A broker whose last start can be checked."""

    def expect_refusal(self, cause: str) -> None:
        """A start must fail, and name its cause."""
        self.start()
        assert self.process
        code, self.process = self.process.wait(DEADLINE_S), None
        expect(code and cause in self.logged(), f"{self.name} exited with code {code} and did not name {cause}, see {self.log}")

    def expect_no_recovery(self) -> None:
        """Kafka's log has no event codes, so its wording is matched. A match is required, so another wording fails."""
        text = self.logged()
        if self.kind == "kafka":
            # Kafka recovers its copy of the metadata log at every start.
            recovered = re.search(r"Recovering (\d+ logs|unflushed segment(?!.*__cluster_metadata))", text)
            is_clean = "Skipping recovery of" in text and not recovered
        else:
            is_clean = bool(events(text, "event=recovery_not_needed"))
        expect(is_clean, f"{self.name} recovered its logs after a clean shutdown, see {self.log}")


class RoutedCluster(Cluster[KraftBroker]):
    """A cluster that takes the requests of Kafka 4."""

    def router(self) -> closing[Router]:
        return closing(Router([broker.address for broker in self.present()]))


class Deployment(RoutedCluster):
    def __init__(self, home: Path, layout: Layout) -> None:
        self.layout = layout
        count = len(layout.kinds)
        self.network = Network(count + layout.controllers)
        places = [self.network.place(machine) if layout.has_namespaces else LOOPBACK for machine in self.network.machines]
        self.quorum = Quorum(home, java(layout.controller_heap, version=layout.version), places[count:], layout.is_dynamic,
                             self.session() | layout.controller_settings)
        settings = self.broker_settings(count) | layout.broker_settings
        jvm = java(layout.broker_heap, layout.broker_jvm, layout.version)
        brokers = [KraftBroker(home, number, kind, free_port(), settings, jvm, layout.disks, places[number - 1],
                               older_server=layout.older_server)
                   for number, kind in enumerate(layout.kinds, 1)]
        super().__init__(home, brokers, self.quorum.controllers)
        self.features: dict[str, int] = {}

    def session(self) -> Settings:
        return {"broker.session.timeout.ms": self.layout.session_ms, "broker.heartbeat.interval.ms": self.layout.session_ms // 8}

    def broker_settings(self, count: int) -> Settings:
        replicas, minimum = min(count, 3), min(count - 1, 2) or 1
        return self.quorum.settings() | self.session() | {
            "process.roles": "broker", "num.shards": 1, "initial.broker.registration.timeout.ms": 1000 * DEADLINE_S,
            "group.initial.rebalance.delay.ms": 0, "log.cleaner.dedupe.buffer.size": 4 << 20,
            "offsets.topic.num.partitions": 4, "offsets.topic.replication.factor": replicas,
            "transaction.state.log.num.partitions": 4, "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": minimum, "share.coordinator.state.topic.num.partitions": 4,
            "share.coordinator.state.topic.replication.factor": replicas, "share.coordinator.state.topic.min.isr": minimum}

    def start(self) -> None:
        if self.layout.has_namespaces:
            self.network.build()
        self.quorum.format(self.layout.format_options)
        for controller in self.quorum.controllers:
            controller.start()
        for broker in self.brokers:
            for disk in broker.disks:
                self.format(broker, disk)
            broker.start()
        self.features = self.quorum.features()
        levels = ", ".join(f"{name}={level}" for name, level in sorted(self.features.items()))
        self.say(f"Kafka {self.layout.version} controllers are listening on {self.quorum.addresses}: {levels}")
        for broker in self.brokers:
            self.await_view(f"{broker.name} knows all brokers", DEADLINE_S,
                            lambda found: len(found.brokers) == len(self.brokers), broker)
            self.say(f"{broker.name} is listening on {broker.address}")

    def format(self, broker: Broker, disk: Path) -> None:
        """Kafka 3.9 also gives a broker the file with the first features."""
        write_identity(disk, self.quorum.cluster_id, broker.id, new_id())
        for checkpoint in self.quorum.controllers[0].data.glob("bootstrap.checkpoint"):
            shutil.copy(checkpoint, disk)

    def create_topic(self, name: str, partitions: int, settings: dict[str, str] | None = None) -> None:
        replicas = len(self.brokers)
        create_topic(self.brokers[-1], name, partitions, replicas,
                     {"min.insync.replicas": str(max(replicas - 1, 1))} | (settings or {}))
        self.await_view(f"{name} exists", DEADLINE_S, lambda found: len(found.partitions) == partitions, topic=name)

    def raise_feature(self, name: str, level: int) -> None:
        """Returns once every broker names the new level to its clients."""
        with self.router() as router:
            router.insist(ANY, "UpdateFeatures", 1, FeatureUpdates=[{"Feature": name, "MaxVersionLevel": level}])
        for address in self.addresses:
            with closing(Router([address])) as router:
                router.insist(ANY, "ApiVersions", 4, lambda found: feature_levels(found).get(name) == level, **SOFTWARE)
        self.features[name] = level

    def discard(self) -> None:
        super().discard()
        if self.layout.has_namespaces:
            self.network.remove()
