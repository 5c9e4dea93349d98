"""The brokers' network: either loopback, or a separate network namespace for each broker.

A bridge connects the namespaces with each other and with this one. Packets between two of them can then be dropped silently, in
one direction or in both. Requires root and `ip`.
"""

import os
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass

from system.harness.broker import HarnessError

# Of the addresses that are for measuring networks (RFC 2544), so that no real one is in the way. Runs at the same time
# need different subnets.
SUBNET = f"198.18.{os.getpid() % 256}"
HERE = 254
# Nobody has it.
NOWHERE = "02:00:00:00:00:01"


@dataclass(frozen=True)
class Place:
    """An address, and what a command begins with to be run there."""
    host: str = "127.0.0.1"
    inside: tuple[str, ...] = ()


LOOPBACK = Place()


def ip(*words: str) -> None:
    done = subprocess.run(["ip", *words], capture_output=True, text=True, check=False)
    if done.returncode:
        raise HarnessError(f"ip {' '.join(words)}: {done.stderr.strip()}")


class Network:
    """So many machines, numbered from 0."""

    def __init__(self, machines: int) -> None:
        self.bridge, self.machines = f"tw{os.getpid()}", range(machines)
        self.lost: list[tuple[int, int]] = []

    def name(self, machine: int) -> str:
        return f"{self.bridge}-{machine}"

    def place(self, machine: int) -> Place:
        return Place(self.host(machine), ("ip", "netns", "exec", self.name(machine)))

    @staticmethod
    def host(machine: int) -> str:
        return f"{SUBNET}.{machine + 1}"

    def build(self) -> None:
        if os.geteuid() != 0 or not shutil.which("ip"):
            raise HarnessError("network partitions require root and `ip` (apt-get install iproute2)")
        ip("link", "add", self.bridge, "type", "bridge")
        ip("address", "add", f"{SUBNET}.{HERE}/24", "dev", self.bridge)
        ip("link", "set", self.bridge, "up")
        for machine in self.machines:
            name = self.name(machine)
            ip("netns", "add", name)
            ip("link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
            ip("link", "set", name, "master", self.bridge, "up")
            ip("-n", name, "address", "add", f"{self.host(machine)}/24", "dev", "eth0")
            for device in ("lo", "eth0"):
                ip("-n", name, "link", "set", device, "up")

    def cut(self, ones: Sequence[int], others: Sequence[int], one_way: bool = False) -> list[tuple[int, int]]:
        """Nothing that `ones` send reaches `others`, nor the other way round. Returns the broken links."""
        pairs = [(one, other) for one in ones for other in others]
        links = pairs if one_way else pairs + [(other, one) for one, other in pairs]
        self.lost += links
        for sender, receiver in links:
            wrong = (self.host(receiver), "lladdr", NOWHERE, "dev", "eth0", "nud", "permanent")
            ip("-n", self.name(sender), "neighbour", "replace", *wrong)
        return links

    def heal(self, links: Sequence[tuple[int, int]] = ()) -> None:
        """Repairs these links, or all."""
        for sender, receiver in list(links or self.lost):
            ip("-n", self.name(sender), "neighbour", "delete", self.host(receiver), "dev", "eth0")
            self.lost.remove((sender, receiver))

    def remove(self) -> None:
        """Whatever there is of it."""
        names = [self.name(machine) for machine in self.machines]
        links = [("link", "delete", name) for name in (*names, self.bridge)]
        for words in [*links, *(("netns", "delete", name) for name in names)]:
            subprocess.run(["ip", *words], capture_output=True, check=False)

