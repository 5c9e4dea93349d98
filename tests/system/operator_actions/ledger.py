"""What a broker has acknowledged, and where it can be found: in files, and through the protocol.

Each write has a token that no other has: a record's value, the id of a group that commits an offset, or the name of a topic.
Batches are not compressed, so a search for tokens finds them in any file, whatever its format.
"""

import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError

TOKEN = re.compile(rb"token\.\d+\.end")
OFFSETS, METADATA = "__consumer_offsets-0", "__cluster_metadata-0"
DURABILITIES = ("disk", "os", "memory")
PARTITIONS = [f"{durability}-{number}" for durability in DURABILITIES for number in range(2)]
# UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, and the three of a coordinator that is not ready.
RETRIABLE = {3, 5, 6, 14, 15, 16}
DEADLINE_S = 60


@dataclass(frozen=True)
class Write:
    token: str
    partition: str
    offset: int | None = None

    def __str__(self) -> str:
        return f"{self.token} of {self.partition}" + (f" at offset {self.offset}" if self.offset is not None else "")


def tokens_in(files: Iterable[Path]) -> set[str]:
    return {token.decode() for file in files if file.is_file() for token in TOKEN.findall(file.read_bytes())}


def split(partition: str) -> tuple[str, int]:
    topic, _, number = partition.rpartition("-")
    return topic, int(number)


def retried(request: Callable[[], int], timeout_s: float) -> int:
    """The error code of a request, repeated while the broker is not ready."""
    deadline = time.monotonic() + timeout_s
    while (error := request()) in RETRIABLE and time.monotonic() < deadline:
        time.sleep(0.05)
    return error


class Ledger:
    def __init__(self, address: str) -> None:
        self.address = address
        self.writes: list[Write] = []
        self.issued = 0

    def connect(self) -> wire.Connection:
        return wire.Connection(self.address, timeout_s=DEADLINE_S)

    def token(self) -> str:
        self.issued += 1
        return f"token.{self.issued}.end"

    def insist(self, what: str, request: Callable[[], int]) -> None:
        if error := retried(request, DEADLINE_S):
            raise HarnessError(f"{what} failed with error {error}")

    def create_topics(self, under_kraft: bool) -> None:
        """Kafka's controllers accept neither Thalweg's setting nor small segments."""
        with self.connect() as connection:
            for durability in DURABILITIES:
                settings = {"segment.ms": "200"} if under_kraft else {"segment.bytes": "8192", "durability": durability}
                if error := wire.create_topic(connection, durability, 2, settings):
                    raise HarnessError(f"creating topic {durability} failed with error {error}")

    def produce(self, partition: str, padding: int = 0, timeout_s: float = DEADLINE_S) -> Write | None:
        """None if the broker refuses."""
        token, (topic, number) = self.token(), split(partition)
        batch = wire.batch([b"-" * padding + token.encode()], timestamp=int(time.time() * 1000))
        with self.connect() as connection:

            def request() -> int:
                error, offset = wire.produce(connection, topic, batch, partition=number)
                self.writes += [Write(token, partition, offset)] * (error == 0)
                return int(error)

            return None if retried(request, timeout_s) else self.writes[-1]

    def commit_offset(self) -> None:
        token = self.token()
        with self.connect() as connection:
            self.insist("finding the coordinator", lambda: wire.find_coordinator(connection, token))
            self.insist("committing an offset", lambda: wire.commit_offset(connection, token, "disk", 1))
        self.writes.append(Write(token, OFFSETS))

    def create_topic(self) -> None:
        token = self.token()
        with self.connect() as connection:
            self.insist("creating a topic", lambda: wire.create_topic(connection, token))
        self.writes.append(Write(token, METADATA))

    def served(self, partition: str, timeout_s: float) -> tuple[set[Write], int]:
        """The writes that the broker serves of a partition, and the error at which it stops."""
        own = [write for write in self.writes if write.partition == partition]
        found: set[Write] = set()
        with self.connect() as connection:
            if partition == METADATA:
                topics = wire.metadata(connection, [write.token for write in own])
                return {write for write in own if topics[write.token][1]}, 0
            if partition == OFFSETS:
                for write in own:
                    if error := retried(lambda: wire.find_coordinator(connection, write.token), timeout_s):  # noqa: B023
                        return found, error
                    retried(lambda: wire.committed_offset(connection, write.token, "disk")[0], timeout_s)  # noqa: B023
                    error, offset = wire.loaded_offset(connection, write.token, "disk")
                    if error:
                        return found, error
                    found |= {write} if offset == 1 else set()
                return found, 0
            topic, number = split(partition)
            retried(lambda: wire.list_offset(connection, topic, wire.EARLIEST, number)[0], timeout_s)
            error, _, offset = wire.list_offset(connection, topic, wire.EARLIEST, number)
            while not error:
                error, _, records = wire.fetch(connection, topic, offset, partition=number)
                position = 0
                for batch in wire.stored_batches(records):
                    tokens = TOKEN.findall(records[position : position + batch.size])
                    found |= {Write(token.decode(), partition, batch.base_offset) for token in tokens}
                    position, offset = position + batch.size, batch.base_offset + batch.last_delta + 1
                if not position:
                    break
            return found, error
