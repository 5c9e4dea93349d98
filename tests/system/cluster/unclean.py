"""Unclean leader election: after the last in-sync replica fails, another leads only on request or if the topic allows it."""

import struct
import subprocess
import time
from collections.abc import Callable

from system.harness import wire
from system.harness.broker import HarnessError, program
from system.harness.node import Broker, java
from system.harness.view import View, create_topic

TOPIC = "perishable"
RECORDS = 10
DEADLINE_S, TOOL_DEADLINE_S = 60, 60
NOBODY = -1
INCREMENTAL_ALTER_CONFIGS, TOPIC_RESOURCE, SET = 44, 2, 0

Await = Callable[[str, Callable[[View], bool]], View]


class Loss:
    """A topic with two replicas. `look` waits until the cluster has this topic as it should be."""

    def __init__(self, brokers: list[Broker], look: Await) -> None:
        self.brokers, self.look = brokers, look

    def broker(self, number: int) -> Broker:
        return self.brokers[number - 1]

    def create(self, controller: int) -> None:
        create_topic(self.broker(controller), TOPIC, 1, 2, {})

    def lose(self, elect: Callable[[], None]) -> None:
        """Records that only the leader has are lost with it; `elect` has the other replica lead."""
        found = self.look("both replicas are in sync", lambda found: len(self.in_sync(found)) == 2)
        leader = self.broker(found.partitions[0].leader)
        (other,) = (self.broker(number) for number in self.in_sync(found) if number != leader.id)
        self.produce(leader)
        end = self.end(leader)
        other.kill()
        self.look("the leader is the only in-sync replica", lambda found: self.in_sync(found) == {leader.id})
        self.produce(leader)
        leader.kill()
        other.start()
        self.look("nobody leads", lambda found: other.id in found.brokers and self.leader(found) == NOBODY)
        # Nobody is to lead by itself either.
        time.sleep(1)
        self.look("nobody leads", lambda found: self.leader(found) == NOBODY)
        elect()
        self.look("the other replica leads", lambda found: self.leader(found) == other.id)
        if (now := self.end(other)) != end:
            raise HarnessError(f"{other.name} has {TOPIC} up to offset {now}, expected {end}")
        self.produce(other)
        leader.start()
        self.look("both replicas are in sync", lambda found: len(self.in_sync(found)) == 2)
        if (now := self.end(other)) != end + RECORDS:
            raise HarnessError(f"{TOPIC} ends at offset {now}, expected {end + RECORDS}")

    @staticmethod
    def in_sync(found: View) -> frozenset[int]:
        return found.partitions[0].in_sync if found.partitions else frozenset()

    @staticmethod
    def leader(found: View) -> int | None:
        """None as long as a broker that has just started knows of no partition."""
        return found.partitions[0].leader if found.partitions else None

    def produce(self, leader: Broker) -> None:
        with wire.Connection(leader.address) as connection:
            error, *_ = wire.produce(connection, TOPIC, wire.batch([b"%d" % number for number in range(RECORDS)]))
        if error:
            raise HarnessError(f"{leader.name} rejected records for {TOPIC}: error {error}")

    def end(self, leader: Broker) -> int:
        with wire.Connection(leader.address) as connection:
            error, _, offset = wire.list_offset(connection, TOPIC, wire.LATEST)
        if error:
            raise HarnessError(f"{leader.name} returned no end offset for {TOPIC}: error {error}")
        return int(offset)

    def ask(self, has_java: bool) -> None:
        """With Kafka's tool, or Thalweg's."""
        bootstrap = ",".join(broker.address for broker in self.brokers if broker.runs)
        tool = [*java("128m"), "kafka.admin.LeaderElectionCommand"] if has_java else [program("thalweg"), "leader-election"]
        command = [*tool, "--bootstrap-server", bootstrap, "--election-type", "unclean", "--topic", TOPIC, "--partition", "0"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TOOL_DEADLINE_S, check=False)
        if "Successfully completed leader election (UNCLEAN)" not in done.stdout:
            raise HarnessError(f"kafka-leader-election.sh printed: {done.stdout + done.stderr}")

    def allow(self) -> None:
        """By the topic's configuration."""
        setting = wire.string("unclean.leader.election.enable") + struct.pack(">b", SET) + wire.string("true")
        resource = struct.pack(">b", TOPIC_RESOURCE) + wire.string(TOPIC) + wire.array([setting])
        broker = next(broker for broker in self.brokers if broker.runs)
        with wire.Connection(broker.address) as connection:
            reader = connection.ask(INCREMENTAL_ALTER_CONFIGS, 0, wire.array([resource]) + b"\0")
        reader.i32()
        ((error, message, *_),) = reader.array(lambda r: (r.i16(), r.string(), r.i8(), r.string()))
        if error:
            raise HarnessError(f"{broker.name} failed to allow unclean elections for {TOPIC}: error {error}, {message}")
