//! DescribeShareGroupOffsets (key 90), versions 0 and 1: the stored start offsets of share groups and, in version 1, their lag.
//!
//! Without a list of topics it describes all that the group has state for and that the client may describe. A partition without state
//! has start offset -1. If its share coordinator is not available, the partition gets that error; Kafka reports -1 without one.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::Refusal;
use thalweg_coordinator::group::share::{self, DescribedOffset};
use thalweg_coordinator::share_state::StateError;
use thalweg_messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
};
use thalweg_messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use thalweg_messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use thalweg_runtime::join_in_batches;
use uuid::Uuid;

use super::shape::check_repeated_names;
use super::share_state::{error_fields, refusal_fields, standard_error};
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation};
use crate::bounds::ENTRIES_AT_ONCE;

pub(crate) static API: Api = Api {
    key: 90,
    name: "DescribeShareGroupOffsets",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let mut body: DescribeShareGroupOffsetsRequest = request.decode()?;
    check_repeated_names(body.groups.iter().map(key_bytes).sum())?;
    // A small request could otherwise ask for all partitions of a large group any number of times.
    let mut seen = HashSet::new();
    body.groups.retain(|group| group.topics.is_some() || seen.insert(group.group_id.clone()));
    let access = request.access(&services.authorizer);
    let described = body.groups.into_iter().map(|requested| describe(&services, &access, requested));
    let groups = join_in_batches(described, ENTRIES_AT_ONCE).await;
    request.reply(&DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
}

/// The group id is a part of the key of every partition.
fn key_bytes(group: &RequestedGroup) -> usize {
    group.group_id.len() * group.topics.iter().flatten().map(|topic| topic.partitions.len()).sum::<usize>()
}

async fn describe(services: &GroupServices, access: &Access, requested: RequestedGroup) -> Group {
    let group = Group { group_id: requested.group_id.clone(), ..Default::default() };
    if !services.metadata.image().features().share_groups {
        return Group { error_code: ResponseError::UnsupportedVersion.code(), ..group };
    }
    if !access.allows_group(Operation::Describe, &group.group_id) {
        return Group { error_code: ResponseError::GroupAuthorizationFailed.code(), ..group };
    }
    let topics = match requested.topics {
        Some(topics) => Ok(topics),
        None => all_topics(services, access, requested.group_id).await,
    };
    match topics {
        Ok(topics) => {
            Group { topics: describe_topics(services, access, &group.group_id, topics).await, ..group }
        }
        Err(refusal) => {
            let (error_code, error_message) = refusal_fields(refusal);
            Group { error_code, error_message, ..group }
        }
    }
}

async fn all_topics(
    services: &GroupServices,
    access: &Access,
    group: StrBytes,
) -> Result<Vec<RequestedTopic>, Refusal> {
    let initialized = share::initialized_partitions(&services.groups, group).await?;
    let image = services.metadata.image();
    let topic = |(id, partitions)| {
        let name = image.topic_by_id(id)?.name.clone();
        access
            .allows_topic(Operation::Describe, &name)
            .then(|| RequestedTopic { topic_name: name.into(), partitions })
    };
    Ok(initialized.into_iter().filter_map(topic).collect())
}

/// Existing topics come first, then missing ones, then those that the client may not describe.
async fn describe_topics(
    services: &GroupServices,
    access: &Access,
    group: &StrBytes,
    topics: Vec<RequestedTopic>,
) -> Vec<Topic> {
    let (mut known, mut missing, mut refused) = (Vec::new(), Vec::new(), Vec::new());
    for topic in topics {
        match services.metadata.image().topic(&topic.topic_name) {
            _ if !access.allows_topic(Operation::Describe, &topic.topic_name) => {
                refused.push(without_offsets(topic, standard_error(ResponseError::TopicAuthorizationFailed)));
            }
            Some(existing) => known.push((existing.id, topic)),
            None => missing.push(without_offsets(topic, (0, None))),
        }
    }
    let partitions: Vec<(Uuid, i32)> =
        known.iter().flat_map(|(id, topic)| topic.partitions.iter().map(|index| (*id, *index))).collect();
    let mut offsets = share::describe_offsets(&services.groups, group, &partitions).await.into_iter();
    let known = known.into_iter().map(|(topic_id, topic)| {
        let partitions = topic.partitions.into_iter().zip(offsets.by_ref()).map(partition).collect();
        Topic { topic_name: topic.topic_name, topic_id, partitions }
    });
    known.chain(missing).chain(refused).collect()
}

fn without_offsets(topic: RequestedTopic, error: (i16, Option<StrBytes>)) -> Topic {
    let partitions = topic.partitions.into_iter().map(|index| without_offset(index, error.clone())).collect();
    Topic { topic_name: topic.topic_name, topic_id: Uuid::nil(), partitions }
}

fn without_offset(partition_index: i32, (error_code, error_message): (i16, Option<StrBytes>)) -> Partition {
    Partition { partition_index, start_offset: -1, error_code, error_message, ..Default::default() }
}

fn partition((partition_index, result): (i32, Result<DescribedOffset, StateError>)) -> Partition {
    match result {
        Ok(DescribedOffset { start_offset, leader_epoch, lag }) => Partition {
            partition_index,
            start_offset,
            leader_epoch,
            lag: lag.unwrap_or(-1),
            ..Default::default()
        },
        Err(error) => without_offset(partition_index, error_fields(Some(&error))),
    }
}
