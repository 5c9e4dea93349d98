"""Sends requests to the right broker of a cluster, and finds it again after a failure. One thread uses one Router."""

import random
import time
from collections.abc import Callable
from typing import Any

from system.harness import wire
from system.harness.expectation import await_true
from system.harness.schema import Channel, Message, succeeded, values_of
from system.kafka4.script import GROUP_RESOURCE

# ("any",), ("controller",), ("group", GROUP) or ("leader", TOPIC, PARTITION)
Target = tuple[Any, ...]
ANY, CONTROLLER = ("any",), ("controller",)


class Router:
    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.channels: dict[Target, Channel] = {}
        # The leader epoch in which each partition's leader was looked up.
        self.leader_epochs: dict[Target, int] = {}

    def call(self, target: Target, api: str, version: int, **request: Any) -> Message | None:
        """One attempt; None if no response came. After any error the next attempt looks the broker up again."""
        try:
            if target not in self.channels:
                self.channels[target] = Channel(self.address_of(target))
            response = self.channels[target].call(api, version, **request)
        except OSError:
            response = None
        if response is None or not succeeded(response):
            self.disconnect(target)
        return response

    def disconnect(self, target: Target) -> None:
        if target in self.channels:
            self.channels.pop(target).close()

    def address_of(self, target: Target) -> str:
        if target == ANY:
            return random.choice(self.addresses)
        if target[0] == "group":
            nodes = (self.call(ANY, "FindCoordinator", 4, CoordinatorKeys=[target[1]]) or {}).get("Coordinators", [])
            wanted = {node["NodeId"] for node in nodes if not node["ErrorCode"]}
        else:
            found = self.metadata(*target[1:2]) or {}
            nodes = found.get("Brokers", [])
            wanted = {found.get("ControllerId")} if target == CONTROLLER else set()
            for each in (each for listed in values_of("Partitions", found) for each in listed):
                if each["PartitionIndex"] == target[2]:
                    wanted, self.leader_epochs[target] = {each["LeaderId"]}, each["LeaderEpoch"]
        for node in nodes:
            if node["NodeId"] in wanted:
                return f"{node['Host']}:{node['Port']}"
        raise ConnectionError(f"no broker is known for {target}")

    def metadata(self, *topics: str) -> Message | None:
        return self.call(ANY, "Metadata", 12, Topics=[{"Name": topic} for topic in topics], AllowAutoTopicCreation=False)

    def insist(self, target: Target, api: str, version: int, until: Callable[[Message], object] = succeeded,
               **request: Any) -> Message:
        """Repeats the request until its response satisfies `until`."""
        last: Message | None = None

        def attempt() -> Message | None:
            nonlocal last
            last = self.call(target, api, version, **request)
            return last if last and succeeded(last) and until(last) else None

        return await_true(f"{api} has the expected response", attempt, lambda: last)

    def create_topic(self, name: str, partitions: int) -> bytes:
        """A topic with a replica on every broker. Returns its id."""
        replicas = len(self.addresses)
        self.insist(CONTROLLER, "CreateTopics", 7, timeoutMs=30_000, Topics=[{
            "Name": name, "NumPartitions": partitions, "ReplicationFactor": replicas,
            "Configs": [{"Name": "min.insync.replicas", "Value": str(min(replicas, 2))}]}])
        for index in range(partitions):
            self.end_offset(name, index)
        return bytes(self.insist(ANY, "Metadata", 12, Topics=[{"Name": name}])["Topics"][0]["TopicId"])

    def end_offset(self, topic: str, partition: int) -> int:
        found = self.insist(("leader", topic, partition), "ListOffsets", 7, ReplicaId=-1,
                            Topics=[{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": -1}]}])
        return int(next(values_of("Offset", found)))

    def configure(self, group: str, settings: dict[str, str]) -> None:
        """Sets group settings, and waits until every broker has them."""
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group}
        self.insist(CONTROLLER, "IncrementalAlterConfigs", 1, Resources=[
            resource | {"Configs": [{"Name": key, "Value": value} for key, value in settings.items()]}])
        for address in self.addresses:
            with_one = Router([address])
            with_one.insist(
                ANY,
                "DescribeConfigs",
                4,
                lambda found: sorted(values_of("Value", found)) == sorted(settings.values()),
                Resources=[resource | {"ConfigurationKeys": list(settings)}],
            )
            with_one.close()

    def committed(self, group: str, topic: str, partitions: int) -> list[int]:
        found = self.insist(("group", group), "OffsetFetch", 7, GroupId=group, RequireStable=True,
                            Topics=[{"Name": topic, "PartitionIndexes": list(range(partitions))}])
        return [
            each["CommittedOffset"] for each in sorted(found["Topics"][0]["Partitions"], key=lambda each: each["PartitionIndex"])
        ]

    def await_no_lag(self, group: str, topic: str, partitions: int) -> None:
        self.insist(
            ("group", group),
            "DescribeShareGroupOffsets",
            1,
            lambda found: list(values_of("Lag", found)) == [0] * partitions,
            Groups=[{"GroupId": group, "Topics": [{"TopicName": topic, "Partitions": list(range(partitions))}]}],
        )

    def close(self) -> None:
        for channel in self.channels.values():
            channel.close()


def produce_request(topic: str, partition: int, values: list[bytes]) -> Message:
    batch = wire.batch(values, timestamp=int(time.time() * 1000))
    return {
        "Acks": -1,
        "TimeoutMs": 30_000,
        "TopicData": [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}],
    }
