//! Up-converts stored messages of formats 0 and 1 to batches of format 2, for code that decodes records.
//!
//! Consumers get such messages as they are stored. Timestamp lookups, compaction, loading group offsets and
//! conversions for old clients decode records, and handle only format 2. Offsets, offset gaps and timestamps
//! are preserved; there is no leader epoch and no producer id. The rules are those of Kafka's
//! `AbstractLegacyRecordBatch.DeepRecordsIterator`.

use std::borrow::Cow;

use thalweg_engine_io::reactor::Io;
use thalweg_protocol::batch::{BatchView, Codec, MAGIC_AT, NO_TIMESTAMP, TimestampType};
use thalweg_protocol::message_set::{Message, Messages};
use twox_hash::XxHash32;

use super::convert::{BatchWriter, next_message};
use super::decompress::{Context, decompress_in};
use super::sliced::Pace;

/// Returns the first batch of `stored` in format 2, and the number of stored bytes that it takes.
///
/// # Errors
/// A description of why the bytes are invalid.
pub async fn first_batch<'a>(io: &Io, stored: &'a [u8]) -> Result<(Cow<'a, [u8]>, usize), String> {
    if !is_legacy_format(stored) {
        let view = BatchView::parse(stored).map_err(|error| error.to_string())?;
        return Ok((Cow::Borrowed(view.bytes()), view.total_bytes()));
    }
    let mut messages = Messages::new(stored);
    let message =
        messages.next().ok_or("missing or truncated message")?.map_err(|error| error.to_string())?;
    Ok((Cow::Owned(batch_of(Context::on_shard(io), &message, true).await?), messages.position()))
}

/// Whether `records` starts with a message of format 0 or 1.
pub fn is_legacy_format(records: &[u8]) -> bool {
    matches!(records.get(MAGIC_AT), Some(0 | 1))
}

/// Decompresses the message set inside a wrapper message.
///
/// # Errors
/// A description of why the message is invalid.
pub async fn decompress_message_set(io: &Io, codec: Codec, message: &Message<'_>) -> Result<Vec<u8>, String> {
    decompress_set(Context::on_shard(io), codec, message).await
}

pub(crate) async fn decompress_set(
    context: Context<'_>,
    codec: Codec,
    message: &Message<'_>,
) -> Result<Vec<u8>, String> {
    let packed = message.value.ok_or("compressed message has no value")?;
    match (codec, message.format) {
        (Codec::Lz4, 0) => decompress_in(context, codec, &with_right_lz4_header(packed)).await,
        _ => decompress_in(context, codec, packed).await,
    }
}

/// `checks_crc` applies to the messages inside a compressed one.
pub(crate) async fn batch_of(
    context: Context<'_>,
    message: &Message<'_>,
    checks_crc: bool,
) -> Result<Vec<u8>, String> {
    if !(0..i64::MAX).contains(&message.offset) {
        return Err(format!("invalid offset {}", message.offset));
    }
    // With LogAppendTime, only the wrapper message has the broker's timestamp.
    let log_append_time =
        (message.timestamp_type == TimestampType::LogAppendTime).then_some(message.timestamp);
    let set = match message.codec {
        Some(Codec::None) => {
            let mut batch = BatchWriter::new(context.io, message.offset).await;
            batch.push(0, message.timestamp, message).await;
            return Ok(batch.finish(log_append_time).await);
        }
        Some(codec @ (Codec::Gzip | Codec::Snappy | Codec::Lz4)) => {
            decompress_set(context, codec, message).await?
        }
        _ => return Err("unknown compression codec".to_owned()),
    };
    let mut messages = if checks_crc { Messages::new(&set) } else { Messages::lenient(&set) };
    let (first, last) = ends_of(context, messages.clone()).await?;
    // In format 1 the inner offsets are relative, and the wrapper message has the absolute offset of the last one.
    let shift = if message.format == 0 { 0 } else { message.offset - last };
    let base_offset = first + shift;
    if base_offset < 0 || last + shift != message.offset {
        return Err(format!(
            "compressed message at offset {} has inconsistent inner offsets {first} to {last}",
            message.offset
        ));
    }
    let mut batch = BatchWriter::new(context.io, base_offset).await;
    while let Some(inner) = next_message(&mut messages, batch.pace()).await {
        let inner = inner.map_err(|error| error.to_string())?;
        if inner.codec != Some(Codec::None) {
            return Err("nested compressed message".to_owned());
        }
        let delta = i32::try_from(inner.offset - first)
            .map_err(|_far| "the offset range of a compressed message is too large".to_owned())?;
        let timestamp = if message.format == 0 { NO_TIMESTAMP } else { inner.timestamp };
        batch.push(delta, timestamp, &inner).await;
    }
    Ok(batch.finish(log_append_time).await)
}

