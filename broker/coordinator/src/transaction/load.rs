//! Replays the transactional ids of one partition, and resumes the transactions that were prepared but not completed.
//!
//! A record that cannot be decoded fails the load: skipping it could lose a decision.

use std::collections::HashMap;
use std::rc::Rc;

use thalweg_protocol::batch::{BatchView, Records};
use thalweg_protocol::coordinator::transaction::decode_key;

use super::coordinator::{TransactionCoordinator, TransactionPartition};
use super::lost_marker::Decisions;
use super::state::Transaction;
use super::{completion, record};

/// The transactional ids that have been replayed so far.
#[derive(Default)]
pub struct Replay {
    ids: HashMap<String, Transaction>,
    decisions: Decisions,
}

impl Replay {
    /// Applies one batch. `body` is its decompressed records, if it is compressed.
    pub(super) fn apply(&mut self, view: &BatchView<'_>, body: Option<&[u8]>) -> Result<(), String> {
        if view.is_control() {
            return Ok(());
        }
        for read in Records::new(body.unwrap_or(view.body()), view.count()) {
            let read = read.map_err(|error| error.to_string())?;
            let key = read.key.ok_or("a record has no key")?;
            let id = decode_key(key).map_err(|error| error.to_string())?;
            match read.value.map(record::decode_value).transpose().map_err(|error| error.to_string())? {
                Some(transaction) => {
                    self.decisions.note(&transaction);
                    self.ids.insert(id.to_owned(), transaction);
                }
                None => drop(self.ids.remove(id)),
            }
        }
        Ok(())
    }
}

/// Creates the slots and returns a summary for the log.
pub(super) async fn install(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    replay: Replay,
) -> String {
    // Rewrite lost markers before these producers can begin a new transaction.
    replay.decisions.rewrite_lost_markers(transactions, partition.log.leader_epoch()).await;
    let mut ids: Vec<_> = replay.ids.into_iter().collect();
    ids.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let summary = format!("{} transactional ids", ids.len());
    for (id, transaction) in ids {
        let is_prepared = transaction.phase.is_prepared();
        let slot = transactions.insert(partition, &id, transaction);
        if let Some(lock) = slot.try_lock().filter(|_| is_prepared) {
            completion::begin(transactions, partition, &slot, [lock, completion::admit(transactions).await]);
        }
    }
    summary
}
