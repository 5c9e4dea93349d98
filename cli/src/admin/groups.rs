//! Lists and deletes groups of all types, and describes consumer groups of both protocols.

use std::collections::{BTreeMap, HashSet};

use bytes::Buf;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response as consumer;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, DescribeGroupsRequest,
    GroupId, ListGroupsRequest, OffsetDeleteRequest,
};
use kafka_protocol::protocol::Decodable;

use super::{TopicPartition, by_topic, check_error, str_bytes, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// The group types, as Kafka's tools print them.
const KINDS: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];

/// The protocol types of consumer groups. A group that has only committed offsets has an empty protocol type.
const CONSUMER_PROTOCOLS: [&str; 2] = ["consumer", ""];

/// A group in a ListGroups response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    pub id: String,
    pub state: String,
    /// `Classic`, `Consumer`, `Share`, `Streams` or `Unknown`.
    pub kind: &'static str,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol: String,
}

/// A group member and its assignment.
#[derive(Debug, Clone, Default)]
pub struct Member {
    pub id: String,
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub assignment: Vec<TopicPartition>,
    /// The member epoch; `None` in a classic group.
    pub epoch: Option<i32>,
    /// The target assignment, in a group with the consumer protocol.
    pub target: Vec<TopicPartition>,
    /// In a group with the consumer protocol, whether this member uses that protocol itself. `None` if the
    /// broker does not report it.
    pub upgraded: Option<bool>,
}

/// The description of a group.
#[derive(Debug, Clone, Default)]
pub struct Group {
    pub id: String,
    pub state: String,
    pub strategy: String,
    /// The group's epochs; `None` for a classic group.
    pub epochs: Option<Epochs>,
    pub members: Vec<Member>,
}

/// The group epoch, and the epoch of the target assignment.
#[derive(Debug, Clone, Copy)]
pub struct Epochs {
    pub group: i32,
    pub assignment: i32,
}

impl Listed {
    pub fn is_consumer_group(&self) -> bool {
        CONSUMER_PROTOCOLS.contains(&self.protocol.as_str())
    }
}

impl Group {
    pub fn is_classic(&self) -> bool {
        self.epochs.is_none()
    }
}

/// Looks up a group type by name, ignoring case.
pub fn kind(name: &str) -> Option<&'static str> {
    KINDS.into_iter().find(|kind| kind.eq_ignore_ascii_case(name))
}

/// The consumer groups among [`list_all`].
///
/// # Errors
/// As [`list_all`].
pub fn list(client: &mut Client, states: &[&str]) -> Result<Vec<Listed>, ClientError> {
    Ok(list_all(client, states)?.into_iter().filter(Listed::is_consumer_group).collect())
}

/// The groups of all brokers, in response order. `states` is a filter, unless it is empty.
///
/// # Errors
/// If a broker does not respond, or does not support the filter.
pub fn list_all(client: &mut Client, states: &[&str]) -> Result<Vec<Listed>, ClientError> {
    let brokers: Vec<i32> = client.nodes()?.iter().map(|node| node.id).collect();
    let request = |_| {
        ListGroupsRequest::default().with_states_filter(states.iter().map(|state| str_bytes(state)).collect())
    };
    let (mut listed, mut seen) = (Vec::new(), HashSet::new());
    for broker in brokers {
        let response =
            client.call_checked(&Target::Broker(broker), request, |response| refusal(response.error_code))?;
        let unseen = response.groups.into_iter().filter(|group| seen.insert(group.group_id.to_string()));
        listed.extend(unseen.map(|group| Listed {
            id: group.group_id.to_string(),
            state: group.group_state.to_string(),
            // A broker that reports no type has only classic groups.
            kind: if group.group_type.is_empty() {
                "Classic"
            } else {
                kind(&group.group_type).unwrap_or("Unknown")
            },
            protocol: group.protocol_type.to_string(),
        }));
    }
    Ok(listed)
}

/// Describes a consumer group of either protocol.
///
/// # Errors
/// The error that the coordinator returns. A group that does not exist is described as `Dead`.
pub fn describe(client: &mut Client, group: &str) -> Result<Group, ClientError> {
    let absent = [ResponseError::GroupIdNotFound, ResponseError::UnsupportedVersion];
    match describe_consumer(client, group) {
        Err(ClientError::Unsupported { .. }) => describe_classic(client, group),
        Err(ClientError::Refused(error)) if absent.contains(&error.code) => describe_classic(client, group),
        described => described,
    }
}

fn describe_consumer(client: &mut Client, group: &str) -> Result<Group, ClientError> {
    let request = |_| ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(str_bytes(group))]);
    let response = client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        response.groups.iter().try_for_each(|one| check_error(one.error_code, one.error_message.as_deref()))
    })?;
    let described = response.groups.first().ok_or_else(|| omitted(group))?;
    Ok(Group {
        id: group.to_owned(),
        state: described.group_state.to_string(),
        strategy: described.assignor_name.to_string(),
        epochs: Some(Epochs { group: described.group_epoch, assignment: described.assignment_epoch }),
        members: described.members.iter().map(consumer_member).collect(),
    })
}

