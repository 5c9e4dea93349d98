//! Offsets that are committed in a transaction. They take effect when its commit marker is in their partition of the offsets topic.
//!
//! From the moment a commit is accepted until that marker, the offsets are unstable. A consumer that takes
//! over their partitions can request to wait for them (KIP-447); otherwise it would process records twice. A
//! tombstone removes them as it removes committed offsets.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_runtime::budget::{Charge, Claimant, MemoryBudget};

use super::classic::Identity;
use super::commit::{check_memory, check_sender, encode, finish};
use super::consumer::CommitKind;
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::GroupError;
use super::slot::Slot;
use super::write::{self, Effect, Stored};
use crate::offset::{Commit, CommittedOffset};
use crate::runtime::{StoreError, TransactionalWriter};

/// Identifies one transactional commit within a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitNumber(u64);

/// An offset that waits for the end of its transaction.
struct PendingOffset {
    commit: CommitNumber,
    slot: Rc<Slot>,
    topic: StrBytes,
    index: i32,
    committed: CommittedOffset,
    /// The log offset of the batch that holds the commit; None until it is stored.
    at: Option<i64>,
    /// The producer's markers that were stored while `at` was unknown. They may precede the commit in the log.
    markers: Vec<StoredMarker>,
}

/// A transaction marker in the log. It ends only the commits before it: a duplicate may be replicated after the producer has
/// begun its next transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredMarker {
    pub at: i64,
    pub commits: bool,
}

/// The offsets of open transactions in one partition.
pub(super) struct PendingOffsets {
    by_producer: RefCell<HashMap<i64, Vec<PendingOffset>>>,
    /// The producer id and marker of each transaction that ended during the load, which the replay may have missed.
    ended_while_loading: RefCell<Vec<(i64, StoredMarker)>>,
    numbers: Cell<u64>,
    /// The memory of all pending offsets. A partition that is committed twice counts twice.
    charge: Charge,
}

fn pending_bytes(topic: &str, committed: &CommittedOffset) -> usize {
    topic.len() + committed.bytes()
}

impl PendingOffsets {
    pub(super) fn new(budget: &MemoryBudget) -> PendingOffsets {
        PendingOffsets {
            by_producer: RefCell::default(),
            ended_while_loading: RefCell::default(),
            numbers: Cell::new(0),
            charge: Charge::new(&budget.open_transactions),
        }
    }

    fn next_number(&self) -> CommitNumber {
        self.numbers.set(self.numbers.get() + 1);
        CommitNumber(self.numbers.get())
    }

    fn add(&self, producer_id: i64, pending: PendingOffset) {
        self.charge.replace_part(0, pending_bytes(&pending.topic, &pending.committed));
        self.by_producer.borrow_mut().entry(producer_id).or_default().push(pending);
    }

    /// Releases an offset that has been taken out of the table, and applies it if it `commits`.
    fn resolve(&self, groups: &GroupCoordinator, pending: PendingOffset, commits: bool) {
        let PendingOffset { slot, topic, index, committed, at, .. } = pending;
        self.charge.replace_part(pending_bytes(&topic, &committed), 0);
        let stored = at.filter(|_| commits).map(|at| (committed, at));
        groups.update_offsets(&slot, |offsets| offsets.complete(&topic, index, stored));
    }

    /// Restores an offset that the load found at log offset `at` without a marker.
    pub(super) fn restore(
        &self,
        groups: &GroupCoordinator,
        slot: &Rc<Slot>,
        producer_id: i64,
        (topic, index, committed): Commit,
        at: i64,
    ) {
        groups.update_offsets(slot, |offsets| offsets.begin(&topic, index));
        let (commit, slot) = (self.next_number(), Rc::clone(slot));
        self.add(
            producer_id,
            PendingOffset { commit, slot, topic, index, committed, at: Some(at), markers: Vec::new() },
        );
    }

    /// The partitions for which a group has a pending offset.
    pub(super) fn of_group(&self, slot: &Rc<Slot>) -> HashSet<(StrBytes, i32)> {
        let all = self.by_producer.borrow();
        let of_group = all.values().flatten().filter(|pending| Rc::ptr_eq(&pending.slot, slot));
        of_group.map(|pending| (pending.topic.clone(), pending.index)).collect()
    }

    /// Handles the result of writing a commit's records.
    pub(super) fn complete(
        &self,
        groups: &GroupCoordinator,
        commit: CommitNumber,
        stored: Result<i64, StoreError>,
    ) {
        let mut all = self.by_producer.borrow_mut();
        let is_part = |pending: &PendingOffset| pending.commit == commit;
        let Some(offsets) = all.values_mut().find(|offsets| offsets.iter().any(is_part)) else { return };
        match stored {
            Ok(at) => {
                offsets
                    .iter_mut()
                    .filter(|pending| is_part(pending))
                    .for_each(|pending| pending.at = Some(at));
                self.resolve_ended(groups, offsets);
            }
            Err(_) => {
                for pending in offsets.extract_if(.., |pending| is_part(pending)) {
                    self.resolve(groups, pending, false);
                }
            }
        }
        all.retain(|_, offsets| !offsets.is_empty());
    }

