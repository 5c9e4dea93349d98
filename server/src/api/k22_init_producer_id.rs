//! InitProducerId (key 22), versions 0 to 5: a new id for an idempotent producer, or the next epoch for a transactional
//! one.
//!
//! An id is durably reserved before it is returned. An idempotent producer that already has an id (version 3 and above,
//! KIP-360) also gets a new id with epoch 0: the old id is never reused, and the new one fences nothing. A
//! transactional producer fences the previous holder of its transactional id. An open transaction is aborted first, and
//! the response waits for that.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use thalweg_coordinator::transaction::{self, Producer};

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::{Access, CLUSTER, Operation, ResourceKind};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 22,
    name: "InitProducerId",
    versions: (0, 5),
    flexible: 2,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: InitProducerIdRequest = request.decode()?;
    let refused = |error: ResponseError| {
        InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1)
    };
    if let Err(error) = allowed(
        &request.access(&services.authorizer),
        requested.transactional_id.as_ref().map(|id| id.as_str()),
    ) {
        return request.reply(&refused(error));
    }
    let response = match requested.transactional_id {
        // The producer id and epoch must be either both set or both -1.
        _ if (requested.producer_id.0 == -1) != (requested.producer_epoch == -1) => {
            refused(ResponseError::InvalidRequest)
        }
        Some(id) => {
            let was = Producer { id: requested.producer_id.0, epoch: requested.producer_epoch };
            let was = Some(was).filter(|was| was.id != -1);
            match transaction::initialize(&services.transactions, id.0, requested.transaction_timeout_ms, was)
                .await
            {
                Ok(producer) => InitProducerIdResponse::default()
                    .with_producer_id(ProducerId(producer.id))
                    .with_producer_epoch(producer.epoch),
                Err(error) => {
                    let code = errors::transaction_code(Some(error), request.version >= FENCED_FROM);
                    refused(ResponseError::UnknownServerError).with_error_code(code)
                }
            }
        }
        None if services.transactions.is_cut_off() => return Err(RequestError::CutOff),
        None => match services.control_plane.next_producer_id().await {
            Ok(id) => {
                InitProducerIdResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(0)
            }
            // Return a retriable error, as Kafka does. Some clients treat NOT_CONTROLLER or REQUEST_TIMED_OUT
            // as fatal here.
            Err(_) => refused(ResponseError::CoordinatorLoadInProgress),
        },
    };
    request.reply(&response)
}

/// Authorizes the client for this transactional id or, without one, for idempotent writes.
fn allowed(access: &Access, id: Option<&str>) -> Result<(), ResponseError> {
    let may_write = || {
        access.would_allow(Operation::IdempotentWrite, ResourceKind::Cluster, CLUSTER)
            || access.allows_write_to_any_topic()
    };
    match id {
        Some(id) if !access.allows_transaction(Operation::Write, id) => {
            Err(ResponseError::TransactionalIdAuthorizationFailed)
        }
        None if !may_write() => Err(ResponseError::ClusterAuthorizationFailed),
        _ => Ok(()),
    }
}
