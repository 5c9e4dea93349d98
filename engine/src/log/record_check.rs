//! Validates each record of a produced batch, with the order and the messages of Kafka's `LogValidator`. It
//! does no I/O.

use thalweg_protocol::batch::NO_TIMESTAMP;

use super::{AppendOptions, LogOptions, TimestampType};
use crate::bounds::REFUSED_RECORDS_MAX;
use crate::error::{ProduceError, RecordError, Rejection};
use crate::id::TopicPartition;

/// How far a record's timestamp may lie from the broker's clock, both ends included (KIP-937).
#[derive(Clone, Copy)]
pub(super) struct TimestampLimits {
    before_ms: i64,
    after_ms: i64,
}

impl TimestampLimits {
    /// None if the topic accepts every timestamp.
    pub(super) fn of(options: &LogOptions, append_options: &AppendOptions) -> Option<TimestampLimits> {
        let or_difference = |ms| if ms == i64::MAX { options.timestamp_difference_max_ms } else { ms };
        let before_ms = or_difference(append_options.timestamp_before_max_ms);
        let after_ms = or_difference(append_options.timestamp_after_max_ms);
        let applies =
            options.timestamp_type == TimestampType::CreateTime && before_ms.min(after_ms) != i64::MAX;
        applies.then_some(TimestampLimits { before_ms, after_ms })
    }

    /// Whether every timestamp up to `max_timestamp_ms` is within the limits.
    pub(super) fn allow_all_up_to(self, max_timestamp_ms: i64, now_ms: i64) -> bool {
        self.before_ms == i64::MAX && max_timestamp_ms <= now_ms.saturating_add(self.after_ms)
    }
}

/// Collects the invalid records of one batch.
pub(super) struct RecordCheck<'a> {
    partition: &'a TopicPartition,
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
    pub(super) fn new(
        partition: &'a TopicPartition,
        needs_keys: bool,
        limits: Option<TimestampLimits>,
        now_ms: i64,
    ) -> RecordCheck<'a> {
        let (keyless, untimely, errors) = Default::default();
        RecordCheck { partition, needs_keys, limits, now_ms, keyless, untimely, exceeded_ms: None, errors }
    }

    /// Checks one record. It gets at most one error, and a missing key takes precedence. `offset` is the one
    /// that the producer sent.
    pub(super) fn record(&mut self, index: i32, offset: i64, timestamp_ms: i64, has_key: bool) {
        if self.needs_keys && !has_key {
            self.refuse_key(index);
        } else if let Some(limits) = self.limits.filter(|_| timestamp_ms != NO_TIMESTAMP) {
            self.check_timestamp(index, offset, timestamp_ms, limits);
        }
    }

    fn refuse_key(&mut self, index: i32) {
        if self.keyless.len() < REFUSED_RECORDS_MAX {
            self.keyless.push(index);
            self.errors.push(RecordError { index, message: self.without_key(Vec::new()).to_string() });
        }
    }

    fn check_timestamp(&mut self, index: i32, offset: i64, timestamp_ms: i64, limits: TimestampLimits) {
        let (earliest, latest) =
            (self.now_ms.saturating_sub(limits.before_ms), self.now_ms.saturating_add(limits.after_ms));
        if (earliest..=latest).contains(&timestamp_ms) || self.untimely.len() == REFUSED_RECORDS_MAX {
            return;
        }
        self.untimely.push(index);
        self.exceeded_ms.get_or_insert(if timestamp_ms < earliest {
            limits.before_ms
        } else {
            limits.after_ms
        });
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
    pub(super) fn finish(mut self) -> Result<(), ProduceError> {
        let rejection = match self.exceeded_ms {
            Some(difference_max_ms) => {
                Rejection::Untimely { now_ms: self.now_ms, difference_max_ms, records: self.untimely }
            }
            None if self.keyless.is_empty() => return Ok(()),
            None => self.without_key(self.keyless.clone()),
        };
        self.errors.truncate(REFUSED_RECORDS_MAX);
        Err(ProduceError { error: rejection.into(), records: self.errors })
    }
}
