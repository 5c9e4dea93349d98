//! DescribeGroups (key 15), versions 0 to 6: the state, protocol and members of groups.
//!
//! A group that is missing or not classic is `Dead`, without an error up to version 5 and with GROUP_ID_NOT_FOUND in version 6.
//! Member metadata is included only while the group is stable. Duplicate groups are described once.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use kafka_protocol::messages::{DescribeGroupsRequest, GroupId};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, Described, DescribedMember, GroupError, Phase, Refusal};

use super::k03_metadata::NO_OPERATIONS;
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Operation, ResourceKind};
use crate::errors;

pub const API: Api = Api {
    key: 15,
    name: "DescribeGroups",
    versions: (0, 6),
    flexible: 5,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// First version in which a group that does not exist is an error.
const NOT_FOUND_FROM: i16 = 6;

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let mut body: DescribeGroupsRequest = request.decode()?;
    let mut seen = HashSet::new();
    body.groups.retain(|group| seen.insert(group.clone()));
    let access = request.access(&services.authorizer);
    let (allowed, refused): (Vec<GroupId>, Vec<GroupId>) =
        body.groups.into_iter().partition(|group| access.allows_group(Operation::Describe, group));
    let described =
        group::describe(&services.groups, allowed.iter().map(|group| group.0.clone()).collect()).await;
    let operations = |group: &str| match body.include_authorized_operations {
        true => access.operations(ResourceKind::Group, group),
        false => NO_OPERATIONS,
    };
    let groups = allowed.into_iter().zip(described).map(|(id, described)| {
        let operations = operations(&id);
        respond(id, described, operations, request.version)
    });
    let refused = refused.into_iter().map(|id| {
        DescribedGroup::default()
            .with_group_id(id)
            .with_error_code(ResponseError::GroupAuthorizationFailed.code())
            .with_authorized_operations(NO_OPERATIONS)
    });
    request.reply(&DescribeGroupsResponse::default().with_groups(refused.chain(groups).collect()))
}

fn respond(
    id: GroupId,
    described: Result<Described, Refusal>,
    operations: i32,
    version: i16,
) -> DescribedGroup {
    let group = DescribedGroup::default().with_group_id(id).with_authorized_operations(NO_OPERATIONS);
    let reported = match described {
        Ok(described) => described,
        Err(refusal) if refusal.error == GroupError::NotFound => {
            let dead = group.with_group_state(StrBytes::from_static_str(Phase::Dead.name()));
            if version < NOT_FOUND_FROM {
                return dead.with_authorized_operations(operations);
            }
            let (code, message) = errors::of_refusal(refusal);
            return dead.with_error_code(code).with_error_message(message);
        }
        Err(refusal) => return group.with_error_code(errors::of_group(refusal.error).code()),
    };
    group
        .with_group_state(StrBytes::from_static_str(reported.phase.name()))
        .with_protocol_type(reported.protocol_type)
        .with_protocol_data(reported.protocol)
        .with_members(reported.members.into_iter().map(|member| respond_member(member, version)).collect())
        .with_authorized_operations(operations)
}

fn respond_member(member: DescribedMember, version: i16) -> DescribedGroupMember {
    let response = DescribedGroupMember::default()
        .with_member_id(member.member_id)
        .with_client_id(member.client_id)
        .with_client_host(member.client_host)
        .with_member_metadata(member.metadata)
        .with_member_assignment(member.assignment);
    if version >= 4 { response.with_group_instance_id(member.instance_id) } else { response }
}

#[cfg(test)]
mod tests {
    use super::super::encode_reply;
    use super::*;

    #[test]
    fn every_version_can_be_encoded() {
        let text = StrBytes::from_static_str;
        let member = DescribedMember {
            member_id: text("m"),
            instance_id: Some(text("i")),
            client_id: text("c"),
            client_host: text("/127.0.0.1"),
            metadata: bytes::Bytes::new(),
            assignment: bytes::Bytes::new(),
        };
        let group = Described {
            phase: Phase::Stable,
            protocol_type: text("consumer"),
            protocol: text("range"),
            members: vec![member],
        };
        for version in API.versions.0..=API.versions.1 {
            let operations = if version >= 3 { 1 << 3 } else { NO_OPERATIONS };
            for described in
                [Ok(group.clone()), Err(GroupError::NotFound.with("gone")), Err(GroupError::Loading.into())]
            {
                let reported = respond(GroupId(text("g")), described, operations, version);
                let response = DescribeGroupsResponse::default().with_groups(vec![reported]);
                assert!(encode_reply(1, false, &response, version).is_ok(), "version {version}");
            }
        }
    }
}
