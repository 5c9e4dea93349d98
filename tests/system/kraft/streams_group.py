"""A streams group (KIP-1071) that Kafka creates. Thalweg does not serve it, and must preserve its records and offsets."""

import re
import subprocess

from system.harness.broker import program
from system.harness.expectation import await_true, expect
from system.harness.schema import Message, succeeded, values_of
from system.kafka4.router import Router
from system.kraft.deployment import Deployment

GROUP, MEMBER, SOURCE, PARTITIONS = "streams-application", "member", "streams-input", 2
TARGET = ("group", GROUP)
OFFSETS = [7, 8]
# A group without members, whose offsets do expire.
EXPIRING = "expiring"
SESSION_MS = 7_200_000
SETTINGS = {"group.streams.session.timeout.ms": SESSION_MS, "group.streams.max.session.timeout.ms": SESSION_MS,
            "group.streams.initial.rebalance.delay.ms": 0, "group.streams.assignment.interval.ms": 0}


class StreamsGroup:
    def __init__(self, cluster: Deployment) -> None:
        self.cluster, self.epoch = cluster, 0
        self.description: Message = {}

    def create(self) -> None:
        """Kafka must be the coordinator. A second member comes and goes, which leaves tombstones and older values to compact."""
        self.cluster.create_topic(SOURCE, PARTITIONS)
        with self.cluster.router() as router:
            self.join(router, "gone")
            router.insist(TARGET, "StreamsGroupHeartbeat", 0, GroupId=GROUP, MemberId="gone", MemberEpoch=-1)
            self.epoch = self.join(router, MEMBER)
            self.commit(router, GROUP, MemberId=MEMBER, GenerationIdOrMemberEpoch=self.epoch)
            self.commit(router, EXPIRING)
            self.description = self.describe(router)

    def expect_doctors_fault(self) -> None:
        command = [program("thalweg"), "doctor", "--bootstrap-server", self.cluster.addresses[0]]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        expect(done.returncode == 1 and re.search(f"^FAULT +streams groups .*{GROUP}", done.stdout, re.MULTILINE),
               f"thalweg doctor does not report the streams group: {done.stdout}{done.stderr}")

    def join(self, router: Router, member: str) -> int:
        """Returns the member's epoch once it has all tasks."""
        request: Message = {"RebalanceTimeoutMs": SESSION_MS, "ProcessId": member, "ActiveTasks": [], "StandbyTasks": [],
                            "WarmupTasks": [], "Topology": {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [SOURCE]}]}}

        def beat() -> int | None:
            nonlocal request
            found = router.insist(TARGET, "StreamsGroupHeartbeat", 0, GroupId=GROUP, MemberId=member, **request)
            request = {"MemberEpoch": found["MemberEpoch"]}
            return found["MemberEpoch"] if sum(map(len, values_of("Partitions", found["ActiveTasks"]))) == PARTITIONS else None

        return await_true("the streams group has assigned its tasks", beat)

    @staticmethod
    def commit(router: Router, group: str, **member: str | int) -> None:
        partitions = [{"PartitionIndex": index, "CommittedOffset": offset} for index, offset in enumerate(OFFSETS)]
        router.insist(("group", group), "OffsetCommit", 9, succeeded, GroupId=group,
                      Topics=[{"Name": SOURCE, "Partitions": partitions}], **member)

    @staticmethod
    def describe(router: Router) -> Message:
        """What is stored of the group. Kafka derives its state and the topology's details at the next heartbeat."""
        (group,) = router.insist(TARGET, "StreamsGroupDescribe", 0, GroupIds=[GROUP])["Groups"]
        return {key: group[key] for key in ("GroupEpoch", "AssignmentEpoch", "Members")} | {
            "SourceTopics": list(values_of("SourceTopics", group["Topology"]))}

    def expect_offsets(self, router: Router) -> None:
        found = router.committed(GROUP, SOURCE, PARTITIONS)
        expect(found == OFFSETS, f"the streams group has the offsets {found} instead of {OFFSETS}")

    def await_expiry(self) -> None:
        """Waits until the coordinator has expired offsets that are younger than those of the streams group."""
        with self.cluster.router() as router:
            await_true(f"the offsets of group {EXPIRING} expire",
                       lambda: router.committed(EXPIRING, SOURCE, PARTITIONS) == [-1] * PARTITIONS)
            self.expect_offsets(router)

    def expect_intact(self) -> None:
        """Kafka must be the coordinator."""
        with self.cluster.router() as router:
            found = self.describe(router)
            expect(found == self.description, f"the streams group has changed:\n- {self.description}\n+ {found}")
            self.expect_offsets(router)
            router.insist(TARGET, "StreamsGroupHeartbeat", 0, lambda beat: beat["MemberEpoch"] >= self.epoch, GroupId=GROUP,
                          MemberId=MEMBER, MemberEpoch=self.epoch)
