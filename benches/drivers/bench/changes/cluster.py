"""Three brokers with one shard each, under any control plane."""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass
from pathlib import Path

from system.harness.broker import HarnessError, free_port
from system.harness.node import Broker, Node
from system.harness.store import Store, connection, members
from system.harness.view import View, look
from system.kraft.deployment import Deployment, Layout

BROKERS = 3
DEADLINE_S = 3600


@dataclass
class Cluster:
    brokers: Sequence[Broker]
    # The processes of the control plane.
    others: Sequence[Node]

    def running(self) -> list[Broker]:
        return [broker for broker in self.brokers if broker.runs]

    def wait(self, what: str, met: Callable[[View], bool], topic: str | None = None) -> View:
        """Until each running broker reports what is wanted, of one topic or of all."""
        deadline = time.monotonic() + DEADLINE_S
        for broker in self.running():
            while not ((found := look(broker, topic)) and met(found)):
                if time.monotonic() > deadline:
                    raise HarnessError(f"timed out after {DEADLINE_S} s waiting until {what}")
                for node in (*self.brokers, *self.others):
                    node.check()
                time.sleep(0.5)
        assert found
        return found

    def await_isrs(self, partitions: int) -> None:
        """Until the running replicas of all partitions are in sync, and no others."""
        running = {broker.id for broker in self.running()}
        self.wait("the ISRs are the running replicas", lambda view: view.brokers == running and partitions == sum(
            one.leader in running and one.in_sync == one.replicas & running for one in view.partitions))

    def controller(self) -> Broker:
        """The broker that takes admin requests."""
        running = {broker.id: broker for broker in self.running()}
        found = self.wait("there is a controller", lambda view: view.brokers == set(running) and view.controller in running)
        return running[found.controller]


@contextmanager
def on_store(home: Path, store: Store) -> Iterator[Cluster]:
    settings = {**connection(store), "num.shards": 1, "auto.leader.rebalance.enable": "false"}
    brokers = [Broker(home, number, "thalweg", free_port(), settings) for number in range(1, BROKERS + 1)]
    try:
        store.serve()
        for broker in brokers:
            broker.start()
        yield Cluster(brokers, members(store))
    finally:
        for node in (*brokers, *members(store)):
            node.discard()


@contextmanager
def under_kraft(home: Path) -> Iterator[Cluster]:
    deployment = Deployment(home, Layout(kinds=("thalweg",) * BROKERS, session_ms=9000, controller_heap="1g",
                                         controller_settings={"auto.leader.rebalance.enable": "false"}))
    try:
        with redirect_stdout(sys.stderr):
            deployment.start()
        yield Cluster(deployment.brokers, deployment.quorum.controllers)
    finally:
        deployment.discard()
