"""An anonymous ZooKeeper client, without login or certificate, that checks the ACLs on a cluster's nodes."""

import socket
import struct
from collections.abc import Iterator
from typing import Self

from system.harness.broker import HarnessError

# Kinds of requests, and what a refused one is answered with.
GET, SET, CHILDREN = 4, 5, 12
NO_NODE, NO_AUTH = -101, -102
# ZooKeeper's own node, and what is left open for the consumers of old Kafkas.
NOT_PROTECTED = ("/zookeeper", "/consumers")
# Passwords and tokens.
SECRET = ("/config/users", "/config/brokers", "/delegation_token/tokens")


class Stranger:
    def __init__(self, host: str, port: int) -> None:
        self.connection = socket.create_connection((host, port), timeout=10)
        self.send(struct.pack(">iqiq", 0, 0, 10_000, 0), struct.pack(">i", 16), bytes(16), b"\0")
        self.receive()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def send(self, *parts: bytes) -> None:
        message = b"".join(parts)
        self.connection.sendall(struct.pack(">i", len(message)) + message)

    def exactly(self, count: int) -> bytes:
        received = b""
        while len(received) < count:
            piece = self.connection.recv(count - len(received))
            if not piece:
                raise HarnessError("ZooKeeper closed the anonymous client's connection")
            received += piece
        return received

    def receive(self) -> bytes:
        (length,) = struct.unpack(">i", self.exactly(4))
        return self.exactly(length)

    def ask(self, kind: int, path: str, *more: bytes) -> tuple[int, bytes]:
        """The error code, 0 for none, and the answer."""
        name = path.encode()
        self.send(struct.pack(">iii", 1, kind, len(name)), name, *more)
        answer = self.receive()
        return struct.unpack_from(">i", answer, 12)[0], answer[16:]

    def below(self, path: str) -> Iterator[str]:
        """All nodes below this one that it gets to know of."""
        code, answer = self.ask(CHILDREN, path, b"\0")
        if code:
            return
        (count,) = struct.unpack_from(">i", answer)
        at = 4
        for _ in range(count):
            (length,) = struct.unpack_from(">i", answer, at)
            child = f"{path.rstrip('/')}/{answer[at + 4:at + 4 + length].decode()}"
            at += 4 + length
            yield child
            yield from self.below(child)


def check(host: str, port: int) -> str:
    """A stranger reads everything but secrets, and alters nothing."""
    tried = 0
    with Stranger(host, port) as stranger:
        for path in stranger.below("/"):
            if path.startswith(NOT_PROTECTED):
                continue
            code, _ = stranger.ask(GET, path, b"\0")
            if code == NO_NODE:
                continue
            if (code == NO_AUTH) != path.startswith(SECRET):
                raise HarnessError(f"an anonymous read of {path} in ZooKeeper returned {code}")
            code, _ = stranger.ask(SET, path, struct.pack(">ii", 0, -1))
            if code not in (NO_AUTH, NO_NODE):
                raise HarnessError(f"an anonymous write to {path} in ZooKeeper returned {code}")
            tried += 1
    if tried < len(SECRET):
        raise HarnessError(f"the anonymous client found only {tried} nodes in ZooKeeper")
    return f"an anonymous client can alter none of {tried} nodes in ZooKeeper, and reads no secrets"
