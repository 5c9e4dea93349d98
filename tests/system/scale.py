"""Tests that a client of many topics or partitions, and slow consumers, neither stop the others nor fill the memory.

    scale

Each check has a broker with one shard, which listens on loopback. Environment: THALWEG_SERVER, TMPDIR.
"""

import contextlib
import re
import select
import socket
import struct
import sys
import tempfile
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server
from system.harness.expectation import expect

DESCRIBE_CONFIGS = 32
TIMEOUT_S = 120
KEEP = {"retention.ms": "-1"}


def connect(server: Server) -> wire.Connection:
    return wire.Connection(server.bootstrap, timeout_s=TIMEOUT_S)


def peak_mib(server: Server) -> int:
    return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{server.pid}/status").read_text(encoding="utf-8"))[0]) >> 10


def other_clients_are_served_while_all_topics_are_described(server: Server) -> None:
    names = [wire.string(f"topic-{number}") for number in range(500)]
    with connect(server) as admin, connect(server) as other:
        topics = wire.array([name + struct.pack(">ihii", 1, 1, 0, 0) for name in names])
        admin.ask(wire.CREATE_TOPICS, 2, topics + struct.pack(">i?", 60_000, False))
        admin.send(DESCRIBE_CONFIGS, 1, wire.array([b"\2" + name + struct.pack(">i", -1) for name in names]) + b"\1")
        served = 0
        while not select.select([admin.socket], [], [], 0)[0]:
            other.ask(wire.API_VERSIONS, 0, b"")
            served += 1
        _, response = admin.receive()
    expect((response.i32(), response.i32(), response.i16()) == (0, len(names), 0), "the description is incomplete")
    expect(served >= 5, f"another client got only {served} responses meanwhile")


def slow_consumers_of_a_backlog_do_not_shrink_the_responses_of_others(server: Server) -> None:
    batch, batches = wire.batch([bytes(500_000)]), 16
    with connect(server) as connection:
        wire.create_topic(connection, "backlog", configs=KEEP)
        for _ in range(batches):
            wire.produce(connection, "backlog", batch)
    server.stop()
    server.start()
    with contextlib.ExitStack() as connections:
        # Together they ask for five times the shard's response memory, and read none of it.
        for number in range(40):
            slow = connections.enter_context(connect(server))
            slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
            slow.send(wire.FETCH, 4, wire.fetch_body("backlog", 0))
            size = int.from_bytes(slow.socket.recv(4, socket.MSG_PEEK), "big")
            expect(size > batches * len(batch), f"consumer {number} got only {size} bytes")
        expect(len(wire.fetched(slow.receive()[1])[2]) == batches * len(batch), "the last response is incomplete")


def a_little_of_many_partitions_takes_little_memory(server: Server) -> None:
    partitions, small, large = 600, wire.batch([bytes(1000)]), wire.batch([bytes(270_000)])
    with connect(server) as connection:
        wire.create_topic(connection, "wide", partitions, KEEP)
        for partition in range(partitions):
            for batch in (small, large):
                expect(wire.produce(connection, "wide", batch, partition=partition)[0] == 0, "failed to produce a record")
    server.stop()
    server.start()
    before = peak_mib(server)
    wanted = wire.array([struct.pack(">iqi", partition, 0, 2000) for partition in range(partitions)])
    request = struct.pack(">iiiib", -1, 0, 0, 50 << 20, 0) + wire.array([wire.string("wide") + wanted])
    with connect(server) as connection:
        response = connection.ask(wire.FETCH, 4, request)
    expect(len(response.data) > partitions * len(small), f"the response has only {len(response.data)} bytes")
    # A buffer for each partition would take 150 MiB.
    grown = peak_mib(server) - before
    expect(grown < 100, f"a response of {len(response.data)} bytes took {grown} MiB")


CHECKS = (
    other_clients_are_served_while_all_topics_are_described,
    slow_consumers_of_a_backlog_do_not_shrink_the_responses_of_others,
    a_little_of_many_partitions_takes_little_memory,
)


def main() -> int:
    failed = 0
    for check in CHECKS:
        with tempfile.TemporaryDirectory() as home:
            server = Server(Path(home, "data"), Path(home, "server.log"), {"num.shards": 1, "metrics.listener": ""})
            try:
                server.start()
                check(server)
                print(f"ok   {check.__name__}", flush=True)
            except (HarnessError, OSError, wire.Closed) as error:
                print(f"FAIL {check.__name__}: {error}\n{server.log.read_text(encoding='utf-8')[-2000:]}", flush=True)
                failed += 1
            finally:
                server.discard()
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