    /// Discards the pending offsets that precede the tombstones for `keys`, which have just been stored.
    pub(super) fn remove(&self, groups: &GroupCoordinator, slot: &Rc<Slot>, keys: &[(StrBytes, i32)]) {
        let mut all = self.by_producer.borrow_mut();
        if all.is_empty() {
            return;
        }
        let keys: HashSet<(&StrBytes, i32)> = keys.iter().map(|(topic, index)| (topic, *index)).collect();
        let is_removed = |pending: &mut PendingOffset| {
            pending.at.is_some()
                && Rc::ptr_eq(&pending.slot, slot)
                && keys.contains(&(&pending.topic, pending.index))
        };
        all.retain(|_, offsets| {
            offsets.extract_if(.., is_removed).for_each(|pending| self.resolve(groups, pending, false));
            !offsets.is_empty()
        });
    }

    fn end(&self, groups: &GroupCoordinator, producer_id: i64, marker: StoredMarker) {
        let Some(mut offsets) = self.by_producer.borrow_mut().remove(&producer_id) else { return };
        offsets.iter_mut().for_each(|pending| pending.markers.push(marker));
        self.resolve_ended(groups, &mut offsets);
        if !offsets.is_empty() {
            self.by_producer.borrow_mut().insert(producer_id, offsets);
        }
    }

    /// Resolves those of `offsets` that a marker follows in the log.
    fn resolve_ended(&self, groups: &GroupCoordinator, offsets: &mut Vec<PendingOffset>) {
        for mut pending in std::mem::take(offsets) {
            let later = pending
                .at
                .into_iter()
                .flat_map(|at| pending.markers.iter().filter(move |marker| marker.at > at));
            match later.min_by_key(|marker| marker.at).copied() {
                Some(marker) => self.resolve(groups, pending, marker.commits),
                None => {
                    pending.markers.retain(|_| pending.at.is_none());
                    offsets.push(pending);
                }
            }
        }
    }

    /// Applies the markers that were written during the load.
    pub(super) fn catch_up(&self, groups: &GroupCoordinator) {
        for (producer_id, marker) in self.ended_while_loading.take() {
            self.end(groups, producer_id, marker);
        }
    }
}

/// Stores offsets atomically as part of a transaction that already includes the group's partition `id`.
///
/// # Errors
/// Why none of them is stored.
pub(crate) async fn commit_pending(
    groups: &Rc<GroupCoordinator>,
    id: PartitionId,
    group: StrBytes,
    member: Identity,
    writer: TransactionalWriter,
    offsets: Vec<Commit>,
) -> Result<(), GroupError> {
    let _long = groups.mesh().long_call(groups.owning_shard(id)).await;
    let committed = groups.with_partition(id, move |owner, partition| async move {
        let submitted = submit(&owner, &partition, &group, &member, writer, offsets);
        finish(&owner, &partition, &group, submitted).await
    });
    committed.await
}

fn submit(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    group: &str,
    member: &Identity,
    writer: TransactionalWriter,
    offsets: Vec<Commit>,
) -> Result<Option<Stored>, GroupError> {
    let slot = match partition.slot(group) {
        Some(slot) => slot,
        None if member.generation < 0 => groups.get_or_create(partition, group)?,
        None => return Err(GroupError::NotFound),
    };
    check_sender(groups, partition, &slot, member, CommitKind::Transactional, &offsets)?;
    if offsets.is_empty() {
        return Ok(None);
    }
    let records = encode(partition, group, &offsets)?;
    check_memory(groups, &slot, &offsets)?;
    let bytes = offsets.iter().map(|(topic, _, committed)| pending_bytes(topic, committed)).sum();
    if !groups.budget.open_transactions.admits(Claimant::Established, bytes, group, groups.io.cached_now()) {
        return Err(GroupError::NotAvailable);
    }
    let pending = &partition.state.pending;
    let commit = pending.next_number();
    for (topic, index, committed) in offsets {
        // Copied, because a slice would keep its whole request in memory.
        let topic = StrBytes::from_string(topic.to_string());
        groups.update_offsets(&slot, |offsets| offsets.begin(&topic, index));
        let offset = PendingOffset {
            commit,
            slot: Rc::clone(&slot),
            topic,
            index,
            committed,
            at: None,
            markers: Vec::new(),
        };
        pending.add(writer.producer.id, offset);
    }
    let (done, stored) = oneshot();
    write::submit(groups, partition, Some(writer), &records, Effect::TransactionalCommit { commit, done });
    Ok(Some(stored))
}

/// Applies or discards a producer's pending offsets after its marker has been written to partition `id` of this shard.
pub(crate) fn end_transaction(
    groups: &GroupCoordinator,
    id: PartitionId,
    producer_id: i64,
    marker: StoredMarker,
) {
    let Some(partition) = groups.known_partition(id) else { return };
    let pending = &partition.state.pending;
    if partition.is_loading() {
        return pending.ended_while_loading.borrow_mut().push((producer_id, marker));
    }
    pending.end(groups, producer_id, marker);
}
