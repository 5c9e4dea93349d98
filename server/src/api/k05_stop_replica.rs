//! StopReplica (key 5), version 3: the controller stops a replica, and optionally deletes its log.

use std::rc::Rc;

use thalweg_protocol::control::StopReplicaResponse;

use super::{Api, Handler, InterBrokerServices, Reply, Request, RequestError, control};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 5,
    name: "StopReplica",
    versions: (3, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::InterBroker(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<InterBrokerServices>, request: Request) -> Result<Reply, RequestError> {
    let response =
        match services.control_plane.handle_stop_replica(control::decode(&services, &request)?).await {
            Ok(partitions) => StopReplicaResponse { error_code: errors::NONE, partitions },
            Err(error) => {
                StopReplicaResponse { error_code: control::refusal_code(error)?, partitions: Vec::new() }
            }
        };
    control::reply(&request, &response)
}
