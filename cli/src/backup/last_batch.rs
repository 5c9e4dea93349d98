//! Looks for the last batch of a backup's partition in the broker's log. If it is there, the two have the same history up to it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use thalweg_engine_core::io::AlignedBuf;
use thalweg_protocol::batch::{
    BASE_OFFSET_AT, BASE_TIMESTAMP_AT, BATCH_LENGTH_AT, COUNT_AT, HEADER_BYTES, LAST_OFFSET_DELTA_AT,
    MAGIC_AT, MAX_TIMESTAMP_AT, PRODUCER_ID_AT,
};

use super::scanner::Header;
use super::source::{Partition, Segment};
use super::{Result, partition};
use crate::bounds::COPY_CHUNK_BYTES;

/// What the broker's log has at the last offset of the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastBatch {
    Same,
    /// What compaction can make of the batch.
    Compacted,
    /// No batch.
    Gap,
    Other,
    /// The offset is below the log start offset, or the backup's last segment is unreadable.
    Unknown,
}

/// `sizes` has the size of each segment in the backup's directory `dir`, by base offset.
pub(super) fn find(partition: &Partition, dir: &Path, sizes: &BTreeMap<i64, u64>) -> Result<LastBatch> {
    let last = sizes.iter().rev().find(|(_, bytes)| **bytes > 0).and_then(|(base_offset, _)| {
        let (at, header) = partition::last_header(dir, *base_offset)?;
        Some((*base_offset, at, Header::parse(&header)?.last_offset, header))
    });
    let Some((base_offset, at, offset, expected)) = last.filter(|last| last.2 >= partition.cut.log_start)
    else {
        return Ok(LastBatch::Unknown);
    };
    let Some(segment) = partition.segments.iter().rfind(|segment| segment.base_offset <= offset) else {
        return Ok(LastBatch::Gap);
    };
    // Unless the segment has changed, the sizes of its parts give the position.
    let parts = sizes.range(segment.base_offset.min(base_offset)..base_offset);
    let position = at + parts.map(|(_, bytes)| bytes).sum::<u64>();
    if position + expected.len() as u64 <= segment.bytes
        && segment.read_exactly(position, expected.len())? == expected
    {
        return Ok(LastBatch::Same);
    }
    Ok(header_from(segment, offset)?.map_or(LastBatch::Gap, |found| compare(&expected, &found, offset)))
}

/// The header of the first batch that ends at `offset` or later.
fn header_from(segment: &Segment, offset: i64) -> Result<Option<Vec<u8>>> {
    let (mut buffer, mut position) = (AlignedBuf::zeroed(*COPY_CHUNK_BYTES.end()), 0);
    while position < segment.bytes {
        let (chunk, mut walked) = (segment.read(&mut buffer, position, segment.bytes - position)?, 0);
        while let Some(header) = chunk.get(walked..).and_then(Header::parse) {
            if header.last_offset >= offset {
                return Ok(Some(chunk[walked..].iter().copied().take(HEADER_BYTES).collect()));
            }
            walked += header.bytes as usize;
        }
        if walked == 0 {
            break;
        }
        position += walked as u64;
    }
    Ok(None)
}

/// Compaction keeps a batch's offsets and its producer, and its greatest timestamp unless it removes a record.
fn compare(expected: &[u8], found: &[u8], offset: i64) -> LastBatch {
    if expected.iter().zip(found).all(|(one, other)| one == other) {
        return LastBatch::Same;
    }
    let is_equal = |field: Range<usize>| expected.get(field.clone()) == found.get(field);
    // The older formats do not show what a message was before.
    let is_current = expected[MAGIC_AT] == 2 && found[MAGIC_AT] == 2;
    if !is_current || found.first_chunk().is_some_and(|base| i64::from_be_bytes(*base) > offset) {
        return LastBatch::Gap;
    }
    let kept =
        [BASE_OFFSET_AT..BATCH_LENGTH_AT, LAST_OFFSET_DELTA_AT..BASE_TIMESTAMP_AT, PRODUCER_ID_AT..COUNT_AT];
    let has_fewer_records = found.get(COUNT_AT..HEADER_BYTES) < expected.get(COUNT_AT..HEADER_BYTES);
    match kept.into_iter().all(is_equal) && (has_fewer_records || is_equal(MAX_TIMESTAMP_AT..PRODUCER_ID_AT))
    {
        true => LastBatch::Compacted,
        false => LastBatch::Other,
    }
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::batch::BatchBuilder;

    use super::*;

    fn header(base_offset: i64, timestamps: &[i64]) -> Vec<u8> {
        let empty = BatchBuilder::new().base_offset(base_offset);
        let batch = timestamps.iter().fold(empty, |batch, timestamp| batch.record(*timestamp, None, None));
        batch.build()[..HEADER_BYTES].to_vec()
    }

    #[test]
    fn a_batch_of_another_history_is_not_taken_for_a_compacted_one() {
        let expected = header(5, &[1, 2]);
        let mut thinned = header(5, &[1, 1]);
        thinned[HEADER_BYTES - 1] = 1;
        let found = [expected.clone(), thinned, header(7, &[1]), header(5, &[8, 9]), header(6, &[2])];
        let verdicts =
            [LastBatch::Same, LastBatch::Compacted, LastBatch::Gap, LastBatch::Other, LastBatch::Other];
        assert_eq!(found.map(|found| compare(&expected, &found, 6)), verdicts);
    }
}
