//! DescribeTopicPartitions (key 75), version 0: topics and their partitions, with pagination (KIP-966).
//!
//! Topics are sorted by name and start at the cursor. An empty list means all topics. A response has at most
//! `max.request.partition.size.limit` partitions, and the cursor for the next page.

use std::collections::BTreeSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{MetadataImage, Partition, Topic, check_topic_name};
use thalweg_runtime::{InTurns, Turns};

use super::k03_metadata::{NO_OPERATIONS, broker_ids};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation, ResourceKind};

pub(crate) static API: Api = Api {
    key: 75,
    name: "DescribeTopicPartitions",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut DescribeTopicPartitionsRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let image = services.metadata.snapshot();
    let from = requested.cursor.as_ref().map(|cursor| (cursor.topic_name.as_str(), cursor.partition_index));
    let first = from.map_or("", |(name, _)| name);
    let access = request.access(&services.authorizer);
    let is_seen = |name: &&str| access.would_allow(Operation::Describe, ResourceKind::Topic, name);
    let names = if requested.topics.is_empty() {
        image.topics().map(|topic| topic.name.as_str()).filter_in_turns(&services.io, is_seen).await
    } else {
        let mut sorted = BTreeSet::new();
        requested
            .topics
            .iter()
            .for_each_in_turns(&services.io, |topic| sorted.extend([topic.name.as_str()]))
            .await;
        sorted.into_iter().collect()
    };
    let limit = usize::try_from(requested.response_partition_limit)
        .unwrap_or(0)
        .clamp(1, image.config.described_partitions_max);
    let mut page = Page { image: &image, access: &access, left: limit, topics: Vec::new(), next: None };
    let mut turns = Turns::new(&services.io);
    for name in &names[names.partition_point(|name| *name < first)..] {
        turns.step().await;
        let start = from.filter(|(at, _)| at == name).map_or(0, |(_, index)| index);
        if !page.add(name, usize::try_from(start).unwrap_or(0)) {
            break;
        }
    }
    let response = DescribeTopicPartitionsResponse::default().with_topics(page.topics);
    request.reply(&response.with_next_cursor(page.next))
}

/// One page of the response, which is filled up to the partition limit.
struct Page<'a> {
    image: &'a MetadataImage,
    access: &'a Access,
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<Cursor>,
}

impl Page<'_> {
    /// Adds the partitions of topic `name` from `start` on, as far as they fit. Returns false when the page is full.
    fn add(&mut self, name: &str, start: usize) -> bool {
        if self.left == 0 {
            self.next = Some(cursor(name, start));
            return false;
        }
        let is_allowed = self.access.allows_topic(Operation::Describe, name);
        let Some(topic) = self.image.topic(name).filter(|_| is_allowed) else {
            self.left -= 1;
            self.topics.push(if is_allowed { missing(name, self.access) } else { refused(name) });
            return true;
        };
        let end = topic.partitions.len().min(start.saturating_add(self.left));
        let partitions = (0..).zip(&topic.partitions).take(end).skip(start);
        let described: Vec<_> =
            partitions.map(|(index, partition)| partition_of(self.image, index, partition)).collect();
        self.left -= described.len();
        let operations = self.access.operations(ResourceKind::Topic, name);
        self.topics.push(topic_of(topic, described, operations));
        if end < topic.partitions.len() {
            self.next = Some(cursor(name, end));
            return false;
        }
        true
    }
}

fn cursor(name: &str, partition: usize) -> Cursor {
    Cursor::default()
        .with_topic_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_partition_index(i32::try_from(partition).unwrap_or(i32::MAX))
}

fn missing(name: &str, access: &Access) -> DescribeTopicPartitionsResponseTopic {
    let error = match check_topic_name(name) {
        Ok(()) => ResponseError::UnknownTopicOrPartition,
        Err(_illegal) => ResponseError::InvalidTopicException,
    };
    without_partitions(name, error)
        .with_topic_authorized_operations(access.operations(ResourceKind::Topic, name))
}

fn refused(name: &str) -> DescribeTopicPartitionsResponseTopic {
    without_partitions(name, ResponseError::TopicAuthorizationFailed)
}

fn without_partitions(name: &str, error: ResponseError) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(TopicName(StrBytes::from_string(name.to_owned()))))
        .with_topic_authorized_operations(NO_OPERATIONS)
}

fn topic_of(
    topic: &Topic,
    partitions: Vec<DescribeTopicPartitionsResponsePartition>,
    operations: i32,
) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(topic.name.clone()))))
        .with_topic_id(topic.id)
        .with_is_internal(topic.is_internal())
        .with_partitions(partitions)
        .with_topic_authorized_operations(operations)
}

fn partition_of(
    image: &MetadataImage,
    index: i32,
    partition: &Partition,
) -> DescribeTopicPartitionsResponsePartition {
    let error = match partition.has_leader() {
        true => 0,
        false => ResponseError::LeaderNotAvailable.code(),
    };
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(error)
        .with_partition_index(index)
        .with_leader_id(BrokerId(partition.leader))
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(broker_ids(&partition.placement.replicas))
        .with_isr_nodes(broker_ids(&partition.placement.isr))
        .with_eligible_leader_replicas(Some(broker_ids(&partition.placement.elr)))
        .with_last_known_elr(Some(broker_ids(&partition.placement.last_known_elr)))
        .with_offline_replicas(image.offline_replicas(partition).map(BrokerId).collect())
}
