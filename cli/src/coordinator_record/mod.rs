//! Formats the records of `__consumer_offsets` and `__transaction_state` as Kafka's tools do. The codecs are in
//! [`thalweg_protocol::coordinator`].
//!
//! Each record has two output formats: that of the console consumer's formatters, which matches the
//! `toString` of Scala's classes including hash map order, and that of `kafka-dump-log.sh`. Any input gives
//! either text or an error. The record types that Kafka 3.2.0 lacks, and the formatters of Kafka 4, use
//! [`json`].

mod group;
pub mod json;
mod scala;
mod transaction;

pub use group::{dump, format_group, format_offset, is_newer_type};
pub use transaction::{
    dump as dump_transaction, format as format_transaction, format_json as format_transaction_json,
};

use thalweg_protocol::coordinator::RecordError;
use thalweg_protocol::wire::WireError;

/// Why a coordinator record cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorRecordError {
    #[error("java.lang.IllegalStateException: {0}: {1}")]
    Version(&'static str, i16),
    #[error("org.apache.kafka.common.KafkaException: {0}")]
    Missing(&'static str),
    #[error("the record is malformed: {0}")]
    Malformed(#[from] WireError),
    #[error("the record cannot be decoded: {0}")]
    Undecodable(#[from] thalweg_messages::CodecError),
}

impl CoordinatorRecordError {
    /// `unknown_version` is Kafka's message for an unknown version of what was decoded.
    fn new(error: RecordError, unknown_version: &'static str) -> CoordinatorRecordError {
        match error {
            RecordError::Wire(error) => CoordinatorRecordError::Malformed(error),
            RecordError::KeyVersion(version) | RecordError::ValueVersion(version) => {
                CoordinatorRecordError::Version(unknown_version, version)
            }
            RecordError::Status(code) => {
                CoordinatorRecordError::Version("Unknown transaction status", code.into())
            }
        }
    }
}

/// A topic's partition as Kafka writes it, `topic-0`.
fn topic_partition(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}
