//! AllocateProducerIds (key 67), version 0: a broker requests a block of producer ids from the controller.

use std::rc::Rc;

use kafka_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse, ProducerId};

use super::{Api, Handler, InterBrokerServices, Reply, Request, RequestError};

pub(crate) static API: Api = Api {
    key: 67,
    name: "AllocateProducerIds",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::InterBroker(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<InterBrokerServices>, request: Request) -> Result<Reply, RequestError> {
    let body: AllocateProducerIdsRequest = request.decode()?;
    let response = match services
        .control_plane
        .handle_allocate_producer_ids(body.broker_id.0, body.broker_epoch)
        .await
    {
        Ok((first, count)) => AllocateProducerIdsResponse::default()
            .with_producer_id_start(ProducerId(first))
            .with_producer_id_len(count),
        Err(error) => AllocateProducerIdsResponse::default().with_error_code(error.code()),
    };
    request.reply(&response)
}
