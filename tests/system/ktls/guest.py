"""Runs inside the virtual machine of tests/run ktls: a server, and clients whose connections the kernel must encrypt.

    guest.py HOME

HOME contains the keys. At the end the kernel's TLS module is unloaded, and everything must work with user-space TLS.
"""

import random
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import IO

from system.harness import wire
from system.harness.broker import HarnessError, Server, free_port

COUNTS = Path("/proc/net/tls_stat")
TOPIC = "ktls"
LISTENERS = {"SSL": "SSL", "MUTUAL": "SSL", "SASL_SSL": "SASL_SSL"}
PASSWORD = "a-password"
# By the option of `openssl s_client` that asks for one.
SUITES = {
    "-cipher": ("-tls1_2", ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-CHACHA20-POLY1305"]),
    "-ciphersuites": ("-tls1_3", ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"]),
}
# ApiVersions, version 0.
QUESTION = bytes.fromhex("0000000a" "0012" "0000" "00000007" "ffff")
ANSWER = bytes.fromhex("00000007" "0000")
PATIENCE_S = 20


def counted(name: str) -> int:
    """What the kernel says of its TLS."""
    if not COUNTS.exists():
        return 0
    return next(int(line.split()[1]) for line in COUNTS.read_text(encoding="ascii").splitlines() if line.split()[0] == name)


def expect(what: str, is_so: bool) -> None:
    if not is_so:
        raise HarnessError(what)


def await_(what: str, is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not is_so():
        expect(f"timed out after {PATIENCE_S} s waiting until {what}", time.monotonic() < deadline)
        time.sleep(0.02)


class Connection(wire.Connection):
    """With TLS, and a say in which bytes leave together."""

    def __init__(self, address: str, context: ssl.SSLContext, behind: bytes = b"", cut: int = 0) -> None:
        """`behind` leaves with the last of the handshake, but for `cut` bytes of what it is encrypted to."""
        super().__init__(address, PATIENCE_S)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing, server_hostname="127.0.0.1")
        while not self.step(self.tls.do_handshake):
            pass
        if behind:
            self.tls.write(behind)
        last = self.outgoing.read()
        self.socket.sendall(last[: len(last) - cut])
        self.rest = last[len(last) - cut :]

    def step(self, work: Callable[[], object]) -> bool:
        """Whether it was done without more from the other side, which has come now otherwise."""
        try:
            work()
            return True
        except ssl.SSLWantReadError:
            self.socket.sendall(self.outgoing.read())
            came = self.socket.recv(1 << 16)
            if not came:
                raise wire.Closed("end of stream without close_notify") from None
            self.incoming.write(came)
            return False

    def send_bytes(self, data: bytes) -> None:
        self.tls.write(data)
        self.socket.sendall(self.outgoing.read())

    def _exactly(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            self.step(lambda: data.extend(self.tls.read(count - len(data))))
        return bytes(data)

    def is_answered(self) -> bool:
        """Whether the next answer is that to `QUESTION`."""
        (size,) = struct.unpack(">i", self._exactly(4))
        return self._exactly(size).startswith(ANSWER)


class Guest:
    """A server, and its clients. `has_tls`: the kernel is to take their connections over."""

    def __init__(self, home: Path, name: str, has_tls: bool) -> None:
        self.keys, self.has_tls = home / "keys", has_tls
        self.work = Path("/tmp") / name
        self.work.mkdir()
        self.ports = {name: free_port() for name in LISTENERS}
        self.server = Server(self.work / "data", self.work / "server.log")
        listeners, protocols = {"PLAINTEXT": self.server.port} | self.ports, {"PLAINTEXT": "PLAINTEXT"} | LISTENERS
        self.server.settings = {
            "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in listeners.items()),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
            "num.shards": 2,
            "num.partitions": 2,
            "cache.bytes": 256 << 20,
            "log.cleaner.dedupe.buffer.size": 64 << 20,
            "message.max.bytes": 4 << 20,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.keys / "server-both.pem",
            "listener.name.mutual.ssl.truststore.type": "PEM",
            "listener.name.mutual.ssl.truststore.location": self.keys / "ca.pem",
            "listener.name.mutual.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.jaas.config": f'org.apache.kafka.common.security.plain.PlainLoginModule required user_al="{PASSWORD}";',
        }

    def address(self, listener: str = "SSL") -> str:
        return f"127.0.0.1:{self.ports[listener]}"

    def connection(self, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3, behind: bytes = b"", cut: int = 0) -> Connection:
        context = ssl.create_default_context(cafile=str(self.keys / "ca.pem"))
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.minimum_version = context.maximum_version = version
        return Connection(self.address(), context, behind, cut)

    def is_carried(self, what: str, connections: int, work: Callable[[], object], exactly: bool = True) -> None:
        """The kernel takes over so many connections meanwhile, and none if it has no TLS."""
        began, before = time.monotonic(), [counted(name) for name in ("TlsTxSw", "TlsRxSw")]
        work()
        for name, count in zip(("TlsTxSw", "TlsRxSw"), before, strict=True):
            more, wanted = counted(name) - count, connections if self.has_tls else 0
            is_so = more == wanted if exactly or not self.has_tls else more >= wanted
            expect(f"{what}: the kernel took over {more} connections instead of {wanted} ({name})", is_so)
        print(f"ok  {what}: {time.monotonic() - began:.1f} s", flush=True)

    # --- clients ---

    def openssl(self, *options: str) -> subprocess.Popen[bytes]:
        command = ["openssl", "s_client", "-connect", self.address(), "-CAfile", str(self.keys / "ca.pem"), *options]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def every_suite(self) -> None:
        for option, (version, suites) in SUITES.items():
            for suite in suites:
                with self.openssl("-quiet", version, option, suite) as client:
                    said, heard = pipes(client)
                    said.write(QUESTION)
                    said.flush()
                    size = int.from_bytes(heard.read(4))
                    expect(f"{suite}: no response", heard.read(size).startswith(ANSWER))
                    client.kill()

    def kcat(self, listener: str, *words: str, feed: bytes = b"") -> bytes:
        settings = {
            "security.protocol": LISTENERS[listener], "message.max.bytes": 4 << 20, "fetch.message.max.bytes": 8 << 20,
            "ssl.ca.location": self.keys / "ca.pem",
            "ssl.certificate.location": self.keys / "client.pem", "ssl.key.location": self.keys / "client.key",
            "sasl.mechanism": "PLAIN", "sasl.username": "al", "sasl.password": PASSWORD,
        }
        options = [f"-X{key}={value}" for key, value in settings.items()]
        command = ["kcat", "-b", self.address(listener), *options, *words]
        done = subprocess.run(command, input=feed, capture_output=True, check=False)
        expect(f"kcat on {listener}: {done.stderr.decode(errors='replace').strip()[-400:]}", done.returncode == 0)
        return done.stdout

    def round_trip(self, listener: str) -> None:
        """Small records, and some of several megabytes: they come back byte by byte."""
        chance = random.Random(listener)
        sizes = [100] * 500 + [30_000] * 20 + [3 << 20]
        lines = [chance.randbytes(size // 2).hex().encode() for size in sizes]
        topic = f"{TOPIC}-{listener}"
        self.kcat(listener, "-P", "-t", topic, "-p", "0", feed=b"\n".join(lines))
        read = self.kcat(listener, "-C", "-t", topic, "-p", "0", "-o", "beginning", "-e", "-q").splitlines()
        expect(f"{listener}: the {len(read)} consumed records differ from the {len(lines)} produced", read == lines)


def pipes(process: subprocess.Popen[bytes]) -> tuple[IO[bytes], IO[bytes]]:
    assert process.stdin is not None and process.stdout is not None
    return process.stdin, process.stdout


# --- what is checked ---


def behind_the_handshake(guest: Guest) -> None:
    """What a client sends with the last of its handshake is answered, whole or not."""
    with guest.connection(behind=QUESTION * 3) as client:
        expect("no response to a request that immediately follows the handshake", all(client.is_answered() for _ in range(3)))


def half_a_record(guest: Guest) -> None:
    with guest.connection(behind=QUESTION * 3, cut=20) as client:
        time.sleep(0.3)
        client.socket.sendall(client.rest)
        expect("no response to a request whose TLS record arrived in two parts", all(client.is_answered() for _ in range(3)))
        client.send_bytes(QUESTION)
        expect("no response to the next request", client.is_answered())


def many(guest: Guest, count: int) -> None:
    """All are open at a time."""
    clients = [guest.connection() for _ in range(count)]
    for _ in range(2):
        for client in clients:
            client.send_bytes(QUESTION)
        expect("one of many connections got no response", all(client.is_answered() for client in clients))
    open_now = counted("TlsCurrTxSw")
    expect(f"the kernel has {open_now} connections", open_now == (count if guest.has_tls else 0))
    for client in clients:
        client.socket.close()
    await_("the kernel has released the closed connections", lambda: counted("TlsCurrTxSw") == 0)


def farewell(guest: Guest, version: ssl.TLSVersion) -> None:
    """Who says that it goes is told the same; what it asked before is answered."""
    with guest.connection(version, QUESTION) as client:
        expect("no answer", client.is_answered())
        client.send_bytes(QUESTION * 5)
        try:
            client.tls.unwrap()
        except ssl.SSLWantReadError:
            client.socket.sendall(client.outgoing.read())
        client.incoming.write(drained(client.socket))
        expect("no response to requests sent before close_notify", all(client.is_answered() for _ in range(5)))
        client.tls.unwrap()


def drained(connection: socket.socket) -> bytes:
    """All that comes until the other side closes."""
    parts = []
    while part := connection.recv(1 << 16):
        parts.append(part)
    return b"".join(parts)


def vanished(guest: Guest) -> None:
    """Neither who is gone nor who sends what nobody can decrypt is in others' way."""
    with guest.connection(behind=QUESTION) as client:
        expect("no answer", client.is_answered())
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    with guest.connection(behind=QUESTION) as client:
        expect("no answer", client.is_answered())
        client.socket.sendall(b"\x17\x03\x03\x00\x30" + bytes(0x30))
        try:
            drained(client.socket)
        except ConnectionResetError:
            pass
        except TimeoutError:
            raise HarnessError("a client that sent garbage was not disconnected") from None


def new_keys(guest: Guest) -> None:
    """A client that goes on with other keys, which the kernel is not given: what was asked before is answered, then it ends."""
    with guest.openssl("-tls1_3") as client:
        said, heard = pipes(client)
        said.write(QUESTION + b"\n")
        said.flush()
        # The client takes `k` for a command only if it has read the request before.
        output = b""
        while ANSWER not in output:
            more = heard.read(1)
            expect("no response before the client's key update", bool(more))
            output += more
        said.write(b"k\n")
        said.flush()
        if not guest.has_tls:
            time.sleep(1)
            said.close()
        await_("the connection ends after the key update", lambda: client.poll() is not None)


def check(guest: Guest) -> None:
    guest.is_carried("every cipher of TLS 1.2 and 1.3", 6, guest.every_suite)
    guest.is_carried("a request immediately after the handshake", 1, partial(behind_the_handshake, guest))
    guest.is_carried("a TLS record split after the handshake, which the server decrypts", 0, partial(half_a_record, guest))
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        guest.is_carried(f"{version.name}: a client that sends close_notify", 1, partial(farewell, guest, version))
    guest.is_carried("a client that updates its keys", 1, partial(new_keys, guest))
    guest.is_carried("clients that disconnect or send garbage", 2, partial(vanished, guest))
    guest.is_carried("many concurrent connections", 20, partial(many, guest, 20))
    for listener in LISTENERS if guest.has_tls else ["SSL"]:
        what = f"records of up to 3 MiB on {listener}, byte by byte"
        guest.is_carried(what, 2, partial(guest.round_trip, listener), exactly=False)


def check_on_epoll(guest: Guest) -> None:
    """Reads and writes that stop early, which an edge-triggered driver must not mistake for an empty or full socket."""
    guest.is_carried("a client that sends close_notify", 1, partial(farewell, guest, ssl.TLSVersion.TLSv1_3))
    guest.is_carried("clients that disconnect or send garbage", 2, partial(vanished, guest))
    guest.is_carried("records of up to 3 MiB, byte by byte", 2, partial(guest.round_trip, "SSL"), exactly=False)


def unload() -> None:
    """The kernel loses its TLS, and cannot load it again."""
    Path("/proc/sys/kernel/modprobe").write_text("/nowhere", encoding="ascii")
    subprocess.run(["busybox", "rmmod", "tls"], check=True)


def main(home: str) -> None:
    for what in ("ktls enabled", "ktls enabled on epoll", "ktls disabled", "ktls unavailable"):
        print(f"{what}:", flush=True)
        guest = Guest(Path(home), what.replace(" ", "-"), has_tls=what.startswith("ktls enabled"))
        guest.server.settings["io.driver"] = "epoll" if what.endswith("epoll") else "uring"
        if what != "ktls disabled":
            guest.server.settings["tls.kernel.enable"] = "true"
        if what == "ktls unavailable":
            unload()
        try:
            guest.server.start()
            if what == "ktls disabled":
                guest.is_carried("a request immediately after the handshake", 0, partial(behind_the_handshake, guest))
            elif what.endswith("epoll"):
                check_on_epoll(guest)
            else:
                check(guest)
            guest.server.stop()
        except (HarnessError, OSError, wire.Closed) as error:
            log = guest.server.log.read_text(encoding="utf-8", errors="replace").splitlines()
            said = [line for line in log if not line.endswith(" event=shard_stalled")]
            sys.exit("\n".join([f"FAIL  {error!r}", *said[-20:]]))
        finally:
            guest.server.discard()


if __name__ == "__main__":
    main(*sys.argv[1:])
