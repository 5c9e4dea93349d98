//! The operations of Kafka's admin client, as functions over a [`Client`](crate::client::Client). Each sends
//! its request to the right broker, retries where Kafka's client would, and returns the response as plain
//! types.

pub mod acls;
pub mod cluster;
pub mod configs;
pub mod elections;
pub mod features;
pub mod groups;
pub mod inquiry;
mod leader;
pub mod log_dir_moves;
pub mod metadata_log;
pub mod offsets;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
pub mod records;
pub mod share_groups;
pub mod throttles;
pub mod tokens;
pub mod topics;
pub mod transactions;

use std::collections::BTreeMap;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
pub use thalweg_balance::TopicPartition;

use crate::client::{ClientError, KafkaError};

/// Converts a response's error code and message to a `Result`.
pub(crate) fn check_error(code: i16, message: Option<&str>) -> Result<(), ClientError> {
    KafkaError::of(code, message).map_or(Ok(()), |error| Err(ClientError::Refused(error)))
}

pub(crate) fn str_bytes(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(str_bytes(name))
}

/// The partitions by topic, as requests carry them.
pub(crate) fn by_topic(topic_partitions: &[TopicPartition]) -> BTreeMap<&str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for topic_partition in topic_partitions {
        topics.entry(&topic_partition.topic).or_default().push(topic_partition.partition);
    }
    topics
}
