//! Validates the records of a produced batch as Kafka's `LogValidator` does, and returns the batch to store.
//!
//! | finding | result |
//! |---|---|
//! | a stream that cannot be decompressed, a malformed record, a wrong count | refused |
//! | a record against the topic's settings (`record_check`) | refused |
//! | offset deltas other than 0, 1, 2 and so on | refused in a compressed batch that keeps its codec; otherwise renumbered |
//! | a wrong maximum timestamp in the header | corrected |
//! | an irregular stream (`decoder`), or another codec than `compression.type` | compressed again |
//!
//! Kafka stores an irregular stream and the offset deltas of an uncompressed batch as they are, and consumers then stop or
//! skip records. What a follower replicates does not pass through here.

use bytes::Bytes;
use thalweg_engine_format::bounds::DECOMPRESSED_BYTES_MAX;
use thalweg_engine_format::options::{AppendOptions, LogOptions, TimestampType, Validation};
use thalweg_engine_format::record::compress::compress_at;
use thalweg_engine_format::record::decoder::{DecodeError, Decoder};
use thalweg_engine_format::record::record_check::{Findings, RecordCheck, TimestampLimits};
use thalweg_engine_format::record::reseal::new_header;
use thalweg_engine_format::record::sliced::SlicedBuffer;
use thalweg_engine_io::error::{ProduceError, Rejection};
use thalweg_engine_io::reactor::Boxed;
use thalweg_protocol::batch::{BatchView, Codec, RecordError, RecordScanner, renumber_record_start};

use crate::bounds::{DECODE_HEADER_WORK, DECODE_RECORD_WORK, SMALL_BODY_BYTES_MAX};
use crate::log::Log;

/// A produced batch with the settings that apply to it.
struct Intake<'a> {
    log: &'a Log,
    options: &'a LogOptions,
    append_options: &'a AppendOptions,
    view: BatchView<'a>,
    codec: Codec,
}

/// Why a scan has ended early.
enum ScanError {
    /// The decompressed records exceed the scan's limit.
    TooLarge(DecodeError),
    Refused(ProduceError),
}

/// Whether the batch can be stored as it is. This is the path of a valid uncompressed batch: it neither waits nor allocates.
/// After `false`, [`validate_and_convert`] decides.
pub(super) fn accepts_at_once(log: &Log, batch: &[u8], append_options: &AppendOptions) -> bool {
    let state = log.state.borrow();
    let intake = Intake::new(log, state.options(), append_options, batch);
    !intake.must_decode() || intake.is_valid_and_plain()
}

/// Validates the records and returns the batch to store. It yields regularly.
///
/// # Errors
/// If a record is malformed or violates the topic's settings.
pub(super) fn validate_and_convert<'a>(
    log: &'a Log,
    batch: Bytes,
    append_options: &'a AppendOptions,
) -> Boxed<'a, Result<Bytes, ProduceError>> {
    Box::pin(async move {
        let options = log.options();
        let intake = Intake::new(log, &options, append_options, &batch);
        let Intake { view, codec, .. } = intake;
        if intake.recompression().is_none() {
            let (findings, is_irregular) = intake.scan_in_turn().await?;
            if let Some(misnumbered) = findings.misnumbered.filter(|_| codec != Codec::None) {
                return Err(unreadable(misnumbered));
            }
            if findings.misnumbered.is_none() && !is_irregular {
                return Ok(match intake.corrected_max_timestamp(&findings) {
                    Some(max_timestamp) => new_header(&view, codec, max_timestamp).seal(view.body()).into(),
                    None => batch.clone(),
                });
            }
        }
        let stored = Bytes::from(intake.rewrite().await?);
        log.state().check_size(&stored)?;
        Ok(stored)
    })
}

