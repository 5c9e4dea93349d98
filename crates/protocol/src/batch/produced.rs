//! The checks that a broker makes before it appends a batch from a client.
//!
//! Invariant: accepted bytes are exactly one complete batch in record format 2, with consistent offsets. Only
//! its base offset and leader epoch remain to be patched. The records are not decoded here: the log
//! validates them with a [`RecordScanner`](super::RecordScanner).
//!
//! The table lists the reasons in the order of the checks, which is Kafka's, with the error that a 3.2.0
//! broker returned for each:
//!
//! | reason | Kafka 3.2.0 |
//! |---|---|
//! | [`Reject::NoBatch`] | INVALID_RECORD; records that are null in the request: UNKNOWN_SERVER_ERROR |
//! | [`Reject::Length`], [`Reject::UnknownMagic`] | CORRUPT_MESSAGE, from the batch iterator, before anything else |
//! | [`Reject::OldMagic`] | INVALID_RECORD from Produce v3. Below, magic 0 and 1 are converted up before they come here |
//! | [`Reject::ZstdTooEarly`] | UNSUPPORTED_COMPRESSION_TYPE, zstd below Produce v7 |
//! | [`Reject::SeveralBatches`] | INVALID_RECORD, in every version |
//! | [`Reject::Trailing`] | cut off silently, or CORRUPT_MESSAGE where 12 bytes or more claim a length below 14; here always refused. CORRUPT_MESSAGE would make clients retry: INVALID_RECORD |
//! | [`Reject::BaseOffset`] | INVALID_RECORD |
//! | [`Reject::TooLarge`] | MESSAGE_TOO_LARGE |
//! | [`Reject::Crc`] | CORRUPT_MESSAGE |
//! | [`Reject::UnknownCodec`] | UNKNOWN_SERVER_ERROR, an unchecked exception; UNSUPPORTED_COMPRESSION_TYPE says what is wrong |
//! | [`Reject::OffsetRange`], [`Reject::Count`] | INVALID_RECORD |
//! | [`Reject::Sequence`] | INVALID_RECORD: a producer id without a sequence |
//! | [`Reject::Control`] | INVALID_RECORD |
//! | [`Reject::TimestampType`] | INVALID_TIMESTAMP |
//!
//! Kafka accepts a max timestamp that is not the records' maximum, even one below the base timestamp, and
//! recomputes it from the records. Some clients send the last record's timestamp, so neither is refused here.
//! Both brokers accept unassigned attribute bits and the delete horizon bit. A transactional batch in a
//! request without a transactional id gets TRANSACTIONAL_ID_AUTHORIZATION_FAILED, which the request handler
//! checks.

use super::layout::*;
use super::view::{BatchError, BatchView};

/// The limits for one append, which come from the topic's settings and the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceLimits {
    /// `max.message.bytes`: largest batch with its header, bytes.
    pub message_bytes_max: usize,
    /// Whether zstd is allowed, which requires Produce v7 or later (KIP-110).
    pub zstd: bool,
}

/// Why a produced batch is refused. The module's documentation lists Kafka's error for each reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Reject {
    #[error("no complete record batch in {have} bytes")]
    NoBatch { have: usize },
    #[error("invalid batch length {length}")]
    Length { length: i32 },
    #[error("unknown message format (magic {magic})")]
    UnknownMagic { magic: i8 },
    #[error("message format {magic} is not supported; only format 2 is")]
    OldMagic { magic: i8 },
    #[error("zstd requires Produce version 7 or later")]
    ZstdTooEarly,
    #[error("unknown compression codec id {id}")]
    UnknownCodec { id: i16 },
    #[error("more than one record batch")]
    SeveralBatches,
    #[error("{unused} trailing bytes after the record batch")]
    Trailing { unused: usize },
    #[error("base offset {base_offset} of a produced batch should be 0")]
    BaseOffset { base_offset: i64 },
    #[error("batch of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge { bytes: usize, limit: usize },
    #[error("batch is corrupt: stored CRC-32C {stored:#010x}, computed {computed:#010x}")]
    Crc { stored: u32, computed: u32 },
    #[error("last offset delta {last_offset_delta} is negative")]
    OffsetRange { last_offset_delta: i32 },
    #[error("record count {count} does not match the last offset delta {last_offset_delta}")]
    Count { count: i32, last_offset_delta: i32 },
    #[error("invalid base sequence {base_sequence} for producer id {producer_id}")]
    Sequence { producer_id: i64, base_sequence: i32 },
    #[error("clients may not write control records")]
    Control,
    #[error("clients may not set log append time")]
    TimestampType,
}

