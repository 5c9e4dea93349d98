"""Group members and producers for the sequences. Each remembers what a client would, and lets a request override any field."""

import struct
import time
from collections.abc import Callable
from typing import Any

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.expectation import DEADLINE_S
from system.harness.schema import Channel, Message, encode, values_of
from system.kafka4.script import Script

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
LONG_MS = 120_000
# (first offset, last offset, acknowledgement type...)
Acknowledgement = tuple[int, ...]


def commit_topics(s: Script, topic: str, offsets: dict[int, int]) -> list[Message]:
    partitions = [{"PartitionIndex": index, "CommittedOffset": offset} for index, offset in offsets.items()]
    return [{"Name": topic, "TopicId": s.ids.get(topic, bytes(16)), "Partitions": partitions}]


def commit(s: Script, topic: str, offsets: dict[int, int], version: int = 9, **fields: Any) -> Message:
    request: Message = {"GroupId": s.group, "Topics": commit_topics(s, topic, offsets)}
    return s.ask("OffsetCommit", version, **request | fields)


def committed(s: Script, version: int = 9, stable: bool = False, until: Callable[[Message], object] | None = None,
              via: Channel | None = None, **group: Any) -> Message:
    return s.ask("OffsetFetch", version, via, until, Groups=[{"GroupId": s.group, "Topics": None} | group], RequireStable=stable)


def describe(s: Script, until: Callable[[Message], object] | None = None, kind: str = "Consumer") -> Message:
    """Describes the sequence's group, once `until` holds for it."""
    response = s.ask(f"{kind}GroupDescribe", 1, until=until and (lambda found: until(found["Groups"][0])), GroupIds=[s.group])
    return dict(response["Groups"][0])


def listed(s: Script, version: int = 5, via: Channel | None = None, **filters: Any) -> None:
    """ListGroups, without the groups of other sequences."""
    response = s.call("ListGroups", version, via, **filters)
    own = [group for group in response["Groups"] if group["GroupId"].startswith(s.prefix)]
    s.write("ListGroups", version, filters, response | {"Groups": own})


def share_offsets(s: Script, until: Callable[[Message], object] | None = None, version: int = 1, via: Channel | None = None,
                  **group: Any) -> Message:
    return s.ask("DescribeShareGroupOffsets", version, via, until, Groups=[{"GroupId": s.group, "Topics": None} | group])


class Member:
    """A member of a consumer group of KIP-848."""

    api = "ConsumerGroupHeartbeat"

    def __init__(self, s: Script, member_id: str, via: Channel | None = None, **constant: Any) -> None:
        self.s, self.id, self.via, self.constant = s, member_id, via, constant
        self.epoch = 0
        self.assigned: list[Message] = []

    def beat(self, **fields: Any) -> Message:
        request: Message = {"GroupId": self.s.group, "MemberId": self.id, "MemberEpoch": self.epoch} | self.constant | fields
        response = self.s.ask(self.api, 1, self.via, **request)
        if not response["ErrorCode"]:
            self.epoch = response["MemberEpoch"]
            if response["Assignment"] is not None:
                self.assigned = sorted(({"TopicId": topic["TopicId"], "Partitions": sorted(topic["Partitions"])}
                                        for topic in response["Assignment"]["TopicPartitions"]), key=self.topic_name)
        return response

    def topic_name(self, topic: Message) -> str:
        return next((name for name, known in self.s.ids.items() if known == topic["TopicId"]), "")

    @property
    def partitions(self) -> list[int]:
        return [partition for topic in self.assigned for partition in topic["Partitions"]]

    def join(self, *topics: str, **fields: Any) -> Member:
        first = {"MemberEpoch": 0, "RebalanceTimeoutMs": LONG_MS, "SubscribedTopicNames": list(topics), "TopicPartitions": []}
        self.beat(**first | fields)
        return self

    def confirm(self) -> Message:
        """Reports that it owns exactly its assignment."""
        return self.beat(TopicPartitions=self.assigned)

    def await_assignment(self, count: int) -> None:
        """Sends heartbeats until it has `count` partitions, and writes only that fact."""
        deadline = time.monotonic() + DEADLINE_S
        with self.s.quietly():
            while len(self.partitions) != count:
                response = self.beat()
                if time.monotonic() > deadline:
                    raise HarnessError(
                        f"{self.id} has {self.holdings()} instead of {count} partitions; last response: {response}"
                    )
                time.sleep(0.05)
        self.s.observe(f"heartbeats of {self.id} until it has {count} partitions", f"epoch {self.epoch}: {self.holdings()}")

    def holdings(self) -> dict[str, list[int]]:
        return {self.topic_name(topic): topic["Partitions"] for topic in self.assigned}

    def leave(self, epoch: int = -1) -> Message:
        return self.beat(MemberEpoch=epoch)

    def commit(self, topic: str, offsets: dict[int, int], version: int = 9, **fields: Any) -> Message:
        return commit(self.s, topic, offsets, version,
                      **{"MemberId": self.id, "GenerationIdOrMemberEpoch": self.epoch, "via": self.via} | fields)


