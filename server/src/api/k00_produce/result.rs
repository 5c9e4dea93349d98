//! The result of one partition of a Produce request, and Kafka's code and message for each failure.

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::bounds::REFUSED_RECORDS_MAX;
use thalweg_engine_core::error::{AppendError, ProduceError, RecordError, Rejection};
use thalweg_engine_core::log::{Appended, Log};

use crate::api::refusal_report;
use crate::conversion::ConversionError;
use crate::errors;

/// The error for a partition whose records are not appended.
#[derive(Debug)]
pub(super) struct Refusal {
    pub code: ResponseError,
    pub message: Option<String>,
    /// The invalid records of the batch.
    pub records: Option<Vec<RecordError>>,
    /// The log start offset, if the log rejected the batch. A producer uses it to distinguish lost records from deleted
    /// ones.
    pub log_start: Option<i64>,
}

impl From<ResponseError> for Refusal {
    fn from(code: ResponseError) -> Refusal {
        Refusal { code, message: None, records: None, log_start: None }
    }
}

impl Refusal {
    /// Kafka 4 quotes the first records without a key in the partition's message, and their errors have no full stop. For a batch
    /// that is too large, its clients print the standard text of the code.
    pub(super) fn reword_for_kafka4(&mut self) {
        self.message.take_if(|_| self.code == ResponseError::MessageTooLarge);
        let (Some(RECORDS_REJECTED), Some(records)) = (self.message.as_deref(), &mut self.records) else {
            return;
        };
        for record in records.iter_mut().filter(|record| record.message.ends_with('.')) {
            record.message.pop();
        }
        let quote = |record: &RecordError| {
            format!("RecordError(batchIndex={}, message='{}')", record.index, record.message)
        };
        let bound = if records.len() < REFUSED_RECORDS_MAX { "" } else { "at least " };
        self.message = Some(format!(
            "{RECORDS_REJECTED} due to {bound}{} record errors in total, and only showing the first three errors at \
             most: [{}]",
            records.len(),
            Vec::from_iter(records.iter().take(3).map(quote)).join(", ")
        ));
    }
}

/// Kafka's message when individual records are invalid.
const RECORDS_REJECTED: &str = "One or more records have been rejected";
const TIMESTAMPS_REJECTED: &str = "One or more records have been rejected due to invalid timestamp";

/// Why an append failed. The owning shard returns it to the connection's shard.
pub(super) enum AppendFailure {
    /// This broker does not lead the partition, or its log is not here: its directory has failed.
    NotLeader(ResponseError),
    /// The disk has not taken the batch before the request's timeout, or the end of this broker's leadership.
    Abandoned(ResponseError),
    TooFewInSync {
        minimum: usize,
        in_sync: usize,
    },
    ExceedsSegment {
        bytes: usize,
        max: usize,
    },
    /// An engine error, with the log start offset.
    Engine(Box<ProduceError>, i64),
}

impl AppendFailure {
    #[cold]
    pub(super) fn of_log(log: &Log, failure: ProduceError) -> AppendFailure {
        match failure.error {
            AppendError::Rejected(Rejection::TooLarge { bytes, max })
                if max == log.options().segment_bytes as usize
                    && max < log.options().message_bytes_max as usize =>
            {
                AppendFailure::ExceedsSegment { bytes, max }
            }
            _ => AppendFailure::Engine(Box::new(failure), log.log_start().get()),
        }
    }
}

impl From<AppendFailure> for Refusal {
    fn from(failure: AppendFailure) -> Refusal {
        match failure {
            AppendFailure::NotLeader(error) | AppendFailure::Abandoned(error) => error.into(),
            AppendFailure::TooFewInSync { minimum, in_sync } => Refusal {
                code: ResponseError::NotEnoughReplicas,
                message: Some(too_few(minimum, in_sync)),
                records: None,
                log_start: None,
            },
            AppendFailure::ExceedsSegment { bytes, max } => Refusal {
                message: Some(format!("the batch of {bytes} bytes is larger than segment.bytes ({max})")),
                ..ResponseError::RecordListTooLarge.into()
            },
            AppendFailure::Engine(failure, log_start) => {
                let ProduceError { error, records } = *failure;
                let is_rejected = matches!(&error, AppendError::Rejected(why) if !matches!(why, Rejection::TooLarge { .. }));
                let message = match error {
                    AppendError::Rejected(Rejection::WithoutKey { .. }) => RECORDS_REJECTED.to_owned(),
                    AppendError::Rejected(Rejection::Untimely { .. }) => TIMESTAMPS_REJECTED.to_owned(),
                    _ => error.to_string(),
                };
                let (code, records) = (errors::of_append(&error), (!records.is_empty()).then_some(records));
                Refusal { code, message: Some(message), records, log_start: is_rejected.then_some(log_start) }
            }
        }
    }
}

fn too_few(minimum: usize, in_sync: usize) -> String {
    match in_sync {
        1 => format!("min.insync.replicas={minimum}, but only 1 replica is in sync"),
        _ => format!("min.insync.replicas={minimum}, but only {in_sync} replicas are in sync"),
    }
}

impl From<ConversionError> for Refusal {
    fn from(error: ConversionError) -> Refusal {
        let code = match error {
            ConversionError::Corrupt(_) => ResponseError::CorruptMessage,
            ConversionError::Codec { .. } => ResponseError::UnsupportedCompressionType,
            ConversionError::Invalid(_) => ResponseError::InvalidRecord,
        };
        Refusal { code, message: Some(error.to_string()), records: None, log_start: None }
    }
}

/// The state of one partition of the request: rejected, or waiting for its append.
pub(super) enum PartitionResult {
    Refused(Refusal),
    Appended(Appended),
    Waiting,
}

impl PartitionResult {
    pub(super) fn error(&self) -> Option<ResponseError> {
        if let PartitionResult::Refused(refusal) = self { Some(refusal.code) } else { None }
    }

    pub(super) fn cause(&self) -> Option<refusal_report::Cause<'_>> {
        let PartitionResult::Refused(refusal) = self else { return None };
        Some((refusal.code, refusal.message.as_deref(), refusal.records.iter().flatten().next()))
    }
}
