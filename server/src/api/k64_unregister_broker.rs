//! UnregisterBroker (key 64), version 0: removes a broker from its cluster's members (KIP-631).
//!
//! A broker under KRaft controllers forwards it, and a standalone broker lacks it. With etcd or ZooKeeper any broker handles it.
//! Unlike in Kafka, a running broker is refused while it holds replicas, and otherwise keeps running.

use std::rc::Rc;

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use kafka_protocol::protocol::StrBytes;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};

pub(crate) static API: Api = Api {
    key: 64,
    name: "UnregisterBroker",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: UnregisterBrokerRequest = request.decode()?;
    let error = services.control_plane.unregister_broker(requested.broker_id.0).await.err();
    let response = UnregisterBrokerResponse::default()
        .with_error_code(error.as_ref().map_or(0, |error| error.code().code()))
        .with_error_message(error.map(|error| StrBytes::from_string(error.to_string())));
    request.reply(&response)
}
