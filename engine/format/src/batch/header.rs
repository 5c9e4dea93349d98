//! The fixed header of a stored batch, which lets a segment be scanned without reading every byte.
//!
//! A stored batch is a batch of format 2, or a message of format 0 or 1 that an older Kafka wrote; a
//! compressed message represents all messages inside it. Such a message has only its last offset, which is
//! also used as its base offset, so that it orders like a batch.

use thalweg_protocol::batch::{
    ATTRIBUTE_TRANSACTIONAL, ATTRIBUTES_AT, BASE_OFFSET_AT, BATCH_LENGTH_AT, BATCH_LENGTH_MIN, CRC_AT,
    HEADER_BYTES, LAST_OFFSET_DELTA_AT, LEADER_EPOCH_AT, LOG_OVERHEAD_BYTES, MAGIC, MAGIC_AT,
    MAX_TIMESTAMP_AT, NO_LEADER_EPOCH, NO_TIMESTAMP,
};
use thalweg_protocol::checksum::crc32c_append;
use thalweg_protocol::message_set;

use crate::unit::Offset;

/// Fields of a stored batch's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The record format: 0, 1 or 2.
    pub format: i8,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub total_bytes: usize,
    /// The leader epoch; -1 in formats 0 and 1.
    pub leader_epoch: i32,
    pub max_timestamp: i64,
    pub crc: u32,
    pub is_transactional: bool,
}

impl BatchHeader {
    /// Decodes the header at the start of `bytes`.
    ///
    /// # Errors
    /// A description of why the header is invalid.
    pub fn decode(bytes: &[u8]) -> Result<BatchHeader, String> {
        let format = bytes.get(MAGIC_AT).map_or(MAGIC, |magic| *magic as i8);
        if let Some(size_min) = usize::try_from(format).ok().and_then(|at| message_set::SIZE_MIN.get(at)) {
            return BatchHeader::of_message(bytes, format, *size_min);
        }
        let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(format!("truncated batch header: {} of {HEADER_BYTES} bytes", bytes.len()));
        };
        if format != MAGIC {
            return Err(format!("unsupported record format {format} (supported: 0 to {MAGIC})"));
        }
        let length = i32_at(header, BATCH_LENGTH_AT);
        if length < BATCH_LENGTH_MIN {
            return Err(format!("invalid batch length {length}"));
        }
        let base_offset = i64_at(header, BASE_OFFSET_AT);
        let delta = i32_at(header, LAST_OFFSET_DELTA_AT);
        let Some(last_offset) = base_offset
            .checked_add(i64::from(delta))
            .filter(|last| base_offset >= 0 && delta >= 0 && *last < i64::MAX)
        else {
            return Err(format!(
                "invalid offset range: base offset {base_offset}, last offset delta {delta}"
            ));
        };
        Ok(BatchHeader {
            format,
            base_offset: Offset::new(base_offset),
            last_offset: Offset::new(last_offset),
            total_bytes: LOG_OVERHEAD_BYTES + length.unsigned_abs() as usize,
            leader_epoch: i32_at(header, LEADER_EPOCH_AT),
            max_timestamp: i64_at(header, MAX_TIMESTAMP_AT),
            crc: i32_at(header, CRC_AT) as u32,
            is_transactional: i16::from(header[ATTRIBUTES_AT + 1]) & ATTRIBUTE_TRANSACTIONAL != 0,
        })
    }

    /// Decodes the header of a message in format 0 or 1. `bytes` must include the magic byte.
    fn of_message(bytes: &[u8], format: i8, size_min: i32) -> Result<BatchHeader, String> {
        let size = i32_at(bytes, BATCH_LENGTH_AT);
        if size < size_min {
            return Err(format!("invalid batch length {size}"));
        }
        let header_bytes = LOG_OVERHEAD_BYTES + size_min.unsigned_abs() as usize;
        if bytes.len() < header_bytes {
            return Err(format!("truncated message header: {} of {header_bytes} bytes", bytes.len()));
        }
        let offset = i64_at(bytes, BASE_OFFSET_AT);
        if !(0..i64::MAX).contains(&offset) {
            return Err(format!("invalid offset {offset}"));
        }
        Ok(BatchHeader {
            format,
            base_offset: Offset::new(offset),
            last_offset: Offset::new(offset),
            total_bytes: LOG_OVERHEAD_BYTES + size.unsigned_abs() as usize,
            leader_epoch: NO_LEADER_EPOCH,
            max_timestamp: if format == 0 { NO_TIMESTAMP } else { i64_at(bytes, message_set::TIMESTAMP_AT) },
            crc: i32_at(bytes, message_set::CRC_AT) as u32,
            is_transactional: false,
        })
    }

    /// Starts to compute the checksum that `crc` should match.
    pub fn checksum(&self) -> Checksum {
        match self.format {
            MAGIC => Checksum { skip: ATTRIBUTES_AT, sum: Sum::Crc32c(0) },
            _ => Checksum { skip: MAGIC_AT, sum: Sum::Crc32(flate2::Crc::new()) },
        }
    }

    /// Whether the checksum of the whole batch matches the header.
    pub fn has_valid_crc(&self, batch: &[u8]) -> bool {
        let mut checksum = self.checksum();
        checksum.add(batch);
        checksum.value() == self.crc
    }
}

