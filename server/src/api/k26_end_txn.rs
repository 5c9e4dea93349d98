//! EndTxn (key 26), versions 0 to 5: commits or aborts a transaction. The outcome is final when the response is sent,
//! and becomes visible to consumers shortly after.
//!
//! Version 5 is the protocol of `transaction.version` 2 (KIP-890): the response has the producer's next epoch.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use thalweg_coordinator::transaction::{self, Producer};

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 26,
    name: "EndTxn",
    versions: (0, 5),
    flexible: 3,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// First version whose producers get a new epoch at the end of each transaction.
const RAISES_EPOCH_FROM: i16 = 5;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: EndTxnRequest = request.decode()?;
    if !request.access(&services.authorizer).allows_transaction(Operation::Write, &requested.transactional_id)
    {
        let code = ResponseError::TransactionalIdAuthorizationFailed.code();
        return request.reply(&EndTxnResponse::default().with_error_code(code));
    }
    let producer = Producer { id: requested.producer_id.0, epoch: requested.producer_epoch };
    let raises_epoch = request.version >= RAISES_EPOCH_FROM;
    let ended = transaction::end(
        &services.transactions,
        requested.transactional_id.0,
        producer,
        requested.committed,
        raises_epoch,
    )
    .await;
    let code = errors::transaction_code(ended.err(), request.version >= FENCED_FROM);
    let response = EndTxnResponse::default().with_error_code(code);
    let response = match ended {
        Ok(producer) if raises_epoch => {
            response.with_producer_id(ProducerId(producer.id)).with_producer_epoch(producer.epoch)
        }
        _ => response,
    };
    request.reply(&response)
}
