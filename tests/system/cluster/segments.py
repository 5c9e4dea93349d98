"""Compares the replicas of a partition on disk, batch by batch and byte by byte.

Segment boundaries may differ between brokers, so only the segments' contents are compared.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path

from system.harness.broker import HarnessError

# Base offset, then the length of all that follows it; the last offset's delta behind epoch, magic, checksum and attributes.
# Messages of the formats 0 and 1 have their last offset in front.
HEAD = struct.Struct(">qi")
MAGIC_AT, LAST_DELTA_AT = 16, 23
# Id and epoch of a producer.
PRODUCER, PRODUCER_AT = struct.Struct(">qh"), 43


@dataclass(frozen=True)
class Batch:
    file: Path
    position: int
    base_offset: int
    end_offset: int
    content: bytes

    def __str__(self) -> str:
        return f"offsets {self.base_offset} to {self.end_offset - 1} ({self.file}, byte {self.position})"


def batches(folder: Path) -> Iterator[Batch]:
    """All batches of a partition's folder in the order of their offsets."""
    for file in sorted(folder.glob("*.log")):
        content, position = file.read_bytes(), 0
        while position + HEAD.size < len(content):
            base_offset, length = HEAD.unpack_from(content, position)
            end = position + HEAD.size + length
            # Space that is allocated and not written yet is zero.
            if length == 0:
                break
            if end > len(content):
                raise HarnessError(f"{file} ends within the batch at byte {position}")
            is_old = content[position + MAGIC_AT] < 2
            last_delta = 0 if is_old else struct.unpack_from(">i", content, position + LAST_DELTA_AT)[0]
            yield Batch(file, position, base_offset, base_offset + last_delta + 1, content[position:end])
            position = end


def sent_anew(folder: Path, pairs: list[tuple[int, int]]) -> int:
    """How many records there are whose client has sent them twice: with another epoch, or as another producer. HarnessError for
    one that the log has twice from the same producer and epoch, since a broker had to know it.
    """
    senders: dict[int, tuple[int, int]] = {}
    wanted = {offset for pair in pairs for offset in pair}
    for batch in batches(folder):
        for offset in wanted.intersection(range(batch.base_offset, batch.end_offset)):
            senders[offset] = PRODUCER.unpack_from(batch.content, PRODUCER_AT)
    for first, second in pairs:
        if senders[first] == senders[second]:
            raise HarnessError(f"{folder} has a duplicate at offsets {first} and {second}, with the same producer and epoch")
    return len(pairs)


def compare(partition: str, folders: list[Path], high_watermark: int) -> int:
    """Bytes that all folders share up to the high watermark; HarnessError at the first one that differs, or is missing."""
    first, *others = folders
    same = 0
    for other in others:
        same, offset = 0, 0
        for left, right in zip_longest(batches(first), batches(other)):
            if offset >= high_watermark:
                break
            if left is None or right is None:
                raise HarnessError(f"{first if left is None else other} ends at offset {offset}, "
                                   f"the high watermark of {partition} is {high_watermark}")
            if left.content != right.content:
                raise HarnessError(f"{partition} differs between replicas: {left} and {right}")
            same += len(left.content)
            offset = left.end_offset
        if offset < high_watermark:
            raise HarnessError(f"{partition} ends at offset {offset} on disk, its high watermark is {high_watermark}")
    return same
