"""Reads uncompressed record batches."""

import struct
from dataclasses import dataclass

from system.kafka4.schema import Decoder

HEADER = struct.Struct(">qiibIhiqqqhii")
# The length field counts the bytes after itself.
LOG_OVERHEAD = 12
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
    while position + HEADER.size <= len(data):
        first, length, _, _, _, attributes, last_delta, _, _, producer_id, *_, count = HEADER.unpack_from(data, position)
        end = position + LOG_OVERHEAD + length
        if end > len(data):
            break
        decoder = Decoder(data[position + HEADER.size:end])
        records = [read_record(decoder, first) for _ in range(count)]
        is_transactional, is_control = bool(attributes & TRANSACTIONAL), bool(attributes & CONTROL)
        found.append(Batch(first, first + last_delta, producer_id, is_transactional, is_control, records))
        position = end
    return found
