//! SyncGroup (key 14), versions 0 to 5: the group leader submits the assignments, and each member receives its own.
//!
//! From version 5 the protocol type and name are required (KIP-559); without them the error is
//! INCONSISTENT_GROUP_PROTOCOL.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use thalweg_coordinator::group::{self, GroupError, Identity, Sync, Synced};

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub const API: Api = Api {
    key: 14,
    name: "SyncGroup",
    versions: (0, 5),
    flexible: 4,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// First version that must include the protocol type and name.
const PROTOCOL_FROM: i16 = 5;

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: SyncGroupRequest = request.decode()?;
    let nameless = body.protocol_type.is_none() || body.protocol_name.is_none();
    let nameless = request.version >= PROTOCOL_FROM && nameless;
    if !nameless && !request.access(&services.authorizer).allows_group(Operation::Read, &body.group_id) {
        let refused = respond(Synced::refused(GroupError::NotAvailable), request.version);
        return request.reply(&refused.with_error_code(ResponseError::GroupAuthorizationFailed.code()));
    }
    let synced = match nameless {
        true => Synced::refused(GroupError::InconsistentProtocol),
        false => synced(&services, &request, body).await,
    };
    request.reply(&respond(synced, request.version))
}

async fn synced(services: &Rc<GroupServices>, request: &Request, body: SyncGroupRequest) -> Synced {
    let sync = Sync {
        member: Identity {
            member_id: body.member_id,
            instance_id: body.group_instance_id,
            generation: body.generation_id,
        },
        protocol_type: body.protocol_type,
        protocol: body.protocol_name,
        assignments: body.assignments.into_iter().map(|given| (given.member_id, given.assignment)).collect(),
    };
    group::sync(&services.groups, body.group_id.0, sync, &request.client.gone).await
}

fn respond(synced: Synced, version: i16) -> SyncGroupResponse {
    let response = SyncGroupResponse::default()
        .with_error_code(errors::group_code(synced.error))
        .with_assignment(synced.assignment);
    if version < PROTOCOL_FROM {
        return response;
    }
    response.with_protocol_type(synced.protocol_type).with_protocol_name(synced.protocol)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::StrBytes;

    use super::super::encode_reply;
    use super::*;

    #[test]
    fn every_version_can_be_encoded() {
        let synced = Synced {
            error: None,
            protocol_type: Some(StrBytes::from_static_str("consumer")),
            protocol: Some(StrBytes::from_static_str("range")),
            assignment: bytes::Bytes::from_static(b"x"),
        };
        for version in API.versions.0..=API.versions.1 {
            assert!(encode_reply(1, false, &respond(synced.clone(), version), version).is_ok(), "{version}");
        }
    }
}
