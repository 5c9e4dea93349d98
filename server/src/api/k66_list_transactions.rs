//! ListTransactions (key 66), versions 0 to 2: transactional ids and their states (KIP-664).
//!
//! The response lists unknown state filters. The pattern of version 2 must match the whole id.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_transactions_response::{ListTransactionsResponse, TransactionState};
use kafka_protocol::messages::{ListTransactionsRequest, ProducerId, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use regex_lite::{Regex, RegexBuilder};
use thalweg_coordinator::transaction::Listed;
use thalweg_coordinator::transaction::{self, Filter, Phase, Scope};

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::{Operation, ResourceKind};
use crate::bounds::{MATCHED_BYTES_PER_TURN, PATTERN_BYTES_MAX};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 66,
    name: "ListTransactions",
    versions: (0, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// Kafka's transient transaction states, which clients never observe.
const TRANSIENT_STATES: &[&str] = &["Dead", "PrepareEpochFence"];

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: ListTransactionsRequest = request.decode()?;
    let pattern = requested.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let pattern = match pattern.map(compile).transpose() {
        Ok(pattern) => pattern,
        Err(_) => {
            let code = ResponseError::InvalidRegularExpression.code();
            return request.reply(&ListTransactionsResponse::default().with_error_code(code));
        }
    };
    let phase_of = |name: &StrBytes| Phase::ALL.into_iter().find(|phase| phase.name() == &**name);
    let phases = requested.state_filters.iter().filter_map(phase_of).collect();
    let ids = requested.producer_id_filters.iter().map(|id| id.0).collect();
    let filter = Filter {
        phases: if requested.state_filters.is_empty() { Scope::All } else { Scope::Only(phases) },
        producer_ids: if requested.producer_id_filters.is_empty() { Scope::All } else { Scope::Only(ids) },
        duration_ms: if request.version >= 1 { requested.duration_filter } else { -1 },
    };
    let is_unknown = |name: &StrBytes| phase_of(name).is_none() && !TRANSIENT_STATES.contains(&&**name);
    let unknown = requested.state_filters.iter().filter(|name| is_unknown(name)).cloned().collect();
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown);
    let access = request.access(&services.authorizer);
    let is_seen = |id: &str| access.would_allow(Operation::Describe, ResourceKind::TransactionalId, id);
    let response = match transaction::list(&services.transactions, filter).await {
        Ok(listed) => {
            let mut listed: Vec<_> = listed.into_iter().filter(|(id, _, _)| is_seen(id)).collect();
            if let Some(pattern) = &pattern {
                listed = matching(&services, listed, pattern).await;
            }
            let states = listed.into_iter().map(|(id, producer_id, phase)| {
                TransactionState::default()
                    .with_transactional_id(TransactionalId(StrBytes::from_string(id)))
                    .with_producer_id(ProducerId(producer_id))
                    .with_transaction_state(StrBytes::from_static_str(phase.name()))
            });
            response.with_transaction_states(states.collect())
        }
        Err(error) => response.with_error_code(errors::of_transaction(error).code()),
    };
    request.reply(&response)
}

fn compile(pattern: &str) -> Result<Regex, regex_lite::Error> {
    RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(PATTERN_BYTES_MAX).build()
}

/// The transactions whose id matches `pattern`. It yields to the shard's other tasks periodically.
async fn matching(services: &TransactionServices, listed: Vec<Listed>, pattern: &Regex) -> Vec<Listed> {
    let (mut matching, mut bytes) = (Vec::new(), 0);
    for transaction in listed {
        bytes += transaction.0.len();
        if pattern.is_match(&transaction.0) {
            matching.push(transaction);
        }
        if bytes >= MATCHED_BYTES_PER_TURN {
            bytes = 0;
            services.io.yield_now().await;
        }
    }
    matching
}
