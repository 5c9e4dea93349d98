#!/usr/bin/env python3
"""How long requests about all topics keep a shard from its other clients.

The broker has one shard, on core 0, and topics of one partition with one record. From core 1, one connection sends a request
about all of them, while another sends ApiVersions in a loop. The table has that client's longest wait: the rounds' median.

- The pings go on until 0.5 s after the response has begun, so work that a request leaves behind counts too.
- A ping can span two turns of the shard's event loop. It also waits while another thread of the broker has core 0, such as the
  one that renders a page. So the wait is an upper bound of the longest turn.
- The ApiVersions row has no large request. It shows the machine's noise and the broker's background work.
- The broker is standalone and has an authorizer. All topics are deleted only once, at the end.

Environment: THALWEG_SERVER (the release build's), TMPDIR.
"""

import argparse
import os
import select
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server, free_port
from system.harness.expectation import expect

DELETE_RECORDS, OFFSET_FOR_LEADER_EPOCH, DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS = 21, 23, 29, 30, 31
DESCRIBE_CONFIGS, DESCRIBE_LOG_DIRS, DELETE_GROUPS, INCREMENTAL_ALTER_CONFIGS, OFFSET_DELETE = 32, 35, 42, 44, 47
CREATE_PARTITIONS, ELECT_LEADERS, LIST_REASSIGNMENTS, DESCRIBE_PRODUCERS, DESCRIBE_TOPIC_PARTITIONS = 37, 43, 46, 61, 75
ALTER_CONFIGS, ALTER_REASSIGNMENTS = 33, 45
TARGET_MS = 10
TIMEOUT_S = 300
# Work that a request leaves behind counts too, such as the deletion of files.
AFTER_S = 0.5
TOPICS_PER_CREATION = 1000
NULL_STRING, NULL_ARRAY = struct.pack(">h", -1), struct.pack(">i", -1)
GROUP = wire.string("readers")
SETTINGS = {
    "num.shards": 1,
    # The offsets of all topics are committed in one batch.
    "message.max.bytes": 16 << 20,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


@dataclass(frozen=True)
class Request:
    title: str
    api: int
    version: int
    body: bytes
    # The position of an error code in the response's body; from its end if negative.
    error_at: int


def compact_array(elements: list[bytes]) -> bytes:
    count, encoded = len(elements) + 1, b""
    while count > 0x7F:
        count, encoded = count >> 7, encoded + bytes([count & 0x7F | 0x80])
    return encoded + bytes([count]) + b"".join(elements)


def requests(names: list[bytes]) -> Iterator[Request]:
    """One round, which leaves the broker as it finds it."""

    def partitions(fields: bytes = b"") -> bytes:
        return struct.pack(">i", len(names)) + b"".join(name + struct.pack(">ii", 1, 0) + fields for name in names)

    timeout = struct.pack(">i", TIMEOUT_S * 1000)
    commit = GROUP + struct.pack(">ihq", -1, 0, -1) + partitions(struct.pack(">qh", 1, 0))
    fetch = struct.pack(">iiiib", -1, 0, 0, 50 << 20, 0) + partitions(struct.pack(">qi", 1, 1 << 20))
    described = wire.array([b"\2" + name + NULL_ARRAY for name in names]) + b"\0"
    setting = wire.array([wire.string("retention.ms") + b"\0" + wire.string(str(time.time_ns() // 1000))])
    altered = wire.array([b"\2" + name + setting for name in names]) + b"\0"
    replacement = wire.array([wire.string("retention.ms") + wire.string("-1")])
    replaced = wire.array([b"\2" + name + replacement for name in names]) + b"\0"
    acls = wire.array([b"\2" + name + b"\3" + wire.string("User:reader") + wire.string("*") + b"\3\3" for name in names])
    any_acl = b"\1" + NULL_STRING + b"\1" + NULL_STRING * 2 + b"\1\1"
    expanded = wire.array([name + struct.pack(">i", 2) + NULL_ARRAY for name in names]) + timeout + b"\1"
    # A body of a flexible version begins with the tagged fields of its header.
    compact_names = [bytes([len(name) - 1]) + name[2:] for name in names]
    compact_partitions = compact_array([name + compact_array([bytes(4)]) + b"\0" for name in compact_names])
    producers = b"\0" + compact_partitions + b"\0"
    groups = b"\0" + compact_array([b"\x08readers" + compact_partitions + b"\0"]) + b"\0\0"
    cancelled = b"\0" + timeout + compact_array([name + compact_array([bytes(6)]) + b"\0" for name in compact_names]) + b"\0"
    page = b"\0" + compact_array([name + b"\0" for name in compact_names]) + struct.pack(">ibb", 2000, -1, 0)
    yield Request("Metadata", wire.METADATA, 4, NULL_ARRAY + b"\0", -26)
    yield Request("Metadata, by name", wire.METADATA, 4, wire.array(names) + b"\1", -26)
    yield Request("DescribeTopicPartitions", DESCRIBE_TOPIC_PARTITIONS, 0, page, 7 if len(names) > 126 else 6)
    yield Request("DescribeProducers", DESCRIBE_PRODUCERS, 0, producers, -7)
    yield Request("ListPartitionReassignments", LIST_REASSIGNMENTS, 0, b"\0" + timeout + b"\0\0", 5)
    yield Request("AlterPartitionReassignments, cancel", ALTER_REASSIGNMENTS, 0, cancelled, 5)
    yield Request("ElectLeaders", ELECT_LEADERS, 1, b"\0" + partitions() + timeout, 4)
    yield Request("CreatePartitions, validate only", CREATE_PARTITIONS, 0, expanded, 8 + len(names[0]))
    yield Request("DescribeConfigs", DESCRIBE_CONFIGS, 1, described, 8)
    yield Request("AlterConfigs", ALTER_CONFIGS, 0, replaced, 8)
    yield Request("IncrementalAlterConfigs", INCREMENTAL_ALTER_CONFIGS, 0, altered, 8)
    yield Request("DescribeLogDirs", DESCRIBE_LOG_DIRS, 1, NULL_ARRAY, 8)
    yield Request("ListOffsets, latest", wire.LIST_OFFSETS, 1, NULL_ARRAY + partitions(struct.pack(">q", wire.LATEST)), -18)
    yield Request("ListOffsets, by time", wire.LIST_OFFSETS, 1, NULL_ARRAY + partitions(struct.pack(">q", 1)), -18)
    yield Request("OffsetForLeaderEpoch", OFFSET_FOR_LEADER_EPOCH, 1, partitions(struct.pack(">i", 0)), -18)
    yield Request("Fetch without a session", wire.FETCH, 4, fetch, -26)
    yield Request("OffsetCommit", wire.OFFSET_COMMIT, 2, commit, -2)
    yield Request("OffsetFetch", wire.OFFSET_FETCH, 2, GROUP + NULL_ARRAY, -2)
    yield Request("OffsetFetch, by name", wire.OFFSET_FETCH, 2, GROUP + partitions(), -2)
    yield Request("OffsetFetch version 8, by name", wire.OFFSET_FETCH, 8, groups, -4)
    yield Request("OffsetDelete", OFFSET_DELETE, 0, GROUP + partitions(), -2)
    yield Request("OffsetCommit", wire.OFFSET_COMMIT, 2, commit, -2)
    yield Request("DeleteGroups", DELETE_GROUPS, 0, wire.array([GROUP]), -2)
    yield Request("DeleteRecords", DELETE_RECORDS, 0, partitions(struct.pack(">q", 0)) + timeout, -2)
    yield Request("CreateAcls", CREATE_ACLS, 1, acls, 8)
    yield Request("DescribeAcls", DESCRIBE_ACLS, 1, any_acl, 4)
    yield Request("DeleteAcls", DELETE_ACLS, 1, wire.array([any_acl]), 8)


class Waits:
    """The longest waits of the other client, by request."""

    def __init__(self, admin: wire.Connection, other: wire.Connection) -> None:
        self.admin, self.other = admin, other
        self.longest_ms: dict[str, list[float]] = {}

    def watch(self, title: str, busy: socket.socket) -> None:
        """Pings until shortly after the response on `busy` has begun."""
        longest, end = 0.0, float("inf")
        while (sent := time.perf_counter()) < end:
            self.other.ask(wire.API_VERSIONS, 0, b"")
            longest = max(longest, time.perf_counter() - sent)
            if select.select([busy], [], [], 0)[0]:
                end = min(end, sent + AFTER_S)
        self.longest_ms.setdefault(title, []).append(longest * 1000)

    def request(self, request: Request) -> None:
        self.admin.send(request.api, request.version, request.body)
        self.watch(request.title, self.admin.socket)
        body = self.admin.receive()[1].data[4:]
        (error,) = struct.unpack_from(">h", body, request.error_at)
        expect(error == 0, f"{request.title} failed with error {error}")

    def page(self, port: int, path: str) -> None:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as http:
            http.sendall(f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n".encode())
            self.watch(f"GET {path}", http)
            expect(http.makefile("rb").read().startswith(b"HTTP/1.1 200"), f"GET {path} failed")


def create(waits: Waits, names: list[bytes]) -> None:
    timeout, batch = struct.pack(">i", TIMEOUT_S * 1000), wire.sized(wire.batch([b"record"], timestamp=time.time_ns() // 10**6))
    for first in range(0, len(names), TOPICS_PER_CREATION):
        some = names[first : first + TOPICS_PER_CREATION]
        topics = wire.array([name + struct.pack(">ihii", 1, 1, 0, 0) for name in some])
        title = f"CreateTopics, {TOPICS_PER_CREATION} at a time"
        waits.request(Request(title, wire.CREATE_TOPICS, 2, topics + timeout + b"\0", -4))
        records = wire.array([name + wire.array([struct.pack(">i", 0) + batch]) for name in some])
        waits.admin.ask(wire.PRODUCE, 3, NULL_STRING + struct.pack(">h", -1) + timeout + records)
    wire.find_coordinator(waits.admin, "readers")
    wire.loaded_offset(waits.admin, "readers", "topic-00000")


def measure(server: Server, metrics_port: int, topics: int, rounds: int) -> dict[str, list[float]]:
    names, timeout = [wire.string(f"topic-{number:05}") for number in range(topics)], struct.pack(">i", TIMEOUT_S * 1000)
    with wire.Connection(server.bootstrap, TIMEOUT_S) as admin, wire.Connection(server.bootstrap, TIMEOUT_S) as other:
        waits = Waits(admin, other)
        create(waits, names)
        for _ in range(rounds):
            waits.request(Request("ApiVersions (the machine's noise)", wire.API_VERSIONS, 0, b"", 0))
            for request in requests(names):
                waits.request(request)
            for path in ("/metrics", "/"):
                waits.page(metrics_port, path)
            waits.request(Request("DeleteTopics, one", wire.DELETE_TOPICS, 1, wire.array([names.pop()]) + timeout, -2))
        waits.request(Request("DeleteTopics, all", wire.DELETE_TOPICS, 1, wire.array(names) + timeout, -2))
    return waits.longest_ms


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--topics", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if not 0 < options.rounds < options.topics:
        parser.error("--rounds must be at least 1, and less than --topics")
    os.sched_setaffinity(0, {1})
    with tempfile.TemporaryDirectory(prefix="thalweg-stalls-") as home:
        port = free_port()
        server = Server(Path(home, "data"), Path(home, "server.log"), {**SETTINGS, "metrics.listener": f"127.0.0.1:{port}"}, "0")
        try:
            server.start()
            longest_ms = measure(server, port, options.topics, options.rounds)
        except (HarnessError, OSError, wire.Closed) as error:
            print(f"admin_stalls: {error}", file=sys.stderr)
            return 1
        finally:
            server.discard()
    print(f"| request about {options.topics:,} topics | longest wait, ms (range) | at most {TARGET_MS} |\n|---|--:|---|")
    for title, waits in longest_ms.items():
        median = statistics.median(waits)
        verdict = "met" if median <= TARGET_MS else "**missed**"
        print(f"| {title} | {median:.1f} ({min(waits):.1f} to {max(waits):.1f}) | {verdict} |")
    return 0


if __name__ == "__main__":
    sys.exit(main())
