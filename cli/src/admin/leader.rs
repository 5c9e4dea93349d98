//! Finds the leaders of partitions.

use std::collections::{BTreeMap, HashMap, HashSet};

use kafka_protocol::error::ResponseError;

use super::TopicPartition;
use crate::client::{Client, ClientError, KafkaError};

/// The partitions of each leader.
pub type ByLeader = BTreeMap<i32, Vec<TopicPartition>>;
/// The partitions without a leader, each with its error.
pub type Leaderless = Vec<(TopicPartition, KafkaError)>;

/// Groups partitions by their leaders.
///
/// # Errors
/// If the request times out.
pub fn leaders(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
) -> Result<(ByLeader, Leaderless), ClientError> {
    let mut names: Vec<String> =
        topic_partitions.iter().map(|topic_partition| topic_partition.topic.clone()).collect();
    names.sort();
    names.dedup();
    let (mut known, mut topics) = (HashMap::new(), HashSet::new());
    if !names.is_empty() {
        for topic in &client.describe_topics(Some(&names))?.topics {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            for partition in &topic.partitions {
                known.insert(TopicPartition::new(&name, partition.partition_index), partition.leader_id.0);
            }
            if topic.error_code == 0 {
                topics.insert(name);
            }
        }
    }
    let (mut led, mut leaderless) = (ByLeader::new(), Leaderless::new());
    for topic_partition in topic_partitions {
        let missing = match known.get(topic_partition) {
            Some(leader) if *leader >= 0 => {
                led.entry(*leader).or_default().push(topic_partition.clone());
                continue;
            }
            // Like Kafka's client, treat a nonexistent partition of an existing topic as having no leader.
            None if !topics.contains(&topic_partition.topic) => ResponseError::UnknownTopicOrPartition,
            _ => ResponseError::LeaderNotAvailable,
        };
        leaderless.extend(KafkaError::of(missing.code(), None).map(|error| (topic_partition.clone(), error)));
    }
    Ok((led, leaderless))
}
