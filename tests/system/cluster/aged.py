"""A partition with segments from before Kafka 0.11: replication must copy them unchanged in every direction."""

import gzip
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from system.cluster import segments
from system.cluster.moving import Mover, is_carried_out
from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.node import Broker
from system.harness.view import View, create_topic

TOPIC = "aged"
# Two thirds of these are packed in threes. More than one fetch of a follower brings.
MESSAGES = 3_600
VALUE_BYTES = 1_000
PLAIN, GZIP = 0, 1

Await = Callable[[str, Callable[[View], bool]], View]


def message(magic: int, offset: int, value: bytes, codec: int = PLAIN) -> bytes:
    """Of format 0 or 1, without a key."""
    timestamp = struct.pack(">q", 1_400_000_000_000 + offset) if magic else b""
    checked: bytes = struct.pack(">bb", magic, codec) + timestamp + struct.pack(">i", -1) + wire.sized(value)
    return struct.pack(">qiI", offset, len(checked) + 4, zlib.crc32(checked)) + checked


def packed(magic: int, first: int, values: list[bytes]) -> bytes:
    """Several in one, which has the offset of the last. In format 1 those inside count from 0."""
    inside = (message(magic, at if magic else first + at, value) for at, value in enumerate(values))
    return message(magic, first + len(values) - 1, gzip.compress(b"".join(inside), mtime=0), GZIP)


def messages() -> Iterator[bytes]:
    """As a broker has them that was upgraded from 0.9 to 0.10."""
    for offset in range(0, MESSAGES, 9):
        magic = 0 if offset < MESSAGES / 2 else 1
        values = [(b"%d " % at * VALUE_BYTES)[:VALUE_BYTES] for at in range(offset, offset + 9)]
        yield from (message(magic, offset + at, value) for at, value in enumerate(values[:3]))
        yield packed(magic, offset + 3, values[3:6])
        yield packed(magic, offset + 6, values[6:])


class Aged:
    """`look` waits until the cluster has this topic as it should be."""

    def __init__(self, brokers: list[Broker], look: Await, home: Path) -> None:
        self.brokers, self.look = brokers, look
        self.mover = Mover(brokers, TOPIC, home)

    def spread(self, controller: int) -> int:
        """Broker by broker leads, and all others copy from it. Returns how many bytes each of them has."""
        create_topic(self.brokers[controller - 1], TOPIC, 1, 1, {"retention.ms": "-1"})
        origin, *others = self.brokers
        self.move([origin])
        self.age(origin)
        # Whoever leads goes on as long as it is a replica: it leaves so that the next one leads.
        for leader in (*others, origin):
            self.move(self.brokers)
            self.move([leader])
        self.move(self.brokers)
        return self.check()

    def move(self, brokers: list[Broker]) -> None:
        plan = {0: [broker.id for broker in brokers]}
        self.mover.begin(plan)
        self.look(f"{TOPIC} is on {', '.join(broker.name for broker in brokers)}", is_carried_out(plan))

    def age(self, broker: Broker) -> None:
        """Puts a segment in place that an older Kafka wrote, while the broker is stopped."""
        broker.ask_to_stop()
        broker.await_stop()
        log = broker.log_of(f"{TOPIC}-0")
        if log is None:
            raise HarnessError(f"{broker.name} has no log of {TOPIC}")
        for file in log.iterdir():
            if file.name != "partition.metadata":
                file.unlink()
        (log / f"{0:020}.log").write_bytes(b"".join(messages()))
        broker.start()
        leads = lambda found: bool(found.partitions) and found.partitions[0].leader == broker.id  # noqa: E731
        self.look(f"{broker.name} leads {TOPIC} again", leads)

    def check(self) -> int:
        """Each replica has these messages, and what comes behind them."""
        leader = self.brokers[0]
        with wire.Connection(leader.address) as connection:
            error, offset, *_ = wire.produce(connection, TOPIC, wire.batch([b"new"]))
        if error or offset != MESSAGES:
            raise HarnessError(f"{leader.name} assigned the next record offset {offset} instead of {MESSAGES}, error {error}")
        whole = b"".join(messages())
        for broker in self.brokers:
            folder = broker.log_of(f"{TOPIC}-0")
            stored = b"".join(batch.content for batch in segments.batches(folder)) if folder else b""
            if stored[:len(whole)] != whole:
                raise HarnessError(f"{broker.name} has old-format messages that differ from the originals")
        return len(whole)
