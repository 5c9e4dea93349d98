//! Completes a transaction that is prepared: writes a marker to each of its partitions, and then the record that it is complete.
//!
//! A marker is retried until it is written or its partition is deleted. The transactional id stays locked meanwhile.

use std::rc::Rc;

use thalweg_engine_core::log::TransactionMarker;
use thalweg_engine_core::reactor::sync::OwnedPermit;

use super::coordinator::{Slot, TransactionCoordinator, TransactionPartition};
use super::delivery::deliver;
use super::state::{Phase, Transaction, TransactionError};
use crate::bounds::{MARKER_BACKOFF_MAX, RETRY_BACKOFF_MIN};
use crate::canary::Canary;

/// The permits of `Transactions::completions`: more than there can be transactions.
pub(super) const PERMITS: usize = usize::MAX / 2;

impl TransactionCoordinator {
    /// Waits until all transactions that this shard has decided have their markers written. Further decisions
    /// wait until the permit is dropped.
    pub async fn pause_completions(&self) -> OwnedPermit {
        while self.partitions().iter().any(|partition| partition.is_loading()) {
            self.io.sleep(RETRY_BACKOFF_MIN).await;
        }
        self.state.completions.acquire(PERMITS).await
    }
}

/// The permit that a transaction holds from before its decision is stored until its markers are written.
pub(super) async fn admit(transactions: &TransactionCoordinator) -> OwnedPermit {
    transactions.state.completions.acquire(1).await
}

/// Stores the decision `prepared`, and completes the transaction in the background. `lock` is that of `slot`.
pub(super) async fn decide(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    slot: &Rc<Slot>,
    prepared: Transaction,
    lock: OwnedPermit,
) -> Result<(), TransactionError> {
    let admitted = admit(transactions).await;
    transactions.store(partition, &slot.id, Some(&prepared)).wait().await?;
    slot.set(prepared);
    begin(transactions, partition, slot, [lock, admitted]);
    Ok(())
}

/// Completes the transaction of `slot` in the background. `permits` are its lock and that of [`admit`], which are released when all
/// markers are written.
pub(super) fn begin(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    slot: &Rc<Slot>,
    permits: [OwnedPermit; 2],
) {
    let (owner, partition, slot) = (Rc::clone(transactions), Rc::clone(partition), Rc::clone(slot));
    let complete = async move {
        if !write_all_markers(&owner, &partition, &slot).await {
            return;
        }
        let next = slot.state.borrow().completed(owner.io.wall_clock_ms());
        // The records of the next transaction follow this one in the log, so that transaction need not wait for it.
        let stored = owner.store(&partition, &slot.id, Some(&next));
        slot.set(next);
        drop(permits);
        // A failure has been logged. The next load then writes the markers again, which is harmless.
        let _result = stored.wait().await;
    };
    transactions.io.spawn("transaction end", complete).detach();
}

/// Writes all markers, with retries. Returns false if this broker is no longer the coordinator; the new one
/// then completes the transaction.
async fn write_all_markers(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    slot: &Slot,
) -> bool {
    let Transaction { producer, phase, partitions, bumps_epoch, .. } = slot.state.borrow().clone();
    let mut remaining: Vec<_> = partitions.into_iter().collect();
    let raises_epoch = bumps_epoch && !Canary::LateMarkerAccepted.is_active();
    let mut backoff = RETRY_BACKOFF_MIN;
    while transactions.is_current(partition) {
        let marker = TransactionMarker {
            producer_id: producer.id,
            epoch: producer.epoch,
            coordinator_epoch: partition.log.leader_epoch(),
            commits: phase == Phase::PrepareCommit,
        };
        // A loaded decision may be on this replica alone, and the next coordinator would then abort the transaction.
        let is_replicated =
            !partition.has_unreplicated_load() || Canary::MarkersBeforeReplication.is_active();
        if is_replicated || transactions.barrier(partition).wait().await.is_ok() {
            remaining = deliver(transactions, marker, raises_epoch, remaining).await;
            if remaining.is_empty() {
                return true;
            }
        }
        transactions.io.sleep(backoff).await;
        backoff = (2 * backoff).min(MARKER_BACKOFF_MAX);
    }
    false
}