impl<'a> Intake<'a> {
    fn new(
        log: &'a Log,
        options: &'a LogOptions,
        append_options: &'a AppendOptions,
        batch: &'a [u8],
    ) -> Intake<'a> {
        let Ok(view) = BatchView::parse(batch) else { panic!("append of bytes that were not validated") };
        Intake { log, options, append_options, view, codec: view.codec().unwrap_or(Codec::None) }
    }

    fn must_decode(&self) -> bool {
        match self.append_options.validation {
            Validation::Always => true,
            Validation::Uncompressed if self.codec == Codec::None => true,
            Validation::Uncompressed | Validation::AsNeeded => self.settings_need_records(),
        }
    }

    fn settings_need_records(&self) -> bool {
        let Intake { options, append_options, view, .. } = self;
        // Sarama before 1.45.1 does not set it.
        let lacks_max_timestamp = options.timestamp_type == TimestampType::CreateTime
            && view.max_timestamp() < view.base_timestamp();
        let header_is_enough = |limits: TimestampLimits| {
            append_options.trusts_max_timestamp
                && limits.allow_all_up_to(view.max_timestamp(), self.log.io.wall_clock_ms())
        };
        options.compact
            || lacks_max_timestamp
            || self.recompression().is_some()
            || self.record_bytes_max().is_some()
            || !TimestampLimits::of(options, append_options).is_none_or(header_is_enough)
    }

    /// The codec to compress the batch with. None keeps its own compression, whatever its level, as Kafka does.
    fn recompression(&self) -> Option<Codec> {
        let AppendOptions { is_converted, levels, .. } = *self.append_options;
        let lacks_level = is_converted && !levels.is_default_for(self.codec);
        self.options.compression.filter(|target| *target != self.codec || lacks_level)
    }

    fn record_bytes_max(&self) -> Option<u32> {
        self.append_options.decompressed_record_bytes_max.filter(|_| self.codec != Codec::None)
    }

    fn record_check(&self) -> RecordCheck<'a> {
        let limits = TimestampLimits::of(self.options, self.append_options);
        let now_ms = limits.map_or(0, |_| self.log.io.wall_clock_ms());
        RecordCheck::new(&self.log.name, &self.view, self.options.compact, limits, now_ms)
    }

    /// None if the header is right, or will get the time of the append.
    fn corrected_max_timestamp(&self, findings: &Findings) -> Option<i64> {
        let is_stamped = self.options.timestamp_type == TimestampType::LogAppendTime;
        Some(findings.max_timestamp).filter(|max| !is_stamped && *max != self.view.max_timestamp())
    }

    /// Whether the batch is uncompressed, needs no change, and its scan fits into this turn.
    fn is_valid_and_plain(&self) -> bool {
        let (body, count) = (self.view.body(), self.view.count());
        // Keys and values are skipped, so most bytes cost nothing. Headers are counted afterwards, so the size must limit them.
        let work = count.unsigned_abs() as usize * DECODE_RECORD_WORK + body.len() / 64;
        if self.codec != Codec::None
            || self.recompression().is_some()
            || body.len() > SMALL_BODY_BYTES_MAX
            || !self.log.volume().decode_gate.try_spend(work)
        {
            return false;
        }
        let (mut scanner, mut check) = (RecordScanner::new(count), self.record_check());
        let mut headers = 0;
        let scanned = scanner.feed(body, |record| {
            headers += record.headers;
            check.record(record);
        });
        if headers > 0 || scanned.is_err() {
            // A malformed record may have had a header in every two bytes.
            let headers = if scanned.is_ok() { headers } else { body.len() / 2 };
            self.log.volume().decode_gate.add(headers * DECODE_HEADER_WORK);
        }
        scanned.is_ok()
            && scanner.finish().is_ok()
            && check
                .finish()
                .is_ok_and(|it| it.misnumbered.is_none() && self.corrected_max_timestamp(&it).is_none())
    }

    /// Scans the batch as a small one, and from its start as a large one if it turns out to be that.
    async fn scan_in_turn(&self) -> Result<(Findings, bool), ProduceError> {
        let volume = self.log.volume();
        let (bytes, is_plain) = (self.view.body().len(), self.codec == Codec::None);
        if is_plain && bytes > SMALL_BODY_BYTES_MAX {
            // It needs no memory, and a request has few of this size.
            return Ok(self.scan(DECOMPRESSED_BYTES_MAX, None).await?);
        }
        if is_plain || bytes <= SMALL_BODY_BYTES_MAX / 4 {
            let _permit = volume.decode_gate.small.acquire(1).await;
            match self.scan(SMALL_BODY_BYTES_MAX, None).await {
                Err(ScanError::TooLarge(_)) => {}
                scanned => return Ok(scanned?),
            }
        }
        let _permit = volume.decompressions.acquire(1).await;
        Ok(self.scan(DECOMPRESSED_BYTES_MAX, None).await?)
    }

    /// Checks every record, and appends the decompressed body to `kept`. Also returns whether the stream is irregular.
    async fn scan(
        &self,
        bytes_max: usize,
        mut kept: Option<&mut SlicedBuffer<'_>>,
    ) -> Result<(Findings, bool), ScanError> {
        let mut decoder = Decoder::new(self.codec, self.view.body(), bytes_max)?;
        let (mut scanner, mut check) = (RecordScanner::new(self.view.count()), self.record_check());
        while let Some(piece) = decoder.step()? {
            let mut largest = 0;
            scanner.feed(piece.bytes, |record| {
                largest = record.bytes.max(largest);
                check.record(record);
            })?;
            self.check_record_size(largest.max(scanner.unfinished_bytes()))?;
            if let Some(kept) = &mut kept {
                kept.extend(&[piece.bytes]).await;
            }
            let work = piece.work;
            self.log.volume().decode_gate.spend(&self.log.io, work).await;
        }
        scanner.finish()?;
        Ok((check.finish().map_err(ScanError::Refused)?, decoder.is_irregular()))
    }

    /// Refuses a record by its declared size, before the rest of it is decompressed.
    fn check_record_size(&self, bytes: usize) -> Result<(), ScanError> {
        let bytes_max = self.record_bytes_max().map_or(usize::MAX, |bytes| bytes as usize);
        if bytes > bytes_max {
            let what = format!(
                "Invalid record size: {bytes} exceeds the configured maximum record size of {bytes_max}."
            );
            return Err(ScanError::Refused(unreadable(what)));
        }
        if bytes > DECOMPRESSED_BYTES_MAX {
            return Err(ScanError::Refused(unreadable(DecodeError::TooLarge {
                bytes_max: DECOMPRESSED_BYTES_MAX,
            })));
        }
        Ok(())
    }

    /// Builds the batch from its records, with consecutive offset deltas and a stream of the broker's own.
    async fn rewrite(&self) -> Result<Vec<u8>, ProduceError> {
        let _permit = self.log.volume().decompressions.acquire(1).await;
        let mut body = SlicedBuffer::new(Some(&self.log.io));
        let (findings, _) = self.scan(DECOMPRESSED_BYTES_MAX, Some(&mut body)).await?;
        if findings.misnumbered.is_some() {
            body = self.renumber(&body).await?;
        }
        let target = self.recompression().unwrap_or(self.codec);
        let packed =
            compress_at(&self.log.io, target, self.append_options.levels, &body).await.map_err(unreadable)?;
        let max_timestamp = self.corrected_max_timestamp(&findings).unwrap_or(self.view.max_timestamp());
        Ok(new_header(&self.view, target, max_timestamp).seal_in_slices(&self.log.io, &packed).await)
    }

    async fn renumber(&self, mut body: &[u8]) -> Result<SlicedBuffer<'_>, ProduceError> {
        let (mut renumbered, mut start) =
            (SlicedBuffer::with_capacity(Some(&self.log.io), body.len()), Vec::new());
        for offset_delta in 0..self.view.count() {
            start.clear();
            let (unchanged, bytes) =
                renumber_record_start(body, offset_delta, &mut start).map_err(unreadable)?;
            renumbered.extend(&[&start, unchanged]).await;
            body = &body[bytes..];
            self.log.volume().decode_gate.spend(&self.log.io, DECODE_RECORD_WORK + bytes).await;
        }
        // Every batch in a log must be within the limit of those who decompress it later.
        if renumbered.len() > DECOMPRESSED_BYTES_MAX {
            return Err(unreadable(DecodeError::TooLarge { bytes_max: DECOMPRESSED_BYTES_MAX }));
        }
        Ok(renumbered)
    }
}

fn unreadable(what: impl ToString) -> ProduceError {
    Rejection::Unreadable { what: what.to_string() }.into()
}

impl From<DecodeError> for ScanError {
    fn from(error: DecodeError) -> ScanError {
        match error {
            DecodeError::TooLarge { .. } => ScanError::TooLarge(error),
            DecodeError::Invalid { .. } => ScanError::Refused(unreadable(error)),
        }
    }
}

impl From<RecordError> for ScanError {
    fn from(error: RecordError) -> ScanError {
        ScanError::Refused(unreadable(error))
    }
}

impl From<ScanError> for ProduceError {
    fn from(error: ScanError) -> ProduceError {
        match error {
            ScanError::TooLarge(error) => unreadable(error),
            ScanError::Refused(error) => error,
        }
    }
}
