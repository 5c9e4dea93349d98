"""A bridge with a network namespace for each pod, and a hosts file that stands in for DNS and for load balancers.

It must run in the test's own network and mount namespaces. As on Kubernetes, each new pod has a new address.
"""

import ipaddress
import itertools
import os
from dataclasses import dataclass
from pathlib import Path

from system.harness.network import ip
from system.kubernetes.programs import run

GATEWAY = "198.18.0.1"
HOSTS_BYTES = 16 << 10


@dataclass(frozen=True)
class Interface:
    namespace: str
    address: str

    def remove(self) -> None:
        ip("netns", "delete", self.namespace)


class Network:
    def __init__(self, home: Path) -> None:
        self.hosts, self.numbers, self.published = home / "hosts", itertools.count(2), b""
        self.hosts.touch()
        self.publish([])
        run("mount", "--bind", self.hosts, "/etc/hosts")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        ip("link", "set", "lo", "up")
        ip("link", "add", "pods", "address", "02:00:00:00:00:02", "type", "bridge")
        ip("address", "add", f"{GATEWAY}/16", "dev", "pods")
        ip("link", "set", "pods", "up")

    def attach(self) -> Interface:
        number = next(self.numbers)
        name, address = f"pod{number}", str(ipaddress.ip_address(GATEWAY) + number)
        ip("netns", "add", name)
        ip("link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
        ip("link", "set", name, "master", "pods", "up")
        ip("-n", name, "address", "add", f"{address}/16", "dev", "eth0")
        for device in ("lo", "eth0"):
            ip("-n", name, "link", "set", device, "up")
        return Interface(name, address)

    def publish(self, records: list[tuple[str, str]]) -> None:
        """Takes addresses and their names. The file is mounted into containers, so it is overwritten in place, with one write."""
        text = "".join(f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *records]).encode()
        if text != self.published:
            with self.hosts.open("r+b") as file:
                os.pwrite(file.fileno(), text.ljust(HOSTS_BYTES, b"\n"), 0)
            self.published = text
