//! DescribeTransactions and ListTransactions.

use std::collections::HashSet;
use std::hash::Hash;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::ShardId;
use thalweg_metadata::TRANSACTIONS_TOPIC;
use thalweg_runtime::scatter;

use super::coordinator::TransactionCoordinator;
use super::request::on_owner;
use super::state::{Phase, Transaction, TransactionError};

type Result<T> = std::result::Result<T, TransactionError>;

/// The state of a transactional id.
///
/// # Errors
/// [`TransactionError::NotFound`], or why the coordinator cannot respond.
pub async fn describe(transactions: &Rc<TransactionCoordinator>, id: StrBytes) -> Result<Transaction> {
    let described = on_owner(transactions, id, |_, partition, id| async move {
        let slot = partition.slot(&id).ok_or(TransactionError::NotFound)?;
        Ok(slot.state.borrow().clone())
    });
    match described.await {
        // The transaction state topic does not exist, so no client has ever used a transaction.
        Err(TransactionError::NotCoordinator)
            if transactions.metadata.image().topic(TRANSACTIONS_TOPIC).is_none() =>
        {
            Err(TransactionError::NotFound)
        }
        described => described,
    }
}

/// Which transactional ids to list.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub phases: Scope<Phase>,
    pub producer_ids: Scope<i64>,
    /// Only transactions that started more than this many milliseconds ago. A negative value matches all.
    pub duration_ms: i64,
}

/// A filter that matches all values, or only the listed ones.
#[derive(Debug, Clone, Default)]
pub enum Scope<T> {
    #[default]
    All,
    Only(HashSet<T>),
}

impl<T: Eq + Hash> Scope<T> {
    fn contains(&self, value: &T) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(values) => values.contains(value),
        }
    }
}

/// A transactional id, its producer id and its state.
pub type Listed = (String, i64, Phase);

/// The transactional ids that match the filter, sorted.
///
/// # Errors
/// [`TransactionError::Loading`] while any partition is loading.
pub async fn list(transactions: &Rc<TransactionCoordinator>, filter: Filter) -> Result<Vec<Listed>> {
    let shards = (0..transactions.shards).map(|id| (ShardId(id), filter.clone())).collect();
    let responses = scatter(transactions, shards, |owner, filters: Vec<Filter>| async move {
        filters.iter().map(|filter| list_local(&owner, filter)).collect()
    });
    let mut listed = Vec::new();
    for response in responses.await {
        listed.extend(response.ok_or(TransactionError::NotAvailable)??);
    }
    listed.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(listed)
}

fn list_local(transactions: &TransactionCoordinator, filter: &Filter) -> Result<Vec<Listed>> {
    let now_ms = transactions.io.wall_clock_ms();
    let mut listed = Vec::new();
    for partition in transactions.partitions() {
        if partition.is_loading() {
            return Err(TransactionError::Loading);
        }
        for slot in partition.all_slots() {
            let state = slot.state.borrow();
            let is_long = filter.duration_ms < 0 || now_ms - state.started_ms > filter.duration_ms;
            if is_long
                && filter.phases.contains(&state.phase)
                && filter.producer_ids.contains(&state.producer.id)
            {
                listed.push((slot.id.clone(), state.producer.id, state.phase));
            }
        }
    }
    Ok(listed)
}
