"""Members of a classic group and of a KIP-848 group that rebalance all the time. No partition may ever have two owners.

A member owns a partition from the response that assigns it until the member tells the coordinator that it has given it up.
Sessions outlast every fault, so a coordinator never has a reason to reassign a partition that its owner has not released.
"""

import itertools
import json
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import Any

from system.harness.broker import HarnessError
from system.harness.expectation import expect
from system.harness.schema import Message, values_of
from system.kafka4.router import Router
from system.kafka4.script import TRANSIENT

SESSION_MS = 900_000
MEMBERS, PAUSE_S = 3, 0.2
# The first member triggers a rebalance after so many heartbeats.
BEATS = 4
ILLEGAL_GENERATION, UNKNOWN_MEMBER, REBALANCING, FENCED_INSTANCE, FENCED_EPOCH = 22, 25, 27, 82, 110


class Owners:
    """The owner of each partition in one group, and how often a partition has changed hands."""

    def __init__(self, group: str) -> None:
        self.group, self.lock = group, threading.Lock()
        self.current: dict[int, str] = {}
        self.last: dict[int, str] = {}
        self.handovers = 0

    def hold(self, member: str, partitions: Iterable[int]) -> None:
        with self.lock:
            self.current = {partition: owner for partition, owner in self.current.items() if owner != member}
            for partition in partitions:
                expect(partition not in self.current,
                       f"group {self.group} gave partition {partition} to {member} while {self.current.get(partition)} owns it")
                self.handovers += self.last.get(partition, member) != member
                self.current[partition] = self.last[partition] = member


class Rebalancing:
    def __init__(self, addresses: list[str], topic: str, partitions: int, has_consumer_groups: bool) -> None:
        self.addresses, self.topic, self.partitions = addresses, topic, partitions
        self.end, self.failures = threading.Event(), list[Exception]()
        self.groups = {Owners("classic"): self.classic_member}
        if has_consumer_groups:
            self.groups[Owners("consumer")] = self.consumer_member

    def start(self) -> None:
        """The threads are not joined: a JoinGroup waits for members that have ended."""
        for (owners, member), number in itertools.product(self.groups.items(), range(MEMBERS)):
            threading.Thread(target=self.run, args=(member, owners, number), daemon=True).start()

    def run(self, member: Callable[[Router, Owners, int], None], owners: Owners, number: int) -> None:
        try:
            with closing(Router(self.addresses)) as router:
                member(router, owners, number)
        except Exception as error:
            self.failures.append(error)

    def check(self) -> None:
        if self.failures:
            raise self.failures[0]

    def handovers(self) -> Counter[str]:
        return Counter({f"handovers in the {owners.group} group": owners.handovers for owners in self.groups})

    @staticmethod
    def call(router: Router, owners: Owners, api: str, version: int, allowed: set[int], **request: Any) -> Message:
        """The error code is -1 where the request has to be repeated."""
        found = router.call(("group", owners.group), api, version, GroupId=owners.group, **request)
        if not found or found["ErrorCode"] in TRANSIENT:
            return {"ErrorCode": -1}
        if found["ErrorCode"] not in {0, *allowed}:
            raise HarnessError(f"{api} of group {owners.group} was refused: {found}")
        return found

    def consumer_member(self, router: Router, owners: Owners, number: int) -> None:
        """The first member leaves and joins again and again."""
        name, epoch, owned, beats = f"member-{number}", 0, list[Message](), 0
        while not self.end.wait(PAUSE_S):
            if number == 0 and beats > BEATS and owned:
                epoch, owned = -1, []
                owners.hold(name, [])
            found = self.call(router, owners, "ConsumerGroupHeartbeat", 1, {UNKNOWN_MEMBER, FENCED_EPOCH}, MemberId=name,
                              MemberEpoch=epoch, RebalanceTimeoutMs=SESSION_MS, SubscribedTopicNames=[self.topic],
                              TopicPartitions=owned)
            if found["ErrorCode"] == -1:
                continue
            if found["ErrorCode"] or epoch == -1:
                epoch, owned, beats = 0, [], 0
            else:
                epoch, beats = found["MemberEpoch"], beats + 1
                owned = found["Assignment"]["TopicPartitions"] if found["Assignment"] else owned
            owners.hold(name, (partition for listed in values_of("Partitions", owned) for partition in listed))

    def classic_member(self, router: Router, owners: Owners, number: int) -> None:
        """A static member, so that a lost response leaves no member behind that a rebalance would wait for."""
        name, member_id = f"member-{number}", ""
        allowed = {ILLEGAL_GENERATION, UNKNOWN_MEMBER, REBALANCING, FENCED_INSTANCE}
        for attempt in itertools.takewhile(lambda _: not self.end.wait(PAUSE_S), itertools.count()):
            owners.hold(name, [])
            # Changed metadata triggers a rebalance.
            joined = self.call(router, owners, "JoinGroup", 9, allowed, MemberId=member_id, GroupInstanceId=name,
                               SessionTimeoutMs=SESSION_MS, RebalanceTimeoutMs=SESSION_MS, ProtocolType="rotation",
                               Protocols=[{"Name": "rotate", "Metadata": b"%d" % attempt}])
            if joined["ErrorCode"]:
                member_id = "" if joined["ErrorCode"] in (UNKNOWN_MEMBER, FENCED_INSTANCE) else member_id
                continue
            member_id = joined["MemberId"]
            own = {"MemberId": member_id, "GroupInstanceId": name, "GenerationId": joined["GenerationId"]}
            synced = self.call(router, owners, "SyncGroup", 5, allowed, ProtocolType="rotation", ProtocolName="rotate",
                               Assignments=self.rotated(joined), **own)
            if synced["ErrorCode"]:
                continue
            owners.hold(name, json.loads(synced["Assignment"] or "[]"))
            for _ in range(BEATS) if number == 0 else itertools.count():
                if self.end.wait(PAUSE_S) or self.call(router, owners, "Heartbeat", 4, allowed, **own)["ErrorCode"] > 0:
                    break

    def rotated(self, joined: Message) -> list[Message]:
        """The leader's assignment, which moves every partition in each generation."""
        members = sorted(joined["Members"], key=lambda member: member["GroupInstanceId"])
        return [{"MemberId": member["MemberId"], "Assignment": json.dumps([
            partition for partition in range(self.partitions) if (partition + joined["GenerationId"]) % len(members) == index])}
            for index, member in enumerate(members)]
