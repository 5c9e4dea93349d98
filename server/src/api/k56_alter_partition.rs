//! AlterPartition (key 56), versions 0 and 1: a leader asks the controller to change an ISR. The state in the response
//! is already durable.
//!
//! A replica that is shutting down or offline cannot join the ISR, as in Kafka 3.3 (KIP-841); the response then has the
//! unchanged ISR.

use std::rc::Rc;

use thalweg_protocol::control::{AlterPartitionRequest, AlterPartitionResponse};

use super::{Api, Handler, InterBrokerServices, Reply, Request, RequestError, control};

pub(crate) static API: Api = Api {
    key: 56,
    name: "AlterPartition",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::InterBroker(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<InterBrokerServices>, request: Request) -> Result<Reply, RequestError> {
    let body: AlterPartitionRequest = control::decode(&services, &request)?;
    let altered = services.control_plane.handle_alter_partition(body).await.unwrap_or_else(|error| {
        AlterPartitionResponse { throttle_time_ms: 0, error_code: error.code(), topics: Vec::new() }
    });
    control::reply(&request, &altered)
}
