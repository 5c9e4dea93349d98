"""Reads uncompressed record batches."""

from dataclasses import dataclass

from system.harness import wire
from system.harness.schema import Decoder

TRANSACTIONAL, CONTROL = 0x10, 0x20


@dataclass
class Record:
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[bytes | None, bytes | None]]


@dataclass
class Batch:
    first: int
    last: int
    producer_id: int
    is_transactional: bool
    is_control: bool
    records: list[Record]


def sized(decoder: Decoder) -> bytes | None:
    count = decoder.varint()
    return None if count < 0 else decoder.take(count)


def read_record(decoder: Decoder, base_offset: int) -> Record:
    _length, _attributes, _timestamp, delta = decoder.varint(), decoder.take(1), decoder.varint(), decoder.varint()
    key, value = sized(decoder), sized(decoder)
    return Record(base_offset + delta, key, value, [(sized(decoder), sized(decoder)) for _ in range(decoder.varint())])


def read_batches(data: bytes) -> list[Batch]:
    """The whole batches of `data`. A response may end in a partial one."""
    found, position = [], 0
    for header in wire.stored_batches(data):
        first, decoder = header.base_offset, Decoder(data[position + header.SIZE:position + header.size])
        records = [read_record(decoder, first) for _ in range(header.count)]
        is_transactional, is_control = bool(header.attributes & TRANSACTIONAL), bool(header.attributes & CONTROL)
        found.append(Batch(first, first + header.last_delta, header.producer_id, is_transactional, is_control, records))
        position += header.size
    return found
