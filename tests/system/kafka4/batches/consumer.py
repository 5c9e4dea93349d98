"""Reads a stored batch as the strictest consumer would, with the codecs' reference libraries."""

import struct
import zlib
from collections.abc import Callable
from dataclasses import dataclass

import cramjam
import lz4.frame
import zstandard

from system.harness import wire
from system.kafka4.batches.damage import GZIP, LZ4, SNAPPY, XERIAL_HEADER, ZSTD

LOG_APPEND_TIME = 0x08
BELOW_NULL = "a key or value with a length below -1"


class Unreadable(Exception):
    pass


def require(holds: object, what: str) -> None:
    if not holds:
        raise Unreadable(what)


@dataclass
class Content:
    codec: str
    # The timestamp, key, value and headers of each. The timestamp is None if the broker has set it.
    records: list[tuple[int | None, bytes | None, bytes | None, list[tuple[str, bytes | None]]]]


class Cursor:
    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, count: int) -> bytes:
        require(0 <= count <= len(self.rest), f"a length of {count}")
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def varint(self, bits: int = 32) -> int:
        value = 0
        for shift in range(0, bits, 7):
            digit = self.take(1)[0]
            value |= (digit & 0x7F) << shift
            if digit < 0x80 and value < 1 << bits:
                return value >> 1 ^ -(value & 1)
        raise Unreadable("a varint that does not fit")

    def nullable(self) -> bytes | None:
        length = self.varint()
        require(length >= -1, BELOW_NULL)
        return None if length == -1 else self.take(length)


def unpack_snappy(stream: bytes) -> bytes:
    if not stream.startswith(XERIAL_HEADER[:8]):
        return bytes(cramjam.snappy.decompress_raw(stream))
    blocks, body = Cursor(stream[len(XERIAL_HEADER):]), b""
    while blocks.rest:
        body += bytes(cramjam.snappy.decompress_raw(blocks.take(struct.unpack(">i", blocks.take(4))[0])))
    return body


def unpack(codec: int, stream: bytes) -> bytes:
    if codec == SNAPPY:
        return unpack_snappy(stream)
    if codec not in (GZIP, LZ4, ZSTD):
        return stream
    decoder = {GZIP: lambda: zlib.decompressobj(31), LZ4: lz4.frame.LZ4FrameDecompressor,
               ZSTD: zstandard.ZstdDecompressor().decompressobj}[codec]()
    body: bytes = decoder.decompress(stream)
    require(decoder.eof, "an incomplete stream")
    if codec == ZSTD and decoder.unused_data:
        return body + unpack(codec, decoder.unused_data)
    require(not decoder.unused_data, "bytes after the stream")
    return body


def unpack_as_brokers_do(codec: int, stream: bytes) -> bytes:
    """No broker refuses an LZ4 frame for its content checksum. Without one, the last four bytes are the end mark."""
    return bytes(lz4.frame.LZ4FrameDecompressor().decompress(stream[:-4])) if codec == LZ4 else unpack(codec, stream)


def read(batch: bytes, unpack: Callable[[int, bytes], bytes] = unpack) -> Content:
    """Raises Unreadable unless each record is well-formed, has its own offset, and is covered by the header's timestamp."""
    header = wire.Stored(batch, 0)
    require(wire.crc32c(batch[21:header.size]) == header.crc, "a wrong CRC")
    try:
        body = Cursor(unpack(header.attributes & 7, batch[header.SIZE:header.size]))
    except (zlib.error, RuntimeError, zstandard.ZstdError, cramjam.DecompressionError) as error:
        raise Unreadable(str(error)) from error
    content, times, is_stamped = Content(header.codec, []), [-1], header.attributes & LOG_APPEND_TIME
    for index in range(header.count):
        fields = Cursor(body.take(body.varint()))
        _attributes, time_delta, offset_delta = fields.take(1), fields.varint(64), fields.varint()
        key, value, header_count = fields.nullable(), fields.nullable(), fields.varint()
        # A header's key is text. Kafka stores the replacement characters when it compresses a batch again.
        headers = [(fields.take(fields.varint()).decode(errors="replace"), fields.nullable()) for _ in range(header_count)]
        require(offset_delta == index and header_count >= 0 and not fields.rest, f"a malformed record {index}")
        times.append(header.first_timestamp + time_delta)
        content.records.append((None if is_stamped else times[-1], key, value, headers))
    require(not body.rest, "bytes after the records")
    require(is_stamped or header.max_timestamp == max(times), "a wrong maximum timestamp")
    return content
