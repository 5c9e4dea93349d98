"""Faults of the metadata store's members under load, together with a fault of a broker.

They are killed, or paused with --pause, or partitioned with --cut. Clients reach every broker during a partition.
"""

import argparse
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from system.cluster.idle import IdleTopic
from system.cluster.operations import Operator, is_without
from system.harness.etcd import Etcd
from system.harness.expectation import await_true
from system.harness.network import Network
from system.harness.node import Broker, Node
from system.harness.store import Store, members

FAULTS = ("store-leader", "store-quorum", "store-down")
# The length of an outage in session timeouts: every broker must assume that its session has expired.
SESSIONS = 3


@dataclass
class Outages:
    """`machines` are the members and the brokers, in the order of the network's machines."""
    options: argparse.Namespace
    store: Store
    network: Network
    machines: Sequence[Node]
    operator: Operator

    def harm(self, nodes: Sequence[Node], apart_from: Sequence[Node] = ()) -> Callable[[], None]:
        """Returns what ends the fault. A partition separates `nodes` from the others of `apart_from`, or from all others."""
        names = " and ".join(node.name for node in nodes)
        if self.options.cut:
            others = [node for node in apart_from or self.machines if node not in nodes]
            here, there = ([self.machines.index(node) for node in side] for side in (nodes, others))
            links = self.network.cut(here, there, one_way=self.options.cut == "sending")
            self.operator.say(f"{names} cut off from {', '.join(node.name for node in others)}")
            return lambda: self.network.heal(links)
        begin, end = (Node.pause, Node.resume) if self.options.pause else (Node.kill, Node.start)
        for node in nodes:
            begin(node)
        self.operator.say(f"{names} {'paused' if self.options.pause else 'killed'}")

        def restore() -> None:
            for node in nodes:
                end(node)
        return restore

    def lose_leader(self, victim: Broker) -> None:
        """etcd's leader fails with a broker. In a partition, the two still reach each other."""
        assert isinstance(self.store, Etcd)
        restore = self.harm([self.store.leader(), victim])
        self.await_failover(victim)
        restore()
        self.await_recovery()

    def lose_quorum(self, victim: Broker) -> None:
        """A broker fails while the store has no quorum. Its partitions fail over when the quorum is back."""
        if isinstance(self.store, Etcd):
            leader = self.store.leader()
            followers = [member for member in self.store.members if member is not leader]
            ends = [self.harm([leader], followers), self.harm(followers[:1], followers)]
        else:
            ends = [self.harm([self.store], [broker for broker in self.operator.brokers if broker is not victim])]
        restore = self.harm([victim])
        self.outlast_sessions()
        for end in ends:
            end()
        self.operator.say(f"all members of {self.store.name} are back")
        self.await_failover(victim)
        restore()
        self.await_recovery()

    def lose_all(self, idle: IdleTopic, ledgers: Sequence[Path], transactions: Path | None) -> None:
        """Healthy leaders serve without the store. Each line of `ledgers` begins with a partition."""
        def progress() -> Counter[str]:
            done = Counter(f"{file.name} {line.split()[0]}" for file in ledgers for line in file.read_text().splitlines()[:-1])
            return done + Counter(commits=transactions.read_text().count("committed") if transactions else 0)

        def await_progress(what: str) -> None:
            before, wanted = progress(), len(ledgers) * self.options.partitions + bool(transactions)
            await_true(what, lambda: len(progress() - before) == wanted, lambda: progress() - before)

        await_progress("all clients work")
        restore = self.harm(members(self.store))
        self.outlast_sessions()
        await_progress(f"all clients work without {self.store.name}")
        idle.write()
        idle.check_records()
        self.operator.say(f"without {self.store.name}, every partition is written and read"
                          + (", and transactions commit" if transactions else ""))
        restore()
        self.await_recovery()

    def outlast_sessions(self) -> None:
        time.sleep(SESSIONS * self.options.session_ms / 1000)

    def await_failover(self, victim: Broker) -> None:
        began, witness = time.monotonic(), next(broker for broker in self.operator.brokers if broker is not victim)
        self.operator.await_all(f"the partitions of {victim.name} have failed over", is_without(victim), witness)
        self.operator.say(f"the partitions of {victim.name} failed over {time.monotonic() - began:.1f} s later")
        time.sleep(self.options.seconds)

    def await_recovery(self) -> None:
        for member in members(self.store):
            member.await_start(member.serves)
        # Sessions may expire only now, and until then the metadata from before the fault looks healthy.
        time.sleep(max(self.options.seconds, self.options.session_ms / 1000))
        for broker in self.operator.brokers:
            self.operator.await_all(f"{broker.name} has all replicas in sync", self.operator.is_in_sync, broker)
        self.operator.elect_preferred_leaders()
        self.operator.say("all replicas are in sync again, and the preferred ones lead")
