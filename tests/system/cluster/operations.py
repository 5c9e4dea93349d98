"""What operators do to a healthy cluster: clean restarts, preferred leader elections, disk replacements and rolling upgrades."""

import shutil
import struct
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from system.cluster import idle
from system.harness import wire
from system.harness.node import Broker
from system.harness.view import Partition, View, look

DEADLINE_S = 120
ELECT_LEADERS, PREFERRED = 43, 0
# Well within a ZooKeeper session.
STALL_S = 1
# A leader that puts a stopped broker back into an ISR does so within its retry interval, which is far shorter.
WATCH_S = 2
# How long a stopped broker may stay in an ISR. A busy partition drops it for its lag by then; an idle one never does.
LEAVE_DEADLINE_S = 15


def is_without(gone: Broker) -> Callable[[View], bool]:
    return lambda found: bool(found.partitions) and gone.id not in found.brokers and all(
        partition.leader not in (gone.id, -1) for partition in found.partitions)


def leader_before(successor: Broker, found: View) -> int | None:
    """The leader of a partition that has a full ISR, and that `successor` leads next."""
    def is_next(partition: Partition) -> bool:
        return next(replica for replica in partition.order if replica != partition.leader) == successor.id

    full = (partition for partition in found.partitions if partition.leader > 0 and partition.in_sync == partition.replicas)
    return next((partition.leader for partition in full if is_next(partition)), None)


@dataclass
class Operator:
    """Each operation begins and ends with all replicas of `topics` in sync. The load runs for `seconds` between its steps."""
    brokers: list[Broker]
    topics: Sequence[str]
    await_view: idle.AwaitView
    say: Callable[[str], None]
    seconds: float

    def broker(self, number: int) -> Broker:
        return self.brokers[number - 1]

    def is_in_sync(self, found: View) -> bool:
        everybody = {broker.id for broker in self.brokers}
        return found.controller in everybody and bool(found.partitions) and all(
            partition.leader in everybody and partition.in_sync == everybody for partition in found.partitions)

    def await_all(self, what: str, met: Callable[[View], bool], asked: Broker | None = None) -> View:
        """Waits for each topic, and returns the view of the last."""
        return [self.await_view(f"{what} ({topic})", DEADLINE_S, met, asked, topic) for topic in self.topics][-1]

    def stop(self, broker: Broker) -> None:
        broker.stop()
        self.await_all(f"the partitions of {broker.name} have failed over", is_without(broker))

    def start(self, broker: Broker) -> View:
        broker.start()
        return self.await_all(f"{broker.name} is in sync again", self.is_in_sync, broker)

    def elect_preferred_leaders(self) -> None:
        """Asks again until it is so: a partition whose preferred replica has only just joined its ISR may be refused."""
        def is_elected(found: View) -> bool:
            if self.is_in_sync(found) and all(partition.leader == partition.order[0] for partition in found.partitions):
                return True
            if found.controller > 0:
                with wire.Connection(self.broker(found.controller).address, timeout_s=40) as connection:
                    # A null array stands for all partitions.
                    connection.ask(ELECT_LEADERS, 1, struct.pack(">bii", PREFERRED, -1, 30_000))
                time.sleep(0.2)
            return False

        self.await_all("the preferred replicas lead", is_elected)

    def restart(self, broker: Broker) -> None:
        """A clean restart and a preferred leader election. On idle partitions the interim leader's epoch has no records."""
        self.stop(broker)
        self.say(f"{broker.name} stopped cleanly")
        time.sleep(self.seconds)
        self.start(broker)
        self.elect_preferred_leaders()
        self.say(f"{broker.name} is in sync again, and the preferred replicas lead")
        time.sleep(self.seconds)

    def replace_disks(self, victim: Broker) -> None:
        """A broker comes back empty. As soon as it is in the ISR of an idle partition that it leads next, the leader stops."""
        victim.kill()
        for disk in victim.disks:
            shutil.rmtree(disk)
            disk.mkdir()
        self.await_all(f"the partitions of {victim.name} have failed over", is_without(victim))
        self.await_view(f"{victim.name} is in no ISR", DEADLINE_S, topic=idle.TOPIC,
                        met=lambda found: all(victim.id not in partition.in_sync for partition in found.partitions))
        self.say(f"{victim.name} was killed and has empty disks")
        witness = next(broker for broker in self.brokers if broker is not victim)
        self.start_slowly(victim, witness)
        found = self.await_view(f"{victim.name} is in the ISR of an idle partition", DEADLINE_S,
                                lambda found: bool(leader_before(victim, found)) or self.is_in_sync(found), witness, idle.TOPIC)
        leader = self.broker(leader_before(victim, found) or witness.id)
        resumed = threading.Timer(STALL_S / 4, victim.resume)
        resumed.start()
        try:
            leader.stop()
        finally:
            resumed.join()
        self.say(f"{leader.name} stopped cleanly as soon as {victim.name} was in the ISR of an idle partition")
        self.await_all(f"the partitions of {leader.name} have failed over", is_without(leader))
        time.sleep(self.seconds)
        self.start(leader)
        self.say("all replicas are in sync again")

    def start_slowly(self, victim: Broker, witness: Broker) -> None:
        """Starts a broker, and pauses it once it has registered: copying a large partition would take that time. It stays paused
        if it joins an ISR meanwhile, since that may be without the records."""
        victim.start()
        self.await_view(f"{victim.name} has registered", DEADLINE_S, lambda found: victim.id in found.brokers, witness)
        victim.pause()
        deadline = time.monotonic() + STALL_S
        while time.monotonic() < deadline:
            if (found := look(witness, idle.TOPIC)) and leader_before(victim, found):
                return
            time.sleep(0.02)
        victim.resume()

    def leave_isrs(self, broker: Broker) -> str | None:
        """Stops a broker cleanly and starts it again. Returns the ISRs that still had it while it was down, if any did."""
        self.stop(broker)
        time.sleep(WATCH_S)
        deadline = time.monotonic() + LEAVE_DEADLINE_S
        while (kept := self.isrs_with(broker)) and time.monotonic() < deadline:
            time.sleep(0.2)
        found = self.await_all("there is a controller", lambda found: found.controller in found.brokers)
        outcome = f"is still in the ISR of {', '.join(kept)}" if kept else "left every ISR"
        told = f"{broker.name} stopped cleanly and {outcome}; {self.broker(found.controller).name} is the controller"
        self.say(told)
        self.start(broker)
        self.elect_preferred_leaders()
        return told if kept else None

    def isrs_with(self, broker: Broker) -> list[str]:
        views = {topic: self.await_view("a broker responds", DEADLINE_S, lambda _: True, topic=topic) for topic in self.topics}
        return [f"{topic}-{partition.number} (led by {self.broker(partition.leader).name})"
                for topic, found in views.items() for partition in found.partitions if broker.id in partition.in_sync]

    def upgrade(self) -> None:
        """A rolling upgrade: each older broker stops cleanly, and starts as the program under test."""
        for broker in [broker for broker in self.brokers if broker.kind == "older"]:
            self.await_all("all replicas are in sync", self.is_in_sync)
            self.stop(broker)
            broker.become("thalweg")
            found = self.start(broker)
            self.say(f"{broker.name} is restarted and in sync; {self.broker(found.controller).name} is the controller")
            time.sleep(self.seconds)
