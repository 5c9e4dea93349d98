"""The steps of a test: replacements, coordinator moves and faults. Each begins and ends with all replicas in sync."""

import json
import shutil
from collections.abc import Callable
from contextlib import closing

from system.cluster import idle
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.node import Node
from system.harness.schema import Channel, values_of
from system.kafka4.router import ANY, Router, produce_request
from system.kraft import compaction, placement
from system.kraft.deployment import CLEAN_MARK, Deployment, KraftBroker
from system.kraft.quorum import Controller
from system.kraft.streams_group import StreamsGroup
from system.kraft.traffic import Traffic

OTHER = {"kafka": "thalweg", "thalweg": "kafka"}
# The kinds that coordinate groups, transactions and share state. Any two coordinators meet in all four combinations, and each
# moves in both directions.
MIXES = [("kafka", "kafka", "kafka"), ("kafka", "thalweg", "thalweg"), ("thalweg", "kafka", "thalweg"),
         ("thalweg", "thalweg", "kafka"), ("kafka", "kafka", "kafka")]
# Receives records only while a broker is paused or cut off.
DIVERGING = "diverging"
METADATA_VERSION_MAX = 33
CRASH_GUARD = "thalweg.running"


class Campaign:
    def __init__(self, cluster: Deployment, traffic: Traffic) -> None:
        self.cluster, self.traffic, self.say = cluster, traffic, cluster.say
        self.victim = cluster.brokers[-1]
        self.streams: StreamsGroup | None = None

    def prepare(self) -> None:
        self.cluster.create_topic(DIVERGING, 1)
        self.cluster.await_in_sync()
        self.traffic.spread()
        if "streams.version" in self.cluster.features and any(broker.kind == "kafka" for broker in self.cluster.brokers):
            placement.coordinate(self.cluster, self.of_kind("kafka"))
            self.streams = StreamsGroup(self.cluster)
            self.streams.create()
            self.streams.expect_doctors_fault()
            self.say("Kafka has created a streams group with offsets, and thalweg doctor names it")

    def run(self, step: str) -> None:
        getattr(self, step.replace("-", "_"))()
        self.traffic.idle.check_records()

    def of_kind(self, kind: str) -> KraftBroker:
        return next(broker for broker in (self.victim, *self.cluster.brokers) if broker.kind == kind)

    def rejoin(self, broker: KraftBroker) -> None:
        """The clients must go on once the broker leads its part again."""
        self.cluster.await_return(broker)
        self.traffic.spread()
        self.traffic.await_progress()

    # Replacements

    def stop_cleanly(self, broker: KraftBroker) -> None:
        broker.stop()
        for mark in (disk / CLEAN_MARK for disk in broker.disks):
            expect(mark.exists() and json.loads(mark.read_text() or "{}").get("brokerEpoch", -1) >= 0,
                   f"{broker.name} has left no broker epoch in {mark}")

    def exchange(self, broker: KraftBroker, kind: str | None = None) -> None:
        """`kind`, or else the other kind, takes over the broker's file and directories, and then coordinates everything."""
        before = broker.name
        self.stop_cleanly(broker)
        self.cluster.await_failover(broker)
        broker.become(kind or OTHER[broker.kind])
        broker.start()
        self.cluster.await_return(broker)
        broker.expect_no_recovery()
        placement.coordinate(self.cluster, broker)
        self.rejoin(broker)
        if self.streams and broker.kind == "kafka":
            self.streams.expect_intact()
        self.say(f"{before} is {broker.name} now, without recovery; it is in sync, leads and coordinates")

    def replace(self) -> None:
        for broker in self.cluster.brokers * 2:
            self.exchange(broker)

    def upgrade_brokers(self) -> None:
        for broker in self.cluster.brokers:
            if broker.kind == "older":
                self.exchange(broker, "thalweg")
        self.traffic.idle.check_records()

    def leaders(self) -> None:
        topics = placement.internal_topics(self.cluster)
        for kinds in MIXES:
            placement.lead(self.cluster, {topic: [self.of_kind(kind)] for topic, kind in zip(topics, kinds, strict=False)})
            self.traffic.await_progress()
            self.say("leaders: " + ", ".join(f"{topic} on {kind}" for topic, kind in zip(topics, kinds, strict=False)))

    def compact(self) -> None:
        broker = self.of_kind("thalweg")
        placement.coordinate(self.cluster, broker)
        transaction = compaction.OpenTransaction(self.cluster, DIVERGING)
        self.say(f"{broker.name} has compacted {compaction.compact(self.cluster)}")
        self.exchange(broker)
        transaction.commit()
        self.say(f"{broker.name} has loaded an open transaction"
                 + ", and the streams group with its member, tasks and offsets" * bool(self.streams))
        self.exchange(broker)

    def expire(self) -> None:
        expect(self.streams, "the step expire needs a Kafka broker and streams.version 1")
        assert self.streams
        placement.coordinate(self.cluster, self.of_kind("thalweg"))
        self.streams.await_expiry()
        self.say("Thalweg has expired the offsets of an empty group, and kept those of the streams group")

    # Administration

    def move(self) -> None:
        victim, topics = self.victim, self.traffic.partitions
        others = [broker.id for broker in self.cluster.brokers if broker is not victim]
        placement.reassign(self.cluster, {topic: [others] * count for topic, count in topics.items()})

        def left() -> list[str]:
            return [f"{topic}-{index}" for topic in topics for index in range(topics[topic]) if victim.log_of(f"{topic}-{index}")]

        await_true(f"{victim.name} has deleted the logs that it lost", lambda: not left(), left)
        self.traffic.await_progress()
        self.traffic.spread()
        self.rejoin(victim)
        self.say(f"{sum(topics.values())} replicas have moved away from {victim.name} and back")

    def upgrade(self) -> None:
        first = self.cluster.features["metadata.version"]
        expect(first < METADATA_VERSION_MAX, "the step upgrade needs a cluster that is formatted with an older --release-version")
        for level in range(first + 1, METADATA_VERSION_MAX + 1):
            self.cluster.raise_feature("metadata.version", level)
            self.traffic.await_progress()
        for feature, level in (("transaction.version", 1), ("transaction.version", 2), ("eligible.leader.replicas.version", 1)):
            if self.cluster.features.get(feature, 0) < level:
                self.cluster.raise_feature(feature, level)
                self.traffic.await_progress()
        self.say(f"metadata.version has risen from {first} to {METADATA_VERSION_MAX}, with transaction.version 2 and ELR")

    # Faults of a broker, which coordinates everything at that time

    def kill(self) -> None:
        self.crash("was killed", lambda: None)

    def empty_disk(self) -> None:
        self.crash("was killed, and has a new disk", self.replace_disk)

    def kill_replace(self) -> None:
        for _ in range(2):
            self.crash("was killed, and has changed its kind", self.change_after_crash)

    def change_after_crash(self) -> None:
        """Thalweg's journal may have records that Kafka cannot read, so Kafka must refuse the directory. The operator accepts
        their loss by removing the guard, and the other replicas have them."""
        victim = self.victim
        victim.become(OTHER[victim.kind])
        if victim.kind == "kafka":
            victim.expect_refusal(CRASH_GUARD)
            for disk in victim.disks:
                expect(not (disk / CLEAN_MARK).exists(), f"the refused start of {victim.name} has marked {disk} as clean")
                (guard,) = disk.glob(f"{CRASH_GUARD}*")
                shutil.rmtree(guard)

    def crash(self, what: str, meanwhile: Callable[[], None]) -> None:
        placement.coordinate(self.cluster, self.victim)
        self.traffic.await_progress()
        self.victim.kill()
        self.cluster.await_failover(self.victim)
        self.traffic.await_progress()
        meanwhile()
        self.victim.start()
        self.rejoin(self.victim)
        self.say(f"{self.victim.name} {what}; the clients went on without it, and it is in sync again")

    def replace_disk(self) -> None:
        shutil.rmtree(self.victim.disks[-1], ignore_errors=True)
        self.cluster.format(self.victim, self.victim.disks[-1])

    def fail_disk(self) -> None:
        """Only the partitions of the failed directory fail over (KIP-858). Kafka's metadata log is in the first directory."""
        victim, disk = self.victim, self.victim.disks[-1]
        lost = {index for index in range(self.traffic.partitions[idle.TOPIC]) if (disk / f"{idle.TOPIC}-{index}").exists()}
        expect(lost, f"{disk} has no idle partition")
        shutil.rmtree(disk.rename(disk.with_suffix(".failed")), ignore_errors=True)
        self.cluster.await_view(f"the partitions in {disk} have failed over", DEADLINE_S, topic=idle.TOPIC, met=lambda found: all(
            (victim.id in each.in_sync) != (each.number in lost) for each in found.partitions))
        self.traffic.await_progress()
        # Thalweg exits with an error, since it cannot close the failed directory.
        victim.ask_to_stop()
        victim.await_stop()
        victim.process = None
        self.cluster.await_failover(victim)
        self.replace_disk()
        victim.start()
        self.rejoin(victim)
        self.say(f"{victim.name} lost a disk with {len(lost)} idle partitions, served the others, and is in sync with a new disk")

    def pause(self) -> None:
        self.isolate("paused", self.victim.pause, self.victim.resume)

    def cut(self) -> None:
        def harm() -> None:
            self.cut_off(self.victim, self.cluster.servers)
            self.write_unreplicated()

        self.isolate("cut off from all servers", harm, self.cluster.network.heal)

    def cut_quorum(self) -> None:
        self.isolate("cut off from the controllers", lambda: self.cut_off(self.victim, list(self.cluster.quorum.controllers)),
                     self.cluster.network.heal)

    def cut_off(self, one: Node, others: list[Node]) -> None:
        machine = self.cluster.servers.index
        self.cluster.network.cut([machine(one)], [machine(other) for other in others if other is not one])

    def write_unreplicated(self) -> None:
        """A leader that is cut off must not acknowledge this record, and must truncate it later."""
        with closing(Channel(self.victim.address)) as channel:
            found = channel.call("Produce", 9, **produce_request(DIVERGING, 0, [b"unreplicated"]) | {"TimeoutMs": 500})
        expect(any(values_of("ErrorCode", found)), f"{self.victim.name} acknowledged a record with acks=all while it was cut off")

    def isolate(self, what: str, harm: Callable[[], None], restore: Callable[[], None]) -> None:
        """Clients with a request at the victim wait for it, so a new client shows that the others serve."""
        placement.lead(self.cluster, {topic: [self.victim] for topic in (DIVERGING, *placement.internal_topics(self.cluster))})
        self.traffic.await_progress()
        self.cluster.absent.add(self.victim)
        harm()
        self.cluster.await_failover(self.victim)
        with self.cluster.router() as router:
            router.insist(("leader", DIVERGING, 0), "Produce", 9, **produce_request(DIVERGING, 0, [b"replicated"]))
            router.insist(("group", DIVERGING), "OffsetCommit", 8, GroupId=DIVERGING,
                          Topics=[{"Name": DIVERGING, "Partitions": [{}]}])
        restore()
        self.rejoin(self.victim)
        self.say(f"{self.victim.name} was {what}; the others took over, and it is in sync again")

    # Faults of the active controller

    def kill_controller(self) -> None:
        self.depose("killed", Controller.kill, Controller.start)

    def pause_controller(self) -> None:
        self.depose("paused", Controller.pause, Controller.resume)

    def cut_controller(self) -> None:
        self.depose("cut off", lambda leader: self.cut_off(leader, self.cluster.servers), lambda _: self.cluster.network.heal())

    def depose(self, what: str, harm: Callable[[Controller], None], restore: Callable[[Controller], None]) -> None:
        """With several controllers, a broker restarts meanwhile: that takes heartbeats, a registration and AlterPartition."""
        leader = self.cluster.quorum.leader()
        harm(leader)
        self.traffic.await_progress()
        if len(self.cluster.quorum.controllers) > 1:
            self.cluster.quorum.leader(without=leader)
            self.restart()
        restore(leader)
        self.cluster.quorum.leader()
        self.cluster.await_in_sync()
        self.forward_through_each()
        self.say(f"{leader.name} was {what}; the clients went on, and every broker reaches the active controller")

    def restart(self) -> None:
        self.forward_through_each()
        self.stop_cleanly(self.victim)
        self.cluster.await_failover(self.victim)
        self.victim.start()
        self.rejoin(self.victim)
        self.victim.expect_no_recovery()
        self.say(f"{self.victim.name} has restarted without recovery")

    def forward_through_each(self) -> None:
        for address in self.cluster.addresses:
            with closing(Router([address])) as router:
                router.insist(ANY, "ListPartitionReassignments", 0, Topics=None)
                router.insist(ANY, "CreateTopics", 7, validateOnly=True, timeoutMs=30_000,
                              Topics=[{"Name": "validated", "NumPartitions": 1, "ReplicationFactor": 1}])

    # Without load

    def eligible(self) -> None:
        """The second broker to stop leaves ISRs below their minimum, so it is an eligible leader replica (KIP-966). It stays one
        only if the other kind registers with the epoch of its clean shutdown."""
        first, last = (broker for broker in self.cluster.brokers if broker is not self.victim)
        for _ in range(2):
            for broker in (first, self.victim):
                self.stop_cleanly(broker)
                self.cluster.await_failover(broker)
            last.kill()
            self.victim.become(OTHER[self.victim.kind])
            self.victim.start()
            self.cluster.await_view(f"{self.victim.name} leads as an eligible replica", DEADLINE_S, topic=idle.TOPIC,
                                    met=lambda found: {each.leader for each in found.partitions} == {self.victim.id})
            first.start()
            last.start()
            self.cluster.await_in_sync()
            self.say(f"{self.victim.name} was elected as an eligible leader replica after a clean stop of the other kind")
