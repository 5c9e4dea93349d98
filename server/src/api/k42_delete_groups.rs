//! DeleteGroups (key 42), versions 0 to 3: deletes empty groups of any kind, with their committed offsets or share state.
//!
//! The deletion is stored before the response is sent. A group with members returns NON_EMPTY_GROUP, and a missing one
//! GROUP_ID_NOT_FOUND. The error message of version 3 is null, as it is in Kafka for these kinds of groups.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_coordinator::group;
use thalweg_messages::delete_groups_response::DeletableGroupResult;
use thalweg_messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub const API: Api = Api {
    key: 42,
    name: "DeleteGroups",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let mut requested: DeleteGroupsRequest = request.decode()?;
    let mut seen = std::collections::HashSet::new();
    requested.groups_names.retain(|group| seen.insert(group.clone()));
    let access = request.access(&services.authorizer);
    let (allowed, refused): (Vec<_>, Vec<_>) =
        requested.groups_names.into_iter().partition(|group| access.allows_group(Operation::Delete, group));
    let deleted = group::delete(&services.groups, allowed.clone()).await;
    let deleted =
        allowed.into_iter().zip(deleted).map(|(group, result)| (group, errors::group_code(result.err())));
    let refused = refused.into_iter().map(|group| (group, ResponseError::GroupAuthorizationFailed.code()));
    let result = |(group_id, error_code)| DeletableGroupResult { group_id, error_code, error_message: None };
    request.reply(&DeleteGroupsResponse {
        results: deleted.chain(refused).map(result).collect(),
        throttle_time_ms: 0,
    })
}