def settle(*members: Member) -> None:
    """Reconciles the members without a transcript: one round each to learn of a revocation, to confirm it, and to take over."""
    with members[0].s.quietly():
        for _ in range(3):
            for member in members:
                member.confirm()


class ShareMember(Member):
    api = "ShareGroupHeartbeat"

    def join(self, *topics: str, **fields: Any) -> ShareMember:
        self.beat(**{"MemberEpoch": 0, "SubscribedTopicNames": list(topics)} | fields)
        return self


class Classic:
    """A consumer of the classic protocol, on a connection of its own, since its requests may wait."""

    def __init__(self, s: Script, alias: str, *topics: str, instance: str | None = None) -> None:
        self.s, self.alias, self.topics, self.instance = s, alias, list(topics), instance
        self.id, self.generation, self.channel = "", -1, s.connect()
        self.request: Message = {}

    def send_join(self, owned: list[int] | None = None, **fields: Any) -> None:
        held = [{"Topic": self.topics[0], "Partitions": owned}] if owned else []
        subscription = struct.pack(">h", 3) + encode("ConsumerProtocolSubscription", 3, {
            "Topics": self.topics, "OwnedPartitions": held, "GenerationId": self.generation})
        self.request = {"GroupId": self.s.group, "SessionTimeoutMs": LONG_MS, "RebalanceTimeoutMs": LONG_MS, "MemberId": self.id,
                        "GroupInstanceId": self.instance, "ProtocolType": "consumer",
                        "Protocols": [{"Name": "range", "Metadata": subscription}]} | fields
        self.channel.send("JoinGroup", 9, self.request)

    def joined(self) -> Message:
        response = self.channel.receive("JoinGroup", 9)
        if response["MemberId"]:
            self.id = response["MemberId"]
            self.s.renderer.aliases[self.id] = self.alias
        if not response["ErrorCode"]:
            self.generation = response["GenerationId"]
        self.s.write("JoinGroup", 9, self.request, response)
        return response

    def join(self, owned: list[int] | None = None, **fields: Any) -> Message:
        """Joins, a second time if the coordinator first hands out a member id."""
        self.send_join(owned, **fields)
        response = self.joined()
        return self.join(owned, **fields) if response["ErrorCode"] == 79 else response

    def ask(self, api: str, version: int, **fields: Any) -> Message:
        own: Message = {"GroupId": self.s.group, "GenerationId": self.generation, "MemberId": self.id,
                        "GroupInstanceId": self.instance}
        return self.s.ask(api, version, self.channel, **own | fields)

    def sync(self, shares: dict[Classic, list[int]] | None = None, user_data: bytes | None = None, **fields: Any) -> Message:
        assignments = [{"MemberId": member.id, "Assignment": struct.pack(">h", 3) + encode("ConsumerProtocolAssignment", 3, {
            "AssignedPartitions": [{"Topic": self.topics[0], "Partitions": partitions}], "UserData": user_data})}
            for member, partitions in (shares or {}).items()]
        return self.ask(
            "SyncGroup", 5, **{"ProtocolType": "consumer", "ProtocolName": "range", "Assignments": assignments} | fields
        )

    def beat(self, **fields: Any) -> Message:
        return self.ask("Heartbeat", 4, **fields)

    def leave(self) -> Message:
        return self.s.ask(
            "LeaveGroup", 5, GroupId=self.s.group, Members=[{"MemberId": self.id, "GroupInstanceId": self.instance}]
        )


