//! ControlledShutdown (key 7), versions 0 to 3: the controller moves leadership away from a broker that is shutting
//! down. The response lists the partitions that it still leads because no other replica is in sync.
//!
//! Versions below 2 have no broker epoch. A broker that is not the controller returns STALE_CONTROLLER_EPOCH.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_protocol::control::{ControlledShutdownRequest, ControlledShutdownResponse, RemainingPartition};

use super::{Api, Handler, InterBrokerServices, Reply, Request, RequestError, control};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 7,
    name: "ControlledShutdown",
    versions: (0, 3),
    flexible: 3,
    overlaps: false,
    handler: Handler::InterBroker(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<InterBrokerServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ControlledShutdownRequest = control::decode(&services, &request)?;
    let stopped = services.control_plane.handle_controlled_shutdown(body.broker_id, body.broker_epoch).await;
    let (error_code, remaining) = match stopped {
        Ok(remaining) => (errors::NONE, remaining),
        Err(ResponseError::NotController) => (ResponseError::StaleControllerEpoch.code(), Vec::new()),
        Err(error) => (error.code(), Vec::new()),
    };
    let remaining = remaining.into_iter().map(|(topic, index)| RemainingPartition { topic, index });
    control::reply(
        &request,
        &ControlledShutdownResponse { error_code, remaining_partitions: remaining.collect() },
    )
}
