"""A proxy in front of a broker's listener that detects whether a marker text passes through it unencrypted."""

import socket
import threading
from contextlib import suppress

from system.harness.broker import free_port


class Wiretap:
    """Relays each connection to `target`, for as long as this process runs."""

    def __init__(self, target: int, text: str) -> None:
        self.target, self.text = target, text.encode()
        # Of all connections: what was carried, and how often the text was in it.
        self.carried = self.heard = 0
        self.port = free_port()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            caller, _ = self.listener.accept()
            try:
                called = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                caller.close()
                continue
            for here, there in ((caller, called), (called, caller)):
                threading.Thread(target=self.carry, args=(here, there), daemon=True).start()

    def carry(self, here: socket.socket, there: socket.socket) -> None:
        """One direction, until either side ends."""
        with suppress(OSError):
            while data := here.recv(1 << 18):
                self.carried += len(data)
                self.heard += self.text in data
                there.sendall(data)
        for end in (here, there):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
