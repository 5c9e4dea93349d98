"""Adds a delay to the round trips between brokers, for kernels without netem.

Requests are small, and wait in a thread. Responses carry the records, so they are spliced through without a copy.
"""

import contextlib
import fcntl
import os
import socket
import threading
import time
from collections.abc import Iterator

PIPE_BYTES = 1 << 20


def delay_requests(source: socket.socket, target: socket.socket, seconds: float) -> None:
    with contextlib.suppress(OSError):
        while request := source.recv(PIPE_BYTES):
            time.sleep(seconds)
            target.sendall(request)
        target.shutdown(socket.SHUT_RDWR)


def splice_responses(source: socket.socket, target: socket.socket) -> None:
    outlet, inlet = os.pipe()
    with contextlib.suppress(OSError), source, target:
        fcntl.fcntl(inlet, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        while left := os.splice(source.fileno(), inlet, PIPE_BYTES):
            while left:
                left -= os.splice(outlet, target.fileno(), left)
    os.close(outlet)
    os.close(inlet)


def serve(listener: socket.socket, port: int, seconds: float) -> None:
    while True:
        try:
            client, _ = listener.accept()
        except OSError:
            return
        try:
            server = socket.create_connection(("127.0.0.1", port))
        except OSError:
            client.close()
            continue
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=delay_requests, args=(client, server, seconds), daemon=True).start()
        threading.Thread(target=splice_responses, args=(server, client), daemon=True).start()


@contextlib.contextmanager
def in_front_of(port: int, seconds: float) -> Iterator[int]:
    """A port on the loopback interface that leads to `port`, and is this much further away."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, args=(listener, port, seconds), daemon=True).start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)
