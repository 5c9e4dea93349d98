//! The header of a stored batch. A message of record format 0 or 1 counts as a batch that has only its last offset.

use std::ops::Range;

use thalweg_protocol::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, ATTRIBUTES_AT, BASE_OFFSET_AT, BATCH_LENGTH_AT,
    BATCH_LENGTH_MIN, COUNT_AT, CRC_AT, HEADER_BYTES, LAST_OFFSET_DELTA_AT, LEADER_EPOCH_AT,
    LOG_OVERHEAD_BYTES, MAGIC_AT, MAX_TIMESTAMP_AT, NO_TIMESTAMP, PRODUCER_ID_AT,
};
use thalweg_protocol::message_set;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Header {
    /// The positions of the batch and of its successor in the segment.
    pub start: usize,
    pub end: usize,
    pub base_offset: i64,
    pub last_offset: i64,
    pub max_timestamp: i64,
    /// The leader epoch and the CRC-32C; None in the formats 0 and 1.
    pub epoch_and_crc: Option<(i32, u32)>,
    /// The producer, if the batch belongs to a transaction and compaction has not emptied it.
    pub transaction: Option<i64>,
    pub is_control: bool,
}

impl Header {
    /// Decodes the bytes at position `start`, which are padded with zeros at the segment's end.
    pub(super) fn decode(start: usize, bytes: &[u8; HEADER_BYTES]) -> Result<Header, String> {
        let int = |at| i32::from_be_bytes(field(bytes, at));
        let long = |at| i64::from_be_bytes(field(bytes, at));
        let (format, length, base_offset) = (bytes[MAGIC_AT], int(BATCH_LENGTH_AT), long(BASE_OFFSET_AT));
        let (length_min, delta, max_timestamp) = match format {
            0 => (message_set::SIZE_MIN[0], 0, NO_TIMESTAMP),
            1 => (message_set::SIZE_MIN[1], 0, long(message_set::TIMESTAMP_AT)),
            2 => (BATCH_LENGTH_MIN, int(LAST_OFFSET_DELTA_AT), long(MAX_TIMESTAMP_AT)),
            _ => return Err(format!("unknown record format {format}")),
        };
        if length < length_min || delta < 0 {
            return Err(format!("invalid batch length {length} or last offset delta {delta}"));
        }
        let attributes = if format == 2 { i16::from_be_bytes(field(bytes, ATTRIBUTES_AT)) } else { 0 };
        let is_transactional = attributes & ATTRIBUTE_TRANSACTIONAL != 0 && int(COUNT_AT) > 0;
        Ok(Header {
            start,
            end: start + LOG_OVERHEAD_BYTES + length.unsigned_abs() as usize,
            base_offset,
            last_offset: base_offset.saturating_add(delta.into()),
            max_timestamp,
            epoch_and_crc: (format == 2).then(|| (int(LEADER_EPOCH_AT), int(CRC_AT).cast_unsigned())),
            transaction: is_transactional.then(|| long(PRODUCER_ID_AT)),
            is_control: attributes & ATTRIBUTE_CONTROL != 0,
        })
    }

    pub(super) fn positions(&self) -> Range<usize> {
        self.start..self.end
    }
}

fn field<const N: usize>(bytes: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[at + index])
}
