"""Brokers under any control plane: waits for their metadata, and notices a process that has failed meanwhile."""

import time
from collections.abc import Callable, Sequence
from pathlib import Path

from system.harness.broker import HarnessError
from system.harness.expectation import DEADLINE_S
from system.harness.node import Broker, Node
from system.harness.view import View, look


class Cluster[B: Broker]:
    """`others` are the processes of the control plane."""

    def __init__(self, home: Path, brokers: list[B], others: Sequence[Node]) -> None:
        self.home, self.brokers, self.began = home, brokers, time.monotonic()
        # In the order of the network's machines.
        self.servers: list[Node] = [*self.brokers, *others]
        self.addresses = [broker.address for broker in self.brokers]
        # Brokers that run, but are starting or cut off, so that their view does not count.
        self.absent: set[Broker] = set()
        # Each raises an error if its clients have failed.
        self.watchers: list[Callable[[], None]] = []

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:6.1f} s  {text}", flush=True)

    def present(self) -> list[B]:
        return [broker for broker in self.brokers if broker.runs and broker not in self.absent]

    def check(self) -> None:
        for server in self.servers:
            server.check()
        for watcher in self.watchers:
            watcher()

    def await_view(self, what: str, deadline_s: float, met: Callable[[View], bool], asked: Broker | None = None,
                   topic: str | None = None, poll_s: float = 0.1) -> View:
        """Waits until the view of `asked`, or else those of all present brokers, are as they should be. By default a view has
        the partitions of all topics."""
        deadline = time.monotonic() + deadline_s
        for broker in [asked] if asked else self.present():
            while not ((found := look(broker, topic)) and met(found)):
                self.check()
                if time.monotonic() > deadline:
                    raise HarnessError(f"timed out after {deadline_s:.0f} s waiting until {what}; {broker.name} says: {found}")
                time.sleep(poll_s)
        assert found
        return found

    def await_in_sync(self) -> None:
        everybody = {broker.id for broker in self.brokers}
        self.await_view("all replicas are in sync", DEADLINE_S, lambda found: found.brokers == everybody and all(
            partition.leader > 0 and partition.in_sync == partition.replicas for partition in found.partitions))

    def await_failover(self, gone: Broker) -> None:
        """Waits until a broker is fenced, leads nothing and is in no ISR, of idle partitions too."""
        self.await_view(f"the partitions of {gone.name} have failed over", DEADLINE_S, lambda found: gone.id not in found.brokers
                        and all(each.leader in found.brokers and gone.id not in each.in_sync for each in found.partitions))

    def await_return(self, broker: Broker) -> None:
        """Waits until a broker that was started, resumed or reconnected is in every ISR again."""
        self.absent.add(broker)
        self.await_in_sync()
        self.absent.remove(broker)
        self.await_in_sync()

    def stop_brokers(self) -> None:
        for broker in self.brokers:
            broker.ask_to_stop()
        for broker in self.brokers:
            broker.await_clean_stop()
        self.say("all brokers stopped")

    def discard(self) -> None:
        for server in self.servers:
            server.discard()
