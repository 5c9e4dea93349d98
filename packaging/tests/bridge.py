"""The containers' network inside the sandbox: a bridge, a namespace for each host name, and ports published on loopback."""

import contextlib
import functools
import os
import socket
import subprocess
import threading
from pathlib import Path

GATEWAY = "10.99.0.1"
HOSTS = Path(os.environ["PACKAGE_TEST_WORK"]) / "hosts"


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def add_name(name: str, address: str) -> None:
    with HOSTS.open("a") as hosts:
        hosts.write(f"{address} {name}\n")


@functools.cache
def create_bridge() -> None:
    ip("link add name containers type bridge")
    ip(f"address add {GATEWAY}/24 dev containers")
    ip("link set containers up")
    add_name("localhost", "127.0.0.1")
    add_name("zookeeper", GATEWAY)


@functools.cache
def address_of(name: str) -> str:
    """The address of the host `name`. The first call creates its namespace, /run/netns/NAME."""
    create_bridge()
    number = len(HOSTS.read_text().splitlines())
    address = f"10.99.0.{number}"
    ip(f"netns add {name}")
    ip(f"link add name veth{number} master containers up type veth peer name eth0 netns {name}")
    for arguments in (f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
        ip(f"-netns {name} {arguments}")
    add_name(name, address)
    return address


def copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def forward(client: socket.socket, target: tuple[str, int]) -> None:
    with client, contextlib.suppress(OSError), socket.create_connection(target) as server:
        threading.Thread(target=copy, args=(client, server), daemon=True).start()
        copy(server, client)


class PublishedPort:
    """Forwards connections from a port on the sandbox's loopback to a container, as docker-proxy does."""

    def __init__(self, port: int, target: tuple[str, int]) -> None:
        self.listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.accept, args=(target,), daemon=True).start()

    def accept(self, target: tuple[str, int]) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=(self.listener.accept()[0], target), daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
