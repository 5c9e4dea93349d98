//! UpdateMetadata (key 6), version 7: the controller updates the metadata that this broker serves to clients.
//!
//! The request has the changed partitions and all live brokers. The response is sent when every shard sees the update.

use std::rc::Rc;

use thalweg_protocol::control::UpdateMetadataResponse;

use super::{Api, Handler, InterBrokerServices, Reply, Request, RequestError, control};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 6,
    name: "UpdateMetadata",
    versions: (7, 7),
    flexible: 6,
    overlaps: false,
    handler: Handler::InterBroker(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<InterBrokerServices>, request: Request) -> Result<Reply, RequestError> {
    let outcome = services.control_plane.handle_update_metadata(control::decode(&services, &request)?).await;
    let error_code = outcome.err().map_or(Ok(errors::NONE), control::refusal_code)?;
    control::reply(&request, &UpdateMetadataResponse { error_code })
}
