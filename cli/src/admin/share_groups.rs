//! Share groups (KIP-932): their members and start offsets. They are listed and deleted like [other groups](super::groups).

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::share_group_describe_response as described;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, GroupId, ShareGroupDescribeRequest,
};
use thalweg_messages::DescribeShareGroupOffsetsRequest;
use thalweg_messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;

use super::groups::{self, Epochs, Group, Listed, Member, omitted};
use super::{TopicPartition, by_topic, check_error, str_bytes, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// A share group's start offset and lag in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    pub offset: i64,
    pub leader_epoch: Option<i32>,
    /// Records at or after `offset` whose delivery is not complete.
    pub lag: Option<i64>,
}

/// The share groups of all brokers. `states` filters, unless empty.
///
/// # Errors
/// If a broker does not respond.
pub fn list(client: &mut Client, states: &[&str]) -> Result<Vec<Listed>, ClientError> {
    let mut listed = groups::list_all(client, states)?;
    listed.retain(|group| group.kind == "Share");
    Ok(listed)
}

/// # Errors
/// The error that the coordinator returns: `GROUP_ID_NOT_FOUND` if there is no such share group.
pub fn describe(client: &mut Client, group: &str) -> Result<Group, ClientError> {
    let request = |_| ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(str_bytes(group))]);
    let response = client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        response.groups.iter().try_for_each(|one| check_error(one.error_code, one.error_message.as_deref()))
    })?;
    let described = response.groups.first().ok_or_else(|| omitted(group))?;
    Ok(Group {
        id: group.to_owned(),
        state: described.group_state.to_string(),
        strategy: described.assignor_name.to_string(),
        epochs: Some(Epochs { group: described.group_epoch, assignment: described.assignment_epoch }),
        members: described.members.iter().map(member).collect(),
    })
}

fn member(member: &described::Member) -> Member {
    let topics = member.assignment.topic_partitions.iter();
    let topic_partitions = topics.flat_map(|topic| {
        topic.partitions.iter().map(|index| TopicPartition::new(&topic.topic_name, *index))
    });
    Member {
        id: member.member_id.to_string(),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: topic_partitions.collect(),
        epoch: Some(member.member_epoch),
        ..Member::default()
    }
}

/// Every partition for which the group has state, with `None` while no start offset is stored. A partition whose
/// state cannot be read is left out, with a warning.
///
/// # Errors
/// The error that the coordinator returns.
pub fn starts(
    client: &mut Client,
    group: &str,
) -> Result<BTreeMap<TopicPartition, Option<Start>>, ClientError> {
    let request = |_| DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: str_bytes(group), topics: None }],
    };
    let response = client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        response.groups.iter().try_for_each(|one| check_error(one.error_code, one.error_message.as_deref()))
    })?;
    let mut starts = BTreeMap::new();
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for partition in &topic.partitions {
            let topic_partition = TopicPartition::new(&topic.topic_name, partition.partition_index);
            if let Some(error) = KafkaError::of(partition.error_code, partition.error_message.as_deref()) {
                tell!("WARN Skipping the start offset of {topic_partition}: {}", error.message);
                continue;
            }
            let start = Start {
                offset: partition.start_offset,
                leader_epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
                lag: Some(partition.lag).filter(|lag| *lag >= 0),
            };
            starts.insert(topic_partition, Some(start).filter(|start| start.offset >= 0));
        }
    }
    Ok(starts)
}

/// Sets the start offsets of a group without members, and discards its delivery state for those partitions.
///
/// # Errors
/// The first error that the coordinator returns, with all partitions that failed.
pub fn alter(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), ClientError> {
    let topic_partitions: Vec<TopicPartition> = offsets.keys().cloned().collect();
    let topic = |(name, indexes): (&str, Vec<i32>)| {
        let partition = |index| {
            AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(index)
                .with_start_offset(offsets[&TopicPartition::new(name, index)])
        };
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic_name(name))
            .with_partitions(indexes.into_iter().map(partition).collect())
    };
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(GroupId(str_bytes(group)))
        .with_topics(by_topic(&topic_partitions).into_iter().map(topic).collect());
    let checked = client.call_checked(
        &Target::Group(group.to_owned()),
        |_| request.clone(),
        |response| check_error(response.error_code, response.error_message.as_deref()),
    );
    let response = match checked {
        Err(ClientError::Refused(error)) => return Err(not_altered(error, &topic_partitions)),
        other => other?,
    };
    let partitions =
        response.responses.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    let refused = partitions.filter_map(|(topic, one)| {
        let error = KafkaError::of(one.error_code, one.error_message.as_deref())?;
        Some((TopicPartition::new(&topic.topic_name, one.partition_index), error))
    });
    let (topic_partitions, errors): (Vec<TopicPartition>, Vec<KafkaError>) = refused.unzip();
    errors.into_iter().next().map_or(Ok(()), |error| Err(not_altered(error, &topic_partitions)))
}

fn not_altered(error: KafkaError, topic_partitions: &[TopicPartition]) -> ClientError {
    let topic_partitions = crate::java::join(topic_partitions, ", ");
    let message = format!(
        "{} Failed altering group offsets for the following partitions: [{topic_partitions}]",
        error.message
    );
    ClientError::Refused(KafkaError { message, ..error })
}

/// Deletes the state that a group without members has for these topics. Returns the error of each topic, if any.
///
/// # Errors
/// The top-level error that the coordinator returns.
pub fn delete_offsets(
    client: &mut Client,
    group: &str,
    topics: &[&str],
) -> Result<BTreeMap<String, Option<KafkaError>>, ClientError> {
    let topic =
        |name: &&str| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
    let request = |_| {
        DeleteShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(str_bytes(group)))
            .with_topics(topics.iter().map(topic).collect())
    };
    let response = client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        check_error(response.error_code, response.error_message.as_deref())
    })?;
    let results = response.responses.iter();
    Ok(results
        .map(|one| (one.topic_name.to_string(), KafkaError::of(one.error_code, one.error_message.as_deref())))
        .collect())
}
