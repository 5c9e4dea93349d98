//! DescribeTransactions (key 65), version 0: the state and the partitions of transactions (KIP-664).
//!
//! Duplicate ids are described once.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{
    DescribeTransactionsResponse, TopicData, TransactionState,
};
use kafka_protocol::messages::{DescribeTransactionsRequest, ProducerId, TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::transaction::{self, Transaction};
use thalweg_runtime::join_in_batches;

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::{Access, Operation};
use crate::bounds::LOOKUPS_MAX;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 65,
    name: "DescribeTransactions",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let mut requested: DescribeTransactionsRequest = request.decode()?;
    let mut seen = HashSet::new();
    requested.transactional_ids.retain(|id| seen.insert(id.clone()));
    let (access, services) = (&request.access(&services.authorizer), &services);
    let describe = |id: TransactionalId| async move {
        let found = match access.allows_transaction(Operation::Describe, &id) {
            true => transaction::describe(&services.transactions, id.0.clone())
                .await
                .map_err(errors::of_transaction),
            false => Err(ResponseError::TransactionalIdAuthorizationFailed),
        };
        match found {
            Ok(transaction) => described(id, transaction, access),
            Err(error) => TransactionState::default().with_transactional_id(id).with_error_code(error.code()),
        }
    };
    let states = join_in_batches(requested.transactional_ids.into_iter().map(describe), LOOKUPS_MAX).await;
    request.reply(&DescribeTransactionsResponse::default().with_transaction_states(states))
}

/// Describes a transaction, with only the topics that the client may describe.
fn described(id: TransactionalId, transaction: Transaction, access: &Access) -> TransactionState {
    let mut topics: Vec<TopicData> = Vec::new();
    for (topic, index) in transaction.partitions {
        match topics.last_mut().filter(|last| last.topic.0 == topic) {
            Some(last) => last.partitions.push(index),
            None => {
                topics.push(TopicData::default().with_topic(TopicName(topic)).with_partitions(vec![index]))
            }
        }
    }
    topics.retain(|topic| access.allows_topic(Operation::Describe, &topic.topic));
    TransactionState::default()
        .with_transactional_id(id)
        .with_transaction_state(StrBytes::from_static_str(transaction.phase.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer.id))
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics)
}