/// Checks `bytes`, the records of one partition in a Produce request, for every reason in the module's table.
///
/// Header checks come before the CRC pass over the body, except where that would give a different error than
/// Kafka's order.
pub fn validate_produced<'a>(bytes: &'a [u8], limits: &ProduceLimits) -> Result<BatchView<'a>, Reject> {
    check_length(bytes)?;
    let view = BatchView::parse(bytes).map_err(unparsed)?;
    if view.codec() == Some(Codec::Zstd) && !limits.zstd {
        return Err(Reject::ZstdTooEarly);
    }
    check_single_batch(&view, bytes)?;
    if view.base_offset() != 0 {
        return Err(Reject::BaseOffset { base_offset: view.base_offset() });
    }
    if view.total_bytes() > limits.message_bytes_max {
        return Err(Reject::TooLarge { bytes: view.total_bytes(), limit: limits.message_bytes_max });
    }
    if let Err(BatchError::Crc { stored, computed }) = view.check_crc() {
        return Err(Reject::Crc { stored, computed });
    }
    if view.codec().is_none() {
        return Err(Reject::UnknownCodec { id: view.attributes() & ATTRIBUTE_CODEC_MASK });
    }
    check_offsets(&view)?;
    check_origin(&view)?;
    if view.timestamp_type() == TimestampType::LogAppendTime {
        return Err(Reject::TimestampType);
    }
    Ok(view)
}

/// Rejects a length that is invalid in every record format: even an old message has at least 14 bytes.
fn check_length(bytes: &[u8]) -> Result<(), Reject> {
    const OLD_MESSAGE_BYTES_MIN: i32 = 14;
    let Some(head) = bytes.first_chunk::<LOG_OVERHEAD_BYTES>() else { return Ok(()) };
    let length = i32::from_be_bytes([head[8], head[9], head[10], head[11]]);
    if length < OLD_MESSAGE_BYTES_MIN { Err(Reject::Length { length }) } else { Ok(()) }
}

fn unparsed(error: BatchError) -> Reject {
    match error {
        BatchError::Magic { magic: magic @ (0 | 1) } => Reject::OldMagic { magic },
        BatchError::Magic { magic } => Reject::UnknownMagic { magic },
        BatchError::Length { length } => Reject::Length { length },
        BatchError::Truncated { have, .. } => Reject::NoBatch { have },
        BatchError::Crc { stored, computed } => Reject::Crc { stored, computed },
        BatchError::Range { last_offset_delta, .. } => Reject::OffsetRange { last_offset_delta },
    }
}

fn check_single_batch(view: &BatchView<'_>, bytes: &[u8]) -> Result<(), Reject> {
    let behind = &bytes[view.total_bytes()..];
    if behind.is_empty() {
        return Ok(());
    }
    match BatchView::parse(behind) {
        Ok(_) => Err(Reject::SeveralBatches),
        Err(_) => Err(Reject::Trailing { unused: behind.len() }),
    }
}

fn check_offsets(view: &BatchView<'_>) -> Result<(), Reject> {
    let (last_offset_delta, count) = (view.last_offset_delta(), view.count());
    if last_offset_delta < 0 {
        return Err(Reject::OffsetRange { last_offset_delta });
    }
    if count < 1 || count - 1 != last_offset_delta {
        return Err(Reject::Count { count, last_offset_delta });
    }
    Ok(())
}

