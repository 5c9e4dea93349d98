//! Looks up the offsets of partitions (earliest, latest or by timestamp), and fetches and commits group offsets.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use thalweg_messages::ListOffsetsRequest;
use thalweg_messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::leader::leaders;
use super::{TopicPartition, by_topic, str_bytes, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// The ListOffsets timestamp that selects the end of the log: the offset of the next record.
pub const LATEST: i64 = -1;
/// The ListOffsets timestamp that selects the log start offset.
pub const EARLIEST: i64 = -2;

/// A partition's offset, or its error.
pub type Found = Result<i64, KafkaError>;

/// The offset of each partition for a timestamp in milliseconds, [`LATEST`] or [`EARLIEST`]; -1 if all
/// records are older. Sends one request to each leader.
///
/// # Errors
/// If the request times out. Errors of individual partitions are in the returned map.
pub fn at(
    client: &mut Client,
    topic_partitions: &[(TopicPartition, i64)],
) -> Result<BTreeMap<TopicPartition, Found>, ClientError> {
    client.retry(|client| {
        let found = at_once(client, topic_partitions)?;
        // Retry while a leader is moving or not elected yet, but not for an unknown partition.
        let moving = found.values().find_map(|found| match found {
            Err(error)
                if error.code.is_retriable() && error.code != ResponseError::UnknownTopicOrPartition =>
            {
                Some(error.clone())
            }
            _ => None,
        });
        moving.map_or(Ok(found), |error| Err(ClientError::Refused(error)))
    })
}

fn at_once(
    client: &mut Client,
    topic_partitions: &[(TopicPartition, i64)],
) -> Result<BTreeMap<TopicPartition, Found>, ClientError> {
    let times: BTreeMap<&TopicPartition, i64> =
        topic_partitions.iter().map(|(topic_partition, time)| (topic_partition, *time)).collect();
    let asked: Vec<TopicPartition> = times.keys().map(|topic_partition| (*topic_partition).clone()).collect();
    let (leaders, leaderless) = leaders(client, &asked)?;
    let mut found: BTreeMap<TopicPartition, Found> =
        leaderless.into_iter().map(|(topic_partition, error)| (topic_partition, Err(error))).collect();
    for (leader, asked) in leaders {
        let topics = request_topics(&asked, &times);
        let timeout_ms = client.settings().request_timeout_ms();
        let request = |_| ListOffsetsRequest {
            replica_id: -1,
            topics: topics.clone(),
            timeout_ms,
            ..Default::default()
        };
        let response = client.call(&Target::Broker(leader), request)?;
        for topic in &response.topics {
            for partition in &topic.partitions {
                let error = KafkaError::of(partition.error_code, None);
                let topic_partition = TopicPartition::new(&topic.name, partition.partition_index);
                found.insert(topic_partition, error.map_or(Ok(partition.offset), Err));
            }
        }
    }
    Ok(found)
}

fn request_topics(asked: &[TopicPartition], times: &BTreeMap<&TopicPartition, i64>) -> Vec<ListOffsetsTopic> {
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for topic_partition in asked {
        let partition = ListOffsetsPartition {
            partition_index: topic_partition.partition,
            current_leader_epoch: -1,
            timestamp: times[topic_partition],
        };
        topics.entry(&topic_partition.topic).or_default().push(partition);
    }
    topics
        .into_iter()
        .map(|(topic, partitions)| ListOffsetsTopic { name: str_bytes(topic), partitions })
        .collect()
}

/// A committed offset.
#[derive(Debug, Clone, Copy)]
pub struct Committed {
    pub offset: i64,
    pub leader_epoch: Option<i32>,
}

/// All offsets that a group has committed.
///
/// # Errors
/// The error that the coordinator returns.
pub fn committed(client: &mut Client, group: &str) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let committed = committed_with_epochs(client, group)?;
    Ok(committed
        .into_iter()
        .map(|(topic_partition, committed)| (topic_partition, committed.offset))
        .collect())
}

/// Like [`committed`], with the leader epoch of each offset.
///
/// # Errors
/// The error that the coordinator returns.
pub fn committed_with_epochs(
    client: &mut Client,
    group: &str,
) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
    let id = GroupId(str_bytes(group));
    let request = |version| match version {
        8.. => {
            let group = OffsetFetchRequestGroup::default().with_group_id(id.clone()).with_topics(None);
            OffsetFetchRequest::default().with_groups(vec![group])
        }
        _ => OffsetFetchRequest::default().with_group_id(id.clone()).with_topics(None),
    };
    let response = client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        let code = response.groups.first().map_or(response.error_code, |group| group.error_code);
        KafkaError::of(code, None).map_or(Ok(()), |error| Err(ClientError::Refused(error)))
    })?;
    let mut offsets = BTreeMap::new();
    let mut insert = |topic: &str, partition: i32, offset: i64, epoch: i32| {
        if offset >= 0 {
            offsets.insert(
                TopicPartition::new(topic, partition),
                Committed { offset, leader_epoch: (epoch >= 0).then_some(epoch) },
            );
        }
    };
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for one in &topic.partitions {
            insert(&topic.name, one.partition_index, one.committed_offset, one.committed_leader_epoch);
        }
    }
    for topic in &response.topics {
        for one in &topic.partitions {
            insert(&topic.name, one.partition_index, one.committed_offset, one.committed_leader_epoch);
        }
    }
    Ok(offsets)
}

/// Commits offsets for a group without members.
///
/// # Errors
/// The first error that the coordinator returns.
pub fn commit(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), ClientError> {
    if offsets.is_empty() {
        return Ok(());
    }
    let topic_partitions: Vec<TopicPartition> = offsets.keys().cloned().collect();
    let topics: Vec<OffsetCommitRequestTopic> = by_topic(&topic_partitions)
        .into_iter()
        .map(|(topic, partitions)| {
            let committed = partitions.into_iter().map(|index| {
                OffsetCommitRequestPartition::default()
                    .with_partition_index(index)
                    .with_committed_offset(offsets[&TopicPartition::new(topic, index)])
                    .with_committed_leader_epoch(-1)
                    .with_committed_metadata(Some(str_bytes("")))
            });
            OffsetCommitRequestTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(committed.collect())
        })
        .collect();
    let request = |_| {
        OffsetCommitRequest::default()
            .with_group_id(GroupId(str_bytes(group)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.clone())
    };
    client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let refused = partitions.find_map(|partition| KafkaError::of(partition.error_code, None));
        refused.map_or(Ok(()), |error| Err(ClientError::Refused(error)))
    })?;
    Ok(())
}
