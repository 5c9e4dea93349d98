//! Heartbeat (key 12), versions 0 to 4: keeps a member alive and tells it whether to rejoin.
//!
//! While the coordinator is loading its groups, heartbeats succeed, as in Kafka: the member could do nothing useful
//! with an error.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use thalweg_coordinator::group::{self, Identity};

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub const API: Api = Api {
    key: 12,
    name: "Heartbeat",
    versions: (0, 4),
    flexible: 4,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: HeartbeatRequest = request.decode()?;
    if !request.access(&services.authorizer).allows_group(Operation::Read, &body.group_id) {
        let code = ResponseError::GroupAuthorizationFailed.code();
        return request.reply(&HeartbeatResponse::default().with_error_code(code));
    }
    let who = Identity {
        member_id: body.member_id,
        instance_id: body.group_instance_id,
        generation: body.generation_id,
    };
    let alive = group::heartbeat(&services.groups, body.group_id.0, who).await;
    request.reply(&HeartbeatResponse::default().with_error_code(errors::group_code(alive.err())))
}
