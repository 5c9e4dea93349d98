"""Apache Kafka's KRaft controllers, as a static or a dynamic quorum (KIP-853)."""

import base64
import shutil
import uuid
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from system.harness.broker import free_port
from system.harness.expectation import await_true
from system.harness.network import Place
from system.harness.node import Node, format_storage, write_properties
from system.harness.schema import Channel, Message, succeeded, values_of
from system.kafka4.single_broker import Settings

FIRST_ID = 101
LISTENER = "CONTROLLER"
SOFTWARE: Message = {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"}


def feature_levels(api_versions: Message) -> dict[str, int]:
    """The cluster's features that are above level 0."""
    features = api_versions.get("FinalizedFeatures", [])
    return {each["Name"]: each["MaxVersionLevel"] for each in features if each["MaxVersionLevel"]}


def new_id() -> str:
    """A cluster or directory id. Kafka's tools take one that begins with a dash for an option."""
    text = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
    return new_id() if text.startswith("-") else text


def write_identity(directory: Path, cluster_id: str, node_id: int, directory_id: str) -> None:
    """Writes meta.properties as `kafka-storage.sh format` does, which saves a JVM start for each node."""
    directory.mkdir(exist_ok=True)
    write_properties(directory / "meta.properties",
                     {"version": 1, "cluster.id": cluster_id, "node.id": node_id, "directory.id": directory_id})


class Controller(Node):
    def __init__(self, home: Path, number: int, place: Place, jvm: list[str]) -> None:
        self.id, self.directory_id = number, new_id()
        self.data, self.config = home / f"controller-{number}", home / f"controller-{number}.properties"
        command = [*jvm, "kafka.Kafka", str(self.config)]
        super().__init__(f"controller {number}", free_port(), command, home / f"controller-{number}.log", place)

    def ask(self, api: str, version: int, **request: Any) -> Message | None:
        try:
            with closing(Channel(self.address)) as channel:
                return channel.call(api, version, **request)
        except OSError:
            return None

    def leads(self) -> bool:
        """Whether it is the leader, and has committed a record."""
        found = self.ask("DescribeQuorum", 1, Topics=[{"TopicName": "__cluster_metadata", "Partitions": [{}]}])
        return bool(found and succeeded(found) and next(values_of("HighWatermark", found)) > 0)


class Quorum:
    def __init__(self, home: Path, jvm: list[str], places: Sequence[Place], is_dynamic: bool, settings: Settings) -> None:
        self.jvm, self.is_dynamic, self.cluster_id = jvm, is_dynamic, new_id()
        self.controllers = [Controller(home, number, place, jvm) for number, place in enumerate(places, FIRST_ID)]
        for each in self.controllers:
            own = {"process.roles": "controller", "node.id": each.id, "listeners": f"{LISTENER}://{each.address}",
                   "log.dirs": each.data}
            write_properties(each.config, own | self.settings() | settings)

    @property
    def addresses(self) -> str:
        return ",".join(each.address for each in self.controllers)

    def settings(self) -> Settings:
        """The settings by which brokers and controllers find this quorum."""
        voters = ",".join(f"{each.id}@{each.address}" for each in self.controllers)
        key, value = ("bootstrap.servers", self.addresses) if self.is_dynamic else ("voters", voters)
        return {"controller.listener.names": LISTENER, f"controller.quorum.{key}": value}

    def format(self, options: Sequence[str]) -> None:
        """Kafka's tool formats the first controller. The others get a copy, which differs only in meta.properties."""
        first, *others = self.controllers
        voters = ",".join(f"{each.id}@{each.address}:{each.directory_id}" for each in self.controllers)
        format_storage(self.jvm, first.config, self.cluster_id, *options, *["--initial-controllers", voters] * self.is_dynamic)
        for other in others:
            shutil.copytree(first.data, other.data)
            write_identity(other.data, self.cluster_id, other.id, other.directory_id)

    def leader(self, without: Controller | None = None) -> Controller:
        def probe() -> Controller | None:
            for each in self.controllers:
                each.check()
            return next((each for each in self.controllers if each.runs and each is not without and each.leads()), None)

        return await_true("the quorum has a leader", probe)

    def features(self) -> dict[str, int]:
        def probe() -> dict[str, int]:
            levels = feature_levels(self.leader().ask("ApiVersions", 4, **SOFTWARE) or {})
            # Kafka 3.9 names level 1 until it has loaded its log.
            return levels if levels.get("metadata.version", 0) > 1 else {}

        return await_true("the controllers name the cluster's features", probe)
