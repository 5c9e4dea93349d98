"""A proxy on loopback in front of an HTTP server, which delays requests, drops them, stalls them or alters their responses.

It does not parse bodies: a request begins with the first bytes that a client sends after a response. Bytes that it does not alter
are spliced, so that it costs a benchmark little CPU.
"""

import fcntl
import os
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Literal

from system.harness.broker import free_port

PIECE_BYTES = 1 << 20
REQUEST_LINE_BYTES_MAX = 2048


@dataclass(frozen=True)
class Fault:
    """`down` closes the connection. `stalled` never responds, also after the fault has ended. `garbled` flips a bit at
    `positions` of each body that is read from an object with this suffix."""
    kind: Literal["down", "stalled", "garbled"]
    suffix: str = ""
    positions: range = range(0)

    def applies(self, method: str, path: str) -> bool:
        return self.kind != "garbled" or (method == "GET" and path.endswith(self.suffix))

    def __str__(self) -> str:
        where = f"byte {self.positions[0]}" if len(self.positions) == 1 else "bytes"
        return f"returns wrong {where} of {self.suffix} objects" if self.kind == "garbled" else f"is {self.kind}"


DOWN, STALLED = Fault("down"), Fault("stalled")


class Proxy:
    def __init__(self, server_port: int, delay_s: float = 0) -> None:
        self.server_port, self.delay_s, self.port = server_port, delay_s, free_port()
        self.fault: Fault | None = None
        # By method, the requests that the latest fault has hit.
        self.harmed: Counter[str] = Counter()
        # If a test sets it, it gets the method and the target of each request.
        self.requests: list[tuple[str, str]] | None = None
        self.listener = socket.create_server(("127.0.0.1", self.port), backlog=256)
        threading.Thread(target=self.accept, daemon=True).start()

    @contextmanager
    def failing(self, fault: Fault) -> Iterator[None]:
        self.harmed, self.fault = Counter(), fault
        try:
            yield
        finally:
            self.fault = None

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self.server_port)) as server:
            Connection(self, client, server).run()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


class Connection:
    def __init__(self, proxy: Proxy, client: socket.socket, server: socket.socket) -> None:
        self.proxy, self.client, self.server = proxy, client, server
        self.has_response = True
        # The positions to alter in the next response's body.
        self.positions = range(0)

    def run(self) -> None:
        for end in (self.client, self.server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        responses = threading.Thread(target=self.forward_responses, daemon=True)
        responses.start()
        self.forward_requests()
        responses.join()

    @contextmanager
    def direction(self) -> Iterator[tuple[int, int]]:
        """A pipe for one direction, whose end also ends the other."""
        pipe = os.pipe()
        with suppress(OSError):
            fcntl.fcntl(pipe[1], fcntl.F_SETPIPE_SZ, PIECE_BYTES)
        with suppress(OSError):
            yield pipe
        for end in (self.client, self.server):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        for descriptor in pipe:
            os.close(descriptor)

    def forward_requests(self) -> None:
        with self.direction() as pipe:
            while head := self.client.recv(REQUEST_LINE_BYTES_MAX, socket.MSG_PEEK):
                if self.has_response and not self.admit(head):
                    return
                splice(self.client, self.server, pipe)

    def admit(self, head: bytes) -> bool:
        """Whether the request that begins with these bytes reaches the server."""
        method, _, rest = head.decode("latin-1").partition(" ")
        fault, self.has_response, self.positions = self.proxy.fault, False, range(0)
        target = rest.partition(" ")[0]
        if self.proxy.requests is not None:
            self.proxy.requests.append((method, target))
        if fault and fault.applies(method, target.partition("?")[0]):
            self.proxy.harmed[method] += 1
            while fault.kind == "stalled" and self.client.recv(PIECE_BYTES):
                pass
            self.positions = fault.positions
            return fault.kind == "garbled"
        time.sleep(self.proxy.delay_s)
        return True

    def forward_responses(self) -> None:
        with self.direction() as pipe:
            position = 0
            while self.server.recv(1, socket.MSG_PEEK):
                is_first, self.has_response = not self.has_response, True
                if not self.positions:
                    splice(self.server, self.client, pipe)
                    continue
                piece = bytearray(self.server.recv(PIECE_BYTES))
                if is_first:
                    # The server writes the headers in one piece. They get negative positions.
                    position = -(piece.index(b"\r\n\r\n") + 4)
                for altered in range(self.positions.start, min(self.positions.stop, position + len(piece)), self.positions.step):
                    if altered >= position:
                        piece[altered - position] ^= 0x10
                position += len(piece)
                self.client.sendall(piece)


def splice(source: socket.socket, target: socket.socket, pipe: tuple[int, int]) -> None:
    left = os.splice(source.fileno(), pipe[1], PIECE_BYTES)
    while left:
        left -= os.splice(pipe[0], target.fileno(), left)
