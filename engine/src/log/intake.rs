//! Validates and converts a produced batch as the topic's configuration requires: a key in every record
//! (`cleanup.policy` with `compact`), timestamps near the broker's clock (`message.timestamp.*.max.ms`),
//! another codec (`compression.type`), and a limit on the record size (`max.decompressed.message.bytes`).
//!
//! Records are decoded only for such topics, and if the producer did not set the maximum timestamp (Sarama
//! before 1.45.1), which retention and timestamp lookups need. Other batches are appended unchanged, and so
//! is everything that a follower replicates.

use bytes::Bytes;
use thalweg_protocol::batch::{BatchView, Codec, NO_TIMESTAMP, Records};

use super::compress::compress_at;
use super::decompress::decompress;
use super::record_check::{RecordCheck, TimestampLimits};
use super::reseal::with_new_body;
use super::{AppendOptions, Log, LogOptions, TimestampType};
use crate::bounds::{DECOMPRESS_SLICE_BYTES, LOOKUP_RECORDS_PER_TURN};
use crate::error::{ProduceError, Rejection};
use crate::reactor::Io;

/// Whether the batch's records may have to be decoded.
pub(super) fn is_needed(
    io: &Io,
    options: &LogOptions,
    append_options: &AppendOptions,
    batch: &Bytes,
) -> bool {
    options.compact
        || options.compression.is_some()
        || append_options.decompressed_record_bytes_max.is_some()
        || BatchView::parse(batch).is_ok_and(|view| {
            lacks_max_timestamp(options, &view) || record_limits(io, options, append_options, &view).is_some()
        })
}

/// The limits against which each record's timestamp has to be checked.
fn record_limits(
    io: &Io,
    options: &LogOptions,
    append_options: &AppendOptions,
    view: &BatchView<'_>,
) -> Option<TimestampLimits> {
    let limits = TimestampLimits::of(options, append_options)?;
    let is_trusted = append_options.trusts_max_timestamp && !lacks_max_timestamp(options, view);
    (!is_trusted || !limits.allow_all_up_to(view.max_timestamp(), io.wall_clock_ms())).then_some(limits)
}

fn lacks_max_timestamp(options: &LogOptions, view: &BatchView<'_>) -> bool {
    options.timestamp_type == TimestampType::CreateTime && view.max_timestamp() < view.base_timestamp()
}

/// The codec to compress a batch with. None keeps the batch's own compression, whatever its level, as Kafka does.
fn recompression(options: &LogOptions, append_options: &AppendOptions, codec: Codec) -> Option<Codec> {
    let lacks_level = append_options.is_converted && !append_options.levels.is_default_for(codec);
    options.compression.filter(|target| *target != codec || lacks_level)
}

fn unreadable(what: String) -> Rejection {
    Rejection::Unreadable { what }
}

/// Checks the size of a record, excluding its leading length varint, as Kafka does.
fn check_record_size(record: &[u8], bytes_max: u32) -> Result<(), Rejection> {
    let bytes = record.len().saturating_sub(record.iter().take_while(|byte| **byte >= 0x80).count() + 1);
    if bytes <= bytes_max as usize {
        return Ok(());
    }
    Err(unreadable(format!(
        "Invalid record size: {bytes} exceeds the configured maximum record size of {bytes_max}."
    )))
}

impl Log {
    /// Validates the records and returns the batch to store. It yields regularly, and the number of
    /// concurrent decompressions is bounded.
    ///
    /// # Errors
    /// If a record is malformed or violates the topic's settings.
    pub(super) async fn validate_and_convert(
        &self,
        batch: Bytes,
        append_options: &AppendOptions,
    ) -> Result<Bytes, ProduceError> {
        let options = self.options();
        let Ok(view) = BatchView::parse(&batch) else { panic!("append of bytes that were not validated") };
        let codec = view.codec().unwrap_or(Codec::None);
        let target = recompression(&options, append_options, codec);
        let limits = record_limits(&self.io, &options, append_options, &view);
        // Retention goes by the header's maximum, so the header must not carry a timestamp past the limits either.
        let corrects_max = limits.is_some() || lacks_max_timestamp(&options, &view);
        let bytes_max = append_options.decompressed_record_bytes_max.filter(|_| codec != Codec::None);
        if target.is_none() && !options.compact && !corrects_max && bytes_max.is_none() {
            return Ok(batch);
        }
        let _slot = self.volume().decompressions().acquire(1).await;
        let io = &self.io;
        let unpacked = match codec {
            Codec::None => None,
            codec => Some(decompress(io, codec, view.body()).await.map_err(unreadable)?),
        };
        let body = unpacked.as_deref().unwrap_or(view.body());
        let check = RecordCheck::new(&self.name, options.compact, limits, io.wall_clock_ms());
        let latest = self.check_records(&view, body, bytes_max, check).await?;
        let max_timestamp = if corrects_max { latest } else { view.max_timestamp() };
        let Some(target) = target else {
            let corrected = || Bytes::from(with_new_body(&view, codec, max_timestamp, view.body()));
            return Ok(if max_timestamp == view.max_timestamp() { batch } else { corrected() });
        };
        let packed = compress_at(io, target, append_options.levels, body).await.map_err(unreadable)?;
        let stored = Bytes::from(with_new_body(&view, target, max_timestamp, &packed));
        self.check_size(&stored)?;
        Ok(stored)
    }

    /// Checks that the records in `body` are complete, have at most `bytes_max` each, and pass `check`.
    /// Returns their greatest timestamp.
    async fn check_records(
        &self,
        view: &BatchView<'_>,
        body: &[u8],
        bytes_max: Option<u32>,
        mut check: RecordCheck<'_>,
    ) -> Result<i64, ProduceError> {
        let mut latest = NO_TIMESTAMP;
        let mut records = Records::new(body, view.count());
        let mut turned = 0;
        for index in 0.. {
            let start = records.position();
            let Some(record) = records.next() else { break };
            let record = record.map_err(|error| unreadable(error.to_string()))?;
            if let Some(bytes_max) = bytes_max {
                check_record_size(&body[start..records.position()], bytes_max)?;
            }
            // The sums wrap, as they do in a consumer.
            let timestamp_ms = view.base_timestamp().wrapping_add(record.timestamp_delta);
            let offset = view.base_offset().wrapping_add(record.offset_delta.into());
            latest = latest.max(timestamp_ms);
            check.record(index, offset, timestamp_ms, record.key.is_some());
            let slice = usize::try_from(DECOMPRESS_SLICE_BYTES).unwrap_or(usize::MAX);
            let is_long = records.position() - turned > slice;
            if is_long || index as usize % LOOKUP_RECORDS_PER_TURN == LOOKUP_RECORDS_PER_TURN - 1 {
                turned = records.position();
                self.io.yield_now().await;
            }
        }
        check.finish().map(|()| latest)
    }
}
