//! Conversion from and to message formats v0 and v1, for clients before Kafka 0.11. Produced records are up-converted
//! before the append, and fetched records are down-converted. Data that an older Kafka stored in a format that the
//! client can read is sent unchanged.
//!
//! ```text
//! Produce 0 to 2: message set -> one batch, compressed with the codec of the set
//! Fetch 0 to 3:   batches -> uncompressed messages without headers, up to the client's size limit
//! ```
//! Conversion decompresses the records, so only a few run at a time. Produce requests are converted one after the
//! other, each as a whole, so pipelined requests are appended in order.

use bytes::Bytes;
use thalweg_engine_core::log::{
    compress_batch, decompress, decompress_message_set, first_batch, is_legacy_format,
};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{OwnedPermit, Semaphore};
use thalweg_engine_core::record::convert::{BatchWriter, SetWriter, next_message};
use thalweg_engine_core::record::sliced::{Pace, SlicedBuffer};
use thalweg_protocol::batch::{BatchView, Codec, NO_TIMESTAMP, Records, TimestampType};
use thalweg_protocol::message_set::{Message, MessageError, Messages};
use thalweg_protocol::wire::WireError;

use crate::bounds::CONVERSIONS_DOWN_MAX;

/// Limits the concurrent conversions of one shard.
pub(crate) struct Conversions {
    up: Semaphore,
    down: Semaphore,
}

impl Default for Conversions {
    fn default() -> Conversions {
        Conversions { up: Semaphore::new(1), down: Semaphore::new(CONVERSIONS_DOWN_MAX) }
    }
}

/// Why a produced message set is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConversionError {
    /// The message set was corrupted in transit.
    #[error("{0}")]
    Corrupt(MessageError),
    #[error("compression codec {id} is not supported in message formats v0 and v1")]
    Codec { id: i8 },
    #[error("{0}")]
    Invalid(String),
}

impl From<MessageError> for ConversionError {
    fn from(error: MessageError) -> ConversionError {
        match error {
            MessageError::Crc { .. } | MessageError::Wire(WireError::Truncated { .. }) => {
                ConversionError::Corrupt(error)
            }
            _ => ConversionError::Invalid(error.to_string()),
        }
    }
}

fn invalid(what: impl Into<String>) -> ConversionError {
    ConversionError::Invalid(what.into())
}

impl Conversions {
    /// Converts each message set to one batch; a v2 batch stays as it is. The caller must append the batches
    /// before it awaits anything else.
    pub(crate) async fn up(&self, io: &Io, produced: Vec<Bytes>) -> Vec<Result<Bytes, ConversionError>> {
        let _permit = self.up.acquire(1).await;
        let mut batches = Vec::with_capacity(produced.len());
        for records in produced {
            batches.push(if is_legacy_format(&records) {
                Self::batch_of_set(io, &records).await
            } else {
                Ok(records)
            });
        }
        batches
    }

    async fn batch_of_set(io: &Io, set: &[u8]) -> Result<Bytes, ConversionError> {
        let mut messages = Messages::new(set);
        let first = next_message(&mut messages, &mut Pace::new(Some(io))).await;
        let first = first.ok_or_else(|| invalid("the message set is empty"))??;
        let codec = match first.codec {
            Some(Codec::None) => return Ok(batch_of(io, Messages::new(set)).await?.into()),
            Some(codec @ (Codec::Gzip | Codec::Snappy | Codec::Lz4)) => codec,
            _ => return Err(ConversionError::Codec { id: first.codec.map_or(-1, |codec| codec as i8) }),
        };
        if messages.position() < set.len() {
            return Err(invalid("a compressed message must be the only message in its message set"));
        }
        let inner = decompress_message_set(io, codec, &first).await.map_err(invalid)?;
        let batch = batch_of(io, Messages::new(&inner)).await?;
        Ok(compress_batch(io, &batch, codec).await.map_err(invalid)?.into())
    }

    /// A permit for [`down`]. Each conversion may decompress to `DECOMPRESSED_BYTES_MAX`, so the caller keeps the permit
    /// until the result is charged to the memory budget.
    pub(crate) async fn down_conversion_permit(&self) -> OwnedPermit {
        self.down.acquire(1).await
    }
}

