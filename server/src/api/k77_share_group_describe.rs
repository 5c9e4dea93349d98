//! ShareGroupDescribe (key 77), version 1: the state, members and assignments of share groups.
//!
//! It needs Describe on the group and on every assigned topic. Duplicate groups are described once.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::share::{self, Described, DescribedMember};
use thalweg_coordinator::group::{GroupError, Refusal};

use super::share_state::refusal_fields;
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation, ResourceKind};

pub(crate) static API: Api = Api {
    key: 77,
    name: "ShareGroupDescribe",
    versions: (1, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let mut body: ShareGroupDescribeRequest = request.decode()?;
    let mut seen = HashSet::new();
    body.group_ids.retain(|group| seen.insert(group.clone()));
    let access = request.access(&services.authorizer);
    let (allowed, refused, error) = if services.metadata.image().features().share_groups {
        let is_allowed = |group: &GroupId| access.allows_group(Operation::Describe, group);
        let (allowed, refused) = body.group_ids.into_iter().partition(is_allowed);
        (allowed, refused, ResponseError::GroupAuthorizationFailed)
    } else {
        (Vec::new(), body.group_ids, ResponseError::UnsupportedVersion)
    };
    let names: Vec<StrBytes> = allowed.into_iter().map(|group| group.0).collect();
    let results = share::describe(&services.groups, &names).await;
    let described = names
        .into_iter()
        .zip(results)
        .map(|(name, result)| respond(GroupId(name), result, &access, body.include_authorized_operations));
    let refused = refused
        .into_iter()
        .map(|id| DescribedGroup::default().with_group_id(id).with_error_code(error.code()));
    request.reply(&ShareGroupDescribeResponse::default().with_groups(refused.chain(described).collect()))
}

fn respond(
    id: GroupId,
    result: Result<Described, Refusal>,
    access: &Access,
    with_operations: bool,
) -> DescribedGroup {
    let group = DescribedGroup::default().with_group_id(id.clone());
    let described = match result.and_then(|described| authorize_topics(described, access)) {
        Ok(described) => described,
        Err(refusal) => {
            let has_message = refusal.error != GroupError::InvalidGroupId;
            let (code, message) = refusal_fields(refusal);
            return group.with_error_code(code).with_error_message(message.filter(|_| has_message));
        }
    };
    let group = group
        .with_group_state(StrBytes::from_static_str(described.state))
        .with_group_epoch(described.group_epoch)
        .with_assignment_epoch(described.assignment_epoch)
        .with_assignor_name(StrBytes::from_static_str(described.assignor))
        .with_members(described.members.into_iter().map(member).collect());
    if with_operations {
        group.with_authorized_operations(access.operations(ResourceKind::Group, &id))
    } else {
        group
    }
}

fn authorize_topics(described: Described, access: &Access) -> Result<Described, Refusal> {
    let assigned = described.members.iter().flat_map(|member| &member.assignment);
    let topics: HashSet<&StrBytes> = assigned.map(|(_, name, _)| name).collect();
    if topics.into_iter().all(|topic| access.allows_topic(Operation::Describe, topic)) {
        return Ok(described);
    }
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    Err(GroupError::TopicAuthorization.with(message.to_owned()))
}

fn member(member: DescribedMember) -> Member {
    let topic = |(id, name, partitions)| {
        TopicPartitions::default()
            .with_topic_id(id)
            .with_topic_name(TopicName(name))
            .with_partitions(partitions)
    };
    Member::default()
        .with_member_id(member.member_id)
        .with_member_epoch(member.member_epoch)
        .with_rack_id(member.rack_id)
        .with_client_id(member.client_id)
        .with_client_host(member.client_host)
        .with_subscribed_topic_names(member.topics.into_iter().map(TopicName).collect())
        .with_assignment(
            Assignment::default().with_topic_partitions(member.assignment.into_iter().map(topic).collect()),
        )
}
