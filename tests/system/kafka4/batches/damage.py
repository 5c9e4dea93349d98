"""Builds a record batch with one kind of damage. Its length and CRC are right, so only decoding can find the damage."""

import gzip
import struct
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

import cramjam
import lz4.frame
import zstandard

from system.harness.wire import crc32c, varint

NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)
XERIAL_HEADER = b"\x82SNAPPY\0" + struct.pack(">ii", 1, 1)
HOUR_MS = 3_600_000


def sized(data: bytes | None) -> bytes:
    return bytes(varint(-1) if data is None else varint(len(data)) + data)


@dataclass
class Record:
    time_delta: int
    offset_delta: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[bytes | None, bytes | None]]
    # What the length field and the header count have more than they should.
    extra_length: int = 0
    extra_headers: int = 0
    padding: bytes = b""

    def encode(self) -> bytes:
        fields = b"\0" + varint(self.time_delta) + varint(self.offset_delta) + sized(self.key) + sized(self.value)
        fields += varint(len(self.headers) + self.extra_headers)
        fields += b"".join(sized(key) + sized(value) for key, value in self.headers) + self.padding
        return bytes(varint(len(fields) + self.extra_length) + fields)


def snappy_block(data: bytes) -> bytes:
    return bytes(cramjam.snappy.compress_raw(data))


def xerial(data: bytes) -> bytes:
    blocks = (snappy_block(data[at:at + 200]) for at in range(0, len(data), 200))
    return XERIAL_HEADER + b"".join(struct.pack(">i", len(block)) + block for block in blocks)


class Draft:
    """A valid batch, until a function of `DAMAGE` changes it."""

    def __init__(self, random: Random, now_ms: int) -> None:
        self.random, self.first_ms = random, now_ms
        self.records = [Record(random.randrange(-500, 500), index, self.text(8), random.choice([None, *[self.text(150)] * 4]),
                               [(self.text(4), random.choice([None, self.text(9)])) for _ in range(random.randrange(3))])
                        for index in range(random.randint(1, 6))]
        self.one = random.choice(self.records)
        self.count = len(self.records)
        self.max_ms: int | None = None
        self.codec = random.randrange(5)
        self.lz4_options = {"block_linked": False} | {
            key: random.random() < 0.3 for key in ("content_checksum", "block_checksum", "store_size")}
        self.is_variant = random.random() < 0.5
        self.edit_body: Callable[[bytes], bytes] = bytes
        self.make_stream: Callable[[bytes], bytes] = self.pack

    def text(self, bytes_max: int) -> bytes:
        return bytes(self.random.choices(b"aaab\xff", k=self.random.randrange(bytes_max)))

    def pack(self, body: bytes) -> bytes:
        packers: list[Callable[[bytes], bytes]] = [
            bytes, lambda data: gzip.compress(data, mtime=0), xerial if self.is_variant else snappy_block,
            lambda data: lz4.frame.compress(data, **self.lz4_options),
            zstandard.ZstdCompressor(write_checksum=self.is_variant, write_content_size=not self.is_variant).compress]
        return packers[self.codec](body)

    def flipped(self, data: bytes) -> bytes:
        at = self.random.randrange(len(data))
        return data[:at] + bytes([data[at] ^ 1 << self.random.randrange(8)]) + data[at + 1:]

    def shortened(self, data: bytes) -> bytes:
        return data[:-self.random.choice([1, 2, 4, 8, self.random.randint(1, len(data))])]

    def extended(self, data: bytes) -> bytes:
        return data + bytes([self.random.choice([0, 7])]) * self.random.choice([1, 3, 4, 40])

    def encode(self) -> bytes:
        stream = self.make_stream(self.edit_body(b"".join(record.encode() for record in self.records)))
        max_ms = self.first_ms + max(record.time_delta for record in self.records) if self.max_ms is None else self.max_ms
        checked = struct.pack(">hiqqqhii", self.codec, self.count - 1, self.first_ms, max_ms, -1, -1, -1, self.count) + stream
        return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def linked_blocks(draft: Draft) -> None:
    # A frame of one block is marked as independent unless it is written in parts.
    compressor = lz4.frame.LZ4FrameCompressor(block_linked=True)
    draft.codec, draft.make_stream = LZ4, lambda body: compressor.begin() + compressor.compress(body) + compressor.flush()


def hidden_timestamp(draft: Draft) -> None:
    draft.one.time_delta, draft.max_ms = 2 * HOUR_MS, draft.first_ms


def other_codec(draft: Draft) -> None:
    def make_stream(body: bytes) -> bytes:
        stream, draft.codec = draft.pack(body), (draft.codec + draft.random.randint(1, 4)) % 5
        return stream

    draft.make_stream = make_stream


DAMAGE: dict[str, Callable[[Draft], object]] = {
    "none": lambda d: None,
    "count": lambda d: setattr(d, "count", d.count + d.random.choice([-1, 1, 1000])),
    "offset deltas": lambda d: setattr(d.one, "offset_delta", d.one.offset_delta + d.random.choice([-1, 1, 300])),
    "maximum timestamp": lambda d: setattr(d, "max_ms", d.random.choice([-1, d.first_ms - 999, d.first_ms + 9 * HOUR_MS])),
    "timestamp": lambda d: setattr(d.one, "time_delta", d.random.choice([-2 * HOUR_MS, 2 * HOUR_MS, -1 - d.first_ms])),
    "hidden timestamp": hidden_timestamp,
    "no key": lambda d: setattr(d.one, "key", None),
    "record length": lambda d: setattr(d.one, "extra_length", d.random.choice([-1, 1, 9999, -9999])),
    "record padding": lambda d: setattr(d.one, "padding", b"\0"),
    "header count": lambda d: setattr(d.one, "extra_headers", d.random.choice([-1, -9, 1, 1 << 30])),
    "header without a key": lambda d: d.one.headers.append((None, b"v")),
    "short body": lambda d: setattr(d, "edit_body", d.shortened),
    "long body": lambda d: setattr(d, "edit_body", d.extended),
    "bit in the body": lambda d: setattr(d, "edit_body", d.flipped),
    "short stream": lambda d: setattr(d, "make_stream", lambda body: d.shortened(d.pack(body))),
    "long stream": lambda d: setattr(d, "make_stream", lambda body: d.extended(d.pack(body))),
    "bit in the stream": lambda d: setattr(d, "make_stream", lambda body: d.flipped(d.pack(body))),
    "two streams": lambda d: setattr(d, "make_stream", lambda body: d.pack(body[:5]) + d.pack(body[5:])),
    "linked blocks": linked_blocks,
    "other codec": other_codec,
}