fn check_origin(view: &BatchView<'_>) -> Result<(), Reject> {
    let (producer_id, base_sequence) = (view.producer_id(), view.base_sequence());
    if view.has_producer_id() && base_sequence < 0 {
        return Err(Reject::Sequence { producer_id, base_sequence });
    }
    if view.is_control() { Err(Reject::Control) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::super::BatchBuilder;
    use super::*;

    const LIMITS: ProduceLimits = ProduceLimits { message_bytes_max: 1 << 20, zstd: true };

    fn good() -> Vec<u8> {
        BatchBuilder::new().record(100, Some(b"k"), Some(b"v")).record(200, None, Some(b"w")).build()
    }

    fn refused(bytes: &[u8]) -> Reject {
        validate_produced(bytes, &LIMITS).unwrap_err()
    }

    /// Applies `edit` to a valid batch and fixes the CRC, so that a later check is the one that fails.
    fn edited(edit: impl FnOnce(&mut [u8])) -> Vec<u8> {
        let mut batch = good();
        edit(&mut batch);
        let crc = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
        batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
        batch
    }

    #[test]
    fn a_good_batch_passes_with_its_fields() {
        let batch = good();
        let view = validate_produced(&batch, &LIMITS).unwrap();
        assert_eq!((view.count(), view.last_offset_delta(), view.total_bytes()), (2, 1, batch.len()));
        assert_eq!((view.base_timestamp(), view.max_timestamp()), (100, 200));
    }

    #[test]
    fn every_truncation_is_refused() {
        let batch = good();
        for cut in 0..batch.len() {
            assert_eq!(refused(&batch[..cut]), Reject::NoBatch { have: cut });
        }
    }

    #[test]
    fn every_flipped_bit_in_the_checksummed_part_is_refused() {
        let batch = good();
        for at in CRC_AT..batch.len() {
            let mut torn = batch.clone();
            torn[at] ^= 1;
            assert!(validate_produced(&torn, &LIMITS).is_err(), "byte {at}");
        }
    }

    #[test]
    fn each_kind_of_invalid_batch_has_its_own_reason() {
        assert_eq!(refused(&edited(|b| b[MAGIC_AT] = 1)), Reject::OldMagic { magic: 1 });
        assert_eq!(refused(&edited(|b| b[MAGIC_AT] = 3)), Reject::UnknownMagic { magic: 3 });
        assert_eq!(refused(&edited(|b| b[11] = 48)), Reject::Length { length: 48 });
        assert_eq!(refused(&edited(|b| b[7] = 1)), Reject::BaseOffset { base_offset: 1 });
        assert_eq!(refused(&edited(|b| b[22] |= 7)), Reject::UnknownCodec { id: 7 });
        assert_eq!(refused(&edited(|b| b[22] |= 0x20)), Reject::Control);
        assert_eq!(refused(&edited(|b| b[22] |= 0x08)), Reject::TimestampType);
        assert_eq!(refused(&edited(|b| b[26] = 0)), Reject::Count { count: 2, last_offset_delta: 0 });
        assert_eq!(
            refused(&edited(|b| b[23] = 0x80)),
            Reject::OffsetRange { last_offset_delta: i32::MIN + 1 }
        );
        assert_eq!(
            refused(&edited(|b| {
                b[23..27].copy_from_slice(&(-1i32).to_be_bytes());
                b[57..61].copy_from_slice(&0i32.to_be_bytes());
            })),
            Reject::OffsetRange { last_offset_delta: -1 }
        );
        assert_eq!(
            refused(&edited(|b| b[43..51].copy_from_slice(&7i64.to_be_bytes()))),
            Reject::Sequence { producer_id: 7, base_sequence: -1 }
        );
        let mut torn = good();
        *torn.last_mut().unwrap() ^= 1;
        assert!(matches!(refused(&torn), Reject::Crc { .. }));
    }

    /// If several checks fail, the reason must be the one that a Kafka 3.2.0 broker returned.
    #[test]
    fn the_first_reason_is_the_one_that_kafka_gives() {
        let mut both = edited(|b| b[22] |= 5);
        both[CRC_AT] ^= 1;
        assert!(matches!(refused(&both), Reject::Crc { .. }), "unknown codec and CRC");
        let mut both = edited(|b| b[7] = 1);
        both[CRC_AT] ^= 1;
        assert_eq!(refused(&both), Reject::BaseOffset { base_offset: 1 }, "base offset and CRC");
        let mut both = good();
        both[CRC_AT] ^= 1;
        let limits = ProduceLimits { message_bytes_max: 1, ..LIMITS };
        let reject = validate_produced(&both, &limits).unwrap_err();
        assert!(matches!(reject, Reject::TooLarge { .. }), "size and CRC");
        let both = edited(|b| (b[11], b[MAGIC_AT]) = (5, 0));
        assert_eq!(refused(&both), Reject::Length { length: 5 }, "length and magic");
        assert_eq!(refused(&[0; 64]), Reject::Length { length: 0 });
    }

    #[test]
    fn exactly_one_batch_is_accepted() {
        assert_eq!(refused(&[good(), good()].concat()), Reject::SeveralBatches);
        assert_eq!(refused(&[good(), vec![0; 5]].concat()), Reject::Trailing { unused: 5 });
        assert_eq!(refused(&[]), Reject::NoBatch { have: 0 });
    }

    #[test]
    fn limits_are_inclusive() {
        let batch = good();
        let limits = ProduceLimits { message_bytes_max: batch.len(), ..LIMITS };
        assert!(validate_produced(&batch, &limits).is_ok());
        let limits = ProduceLimits { message_bytes_max: batch.len() - 1, ..LIMITS };
        let reject = validate_produced(&batch, &limits).unwrap_err();
        assert_eq!(reject, Reject::TooLarge { bytes: batch.len(), limit: batch.len() - 1 });
        let zstd = edited(|b| b[22] |= 4);
        assert!(validate_produced(&zstd, &LIMITS).is_ok());
        let early = ProduceLimits { zstd: false, ..LIMITS };
        assert_eq!(validate_produced(&zstd, &early).unwrap_err(), Reject::ZstdTooEarly);
    }
}