/// The first and last offset of a message set. Fails unless the offsets increase.
async fn ends_of(context: Context<'_>, mut messages: Messages<'_>) -> Result<(i64, i64), String> {
    let mut ends: Option<(i64, i64)> = None;
    let mut pace = Pace::new(context.io);
    while let Some(message) = next_message(&mut messages, &mut pace).await {
        let offset = message.map_err(|error| error.to_string())?.offset;
        let first = match ends {
            Some((first, last)) if offset > last => first,
            None if offset >= 0 => offset,
            _ => return Err(format!("offset {offset} is out of order in a compressed message")),
        };
        ends = Some((first, offset));
    }
    ends.ok_or_else(|| "compressed message is empty".to_owned())
}

/// Clients of format 0 compute the checksum of an LZ4 frame's header over its magic number too (KAFKA-3160).
fn with_right_lz4_header(frame: &[u8]) -> Vec<u8> {
    const MAGIC_BYTES: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 0x08;
    let mut frame = frame.to_vec();
    let size_bytes =
        frame.get(MAGIC_BYTES).map_or(0, |flags| if flags & HAS_CONTENT_SIZE == 0 { 0 } else { 8 });
    let checksum_at = MAGIC_BYTES + 2 + size_bytes;
    if checksum_at < frame.len() {
        frame[checksum_at] = (XxHash32::oneshot(0, &frame[MAGIC_BYTES..checksum_at]) >> 8) as u8;
    }
    frame
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
    use thalweg_protocol::message_set::push_message;

    use super::super::compress::compress;
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn run<T: 'static>(work: impl AsyncFnOnce(Io) -> T + 'static) -> T {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        runner.run(0, Duration::from_secs(60), async move { work(io).await }).unwrap()
    }

    fn message(format: i8, offset: i64, codec: Codec, value: &[u8]) -> Message<'_> {
        Message {
            offset,
            format,
            codec: Some(codec),
            timestamp_type: TimestampType::CreateTime,
            timestamp: if format == 1 { NOW_MS.wrapping_add(offset) } else { NO_TIMESTAMP },
            key: Some(b"key"),
            value: Some(value),
        }
    }

    fn set(messages: &[Message<'_>]) -> Vec<u8> {
        let mut set = Vec::new();
        messages.iter().for_each(|message| push_message(&mut set, message));
        set
    }

    /// A wrapper message at `offset`, with inner messages at the offsets `inside`.
    fn packed(format: i8, offset: i64, inside: &[i64], append_time: bool) -> Vec<u8> {
        let inner = set(&inside.iter().map(|at| message(format, *at, Codec::None, b"v")).collect::<Vec<_>>());
        let packed = run(async move |io| compress(&io, Codec::Gzip, &inner).await).unwrap();
        let outer = message(format, offset, Codec::Gzip, &packed);
        let timestamp_type =
            if append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
        set(&[Message { timestamp_type, key: None, ..outer }])
    }

    /// The offsets, timestamps and maximum timestamp of the first batch in `stored`.
    fn records(stored: Vec<u8>) -> Result<(Vec<i64>, Vec<i64>, i64), String> {
        run(async move |io| {
            let (batch, taken) = first_batch(&io, &stored).await?;
            assert_eq!(taken, stored.len());
            let view = BatchView::parse(&batch).unwrap();
            assert!(view.crc_ok());
            let records: Vec<_> = view.records().unwrap().map(Result::unwrap).collect();
            let offsets = records.iter().map(|record| view.base_offset() + i64::from(record.offset_delta));
            assert_eq!(offsets.clone().next_back(), Some(view.last_offset()));
            let times = records.iter().map(|record| view.base_timestamp() + record.timestamp_delta);
            Ok((offsets.collect(), times.collect(), view.max_timestamp()))
        })
    }

    #[test]
    fn a_message_keeps_its_offset_and_time() {
        let one = set(&[message(1, 7, Codec::None, b"v")]);
        assert_eq!(records(one), Ok((vec![7], vec![NOW_MS + 7], NOW_MS + 7)));
        let one = set(&[message(0, 7, Codec::None, b"v")]);
        assert_eq!(records(one), Ok((vec![7], vec![-1], -1)));
    }

    /// This includes offset gaps that compaction has left.
    #[test]
    fn inner_messages_get_absolute_offsets() {
        let times = vec![NOW_MS, NOW_MS + 2, NOW_MS + 3];
        assert_eq!(records(packed(1, 103, &[0, 2, 3], false)), Ok((vec![100, 102, 103], times, NOW_MS + 3)));
        assert_eq!(records(packed(0, 103, &[100, 103], false)), Ok((vec![100, 103], vec![-1, -1], -1)));
        assert_eq!(records(packed(1, 103, &[0, 1], true)).unwrap().2, NOW_MS + 103, "the broker's time");
    }

    #[test]
    fn invalid_wrapper_messages_are_rejected() {
        for stored in [
            packed(1, 1, &[0, 1, 2], false),
            packed(0, 103, &[100, 104], false),
            packed(1, 9, &[1, 0], false),
            packed(1, 9, &[], false),
            packed(1, i64::MAX - 1, &[0, i64::MAX - 1], false),
            set(&[message(1, 0, Codec::Gzip, b"no gzip")]),
            set(&[message(1, 0, Codec::Zstd, b"")]),
        ] {
            assert!(records(stored).is_err());
        }
    }

    proptest! {
        /// Any segment content converts to a batch with valid offsets, or gives an error.
        #[test]
        fn arbitrary_messages_convert_to_a_valid_batch_or_are_rejected(
            format in 0..2_i8,
            offset in any::<i64>(),
            codec in 0..4_usize,
            inside in prop::collection::vec((any::<i64>(), prop::collection::vec(any::<u8>(), 0..9)), 0..5),
            cut in 0..40_usize,
        ) {
            let codec = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4][codec];
            let mut inner = set(
                &inside.iter().map(|(at, value)| message(format, *at, Codec::None, value)).collect::<Vec<_>>(),
            );
            inner.truncate(inner.len().saturating_sub(cut / 20 * cut));
            let made = run(async move |io| {
                let packed = compress(&io, codec, &inner).await.unwrap();
                let stored = set(&[message(format, offset, codec, &packed)]);
                first_batch(&io, &stored).await.map(|(batch, _)| batch.into_owned())
            });
            if let Ok(batch) = made {
                let view = BatchView::parse(&batch).unwrap();
                prop_assert!(view.check_range().is_ok() && view.crc_ok());
                prop_assert_eq!(view.last_offset(), offset);
            }
        }
    }

    /// The checksum that librdkafka and the Java client of 0.8 and 0.9 write: over magic number and descriptor.
    #[test]
    fn the_broken_lz4_header_checksum_of_format_0_is_corrected() {
        let right = [0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82];
        let mut wrong = right;
        wrong[6] = (XxHash32::oneshot(0, &right[..6]) >> 8) as u8;
        assert_ne!(wrong, right);
        assert_eq!(with_right_lz4_header(&wrong), right);
    }
}
