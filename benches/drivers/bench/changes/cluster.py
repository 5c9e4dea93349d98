"""Three brokers with one shard each, under any control plane."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

from system.harness.broker import HarnessError, free_port, program
from system.harness.cluster import Cluster
from system.harness.node import Broker
from system.harness.store import Store, connection, members
from system.harness.view import View
from system.kraft.deployment import Deployment, Layout

BROKERS = 3
DEADLINE_S = 3600
# No disk is too full to take replicas.
ANY_DISK: dict[str, object] = {"balancer.disk.relief.percent": 98, "balancer.disk.limit.percent": 99}


class IdleCluster(Cluster[Broker]):
    def wait(self, what: str, met: Callable[[View], bool], topic: str | None = None) -> View:
        """Until each running broker reports what is wanted, of one topic or of all."""
        return self.await_view(what, DEADLINE_S, met, topic=topic, poll_s=0.5)

    def await_isrs(self, partitions: int) -> None:
        """Until the running replicas of all partitions are in sync, and no others."""
        running = {broker.id for broker in self.present()}
        self.wait("the ISRs are the running replicas", lambda view: view.brokers == running and partitions == sum(
            one.leader in running and one.in_sync == one.replicas & running for one in view.partitions))

    def tool(self, *words: str) -> str:
        command = [program("thalweg"), *words, "--bootstrap-server", self.addresses[0]]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=DEADLINE_S)
        if done.returncode:
            raise HarnessError(f"thalweg {' '.join(words)} failed: {done.stderr.strip()}")
        return done.stdout

    def controller(self) -> Broker:
        """The broker that takes admin requests."""
        running = {broker.id: broker for broker in self.present()}
        found = self.wait("there is a controller", lambda view: view.brokers == set(running) and view.controller in running)
        return running[found.controller]


@contextmanager
def on_store(home: Path, store: Store, more: dict[str, object] | None = None, spares: int = 0) -> Iterator[IdleCluster]:
    """The spare brokers come last, and are not started."""
    settings = {**connection(store), "num.shards": 1, "auto.leader.rebalance.enable": "false", **(more or {})}
    brokers = [Broker(home, number, "thalweg", free_port(), settings) for number in range(1, BROKERS + spares + 1)]
    try:
        store.serve()
        for broker in brokers[:BROKERS]:
            broker.start()
        yield IdleCluster(home, brokers, members(store))
    finally:
        for node in (*brokers, *members(store)):
            node.discard()


@contextmanager
def under_kraft(home: Path) -> Iterator[IdleCluster]:
    deployment = Deployment(home, Layout(kinds=("thalweg",) * BROKERS, session_ms=9000, controller_heap="1g",
                                         controller_settings={"auto.leader.rebalance.enable": "false"}))
    try:
        with redirect_stdout(sys.stderr):
            deployment.start()
        yield IdleCluster(home, list(deployment.brokers), deployment.quorum.controllers)
    finally:
        deployment.discard()