/// An incremental checksum of a batch, which is fed from its first byte on.
pub struct Checksum {
    /// The number of leading bytes that are still to be skipped, because the checksum does not cover them.
    skip: usize,
    sum: Sum,
}

enum Sum {
    Crc32c(u32),
    Crc32(flate2::Crc),
}

impl Checksum {
    pub fn add(&mut self, part: &[u8]) {
        let from = self.skip.min(part.len());
        self.skip -= from;
        match &mut self.sum {
            Sum::Crc32c(crc) => *crc = crc32c_append(*crc, &part[from..]),
            Sum::Crc32(crc) => crc.update(&part[from..]),
        }
    }

    pub fn value(&self) -> u32 {
        match &self.sum {
            Sum::Crc32c(crc) => *crc,
            Sum::Crc32(crc) => crc.sum(),
        }
    }
}

fn i32_at(header: &[u8], at: usize) -> i32 {
    let mut field = [0; 4];
    field.copy_from_slice(&header[at..at + 4]);
    i32::from_be_bytes(field)
}

fn i64_at(header: &[u8], at: usize) -> i64 {
    let mut field = [0; 8];
    field.copy_from_slice(&header[at..at + 8]);
    i64::from_be_bytes(field)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_protocol::batch::{BatchBuilder, BatchView, Codec, TimestampType};
    use thalweg_protocol::message_set::{Message, push_message};

    #[test]
    fn the_header_fields_match_the_batch_view() {
        let batch =
            BatchBuilder::new().base_offset(7).record(55, None, Some(b"v")).record(66, None, None).build();
        let view = BatchView::parse(&batch).unwrap();
        let header = BatchHeader::decode(&batch).unwrap();
        assert_eq!(
            (header.base_offset.get(), header.last_offset.get(), header.total_bytes),
            (7, 8, batch.len())
        );
        assert_eq!(
            (header.crc, header.max_timestamp, header.leader_epoch),
            (view.crc(), 66, view.leader_epoch())
        );
        assert!(header.has_valid_crc(&batch));
    }

    #[test]
    fn messages_of_older_formats_are_read_and_checked() {
        for (format, timestamp) in [(0, NO_TIMESTAMP), (1, 55)] {
            let mut stored = Vec::new();
            let message = Message {
                offset: 9,
                format,
                codec: Some(Codec::None),
                timestamp_type: TimestampType::CreateTime,
                timestamp,
                key: None,
                value: None,
            };
            push_message(&mut stored, &message);
            let header = BatchHeader::decode(&stored).unwrap();
            assert_eq!((header.format, header.base_offset.get(), header.last_offset.get()), (format, 9, 9));
            assert_eq!((header.max_timestamp, header.total_bytes), (timestamp, stored.len()));
            assert!(header.has_valid_crc(&stored));
            assert!(
                BatchHeader::decode(&stored[..stored.len() - 1])
                    .unwrap_err()
                    .contains("truncated message header")
            );
            *stored.last_mut().unwrap() ^= 1;
            assert!(!header.has_valid_crc(&stored));
        }
    }

    #[test]
    fn an_invalid_header_gives_a_descriptive_error() {
        assert!(BatchHeader::decode(&[0; 61]).unwrap_err().contains("invalid batch length 0"));
        assert!(BatchHeader::decode(&[2; 60]).unwrap_err().contains("60 of 61 bytes"));
        assert!(BatchHeader::decode(&[3; 61]).unwrap_err().contains("record format 3"));
        assert!(BatchHeader::decode(&[0; 16]).unwrap_err().contains(": 16 of "));
    }
}