class Session:
    """A share session for one partition, on a connection of its own."""

    def __init__(self, s: Script, member_id: str, topic: str, partition: int = 0, via: Channel | None = None) -> None:
        self.s, self.id, self.topic_id, self.partition = s, member_id, s.ids[topic], partition
        self.epoch, self.channel = 0, via or s.connect()

    def topics(self, *acknowledgements: Acknowledgement) -> list[Message]:
        batches = [
            {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, *types in acknowledgements
        ]
        return [{"TopicId": self.topic_id, "Partitions": [{"PartitionIndex": self.partition, "AcknowledgementBatches": batches}]}]

    def send(self, api: str, version: int, fields: Message) -> Message:
        request: Message = {"GroupId": self.s.group, "MemberId": self.id, "ShareSessionEpoch": self.epoch} | fields
        response = self.channel.call(api, version, **request)
        self.s.write(api, version, request, response)
        if not response["ErrorCode"]:
            self.epoch = request["ShareSessionEpoch"] + 1
        return response

    def fetch(self, *acknowledgements: Acknowledgement, version: int = 2, **fields: Any) -> Message:
        """A ShareFetch that is expected to find records, and waits for them."""
        return self.send("ShareFetch", version, {"MaxWaitMs": 20_000, "MinBytes": 1, "MaxRecords": 500, "BatchSize": 500,
                                                 "Topics": self.topics(*acknowledgements)} | fields)

    def poll(self, *acknowledgements: Acknowledgement, **fields: Any) -> Message:
        """A ShareFetch that is expected to find nothing."""
        return self.fetch(*acknowledgements, **{"MaxWaitMs": 300} | fields)

    def acknowledge(self, *acknowledgements: Acknowledgement, version: int = 2, **fields: Any) -> Message:
        return self.send("ShareAcknowledge", version, {"Topics": self.topics(*acknowledgements)} | fields)

    def close(self, *acknowledgements: Acknowledgement) -> Message:
        return self.acknowledge(*acknowledgements, ShareSessionEpoch=-1)


def acquired(response: Message) -> list[tuple[int, int, int]]:
    """(first offset, last offset, delivery count) of each acquired range."""
    return [(item["FirstOffset"], item["LastOffset"], item["DeliveryCount"])
            for ranges in values_of("AcquiredRecords", response) for item in ranges]


def queue(s: Script, *batches: int, partitions: int = 1, settings: dict[str, object] | None = None) -> tuple[str, ShareMember]:
    """A topic with batches of these sizes, and a share group that reads it from the start and has the member `m`."""
    topic = s.topic("t", partitions)
    s.produce(topic, *batches)
    s.configure({"share.auto.offset.reset": "earliest"} | (settings or {}))
    s.note(f"t-0 has batches of {list(batches)} records")
    with s.quietly():
        member = ShareMember(s, "m").join(topic)
    member.await_assignment(partitions)
    return topic, member


class Transaction:
    """A transactional producer."""

    def __init__(self, s: Script, short: str = "x") -> None:
        self.s, self.sequence = s, 0
        found = s.prepare("InitProducerId", 4, TransactionalId=s.name(short), TransactionTimeoutMs=LONG_MS)
        self.own = {"TransactionalId": s.name(short), "ProducerId": found["ProducerId"], "ProducerEpoch": found["ProducerEpoch"]}

    def produce(self, topic: str, count: int) -> None:
        self.s.prepare("AddPartitionsToTxn", 3, V3AndBelowTopics=[{"Name": topic, "Partitions": [0]}],
                       **{f"V3AndBelow{key}": value for key, value in self.own.items()})
        batch = wire.batch([b"value"] * count, timestamp=int(time.time() * 1000), attributes=0x10,
                           producer=(self.own["ProducerId"], self.own["ProducerEpoch"], self.sequence))
        self.s.append(topic, batch, transactional_id=self.own["TransactionalId"])
        self.sequence += count

    def commit_offsets(self, topic: str, offsets: dict[int, int], version: int, **fields: Any) -> Message:
        request: Message = self.own | {"GroupId": self.s.group, "Topics": commit_topics(self.s, topic, offsets)} | fields
        self.s.prepare("AddOffsetsToTxn", 3, GroupId=request["GroupId"], **self.own)
        return self.s.ask("TxnOffsetCommit", version, **request)

    def end(self, is_committed: bool) -> None:
        """Ends the transaction, and waits until its markers are written."""
        self.s.note(f"the transaction {'commits' if is_committed else 'aborts'}")
        self.s.prepare("EndTxn", 3, Committed=is_committed, **self.own)
        self.s.prepare("DescribeTransactions", 0, TransactionalIds=[self.own["TransactionalId"]],
                       until=lambda found: found["TransactionStates"][0]["TransactionState"].startswith("Complete"))
