//! Admin requests that create, delete and describe topics, and add partitions.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeTopicPartitionsRequest, MetadataRequest, delete_topics_request::DeleteTopicState,
    metadata_request::MetadataRequestTopic,
};
use uuid::Uuid;

use super::{TopicPartition, str_bytes, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// A topic to be created.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    pub name: String,
    /// The partition count; `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor; `None` for the broker's default.
    pub replication: Option<i16>,
    /// The replicas of each partition; empty to let the controller assign them.
    pub assignment: Vec<Vec<i32>>,
    pub configs: Vec<(String, String)>,
}

/// The description of one partition.
#[derive(Debug, Clone)]
pub struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

/// The description of a topic.
#[derive(Debug, Clone)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

/// # Errors
/// The error that the broker returns.
pub fn create(client: &mut Client, topic: &NewTopic) -> Result<(), ClientError> {
    let timeout = client.settings().request_timeout_ms();
    let assignments = topic.assignment.iter().enumerate().map(|(index, brokers)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index as i32)
            .with_broker_ids(brokers.iter().copied().map(BrokerId).collect())
    });
    let configs = topic.configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(str_bytes(name)).with_value(Some(str_bytes(value)))
    });
    let created = CreatableTopic::default()
        .with_name(topic_name(&topic.name))
        .with_num_partitions(topic.partitions.unwrap_or(-1))
        .with_replication_factor(topic.replication.unwrap_or(-1))
        .with_assignments(assignments.collect())
        .with_configs(configs.collect());
    let request =
        |_| CreateTopicsRequest::default().with_timeout_ms(timeout).with_topics(vec![created.clone()]);
    client.call_checked(&Target::Controller, request, |response| {
        let mut topics = response.topics.iter();
        check_error(topics.find_map(|topic| KafkaError::of(topic.error_code, topic.error_message.as_deref())))
    })?;
    Ok(())
}

/// # Errors
/// The first error among the topics. The other topics may have been deleted.
pub fn delete(client: &mut Client, names: &[String]) -> Result<(), ClientError> {
    let timeout = client.settings().request_timeout_ms();
    let request = |version| {
        let request = DeleteTopicsRequest::default().with_timeout_ms(timeout);
        match version {
            6.. => request.with_topics(
                names
                    .iter()
                    .map(|name| DeleteTopicState::default().with_name(Some(topic_name(name))))
                    .collect(),
            ),
            _ => request.with_topic_names(names.iter().map(|name| topic_name(name)).collect()),
        }
    };
    client.call_checked(&Target::Controller, request, |response| {
        let mut topics = response.responses.iter();
        check_error(topics.find_map(|topic| KafkaError::of(topic.error_code, topic.error_message.as_deref())))
    })?;
    Ok(())
}

/// A request to add partitions to a topic: the new total count, and the replicas of the new partitions unless
/// the controller assigns them.
#[derive(Debug, Clone)]
pub struct MorePartitions {
    pub topic: String,
    pub count: i32,
    pub assignment: Option<Vec<Vec<i32>>>,
}

/// # Errors
/// The first error among the topics.
pub fn create_partitions(client: &mut Client, topics: &[MorePartitions]) -> Result<(), ClientError> {
    let timeout = client.settings().request_timeout_ms();
    let topics: Vec<CreatePartitionsTopic> = topics
        .iter()
        .map(|more| {
            let assignments = more.assignment.as_ref().map(|partitions| {
                let brokers =
                    partitions.iter().map(|brokers| brokers.iter().copied().map(BrokerId).collect());
                brokers.map(|ids| CreatePartitionsAssignment::default().with_broker_ids(ids)).collect()
            });
            CreatePartitionsTopic::default()
                .with_name(topic_name(&more.topic))
                .with_count(more.count)
                .with_assignments(assignments)
        })
        .collect();
    let request = |_| CreatePartitionsRequest::default().with_timeout_ms(timeout).with_topics(topics.clone());
    client.call_checked(&Target::Controller, request, |response| {
        let mut results = response.results.iter();
        check_error(results.find_map(|one| KafkaError::of(one.error_code, one.error_message.as_deref())))
    })?;
    Ok(())
}

