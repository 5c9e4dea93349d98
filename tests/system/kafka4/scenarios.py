"""What unchanged clients must achieve, on Kafka 4.4.0 as on Thalweg. Records are produced only while the group is stable, so
that every outcome is exact."""

from collections import Counter
from collections.abc import Callable

from system.harness.expectation import await_true, expect
from system.harness.schema import values_of
from system.kafka4.agent import Agent
from system.kafka4.router import Router, produce_request

CLASSIC_MEMBER, CONSUMER_MEMBER = 0, 1
# The delivery counts of a record, by its value, in a group whose limit is 3.
DELIVERIES = {"accept": [1], "release": [1, 2], "reject": [1], "poison": [1, 2, 3], "renew": [1]}
# Kafka's default. librdkafka abandons a heartbeat after one interval, and with it an assignment that the broker sends only once.
LIBRDKAFKA_HEARTBEATS = {"consumer.heartbeat.interval.ms": "5000"}


class Stage:
    """The topic, the group and the members of one scenario. All have its name."""

    def __init__(self, agent: Agent, addresses: list[str], name: str) -> None:
        self.agent, self.router, self.name = agent, Router(addresses), name
        self.values: list[str] = []
        # For scenarios that expect a member to fail.
        self.allows_errors = False

    def start(self, role: str, member: str, topic: str = "", group: str = "") -> None:
        if self.agent.library == "librdkafka" and role != "share":
            self.router.configure(group or self.name, LIBRDKAFKA_HEARTBEATS)
        self.agent.send(role, f"{self.name}/{member}", self.router.addresses[0], group or self.name, topic or self.name)

    def stop(self, *members: str) -> None:
        for member in members:
            self.agent.send("stop", f"{self.name}/{member}")
        self.wait(f"{members} have closed", lambda: {name for name, *_ in self.events("closed")} >= set(members))

    def events(self, *kinds: str) -> list[list[str]]:
        """[member, kind, argument...] of these kinds."""
        found = [[name.partition("/")[2], *rest] for name, *rest in self.agent.events_of(f"{self.name}/")]
        errors = [" ".join(event) for event in found if event[1] == "error"]
        expect(self.allows_errors or not errors, f"a member failed: {errors}")
        expect(self.agent.process.poll() is None, f"the process of {self.agent.library} has exited")
        return [event for event in found if event[1] in kinds]

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        await_true(what, holds, lambda: [" ".join(event) for event in self.agent.events_of(f"{self.name}/")[-12:]])

    def owners(self) -> dict[str, str]:
        """Who has which partition now. No partition may ever have had two owners."""
        owners: dict[str, str] = {}
        for member, kind, partition in self.events("assigned", "revoked"):
            expect(
                owners.get(partition, member) == member, f"{member} was {kind} {partition} while {owners.get(partition)} had it"
            )
            if kind == "assigned":
                owners[partition] = member
            else:
                owners.pop(partition, None)
        return owners

    def await_shares(self, **counts: int) -> None:
        self.wait(f"the members have {counts} partitions", lambda: Counter(self.owners().values()) == counts)

    def await_members(self, *types: int) -> None:
        """Waits until the group is a stable consumer group with members of these types."""
        self.router.insist(("group", self.name), "ConsumerGroupDescribe", 1, GroupIds=[self.name], until=lambda found: (
            found["Groups"][0]["GroupState"] == "Stable" and sorted(values_of("MemberType", found)) == sorted(types)))

    def await_classic_members(self, count: int) -> None:
        self.router.insist(("group", self.name), "DescribeGroups", 5, Groups=[self.name], until=lambda found: (
            found["Groups"][0]["GroupState"] == "Stable" and len(found["Groups"][0]["Members"]) == count))

    def await_share_members(self, count: int) -> None:
        """Waits until so many members have partitions, all in the group's epoch."""
        self.router.insist(("group", self.name), "ShareGroupDescribe", 1, GroupIds=[self.name], until=lambda found: (
            [bool(held) for held in values_of("TopicPartitions", found)] == [True] * count
            and set(values_of("MemberEpoch", found)) == set(values_of("GroupEpoch", found))))

    def produce(self, partitions: int, actions: tuple[str, ...] = ("accept",) * 2, topic: str = "") -> None:
        topic = topic or self.name
        for partition in range(partitions):
            values = [f"{action}:{len(self.values) + index}" for index, action in enumerate(actions)]
            self.values += values
            self.router.insist(("leader", topic, partition), "Produce", 9,
                               **produce_request(topic, partition, [value.encode() for value in values]))

    def await_records(self) -> None:
        """Every record so far is consumed exactly once."""
        self.wait("all records are consumed", lambda: len(self.events("record")) >= len(self.values))
        consumed = sorted(value for _, _, value in self.events("record"))
        expect(consumed == sorted(self.values), f"consumed {consumed} instead of {sorted(self.values)}")

    def settle(self, *types: int, **counts: int) -> None:
        """Waits for a stable group, and passes records through it."""
        if types:
            self.await_members(*types)
        else:
            self.await_classic_members(len(counts))
        self.await_shares(**counts)
        self.produce(sum(counts.values()))
        self.await_records()

    def expect_all_committed(self, partitions: int) -> None:
        found = self.router.committed(self.name, self.name, partitions)
        expect(found == [len(self.values) // partitions] * partitions, f"{found} are committed for {len(self.values)} records")

    def await_deliveries(self, topic: str, group: str, partitions: int) -> None:
        """Every record so far is finished, after exactly the deliveries that its value calls for."""
        expected = Counter((value, count) for value in self.values for count in DELIVERIES[value.partition(":")[0]])

        def actual() -> Counter[tuple[str, int]]:
            return Counter((value, int(count)) for _, _, value, count in self.events("delivery"))

        def differences() -> str:
            return f"missing deliveries {list(expected - actual())}, unexpected ones {list(actual() - expected)}"

        await_true("all records are delivered", lambda: actual().total() >= expected.total(), differences)
        self.router.await_no_lag(group, topic, partitions)
        expect(actual() == expected, differences())


def rebalance(stage: Stage) -> None:
    stage.router.create_topic(stage.name, 6)
    stage.start("consumer", "a")
    stage.settle(CONSUMER_MEMBER, a=6)
    stage.start("consumer", "b")
    stage.start("consumer", "c")
    stage.settle(*[CONSUMER_MEMBER] * 3, a=2, b=2, c=2)
    stage.stop("a")
    stage.settle(*[CONSUMER_MEMBER] * 2, b=3, c=3)
    stage.stop("b", "c")
    stage.expect_all_committed(6)


def migration(stage: Stage) -> None:
    """A rolling change of group.protocol, and its rollback."""
    stage.router.create_topic(stage.name, 4)
    stage.start("classic", "a")
    stage.settle(a=4)
    stage.start("consumer", "b")
    stage.settle(CLASSIC_MEMBER, CONSUMER_MEMBER, a=2, b=2)
    stage.stop("a")
    stage.settle(CONSUMER_MEMBER, b=4)
    stage.start("classic", "c")
    stage.settle(CLASSIC_MEMBER, CONSUMER_MEMBER, b=2, c=2)
    stage.stop("b")
    stage.settle(c=4)
    stage.stop("c")
    stage.expect_all_committed(4)


def regex(stage: Stage) -> None:
    matching = [f"{stage.name}-{digit}" for digit in "12"]
    for topic in (*matching, f"{stage.name}-x"):
        stage.router.create_topic(topic, 1)
    stage.start("regex", "a", f"{stage.name}-[0-9]")
    stage.await_shares(a=2)
    for topic in matching:
        stage.produce(1, topic=topic)
    stage.await_records()
    stage.await_members(CONSUMER_MEMBER)
    stage.stop("a")


def transactions(stage: Stage) -> None:
    """Offsets are committed in transactions, and a share group with read_committed gets only the committed output."""
    output, readers = f"{stage.name}-out", f"{stage.name}-readers"
    stage.router.create_topic(stage.name, 2)
    stage.router.create_topic(output, 1)
    stage.router.configure(readers, {"share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed"})
    stage.start("transform", "a")
    stage.settle(CONSUMER_MEMBER, a=2)
    stage.start("transform", "b")
    stage.settle(CONSUMER_MEMBER, CONSUMER_MEMBER, a=1, b=1)
    stage.stop("a", "b")
    stage.expect_all_committed(2)
    stage.start("share", "reader", output, readers)
    stage.await_deliveries(output, readers, 1)
    stage.stop("reader")


def work_queue(stage: Stage) -> None:
    stage.router.create_topic(stage.name, 3)
    stage.router.configure(stage.name, {"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "3"})
    for members in ("a", "bcde"):
        for member in members:
            stage.start("share", member)
        stage.await_share_members(len(members))
        for _ in range(3):
            stage.produce(3, tuple(DELIVERIES))
        stage.await_deliveries(stage.name, stage.name, 3)
        stage.stop(*members)


SCENARIOS = (rebalance, migration, regex, transactions, work_queue)
