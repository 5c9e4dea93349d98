//! ConsumerGroupDescribe (key 69), versions 0 and 1: the state, epochs and members of consumer groups (KIP-848).
//!
//! It needs Describe on the group and on each topic in its assignments. A missing group and a group of another kind get
//! GROUP_ID_NOT_FOUND, on which admin clients try DescribeGroups. Version 1 says which members use the classic protocol (KIP-1099).
//! Duplicate groups are described once.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{
    self, DescribedConsumer, DescribedConsumerGroup, DescribedTopic, GroupError, Refusal,
};

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation, ResourceKind};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 69,
    name: "ConsumerGroupDescribe",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ConsumerGroupDescribeRequest = request.decode()?;
    let access = request.access(&services.authorizer);
    let (mut groups, mut wanted, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    for id in body.group_ids.into_iter().filter(|id| seen.insert(id.clone())) {
        match refusal(&services, &access, &id) {
            Some(error) => {
                groups.push(DescribedGroup::default().with_group_id(id).with_error_code(error.code()))
            }
            None => wanted.push(id.0),
        }
    }
    let described = group::describe_consumer_groups(&services.groups, wanted.clone()).await;
    for (id, described) in wanted.into_iter().zip(described) {
        let mut group = respond(described.and_then(|described| authorize_topics(&access, described)));
        if body.include_authorized_operations && group.error_code == errors::NONE {
            group.authorized_operations = access.operations(ResourceKind::Group, &id);
        }
        groups.push(group.with_group_id(GroupId(id)));
    }
    request.reply(&ConsumerGroupDescribeResponse::default().with_groups(groups))
}

fn refusal(services: &GroupServices, access: &Access, group: &str) -> Option<ResponseError> {
    if !services.metadata.image().features().consumer_groups {
        Some(ResponseError::UnsupportedVersion)
    } else if !access.allows_group(Operation::Describe, group) {
        Some(ResponseError::GroupAuthorizationFailed)
    } else {
        group.is_empty().then_some(ResponseError::InvalidGroupId)
    }
}

fn authorize_topics(
    access: &Access,
    group: DescribedConsumerGroup,
) -> Result<DescribedConsumerGroup, Refusal> {
    let mut topics = group.members.iter().flat_map(|member| member.assignment.iter().chain(&member.target));
    if topics.all(|topic| access.allows_topic(Operation::Describe, &topic.name)) {
        return Ok(group);
    }
    Err(GroupError::TopicAuthorization
        .with("The group has described topic(s) that the client is not authorized to describe."))
}

fn respond(described: Result<DescribedConsumerGroup, Refusal>) -> DescribedGroup {
    match described.map_err(errors::of_refusal) {
        Ok(group) => DescribedGroup::default()
            .with_group_state(StrBytes::from_static_str(group.state))
            .with_group_epoch(group.group_epoch)
            .with_assignment_epoch(group.assignment_epoch)
            .with_assignor_name(group.assignor)
            .with_members(group.members.into_iter().map(member).collect()),
        Err((code, message)) => DescribedGroup::default().with_error_code(code).with_error_message(message),
    }
}

fn member(member: DescribedConsumer) -> Member {
    Member::default()
        .with_member_id(member.member_id)
        .with_instance_id(member.instance_id)
        .with_rack_id(member.rack_id)
        .with_member_epoch(member.member_epoch)
        .with_client_id(member.client_id)
        .with_client_host(member.client_host)
        .with_subscribed_topic_names(member.topics.into_iter().map(TopicName).collect())
        .with_subscribed_topic_regex(member.regex)
        .with_assignment(assignment(member.assignment))
        .with_target_assignment(assignment(member.target))
        .with_member_type(i8::from(!member.is_classic))
}

fn assignment(topics: Vec<DescribedTopic>) -> Assignment {
    let topic = |DescribedTopic { id, name, partitions }| {
        TopicPartitions::default()
            .with_topic_id(id)
            .with_topic_name(TopicName(name))
            .with_partitions(partitions)
    };
    Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect())
}