/// The name of each topic and whether it is internal, sorted by name.
///
/// # Errors
/// If the request times out.
pub fn names(client: &mut Client) -> Result<Vec<(String, bool)>, ClientError> {
    let response = client.describe_topics(None)?;
    let named = response
        .topics
        .iter()
        .filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic.is_internal)));
    let mut names: Vec<(String, bool)> = named.collect();
    names.sort();
    Ok(names)
}

/// Descriptions of topics by name.
///
/// # Errors
/// The error of the first topic that cannot be described.
pub fn describe(client: &mut Client, names: &[String]) -> Result<Vec<Topic>, ClientError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let response = client.describe_topics(Some(names))?;
    response.topics.iter().map(described).collect()
}

/// The description of a topic by its id.
///
/// # Errors
/// UNKNOWN_TOPIC_ID if no topic has this id.
pub fn describe_by_id(client: &mut Client, id: Uuid) -> Result<Topic, ClientError> {
    // Wait until the broker has metadata. One that has just started reports no topics.
    client.nodes()?;
    let asked = vec![MetadataRequestTopic::default().with_name(None).with_topic_id(id)];
    let request =
        |_| MetadataRequest::default().with_topics(Some(asked.clone())).with_allow_auto_topic_creation(false);
    let response = client.call(&Target::Any, request)?;
    match response.topics.first() {
        Some(topic) => described(topic),
        None => Err(ClientError::refused(ResponseError::UnknownTopicId.code(), None)),
    }
}

/// A partition's eligible leader replicas (KIP-966).
#[derive(Debug, Clone, Default)]
pub struct Elr {
    pub current: Vec<i32>,
    pub last_known: Vec<i32>,
}

/// The ELR of each partition of these topics, `page` partitions at a time. Metadata does not carry it.
///
/// # Errors
/// If the request times out, or the broker does not support DescribeTopicPartitions.
pub fn eligible_leaders(
    client: &mut Client,
    names: &[&str],
    page: i32,
) -> Result<BTreeMap<TopicPartition, Elr>, ClientError> {
    let ids = |ids: &Option<Vec<BrokerId>>| ids.iter().flatten().map(|id| id.0).collect();
    let (mut found, mut names, mut cursor) = (BTreeMap::new(), names.to_vec(), None);
    // A request without topics would describe all.
    while !names.is_empty() {
        let topics = names.iter().map(|name| TopicRequest::default().with_name(topic_name(name))).collect();
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(topics)
            .with_response_partition_limit(page)
            .with_cursor(cursor);
        let (response, before) = (client.call(&Target::Any, |_| request.clone())?, found.len());
        for topic in &response.topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            for one in &topic.partitions {
                let elr =
                    Elr { current: ids(&one.eligible_leader_replicas), last_known: ids(&one.last_known_elr) };
                found.insert(TopicPartition::new(name, one.partition_index), elr);
            }
        }
        let Some(next) = response.next_cursor.filter(|_| found.len() > before) else { break };
        names.retain(|name| *name >= next.topic_name.as_str());
        cursor = Some(
            Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index),
        );
    }
    Ok(found)
}

pub(crate) fn described(topic: &MetadataResponseTopic) -> Result<Topic, ClientError> {
    check_error(KafkaError::of(topic.error_code, None))?;
    let mut partitions: Vec<Partition> = topic
        .partitions
        .iter()
        .map(|partition| Partition {
            index: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            replicas: partition.replica_nodes.iter().map(|id| id.0).collect(),
            isr: partition.isr_nodes.iter().map(|id| id.0).collect(),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
    Ok(Topic { name, id: topic.topic_id, internal: topic.is_internal, partitions })
}

fn check_error(error: Option<KafkaError>) -> Result<(), ClientError> {
    error.map_or(Ok(()), |error| Err(ClientError::Refused(error)))
}
