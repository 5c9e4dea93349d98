//! Validates each record of a produced batch, with the order and the messages of Kafka's `LogValidator`. It
//! does no I/O.

use thalweg_engine_io::error::{ProduceError, RecordError, Rejection};
use thalweg_engine_io::id::TopicPartition;
use thalweg_protocol::batch::{BatchView, NO_TIMESTAMP, RecordOutline};

use crate::bounds::REFUSED_RECORDS_MAX;
use crate::options::{AppendOptions, LogOptions, TimestampType};

/// How far a record's timestamp may lie from the broker's clock, both ends included (KIP-937).
#[derive(Clone, Copy)]
pub struct TimestampLimits {
    before_ms: i64,
    after_ms: i64,
}

impl TimestampLimits {
    /// None if the topic accepts every timestamp.
    pub fn of(options: &LogOptions, append_options: &AppendOptions) -> Option<TimestampLimits> {
        let or_difference = |ms| if ms == i64::MAX { options.timestamp_difference_max_ms } else { ms };
        let before_ms = or_difference(append_options.timestamp_before_max_ms);
        let after_ms = or_difference(append_options.timestamp_after_max_ms);
        let applies =
            options.timestamp_type == TimestampType::CreateTime && before_ms.min(after_ms) != i64::MAX;
        applies.then_some(TimestampLimits { before_ms, after_ms })
    }

    fn range(self, now_ms: i64) -> std::ops::RangeInclusive<i64> {
        now_ms.saturating_sub(self.before_ms)..=now_ms.saturating_add(self.after_ms)
    }

    /// Whether every timestamp up to `max_timestamp_ms` is within the limits.
    pub fn allow_all_up_to(self, max_timestamp_ms: i64, now_ms: i64) -> bool {
        self.before_ms == i64::MAX && max_timestamp_ms <= now_ms.saturating_add(self.after_ms)
    }
}

/// What may have to be corrected in a batch whose records are valid.
#[derive(Clone, Copy)]
pub struct Findings {
    /// The greatest timestamp of the records.
    pub max_timestamp: i64,
    /// The first record whose offset delta is not its index.
    pub misnumbered: Option<Misnumbered>,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "record {index} of the batch has the offset delta {offset_delta}; the deltas must be 0, 1, 2 and so on"
)]
pub struct Misnumbered {
    index: i32,
    offset_delta: i32,
}

/// Collects the invalid records of one batch.
pub struct RecordCheck<'a> {
    partition: &'a TopicPartition,
    base_offset: i64,
    base_timestamp: i64,
    findings: Findings,
    needs_keys: bool,
    limits: Option<TimestampLimits>,
    now_ms: i64,
    keyless: Vec<i32>,
    untimely: Vec<i32>,
    /// The limit that the first of `untimely` exceeds.
    exceeded_ms: Option<i64>,
    errors: Vec<RecordError>,
}

impl<'a> RecordCheck<'a> {
    pub fn new(
        partition: &'a TopicPartition,
        batch: &BatchView<'_>,
        needs_keys: bool,
        limits: Option<TimestampLimits>,
        now_ms: i64,
    ) -> RecordCheck<'a> {
        RecordCheck {
            partition,
            base_offset: batch.base_offset(),
            base_timestamp: batch.base_timestamp(),
            findings: Findings { max_timestamp: NO_TIMESTAMP, misnumbered: None },
            needs_keys,
            limits,
            now_ms,
            keyless: Vec::new(),
            untimely: Vec::new(),
            exceeded_ms: None,
            errors: Vec::new(),
        }
    }

    /// Checks one record. It gets at most one error, and a missing key takes precedence.
    #[inline]
    pub fn record(&mut self, record: RecordOutline) {
        let RecordOutline { index, offset_delta, .. } = record;
        // The sums wrap, as they do in a consumer.
        let timestamp_ms = self.base_timestamp.wrapping_add(record.timestamp_delta);
        self.findings.max_timestamp = self.findings.max_timestamp.max(timestamp_ms);
        if offset_delta != index {
            self.findings.misnumbered.get_or_insert(Misnumbered { index, offset_delta });
        }
        if self.needs_keys && !record.has_key {
            self.refuse_key(index);
        } else if let Some(limits) = self.limits
            && timestamp_ms != NO_TIMESTAMP
            && !limits.range(self.now_ms).contains(&timestamp_ms)
        {
            let offset = self.base_offset.wrapping_add(offset_delta.into());
            self.refuse_timestamp(index, offset, timestamp_ms, limits);
        }
    }

    #[cold]
    fn refuse_key(&mut self, index: i32) {
        if self.keyless.len() < REFUSED_RECORDS_MAX {
            self.keyless.push(index);
            self.errors.push(RecordError { index, message: self.without_key(Vec::new()).to_string() });
        }
    }

    /// `offset` is the one that the producer sent.
    #[cold]
    fn refuse_timestamp(&mut self, index: i32, offset: i64, timestamp_ms: i64, limits: TimestampLimits) {
        let (earliest, latest) = limits.range(self.now_ms).into_inner();
        if self.untimely.len() == REFUSED_RECORDS_MAX {
            return;
        }
        self.untimely.push(index);
        let exceeded_ms = if timestamp_ms < earliest { limits.before_ms } else { limits.after_ms };
        self.exceeded_ms.get_or_insert(exceeded_ms);
        let message = format!(
            "Timestamp {timestamp_ms} of message with offset {offset} is out of range. The timestamp should be within \
             [{earliest}, {latest}]"
        );
        self.errors.push(RecordError { index, message });
    }

    fn without_key(&self, records: Vec<i32>) -> Rejection {
        Rejection::WithoutKey { partition: self.partition.clone(), records }
    }

    /// # Errors
    /// If a record is invalid. An invalid timestamp in any record determines the error of the whole batch.
    pub fn finish(mut self) -> Result<Findings, ProduceError> {
        let rejection = match self.exceeded_ms {
            Some(difference_max_ms) => {
                Rejection::Untimely { now_ms: self.now_ms, difference_max_ms, records: self.untimely }
            }
            None if self.keyless.is_empty() => return Ok(self.findings),
            None => self.without_key(self.keyless.clone()),
        };
        self.errors.truncate(REFUSED_RECORDS_MAX);
        Err(ProduceError { error: rejection.into(), records: self.errors })
    }
}