/// Converts the records of whole batches, from `first_offset` on, to a message set: at least one message, and
/// as many as begin within `bytes_max`. Transaction markers do not exist in the old formats and are omitted.
///
/// # Errors
/// A description of the problem if the batches are corrupt.
pub(crate) async fn down(
    io: &Io,
    batches: &[Bytes],
    format: i8,
    first_offset: i64,
    bytes_max: usize,
) -> Result<Vec<u8>, String> {
    let mut joined = SlicedBuffer::with_capacity(Some(io), batches.iter().map(Bytes::len).sum());
    for batch in batches {
        joined.extend(&[batch]).await;
    }
    let (mut rest, mut set) = (&joined[..], SetWriter::new(io));
    while !rest.is_empty() && set.total_bytes() < bytes_max.max(1) {
        if let Some(message) = message_within(rest, format) {
            set.push_encoded(message).await;
            rest = &rest[message.len()..];
            continue;
        }
        let (batch, stored_bytes) = first_batch(io, rest).await?;
        let view = BatchView::parse(&batch).map_err(|error| error.to_string())?;
        rest = &rest[stored_bytes..];
        if !view.is_control() && view.last_offset() >= first_offset {
            append_messages(io, &view, format, first_offset, bytes_max, &mut set).await?;
        }
    }
    Ok(set.finish())
}

/// The first message of the stored `records`, if its format is at most `format`.
fn message_within(records: &[u8], format: i8) -> Option<&[u8]> {
    let mut messages = Messages::new(records);
    let message = messages.next().filter(|_| is_legacy_format(records))?.ok()?;
    (message.format <= format).then(|| &records[..messages.position()])
}

async fn batch_of(io: &Io, mut messages: Messages<'_>) -> Result<Vec<u8>, ConversionError> {
    let mut batch = BatchWriter::new(Some(io), 0).await;
    while let Some(message) = next_message(&mut messages, batch.pace()).await {
        let message = message?;
        if message.codec != Some(Codec::None) {
            return Err(invalid(
                "a compressed message is nested in another or mixed with uncompressed messages",
            ));
        }
        batch.push(batch.count(), message.timestamp, &message).await;
    }
    if batch.count() == 0 { Err(invalid("the message set is empty")) } else { Ok(batch.finish(None).await) }
}