/// The error for a response that lacks the requested group.
pub(super) fn omitted(group: &str) -> ClientError {
    ClientError::Unusable(format!("The coordinator's response does not include group {group}."))
}

fn consumer_member(member: &consumer::Member) -> Member {
    let topic_partitions = |assignment: &consumer::Assignment| {
        let topics = assignment.topic_partitions.iter();
        topics
            .flat_map(|topic| {
                topic.partitions.iter().map(|index| TopicPartition::new(&topic.topic_name, *index))
            })
            .collect()
    };
    Member {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_ref().map(|instance| instance.to_string()),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: topic_partitions(&member.assignment),
        epoch: Some(member.member_epoch),
        target: topic_partitions(&member.target_assignment),
        upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
    }
}

fn describe_classic(client: &mut Client, group: &str) -> Result<Group, ClientError> {
    let request = |_| DescribeGroupsRequest::default().with_groups(vec![GroupId(str_bytes(group))]);
    let response = client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        response.groups.first().map_or(Ok(()), missing_is_no_error)
    });
    match response?.groups.first() {
        Some(described) => decoded(described),
        None => Ok(Group { id: group.to_owned(), state: "Dead".to_owned(), ..Group::default() }),
    }
}

/// Ignores the error that DescribeGroups returns for a missing group from version 6 on. Earlier versions
/// report the state Dead without an error.
fn missing_is_no_error(group: &DescribedGroup) -> Result<(), ClientError> {
    if group.group_state.as_str() == "Dead" { Ok(()) } else { refusal(group.error_code) }
}

fn decoded(group: &DescribedGroup) -> Result<Group, ClientError> {
    if !CONSUMER_PROTOCOLS.contains(&group.protocol_type.as_str()) {
        let (id, kind) = (group.group_id.to_string(), &group.protocol_type);
        return Err(ClientError::Unusable(format!("GroupId {id} is not a consumer group ({kind}).")));
    }
    let members: Result<Vec<Member>, ClientError> = group.members.iter().map(member).collect();
    Ok(Group {
        id: group.group_id.to_string(),
        state: group.group_state.to_string(),
        strategy: group.protocol_data.to_string(),
        epochs: None,
        members: members?,
    })
}

fn member(member: &DescribedGroupMember) -> Result<Member, ClientError> {
    Ok(Member {
        id: member.member_id.to_string(),
        instance: member.group_instance_id.as_ref().map(|instance| instance.to_string()),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: assignment(member)?,
        ..Member::default()
    })
}

/// Decodes a member's `ConsumerProtocolAssignment`, a client format that is opaque to brokers.
fn assignment(member: &DescribedGroupMember) -> Result<Vec<TopicPartition>, ClientError> {
    let mut bytes = member.member_assignment.clone();
    if bytes.len() < 2 {
        return Ok(Vec::new());
    }
    let version = bytes.get_i16().clamp(0, 3);
    let decoded = ConsumerProtocolAssignment::decode(&mut bytes, version).map_err(|error| {
        ClientError::Unusable(format!(
            "Failed to decode the assignment of member {}: {error}",
            member.member_id.as_str()
        ))
    })?;
    let topics = decoded.assigned_partitions.iter();
    Ok(topics
        .flat_map(|topic| {
            topic.partitions.iter().map(|partition| TopicPartition::new(&topic.topic, *partition))
        })
        .collect())
}

/// # Errors
/// The error that the coordinator returns.
pub fn delete(client: &mut Client, group: &str) -> Result<(), ClientError> {
    let request = |_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId(str_bytes(group))]);
    client.call_checked(&Target::Group(group.to_owned()), request, |response| {
        response.results.first().map_or(Ok(()), |result| refusal(result.error_code))
    })?;
    Ok(())
}

/// Deletes committed offsets, and returns the result for each partition.
///
/// # Errors
/// The top-level error that the coordinator returns.
pub fn delete_offsets(
    client: &mut Client,
    group: &str,
    topic_partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Option<KafkaError>>, ClientError> {
    let topics = by_topic(topic_partitions).into_iter().map(|(topic, partitions)| {
        let asked = partitions
            .into_iter()
            .map(|index| OffsetDeleteRequestPartition::default().with_partition_index(index));
        OffsetDeleteRequestTopic::default().with_name(topic_name(topic)).with_partitions(asked.collect())
    });
    let topics: Vec<OffsetDeleteRequestTopic> = topics.collect();
    let request = |_| {
        OffsetDeleteRequest::default().with_group_id(GroupId(str_bytes(group))).with_topics(topics.clone())
    };
    let response = client
        .call_checked(&Target::Group(group.to_owned()), request, |response| refusal(response.error_code))?;
    let mut results = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let topic_partition = TopicPartition::new(&topic.name, partition.partition_index);
            results.insert(topic_partition, KafkaError::of(partition.error_code, None));
        }
    }
    Ok(results)
}

fn refusal(code: i16) -> Result<(), ClientError> {
    KafkaError::of(code, None).map_or(Ok(()), |error| Err(ClientError::Refused(error)))
}
