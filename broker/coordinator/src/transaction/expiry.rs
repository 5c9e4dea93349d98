//! Aborts transactions that exceed their timeout, and removes transactional ids that are no longer used.

use std::rc::Rc;

use super::coordinator::TransactionCoordinator;
use super::request::fence;
use crate::bounds::EXPIRED_IDS_AT_ONCE;

impl TransactionCoordinator {
    /// On a cluster member that runs standalone since `left_ms`: earlier transactions do not time out. This broker's copy of their state
    /// may be outdated, and the cluster may have committed them.
    pub fn leave_to_cluster(&self, left_ms: i64) {
        self.state.left_cluster_ms.set(left_ms);
    }
}

/// Aborts the transactions that have timed out. Runs every
/// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
pub(super) async fn abort_timed_out(transactions: &Rc<TransactionCoordinator>) {
    let io = &transactions.io;
    for partition in transactions.partitions() {
        for slot in partition.all_slots() {
            if !slot.state.borrow().is_timed_out(io.wall_clock_ms()) {
                continue;
            }
            if slot.state.borrow().started_ms < transactions.state.left_cluster_ms.get() {
                if transactions.failure_due("transaction of the cluster").is_some() {
                    tracing::warn!(
                        event = "transaction_left_open",
                        transactional_id = slot.id,
                        "A transaction is not aborted after its timeout, because the cluster that this broker has left may have committed \
                         it. It blocks read_committed consumers. If the broker stays standalone, end it with kafka-transactions.sh \
                         forceTerminateTransaction."
                    );
                }
                continue;
            }
            // A request that holds the lock is about to change the state.
            let Some(lock) = slot.try_lock() else { continue };
            let timeout_ms = slot.state.borrow().timeout_ms;
            tracing::info!(
                transactional_id = slot.id,
                "Aborting an ongoing transaction due to timeout (transaction.timeout.ms={timeout_ms})"
            );
            // A failure has been logged, and the next check tries again.
            let _result = fence(transactions, &partition, &slot, lock).await;
        }
        io.yield_now().await;
    }
}

/// Removes the ids that have been idle for `transactional.id.expiration.ms`.
pub(super) async fn remove_expired(transactions: &Rc<TransactionCoordinator>) {
    let io = &transactions.io;
    let expiration_ms =
        i64::try_from(transactions.config.transactions.id_expiration.as_millis()).unwrap_or(i64::MAX);
    transactions.unload_stale().await;
    for partition in transactions.partitions().into_iter().filter(|partition| partition.is_ready()) {
        for slots in partition.all_slots().chunks(EXPIRED_IDS_AT_ONCE) {
            // Queue all tombstones before waiting for one, so that they share a write.
            let mut removals = Vec::new();
            for slot in slots {
                let is_expired = || slot.state.borrow().is_expired(io.wall_clock_ms(), expiration_ms);
                let Some(lock) = slot.try_lock().filter(|_| is_expired()) else { continue };
                removals.push((slot, lock, transactions.store(&partition, &slot.id, None)));
            }
            for (slot, _lock, stored) in removals {
                if stored.wait().await.is_ok() {
                    transactions.remove(&partition, &slot.id);
                }
            }
            io.yield_now().await;
        }
    }
}
