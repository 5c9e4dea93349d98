"""The consumer group of a sequence: at most one classic member, plain commits, and what an operator deletes."""

import struct
from random import Random

from system.harness.schema import Message, encode
from system.kafka4.differential.session import LONG_TIMEOUT_MS, PARTITIONS, SHARED_TOPIC, Session, Situation, outcome, outcomes

# One more than the default of offset.metadata.max.bytes.
LARGE_METADATA = "m" * 4097


class Group:
    def __init__(self, session: Session, random: Random) -> None:
        self.session, self.random = session, random
        self.member_id, self.generation, self.has_member = "stranger", 1, False

    def targets(self) -> tuple[str, list[int]]:
        topic = SHARED_TOPIC if self.random.random() < 0.25 else self.session.topic
        return topic, self.random.choices([[0], [1], list(PARTITIONS), [0, len(PARTITIONS)]], (45, 30, 20, 5))[0]

    def commit_fields(self) -> tuple[Message, str]:
        """The fields that OffsetCommit and TxnOffsetCommit share, and their description."""
        session, (topic, indexes) = self.session, self.targets()
        senders = {"nobody": ("", -1), "member": (self.member_id, self.generation),
                   "stale": (self.member_id, self.generation - 1), "stranger": ("stranger", self.generation)}
        (sender,) = self.random.choices(list(senders), (15, 70, 10, 5) if self.has_member else (91, 5, 2, 2))
        is_large = self.random.random() < 0.05
        rows = [{"PartitionIndex": index, "CommittedOffset": len(session.steps),
                 "CommittedMetadata": LARGE_METADATA * (is_large and index == 0)} for index in indexes]
        topic_id = session.script.ids[topic] if topic == SHARED_TOPIC else session.topic_id
        fields = {"GroupId": session.group, "MemberId": senders[sender][0], "GenerationIdOrMemberEpoch": senders[sender][1],
                  "Topics": [{"Name": topic, "TopicId": topic_id, "Partitions": rows}]}
        return fields, f"{self.names(topic, indexes)}={len(session.steps)} from={sender} large={is_large}"

    def names(self, topic: str, indexes: list[int]) -> str:
        return ",".join(self.session.partition(topic, index) for index in indexes)

    def commit(self) -> None:
        version, (fields, details) = self.random.choice((2, 8, 9, 10)), self.commit_fields()
        self.session.write(f"OffsetCommit v{version} {details}", outcomes(self.session.call("OffsetCommit", version, **fields)))

    def delete_offsets(self) -> None:
        topic, indexes = self.targets()
        response = self.session.call("OffsetDelete", 0, GroupId=self.session.group,
                                     Topics=[{"Name": topic, "Partitions": [{"PartitionIndex": index} for index in indexes]}])
        self.session.write(f"OffsetDelete {self.names(topic, indexes)}", outcome(response["ErrorCode"], outcomes(response)))

    def delete(self, *situations: Situation) -> None:
        response = self.session.call("DeleteGroups", 2, GroupsNames=[self.session.group])
        self.session.write("DeleteGroups", outcome(response["Results"][0]["ErrorCode"]), *situations)

    def join_or_leave(self) -> None:
        session, self.has_member = self.session, not self.has_member
        if not self.has_member:
            response = session.call("LeaveGroup", 2, GroupId=session.group, MemberId=self.member_id)
            session.write("LeaveGroup", outcome(response["ErrorCode"]))
            return
        subscription = struct.pack(">h", 0) + encode("ConsumerProtocolSubscription", 0, {"Topics": [session.topic]})
        joined = session.call("JoinGroup", 3, GroupId=session.group, SessionTimeoutMs=LONG_TIMEOUT_MS, ProtocolType="consumer",
                              RebalanceTimeoutMs=LONG_TIMEOUT_MS, Protocols=[{"Name": "range", "Metadata": subscription}])
        self.member_id, self.generation = joined["MemberId"], joined["GenerationId"]
        session.write("JoinGroup", outcome(joined["ErrorCode"], self.generation))
        synced = session.call("SyncGroup", 3, GroupId=session.group, MemberId=self.member_id, GenerationId=self.generation)
        session.write("SyncGroup", outcome(synced["ErrorCode"]))
