//! Partition reassignments: start, cancel and list them. Their throttles are in [`super::throttles`].

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest,
};

use super::{TopicPartition, by_topic, check_error, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// The replicas of each partition, the preferred leader first.
pub type Assignment = BTreeMap<TopicPartition, Vec<i32>>;

/// The partitions that the controller rejected. It has accepted all others.
pub type Rejections = BTreeMap<TopicPartition, KafkaError>;

/// A reassignment in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reassignment {
    /// All current replicas, including those that are being added and removed.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

impl Reassignment {
    /// The replicas from before the reassignment, though not in their former order.
    pub fn original(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }

    /// The replicas after the reassignment.
    pub fn target(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }
}

/// All reassignments in progress.
///
/// # Errors
/// The error that the controller returns.
pub fn list(client: &mut Client) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
    list_topics(client, None)
}

/// The reassignments in progress among these partitions.
///
/// # Errors
/// The error that the controller returns.
pub fn list_of(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
    let topics = by_topic(topic_partitions).into_iter().map(|(topic, partitions)| {
        ListPartitionReassignmentsTopics::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(partitions)
    });
    list_topics(client, Some(topics.collect()))
}

fn list_topics(
    client: &mut Client,
    topics: Option<Vec<ListPartitionReassignmentsTopics>>,
) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
    let request = ListPartitionReassignmentsRequest::default()
        .with_timeout_ms(client.settings().request_timeout_ms())
        .with_topics(topics);
    let response = client.call_checked(
        &Target::Controller,
        |_| request.clone(),
        |response| check_error(response.error_code, response.error_message.as_deref()),
    )?;
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    let mut found = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let reassignment = Reassignment {
                replicas: ids(&partition.replicas),
                adding: ids(&partition.adding_replicas),
                removing: ids(&partition.removing_replicas),
            };
            found.insert(TopicPartition::new(&topic.name, partition.partition_index), reassignment);
        }
    }
    Ok(found)
}

/// Starts to move partitions to these replicas. A new target replaces that of a reassignment in progress.
///
/// # Errors
/// The top-level error that the controller returns.
pub fn alter(client: &mut Client, targets: &Assignment) -> Result<Rejections, ClientError> {
    send(
        client,
        targets.iter().map(|(topic_partition, replicas)| (topic_partition, Some(replicas.as_slice()))),
        true,
    )
}

/// Whether the controller supports [`alter_keeping_replication_factor`], as Kafka does from 4.1 on.
///
/// # Errors
/// If the controller is unreachable.
pub fn can_keep_replication_factor(client: &mut Client) -> Result<bool, ClientError> {
    Ok(client.version_of::<AlterPartitionReassignmentsRequest>(&Target::Controller)? >= 1)
}

/// As [`alter`], but the controller rejects a target with another number of replicas.
///
/// # Errors
/// The top-level error that the controller returns.
pub fn alter_keeping_replication_factor(
    client: &mut Client,
    targets: &Assignment,
) -> Result<Rejections, ClientError> {
    send(
        client,
        targets.iter().map(|(topic_partition, replicas)| (topic_partition, Some(replicas.as_slice()))),
        false,
    )
}

/// Cancels reassignments. A partition without one is rejected with NO_REASSIGNMENT_IN_PROGRESS.
///
/// # Errors
/// The top-level error that the controller returns.
pub fn cancel(client: &mut Client, topic_partitions: &[TopicPartition]) -> Result<Rejections, ClientError> {
    send(client, topic_partitions.iter().map(|topic_partition| (topic_partition, None)), true)
}

fn send<'a>(
    client: &mut Client,
    targets: impl Iterator<Item = (&'a TopicPartition, Option<&'a [i32]>)>,
    allow_replication_factor_change: bool,
) -> Result<Rejections, ClientError> {
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(client.settings().request_timeout_ms())
        .with_allow_replication_factor_change(allow_replication_factor_change)
        .with_topics(reassignable(targets));
    let response = client.call_checked(
        &Target::Controller,
        |_| request.clone(),
        |response| check_error(response.error_code, response.error_message.as_deref()),
    )?;
    let mut rejections = Rejections::new();
    for topic in &response.responses {
        for partition in &topic.partitions {
            let error = KafkaError::of(partition.error_code, partition.error_message.as_deref());
            rejections.extend(
                error.map(|error| (TopicPartition::new(&topic.name, partition.partition_index), error)),
            );
        }
    }
    Ok(rejections)
}

fn reassignable<'a>(
    targets: impl Iterator<Item = (&'a TopicPartition, Option<&'a [i32]>)>,
) -> Vec<ReassignableTopic> {
    let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
    for (topic_partition, replicas) in targets {
        let partition = ReassignablePartition::default()
            .with_partition_index(topic_partition.partition)
            .with_replicas(replicas.map(|ids| ids.iter().copied().map(BrokerId).collect()));
        topics.entry(&topic_partition.topic).or_default().push(partition);
    }
    let topic = |(name, partitions)| {
        ReassignableTopic::default().with_name(topic_name(name)).with_partitions(partitions)
    };
    topics.into_iter().map(topic).collect()
}
