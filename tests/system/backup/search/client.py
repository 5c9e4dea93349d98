"""The requests of the search. Each must succeed."""

import struct
import time

from system.backup.search.model import Entry, Log, State, Topic
from system.harness import wire
from system.harness.batches import read_batches
from system.harness.broker import HarnessError

DELETE_RECORDS, DESCRIBE_CONFIGS, INCREMENTAL_ALTER_CONFIGS = 21, 32, 44
TOPIC, BROKER = 2, 4
OFFSET_OUT_OF_RANGE = 1
MONTH_MS = 30 * 86_400_000
TIMEOUT_S = 60


def connect(bootstrap: str) -> wire.Connection:
    return wire.Connection(bootstrap, TIMEOUT_S)


def succeeded(error: int, request: str) -> None:
    if error:
        raise HarnessError(f"{request} failed with error code {error}")


def produce(connection: wire.Connection, topic: str, partition: int, records: list[tuple[bytes, bytes]]) -> int:
    """Writes month-old records with these keys and values as one batch, and returns its offset."""
    def encoded(delta: int, key: bytes, value: bytes) -> bytes:
        body = b"\0\0" + wire.varint(delta) + wire.varint(len(key)) + key + wire.varint(len(value)) + value + b"\0"
        return bytes(wire.varint(len(body)) + body)

    body = b"".join(encoded(delta, key, value) for delta, (key, value) in enumerate(records))
    batch = wire.batch([b""] * len(records), timestamp=int(time.time() * 1000) - MONTH_MS, pack=lambda _: body)
    error, offset = wire.produce(connection, topic, batch, partition=partition)
    succeeded(error, "Produce")
    return int(offset)


def configure(connection: wire.Connection, kind: int, name: str, key: str, value: object) -> None:
    change = wire.string(key) + b"\0" + wire.string(str(value))
    body = wire.array([bytes([kind]) + wire.string(name) + wire.array([change])]) + b"\0"
    reader = connection.ask(INCREMENTAL_ALTER_CONFIGS, 0, body)
    reader.raw(4 + 4)
    succeeded(reader.i16(), "IncrementalAlterConfigs")


def setting(connection: wire.Connection, topic: str, key: str) -> str:
    body = wire.array([bytes([TOPIC]) + wire.string(topic) + wire.array([wire.string(key)])]) + b"\0"
    reader = connection.ask(DESCRIBE_CONFIGS, 1, body)
    reader.raw(4 + 4)
    succeeded(reader.i16(), "DescribeConfigs")
    _message, _kind, _topic, _count, _key = reader.string(), reader.i8(), reader.string(), reader.i32(), reader.string()
    return str(reader.string())


def delete_records(connection: wire.Connection, topic: str, partition: int, offset: int) -> None:
    body = wire.array([wire.string(topic) + wire.array([struct.pack(">iq", partition, offset)])]) + struct.pack(">i", 30_000)
    reader = connection.ask(DELETE_RECORDS, 0, body)
    reader.raw(4 + 4 + len(wire.string(topic)) + 4 + 4 + 8)
    succeeded(reader.i16(), "DeleteRecords")


def offset_at(connection: wire.Connection, topic: str, partition: int, position: int) -> int:
    error, _, offset = wire.list_offset(connection, topic, position, partition)
    succeeded(error, f"ListOffsets of {topic}-{partition}")
    return int(offset)


def read_log(connection: wire.Connection, topic: str, partition: int) -> Log:
    log, offset = Log(end=offset_at(connection, topic, partition, wire.LATEST)), 0
    while (offset := max(offset, offset_at(connection, topic, partition, wire.EARLIEST))) < log.end:
        error, _, data = wire.fetch(connection, topic, offset, partition=partition)
        if error == OFFSET_OUT_OF_RANGE and offset < offset_at(connection, topic, partition, wire.EARLIEST):
            continue
        succeeded(error, f"Fetch of {topic}-{partition}")
        batches = read_batches(data)
        records = [record for batch in batches for record in batch.records if record.offset >= offset]
        log.entries += [Entry(record.offset, record.key or b"", record.value or b"") for record in records]
        offset = batches[-1].last + 1 if batches else log.end
    return log


def read_state(bootstrap: str, names: tuple[str, ...]) -> State:
    """All that the broker serves of these topics."""
    state: State = {}
    with connect(bootstrap) as connection:
        for name, (error, partitions) in wire.metadata(connection, names).items():
            if not error:
                logs = [read_log(connection, name, index) for index in range(partitions)]
                is_compacted = setting(connection, name, "cleanup.policy") == "compact"
                state[name] = Topic(logs, is_compacted, int(setting(connection, name, "max.message.bytes")))
    return state
