"""Floods two listeners of a broker on this machine with TLS handshakes and wrong passwords, until SIGTERM. For tests/run siege.

    flood.py TLS_PORT SASL_PORT [--yield]

Prints `ready` once the broker has responded to some of each, and the response rates at the end. It does no cryptography
and with --yield runs at the lowest priority, so that the measurement shows the broker's work and not this program's.
"""

import asyncio
import base64
import contextlib
import os
import signal
import socket
import ssl
import struct
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

HANDSHAKERS, GUESSERS = 100, 200
SASL_HANDSHAKE, SASL_AUTHENTICATE, SASL_AUTHENTICATION_FAILED = 17, 36, 58
TLS_HANDSHAKE = b"\x16"

Attempt = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[bool]]


def client_hello() -> bytes:
    """The first message of TLS 1.3, which a server answers with a key exchange and a signature."""
    outgoing = ssl.MemoryBIO()
    session = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost")
    with contextlib.suppress(ssl.SSLWantReadError):
        session.do_handshake()
    return outgoing.read()


HELLO = client_hello()


async def shake_hands(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    writer.write(HELLO)
    return await reader.read(1) == TLS_HANDSHAKE


async def ask(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, api: int, field: bytes) -> bytes:
    """Version 1 of a request with one field. Returns the body of the response."""
    body = struct.pack(">hhih", api, 1, 1, -1) + struct.pack(">h" if api == SASL_HANDSHAKE else ">i", len(field)) + field
    writer.write(struct.pack(">i", len(body)) + body)
    return (await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big")))[4:]


async def guess_plain(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    await ask(reader, writer, SASL_HANDSHAKE, b"PLAIN")
    return (await ask(reader, writer, SASL_AUTHENTICATE, b"\0al\0wrong"))[1] == SASL_AUTHENTICATION_FAILED


async def guess_scram(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    await ask(reader, writer, SASL_HANDSHAKE, b"SCRAM-SHA-512")
    nonce = (await ask(reader, writer, SASL_AUTHENTICATE, b"n,,n=al,r=nonce")).partition(b"r=")[2].partition(b",")[0]
    proof = b"c=biws,r=" + nonce + b",p=" + base64.b64encode(bytes(64))
    return (await ask(reader, writer, SASL_AUTHENTICATE, proof))[1] == SASL_AUTHENTICATION_FAILED


async def repeat(attempt: Attempt, port: int, answered: Counter[Attempt]) -> None:
    while True:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        # A reset leaves no port in TIME_WAIT.
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            is_answered = await attempt(reader, writer)
            answered[attempt] += is_answered


async def flood(tls_port: int, sasl_port: int) -> None:
    answered: Counter[Attempt] = Counter()
    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    kinds = ((shake_hands, tls_port, HANDSHAKERS), (guess_plain, sasl_port, GUESSERS), (guess_scram, sasl_port, GUESSERS))
    tasks = [asyncio.create_task(repeat(attempt, port, answered)) for attempt, port, count in kinds for _ in range(count)]
    while len(+answered) < len(kinds) and not stopped.is_set():
        await asyncio.sleep(0.05)
    print("ready", flush=True)
    answered.clear()
    began = time.monotonic()
    await stopped.wait()
    seconds, guesses = time.monotonic() - began, answered[guess_plain] + answered[guess_scram]
    print(f"{answered[shake_hands] / seconds:.0f} handshakes and {guesses / seconds:.0f} wrong passwords per second", flush=True)
    for task in tasks:
        task.cancel()


if __name__ == "__main__":
    if "--yield" in sys.argv:
        os.nice(19)
        # Where the kernel groups by session, a process's priority counts only within its own.
        with contextlib.suppress(OSError):
            Path("/proc/self/autogroup").write_text("19", encoding="ascii")
    asyncio.run(flood(int(sys.argv[1]), int(sys.argv[2])))
