//! The ElectLeaders request.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;

use super::{TopicPartition, by_topic, check_error, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// The election type, with its wire code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica becomes the leader, if it is in sync.
    Preferred = 0,
    /// Any live replica becomes the leader of a partition that has none, which can lose records.
    Unclean = 1,
}

/// The result for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Elected,
    NotNeeded,
    Failed(KafkaError),
}

/// Elects leaders for these partitions, or for all. In the latter case the controller omits the partitions that
/// need no election.
///
/// # Errors
/// The top-level error that the controller returns.
pub fn elect(
    client: &mut Client,
    election: Election,
    topic_partitions: Option<&[TopicPartition]>,
) -> Result<BTreeMap<TopicPartition, Outcome>, ClientError> {
    let topic = |(name, partitions)| {
        TopicPartitions::default().with_topic(topic_name(name)).with_partitions(partitions)
    };
    let request = ElectLeadersRequest::default()
        .with_election_type(election as i8)
        .with_topic_partitions(
            topic_partitions
                .map(|topic_partitions| by_topic(topic_partitions).into_iter().map(topic).collect()),
        )
        .with_timeout_ms(client.settings().request_timeout_ms());
    let response = client.call_checked(
        &Target::Controller,
        |_| request.clone(),
        |response| {
            // A broker that has lost the controller role returns that error for each partition.
            let mut results =
                response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
            let moved = results.find(|result| result.error_code == ResponseError::NotController.code());
            check_error(moved.map_or(response.error_code, |result| result.error_code), None)
        },
    )?;
    let mut outcomes = BTreeMap::new();
    for topic in &response.replica_election_results {
        for result in &topic.partition_result {
            let outcome = match KafkaError::of(result.error_code, result.error_message.as_deref()) {
                None => Outcome::Elected,
                Some(error) if error.code == ResponseError::ElectionNotNeeded => Outcome::NotNeeded,
                Some(error) => Outcome::Failed(error),
            };
            outcomes.insert(TopicPartition::new(&topic.topic, result.partition_id), outcome);
        }
    }
    Ok(outcomes)
}
