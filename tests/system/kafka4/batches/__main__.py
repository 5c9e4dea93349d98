"""Sends seeded, damaged batches to Thalweg and to Kafka 4.4.0. Run it with the Python of tests/system/install-clients.

    python3 -m system.kafka4.batches WORK_DIR FIRST_SEED COUNT

Both brokers must give the same error code, and store the same records. Whatever Thalweg stores must be readable.
The differences that docs/internals/protocol-notes.md states are allowed:

- Thalweg returns INVALID_RECORD where Kafka has an unhandled exception (UNKNOWN_SERVER_ERROR).
- A batch that Kafka stores unreadably is repaired, or refused if its records are malformed.
- A length below -1 is refused, also where Kafka rewrites the batch and so stores a null.
"""

import sys
import time
from collections import Counter
from pathlib import Path
from random import Random

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.expectation import await_true
from system.kafka4.batches import consumer
from system.kafka4.batches.damage import DAMAGE, HOUR_MS, Draft
from system.kafka4.single_broker import running

UNKNOWN_SERVER_ERROR, INVALID_TIMESTAMP, INVALID_RECORD = -1, 32, 87
UNLIMITED = {"message.timestamp.after.max.ms": str((1 << 63) - 1), "retention.ms": "-1"}
TOPICS = {
    "plain": UNLIMITED,
    "compacted": UNLIMITED | {"cleanup.policy": "compact", "min.compaction.lag.ms": str(9 * HOUR_MS)},
    "stamped": UNLIMITED | {"message.timestamp.type": "LogAppendTime"},
    "limited": UNLIMITED | {f"message.timestamp.{side}.max.ms": str(HOUR_MS) for side in ("before", "after")},
    "recompressed": UNLIMITED | {"compression.type": "gzip"},
}
# The records are whole, so Thalweg may not refuse what Kafka accepts.
REPAIRABLE = {"offset deltas", "long stream", "two streams"}
# Kafka does not check the length of a compressed record, and may take the bytes of a malformed one for a timestamp.
SHIFTS_FIELDS = {"bit in the body", "bit in the stream", "header count", "record padding"}
Outcome = int | consumer.Content | consumer.Unreadable


def offer(connection: wire.Connection, topic: str, batch: bytes) -> Outcome:
    """The error code, or what a consumer makes of the stored batch."""
    code: int
    code, offset = wire.produced(connection.ask(wire.PRODUCE, 7, wire.produce_body(topic, batch)))
    if code:
        return code
    body = wire.fetch_body(topic, offset, bytes_max=1)
    # Version 10 is the first that may return zstd. It adds a session, a leader epoch, a log start and forgotten topics.
    body = body[:17] + bytes(4) + b"\xff" * 4 + body[17:-12] + b"\xff" * 4 + body[-12:-4] + bytes(8) + body[-4:] + bytes(4)
    reader = connection.ask(wire.FETCH, 10, body)
    reader.raw(14), reader.string(), reader.raw(34), reader.array(lambda aborted: aborted.raw(16))
    try:
        return consumer.read(reader.bytes())
    except consumer.Unreadable as error:
        return error


def has_length_below_null(batch: bytes) -> bool:
    try:
        consumer.read(batch, consumer.unpack_as_brokers_do)
    except consumer.Unreadable as error:
        return str(error) == consumer.BELOW_NULL
    return False


def agrees(damage: str, batch: bytes, kafka: Outcome, thalweg: Outcome) -> bool:
    if isinstance(thalweg, consumer.Unreadable):
        return False
    if isinstance(kafka, consumer.Unreadable):
        return isinstance(thalweg, consumer.Content) or thalweg == INVALID_RECORD and damage not in REPAIRABLE
    if kafka == UNKNOWN_SERVER_ERROR or kafka == INVALID_TIMESTAMP and damage in SHIFTS_FIELDS:
        return thalweg in (INVALID_RECORD, kafka)
    if isinstance(kafka, consumer.Content) and has_length_below_null(batch):
        return thalweg == INVALID_RECORD
    return kafka == thalweg


def summary(outcome: Outcome) -> str:
    return f"error {outcome}" if isinstance(outcome, int) else "stored" if isinstance(outcome, consumer.Content) else "unreadable"


def prepare(address: str) -> wire.Connection:
    connection = wire.Connection(address, timeout_s=60)
    await_true("the broker is registered", lambda: wire.cluster(connection)[0])
    for topic, settings in TOPICS.items():
        if code := wire.create_topic(connection, topic, configs=settings):
            raise HarnessError(f"the topic {topic} was not created: error {code}")
    for topic in TOPICS:
        await_true(f"{topic} has a leader", lambda topic=topic: wire.list_offset(connection, topic, -1)[0] == 0)  # type: ignore[misc]
    return connection


def compare(addresses: list[str], seeds: range) -> int:
    connections, seen, failures = list(map(prepare, addresses)), Counter[str](), 0
    for seed in seeds:
        random = Random(seed)
        damage, topic = random.choice(list(DAMAGE)), random.choice(["plain", *TOPICS])
        draft = Draft(random, int(time.time() * 1000))
        DAMAGE[damage](draft)
        batch = draft.encode()
        kafka, thalweg = (offer(connection, topic, batch) for connection in connections)
        seen[f"{summary(kafka)}/{summary(thalweg)}"] += 1
        if not agrees(damage, batch, kafka, thalweg):
            failures += 1
            print(f"seed {seed} ({damage}, codec {draft.codec}, {topic}): Kafka {kafka!r:.200}; Thalweg {thalweg!r:.200}")
    print(f"seeds {seeds[0]} to {seeds[-1]}, Kafka/Thalweg:", ", ".join(f"{count} {both}" for both, count in seen.most_common()))
    return failures


def main() -> int:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    home, first, count = Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
    with running(home / "kafka", "kafka") as kafka, running(home / "thalweg", "thalweg", more={"durability": "os"}) as thalweg:
        return int(compare([kafka.endpoint.address, thalweg.endpoint.address], range(first, first + count)) > 0)


if __name__ == "__main__":
    sys.exit(main())
