"""Measures a start with many remote segments.

The segments are records in `__remote_log_metadata` without objects: one for each offset of a real partition, in the place of its
real first segment. A real remote segment follows them, and the start ends when its record is served.
"""

import base64
import http.client
import re
import struct
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import islice

from system.harness import wire
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.schema import values_of

from .subject import LATEST, Subject

TOPIC, LIST_TOPIC, LAST = "wide", "__remote_log_metadata", b"the last record"
COPY_STARTED, COPY_FINISHED, DELETE_STARTED, DELETE_FINISHED = range(4)
IN_FLIGHT, BATCH_RECORDS = 200, 10_000
NO_TAGS = NULL = b"\0"


def now_ms() -> int:
    return int(time.time() * 1000)


def segment_id(topic_id: bytes, segment: bytes) -> bytes:
    return wire.compact_string(TOPIC) + topic_id + struct.pack(">i", 0) + NO_TAGS + segment + NO_TAGS


def addition(identity: bytes, offset: int, epoch: int) -> bytes:
    """A RemoteLogSegmentMetadataRecord, behind its frame version, type and version."""
    epochs = b"\2" + struct.pack(">iq", epoch, offset) + NO_TAGS
    return (b"\1\0\0" + identity + struct.pack(">qqiqq", offset, offset, 0, now_ms(), now_ms()) + epochs
            + struct.pack(">i", 1 << 30) + NULL + bytes([COPY_STARTED]) + NO_TAGS)


def update(identity: bytes, state: int) -> bytes:
    """A RemoteLogSegmentMetadataUpdateRecord."""
    return b"\1\1\0" + identity + struct.pack(">iq", 0, now_ms()) + NULL + bytes([state]) + NO_TAGS


def append(subject: Subject, topic: str, partition: int, batches: Iterator[list[bytes]]) -> None:
    with wire.Connection(subject.broker.address, DEADLINE_S) as connection:
        while some := list(islice(batches, IN_FLIGHT)):
            bodies = (wire.produce_body(topic, wire.batch(values, timestamp=now_ms()), partition=partition) for values in some)
            connection.send_bytes(b"".join(wire.frame(wire.PRODUCE, 3, body) for body in bodies))
            errors = {wire.produced(connection.receive()[1])[0] for _ in some}
            expect(errors == {0}, f"{topic} has refused records with the error codes {errors}")


def list_records(subject: Subject, replaced: list[str], count: int) -> Iterator[list[bytes]]:
    """A batch for each record, as brokers write them."""
    topic_id, epoch = next(values_of("TopicId", subject.router.metadata(TOPIC))), subject.offset(TOPIC, LATEST, "LeaderEpoch")
    for key in replaced:
        identity = segment_id(topic_id, base64.urlsafe_b64decode(key.removesuffix(".log")[-22:] + "=="))
        yield from ([update(identity, state)] for state in (DELETE_STARTED, DELETE_FINISHED))
    for offset in range(count):
        identity = segment_id(topic_id, uuid.uuid4().bytes)
        yield from ([addition(identity, offset, epoch)], [update(identity, COPY_FINISHED)])


def prepare(subject: Subject, count: int) -> None:
    subject.create(TOPIC, {"remote.storage.enable": "true", "retention.ms": -1, "local.retention.ms": 500})
    append(subject, TOPIC, 0, ([b""] * min(BATCH_RECORDS, count - done) for done in range(0, count, BATCH_RECORDS)))
    subject.await_only_remote(TOPIC)
    replaced = [key for key in subject.store.objects(TOPIC) if key.endswith(".log")]
    append(subject, TOPIC, 0, iter([[LAST]]))
    subject.await_only_remote(TOPIC)
    partitions = values_of("PartitionIndex", subject.router.metadata(LIST_TOPIC))
    (used,) = (index for index in partitions if subject.router.end_offset(LIST_TOPIC, index))
    append(subject, LIST_TOPIC, used, list_records(subject, replaced, count))


def listed_segments(subject: Subject) -> int:
    with closing(http.client.HTTPConnection(subject.metrics_address, timeout=DEADLINE_S)) as connection:
        connection.request("GET", "/metrics")
        found = re.search(rb"^thalweg_remote_log_segments (\d+)", connection.getresponse().read(), re.MULTILINE)
    return int(found[1]) if found else 0


def restart(subject: Subject, count: int) -> float:
    """The seconds from the start of the process until it serves the remote record."""
    subject.broker.stop()
    began, data = time.monotonic(), b""
    subject.broker.start()
    while LAST not in data:
        subject.broker.check()
        time.sleep(0.01)
        with suppress(OSError, wire.Closed), wire.Connection(subject.broker.address, DEADLINE_S) as connection:
            _, _, data = wire.fetch(connection, TOPIC, count, wait_ms=500, bytes_min=1)
    seconds = time.monotonic() - began
    await_true(f"the broker counts {count + 1} remote segments", lambda: listed_segments(subject) == count + 1,
               lambda: listed_segments(subject))
    return seconds
