//! LeaderAndIsr (key 4), version 6: the controller assigns leader and follower roles to this broker.
//!
//! The response is sent when all roles are applied. A standalone broker rejects the request.

use std::rc::Rc;

use thalweg_protocol::control::LeaderAndIsrResponse;

use super::{Api, Handler, InterBrokerServices, Reply, Request, RequestError, control};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 4,
    name: "LeaderAndIsr",
    versions: (6, 6),
    flexible: 4,
    overlaps: false,
    handler: Handler::InterBroker(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<InterBrokerServices>, request: Request) -> Result<Reply, RequestError> {
    let response =
        match services.control_plane.handle_leader_and_isr(control::decode(&services, &request)?).await {
            Ok(topics) => LeaderAndIsrResponse { error_code: errors::NONE, topics },
            Err(error) => {
                LeaderAndIsrResponse { error_code: control::refusal_code(error)?, topics: Vec::new() }
            }
        };
    control::reply(&request, &response)
}