async fn append_messages(
    io: &Io,
    view: &BatchView<'_>,
    format: i8,
    first_offset: i64,
    bytes_max: usize,
    set: &mut SetWriter<'_>,
) -> Result<(), String> {
    let unpacked = match view.codec() {
        Some(Codec::None) => None,
        Some(codec) => Some(decompress(io, codec, view.body()).await?),
        None => return Err("unknown compression codec".to_owned()),
    };
    let timestamp_type = view.timestamp_type();
    let body = unpacked.as_deref().unwrap_or(view.body());
    let (mut records, mut position) = (Records::without_headers(body, view.count()), 0);
    while let Some(record) = records.next() {
        let record = record.map_err(|error| error.to_string())?;
        let offset = view.base_offset() + i64::from(record.offset_delta);
        set.pace().spend(records.position() - position).await;
        position = records.position();
        if offset < first_offset {
            continue;
        }
        let timestamp = match (format, timestamp_type) {
            (0, _) => NO_TIMESTAMP,
            (_, TimestampType::LogAppendTime) => view.max_timestamp(),
            (_, TimestampType::CreateTime) => view.base_timestamp().saturating_add(record.timestamp_delta),
        };
        let (key, value) = (record.key, record.value);
        set.push(&Message {
            offset,
            format,
            codec: Some(Codec::None),
            timestamp_type,
            timestamp,
            key,
            value,
        })
        .await;
        if set.total_bytes() >= bytes_max {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
    use thalweg_protocol::batch::BatchBuilder;
    use thalweg_protocol::message_set::push_message;

    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn run<T: 'static>(work: impl AsyncFnOnce(Io) -> T + 'static) -> T {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        runner.run(0, Duration::from_secs(60), async move { work(io).await }).unwrap()
    }

    fn up(set: Vec<u8>) -> Result<Bytes, ConversionError> {
        run(async move |io| Conversions::default().up(&io, vec![set.into()]).await.remove(0))
    }

    fn down(batches: Vec<Bytes>, format: i8, first_offset: i64, bytes_max: usize) -> Vec<u8> {
        run(async move |io| super::down(&io, &batches, format, first_offset, bytes_max).await).unwrap()
    }

    fn message(format: i8, offset: i64, codec: Codec, value: &[u8]) -> Message<'_> {
        Message {
            offset,
            format,
            codec: Some(codec),
            timestamp_type: TimestampType::CreateTime,
            timestamp: if format == 1 { NOW_MS + offset } else { NO_TIMESTAMP },
            key: Some(b"key"),
            value: Some(value),
        }
    }

    fn set(messages: &[Message<'_>]) -> Vec<u8> {
        let mut set = Vec::new();
        messages.iter().for_each(|message| push_message(&mut set, message));
        set
    }

    fn batch(codec: Codec) -> Bytes {
        let mut batch = BatchBuilder::new().base_offset(10);
        (0..5).for_each(|n| batch.push(NOW_MS + n, Some(b"key"), Some(&[n as u8; 100]), &[]));
        let batch = batch.build();
        run(async move |io| compress_batch(&io, &batch, codec).await).unwrap().into()
    }

    #[test]
    fn up_conversion_and_down_conversion_round_trip() {
        for format in [0, 1] {
            let plain = set(&[0, 1, 2].map(|offset| message(format, offset, Codec::None, b"value")));
            for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4] {
                let sent = if codec == Codec::None {
                    plain.clone()
                } else {
                    let inner = plain.clone();
                    let packed = run(async move |io| {
                        // A batch's body is compressed in the same way as a message set, so the batch
                        // compressor can be reused.
                        let mut shell = BatchBuilder::new().record(0, None, None).build();
                        shell.truncate(thalweg_protocol::batch::HEADER_BYTES);
                        shell.extend_from_slice(&inner);
                        let length = i32::try_from(shell.len() - 12).unwrap();
                        shell[8..12].copy_from_slice(&length.to_be_bytes());
                        compress_batch(&io, &shell, codec).await.unwrap().split_off(61)
                    });
                    set(&[message(format, 0, codec, &packed)])
                };
                let stored = up(sent).unwrap();
                let view = BatchView::parse(&stored).unwrap();
                assert!(view.crc_ok() && view.codec() == Some(codec) && view.count() == 3);
                assert_eq!(view.max_timestamp(), if format == 1 { NOW_MS + 2 } else { NO_TIMESTAMP });
                assert_eq!(down(vec![stored], format, 0, 1 << 20), plain, "format {format}, {codec:?}");
            }
        }
    }

    /// As in Kafka, only messages that the client cannot read are converted. That holds for compressed sets too.
    #[test]
    fn stored_messages_are_sent_unchanged_to_a_client_that_supports_their_format() {
        let stored =
            Bytes::from(set(&[0, 1].map(|format| message(format, 7 + i64::from(format), Codec::None, b"v"))));
        assert_eq!(down(vec![stored.clone()], 1, 0, 1 << 20), stored);
        let oldest = set(&[7, 8].map(|offset| message(0, offset, Codec::None, b"v")));
        assert_eq!(down(vec![stored], 0, 0, 1 << 20), oldest);
    }

    #[test]
    fn down_conversion_starts_at_the_fetch_offset_and_respects_the_size_limit() {
        for codec in [Codec::None, Codec::Zstd] {
            let offsets = |first_offset, bytes_max| {
                let set = down(vec![batch(codec)], 1, first_offset, bytes_max);
                Messages::new(&set).map(|message| message.unwrap().offset).collect::<Vec<_>>()
            };
            assert_eq!(offsets(12, 1 << 20), [12, 13, 14]);
            assert_eq!(offsets(10, 0), [10], "one at least");
            assert_eq!(offsets(10, 200), [10, 11]);
        }
    }

    #[test]
    fn an_invalid_message_set_is_rejected() {
        let mut damaged = set(&[message(1, 0, Codec::None, b"value")]);
        *damaged.last_mut().unwrap() ^= 1;
        assert!(matches!(up(damaged), Err(ConversionError::Corrupt(_))));
        assert_eq!(up(set(&[message(1, 0, Codec::Zstd, b"")])), Err(ConversionError::Codec { id: 4 }));
        let nested = set(&[message(1, 0, Codec::None, b"v"), message(1, 1, Codec::Gzip, b"v")]);
        assert_eq!(up(Vec::new()), Ok(Bytes::new()), "what it is not is for others to say");
        for set in [nested, set(&[message(1, 0, Codec::Gzip, b"no gzip")])] {
            assert!(matches!(up(set), Err(ConversionError::Invalid(_))));
        }
    }
}
