//! DeleteGroups (key 42), versions 0 to 2: deletes empty groups and their committed offsets.
//!
//! The deletion is stored before the response is sent. A group with members returns NON_EMPTY_GROUP, and a missing one
//! GROUP_ID_NOT_FOUND.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DeleteGroupsRequest;
use kafka_protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use thalweg_coordinator::group;

use super::shape::{Shape, plain_array, string};
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub const API: Api = Api {
    key: 42,
    name: "DeleteGroups",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

pub const SHAPE: &Shape = &[plain_array(&string())];

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let mut requested: DeleteGroupsRequest = request.decode(SHAPE)?;
    let mut seen = std::collections::HashSet::new();
    requested.groups_names.retain(|group| seen.insert(group.clone()));
    let access = request.access(&services.authorizer);
    let (allowed, refused): (Vec<_>, Vec<_>) =
        requested.groups_names.into_iter().partition(|group| access.allows_group(Operation::Delete, group));
    let deleted =
        group::delete(&services.groups, allowed.iter().map(|group| group.0.clone()).collect()).await;
    let results = allowed.into_iter().zip(deleted).map(|(group, result)| {
        DeletableGroupResult::default().with_group_id(group).with_error_code(errors::group_code(result.err()))
    });
    let refused = refused.into_iter().map(|group| {
        let code = ResponseError::GroupAuthorizationFailed.code();
        DeletableGroupResult::default().with_group_id(group).with_error_code(code)
    });
    request.reply(&DeleteGroupsResponse::default().with_results(results.chain(refused).collect()))
}
