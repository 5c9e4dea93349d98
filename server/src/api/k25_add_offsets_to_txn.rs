//! AddOffsetsToTxn (key 25), versions 0 to 4: a producer announces that it commits a group's offsets in its transaction.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use thalweg_coordinator::transaction::{self, Producer};

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 25,
    name: "AddOffsetsToTxn",
    versions: (0, 4),
    flexible: 3,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: AddOffsetsToTxnRequest = request.decode()?;
    let producer = Producer { id: requested.producer_id.0, epoch: requested.producer_epoch };
    let access = request.access(&services.authorizer);
    let refusal = if !access.allows_transaction(Operation::Write, &requested.transactional_id) {
        Some(ResponseError::TransactionalIdAuthorizationFailed)
    } else if !access.allows_group(Operation::Read, &requested.group_id) {
        Some(ResponseError::GroupAuthorizationFailed)
    } else {
        None
    };
    if let Some(error) = refusal {
        return request.reply(&AddOffsetsToTxnResponse::default().with_error_code(error.code()));
    }
    let code = match services.groups.ensure_topic().await {
        Ok(()) => {
            let added = transaction::add_group(
                &services.transactions,
                requested.transactional_id.0,
                producer,
                &requested.group_id,
            )
            .await;
            errors::transaction_code(added.err(), request.version >= FENCED_FROM)
        }
        Err(error) => errors::group_code(Some(error)),
    };
    request.reply(&AddOffsetsToTxnResponse::default().with_error_code(code))
}
