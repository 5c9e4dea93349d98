#!/usr/bin/env python3
"""Measures producer latency during connection floods: bad_company.py [--rounds N] [--seconds S]

Producers send 4 KB batches, one in flight each, to a dedicated plaintext listener. Meanwhile 50 concurrent connections arrive on
other listeners, as fast as the server accepts them:

    handshakes  each starts a TLS handshake and disconnects once the server has sent its signature
    stalled     each starts a handshake, stalls, and is replaced after two seconds
    passwords   each authenticates with a wrong password (SASL/PLAIN)

Prints the producers' p50 and p99 in microseconds, p99 relative to the preceding run without a flood, and the number of
connections. The server runs on core 0 and all other processes on core 1. The floods stop by themselves.
Requires openssl and keytool. Environment: THALWEG_SERVER, THALWEG_LOADGEN (default: the release build), TMPDIR.
"""

import argparse
import contextlib
import selectors
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server, free_port, measure
from system.harness.keys import STORE, Keys

AT_ONCE, STALLED_S = 50, 2
KINDS = ("handshakes", "stalled", "passwords")


def client_hello() -> bytes:
    """What a client that speaks TLS says first."""
    context = ssl.create_default_context()
    heard, said = ssl.MemoryBIO(), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(heard, said, server_hostname="localhost").do_handshake()
    return said.read()


def wrong_password() -> bytes:
    """SaslHandshake 1 and SaslAuthenticate 0, in one go."""
    return wire.frame(17, 1, wire.string("PLAIN")) + wire.frame(36, 0, wire.sized(b"\0al\0wrong"))


def disturb(kind: str, port: int, seconds: float) -> int:
    """Keeps so many connections going; how many there were."""
    says = wrong_password() if kind == "passwords" else client_hello()
    if kind == "stalled":
        says = says[:20]
    waiting, count, ends = selectors.DefaultSelector(), 0, time.monotonic() + seconds
    begun: dict[socket.socket, float] = {}

    def begin() -> None:
        connection = socket.create_connection(("127.0.0.1", port), timeout=10)
        connection.sendall(says)
        waiting.register(connection, selectors.EVENT_READ)
        begun[connection] = time.monotonic()

    def end(connection: socket.socket) -> None:
        waiting.unregister(connection)
        connection.close()
        del begun[connection]

    while (now := time.monotonic()) < ends:
        while len(begun) < AT_ONCE:
            begin()
            count += 1
        over = [connection for connection, since in begun.items() if kind == "stalled" and now - since > STALLED_S]
        for key, _ in waiting.select(0.1):
            connection = key.fileobj
            assert isinstance(connection, socket.socket)
            # Who logs in gets two answers, and then the end of the connection.
            try:
                is_over = not connection.recv(65536) or kind == "handshakes"
            except OSError:
                is_over = True
            if is_over and connection not in over:
                over.append(connection)
        for connection in over:
            end(connection)
    for connection in list(begun):
        end(connection)
    return count


class Door:
    """A server with a listener for each kind of them."""

    def __init__(self, home: Path) -> None:
        self.home, keys = home, Keys(home / "keys")
        self.ports = {"handshakes": free_port(), "passwords": free_port()}
        self.ports["stalled"] = self.ports["handshakes"]
        self.server = Server(home / "data", home / "server.log", cpus="0")
        self.server.settings = {
            "num.shards": 1,
            "listeners": f"PLAINTEXT://{self.server.bootstrap},SSL://127.0.0.1:{self.ports['handshakes']},"
                         f"SASL_PLAINTEXT://127.0.0.1:{self.ports['passwords']}",
            "ssl.keystore.location": keys.home / "server.jks",
            "ssl.keystore.password": STORE,
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_al="right";',
        }
        self.server.start()

    def produce(self, seconds: float) -> tuple[int, int]:
        load = ("--topic", "t", "--create-topics", "--partitions", 4, "--producers", 2, "--in-flight", 1, "--batch-bytes", "4KiB",
                "--record-size", "1KiB", "--warmup", "500ms", "--duration", f"{seconds}s")
        log, result = self.home / "load.log", self.home / "load.json"
        found = measure(self.server.bootstrap, log, result, *load, timeout_s=seconds + 60, cpus="1")
        latency = found["repeats"][0]["latencies"]["service"]
        return latency["p50"], latency["p99"]

    def round(self, seconds: float) -> None:
        for kind in KINDS:
            quiet = self.produce(seconds)
            command = ["taskset", "-c", "1", sys.executable, __file__, "--disturb", kind, str(self.ports[kind]), str(seconds + 3)]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as company:
                time.sleep(1)
                beside = self.produce(seconds)
                count = int(company.communicate()[0])
            ratio = beside[1] / max(quiet[1], 1)
            print(f"{kind:10}  quiet p50 {quiet[0]}, p99 {quiet[1]}; with {count} connections p50 {beside[0]}, p99 {beside[1]}: "
                  f"{ratio:.2f}x", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description="Measures producer latency during connection floods.")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--disturb", nargs=3, metavar=("KIND", "PORT", "SECONDS"), help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.disturb:
        kind, port, seconds = options.disturb
        print(disturb(kind, int(port), float(seconds)))
        return 0
    home = Path(tempfile.mkdtemp(prefix="thalweg-company-"))
    door = None
    try:
        door = Door(home)
        for _ in range(options.rounds):
            door.round(options.seconds)
    except HarnessError as error:
        print(f"bad_company: {error}", file=sys.stderr)
        return 1
    finally:
        if door:
            door.server.discard()
        shutil.rmtree(home, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
