//! What a replica does about the corrupt, unreadable or missing records that its reads find.
//!
//! Invariant: a reader gets past such records only if no other replica can have them. Until then it gets an error, and leadership
//! moves to another ISR member (`eligibility`). The replica is then copied again (`comparison`).

use std::collections::HashSet;
use std::rc::Rc;

use thalweg_engine_core::error::{Corruption, IoFailure, ReadError};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::standing::Standing;
use thalweg_engine_core::log::{Isolation, Log, LogSlice, ReadRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::BatchView;

use super::{ReplicaManager, comparison};
use crate::bounds::RECHECKED_BYTES;
use crate::leadership::Assignment;

/// The first corruption that a read has found in a log.
pub(super) struct Damage {
    /// Negative if it is unknown.
    offset: i64,
    description: String,
    /// The device has failed the read, which may pass.
    is_unreadable: bool,
    /// What has been logged of the followers' attempts to get past the damage.
    logged: HashSet<String>,
}

impl ReplicaManager {
    /// Notes that a read from `offset` has found a corrupt batch. Leadership then moves to another in-sync replica, if there is one.
    pub fn report_corruption(&self, id: PartitionId, offset: i64, corruption: &Corruption) {
        if !self.replicates() || self.damage_of(id).is_some() {
            return;
        }
        let damage = Damage {
            offset,
            description: corruption.to_string(),
            is_unreadable: false,
            logged: HashSet::new(),
        };
        self.damage.borrow_mut().insert(id, damage);
        if offset < 0 {
            return;
        }
        self.storage.note_standing(id, Standing::damaged_at(Offset::new(offset)));
        let storage = Rc::clone(&self.storage);
        let mark = async move {
            if let Err(error) = storage.store_standing(id).await {
                tracing::warn!(
                    "After a restart, the corrupt replica of {id} may lead until a read fails again: {error}"
                );
            }
        };
        self.io.spawn("mark a corrupt log", mark).detach();
    }

    /// Notes that a read from `offset` has failed, which may be [corruption](Self::report_corruption). `offset` is -1 for a read that began
    /// at none.
    pub fn report_read_error(&self, id: PartitionId, offset: i64, error: &ReadError) {
        match error {
            ReadError::Corrupt(corruption) => {
                self.report_corruption(id, if offset < 0 { corruption.offset } else { offset }, corruption);
            }
            ReadError::Io(failure) if self.storage.is_lasting_damage(offset, failure) => {
                self.report_unreadable(id, offset, failure);
            }
            _ => (),
        }
    }

    fn report_unreadable(&self, id: PartitionId, offset: i64, failure: &IoFailure) {
        if self.damage_of(id).is_none() {
            let what = format!("the disk cannot read it: {}", failure.source);
            self.report_corruption(id, offset, &Corruption::of_file(failure.path.clone(), what));
            self.damage.borrow_mut().entry(id).and_modify(|damage| damage.is_unreadable = true);
        }
    }

    /// The unreadable logs that this broker goes on leading, because no other replica can take them.
    pub(super) fn unreadable_leaders(&self) -> Vec<PartitionId> {
        let is_last = |id| self.with_leadership(id, |leadership| leadership.maximal_isr().count()) == Some(1);
        let damage = self.damage.borrow();
        damage
            .iter()
            .filter(|(id, damage)| damage.is_unreadable && is_last(**id))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Forgets the damage if the disk reads those records again. An outage of all replicas' volumes would otherwise leave none to copy from.
    pub(super) async fn recheck_unreadable(&self, id: PartitionId) {
        let offset = self.damage.borrow().get(&id).map(|damage| damage.offset);
        let (Some(log), Some(offset)) = (self.storage.log(id), offset) else { return };
        if is_readable(&log, offset.max(log.local_start().get())).await && self.is_leader(id) {
            tracing::info!(event = "replica_readable", "The disk reads the log of {} again.", log.name());
            self.forget_damage(id).await;
        }
    }

    async fn forget_damage(&self, id: PartitionId) {
        self.damage.borrow_mut().remove(&id);
        self.storage.raise_standing(id, |standing| Standing { damaged_at: None, ..standing }).await;
    }

    /// Checks a successful read from `offset`. The only replica of a partition skips a missing segment, as Kafka does.
    ///
    /// # Errors
    /// If the read has skipped records that another replica may have.
    #[inline]
    pub fn check_nothing_skipped(&self, log: &Log, offset: i64) -> Result<(), ReadError> {
        match log.skipped_records(Offset::new(offset)) {
            Some(corruption) if self.has_other_replicas(log.id()) => Err(corruption.into()),
            _ => Ok(()),
        }
    }

    /// The offset from which a follower continues after its fetch from `offset` has failed as corrupt. None if it has to wait.
    ///
    /// The last ISR member cannot hand over, and no follower can join it without passing the damage. So they pass it once each of them has
    /// shown that it lacks those records too.
    pub async fn offset_past_damage(&self, log: &Rc<Log>, offset: i64) -> Option<i64> {
        let (mut holders, mut followers) = self.with_leadership(log.id(), |leadership| {
            let Assignment { isr, replicas, .. } = leadership.assignment();
            (isr.len() == 1)
                .then(|| (leadership.followers_that_may_have(Offset::new(offset)), replicas.clone()))
        })??;
        let name = log.name();
        if holders.is_empty() {
            followers.retain(|id| *id != self.broker_id());
            holders = comparison::with_former_logs(self, name, followers).await;
        }
        match passage(log, offset, &holders).await {
            Ok(next) => {
                if self.is_news(log.id(), offset.to_string()) {
                    tracing::error!(
                        event = "records_lost",
                        "No replica of {name} has the records at offset {offset}. The followers continue with the next intact batch."
                    );
                }
                Some(next)
            }
            Err(obstacle) => {
                if self.is_news(log.id(), obstacle.clone()) {
                    tracing::error!(
                        event = "replication_blocked",
                        "The only ISR member of {name} is damaged at offset {offset}, so its followers cannot catch up. {obstacle}. See \
                         \"Damaged replicas\" in docs/cluster.md."
                    );
                }
                None
            }
        }
    }

    /// Whether this has not been logged for the damaged log yet.
    fn is_news(&self, id: PartitionId, subject: String) -> bool {
        self.damage.borrow_mut().get_mut(&id).is_some_and(|damage| damage.logged.insert(subject))
    }

    /// The description of the log's corruption, unless those records have been deleted since.
    pub(super) fn damage_of(&self, id: PartitionId) -> Option<String> {
        let damage = self.damage.borrow();
        let is_deleted =
            |offset| self.storage.log(id).is_some_and(|log| (0..log.local_start().get()).contains(&offset));
        damage.get(&id).filter(|it| !is_deleted(it.offset)).map(|it| it.description.clone())
    }

    /// Whether the replica can only recover by copying the leader's log.
    pub(super) fn needs_copy(&self, id: PartitionId) -> bool {
        self.damage_of(id).is_some()
            || self.fetchers.stuck.borrow().contains_key(&id)
            || self.storage.log(id).is_some_and(|log| log.corruption().is_some())
    }

    /// The log that they were about is gone.
    pub(super) fn forget_defects(&self, id: PartitionId) {
        self.damage.borrow_mut().remove(&id);
        self.fetchers.stuck.borrow_mut().remove(&id);
        self.steps.borrow_mut().remove(&id);
    }

    /// Takes over what the cleaner has found. Reads where an earlier run has found corruption, because the operator may have repaired it.
    pub(super) async fn recall_damage(&self, id: PartitionId) {
        let Some(offset) = self.storage.standing(id).damaged_at.map(Offset::get) else { return };
        if self.damage_of(id).is_some() {
            return;
        }
        if let Some(log) = self.storage.log(id) {
            // Once the replica has a role, only the cleaner sets the fact. It sees more than the read of one batch does.
            if self.table.get(id).is_some() && !self.damage.borrow().contains_key(&id) {
                let what = "compaction has found it corrupt or unreadable".to_owned();
                return self.report_corruption(
                    id,
                    offset,
                    &Corruption::of_file(log.directory().to_path_buf(), what),
                );
            }
            match read_batch(&log, offset).await.and_then(|_| self.check_nothing_skipped(&log, offset)) {
                Ok(()) | Err(ReadError::OutOfRange { .. }) => (),
                Err(ReadError::Corrupt(corruption)) => {
                    return self.report_corruption(id, offset, &corruption);
                }
                Err(ReadError::Io(failure)) if failure.is_damage() => {
                    return self.report_unreadable(id, offset, &failure);
                }
                Err(_) => return,
            }
        }
        self.forget_damage(id).await;
    }
}

async fn is_readable(log: &Rc<Log>, mut offset: i64) -> bool {
    let mut bytes = 0;
    while bytes < RECHECKED_BYTES {
        let request = ReadRequest { offset, max_bytes: 1 << 20, at_least_one: true, once: true };
        match log.read_isolated(request, Isolation::Replica).await {
            Ok(slice) if slice.total_bytes == 0 => break,
            Ok(slice) => (offset, bytes) = (slice.next_offset, bytes + slice.total_bytes),
            Err(_) => return false,
        }
    }
    true
}

/// The offset after the damage at `offset`, or the reason why followers must not skip it. `holders` may have the damaged records.
async fn passage(log: &Rc<Log>, offset: i64, holders: &[i32]) -> Result<i64, String> {
    if !holders.is_empty() {
        return Err(format!(
            "The brokers {holders:?} may have these records, so start them. If their replicas are damaged too or set aside, copy their \
             intact segment to this broker before you remove them, or the records are lost"
        ));
    }
    let unsearchable =
        |error| format!("Restart this broker, which cannot find the next intact batch: {error}");
    let next = log.next_readable_offset(Offset::new(offset)).await.map(Offset::get).map_err(unsearchable)?;
    let following = read_batch(log, next).await;
    // Without its marker, a transaction would stay open, or share the outcome of its producer's next one.
    // The log forgets producers that have expired, which only their batches and aborts still show.
    if log.state().has_transactions()
        || is_transactional(&read_batch(log, offset - 1).await)
        || is_transactional(&following)
        || !log.aborted_in(Offset::range(offset..log.end().get())).is_empty()
    {
        return Err("A transaction marker may be lost. Replace the segment, or delete the records up to the next readable offset".to_owned());
    }
    if following.is_ok_and(|slice| slice.total_bytes == 0) {
        return Err("No intact batch follows from which they could continue. Write one record to the partition with acks=1".to_owned());
    }
    Ok(next)
}

async fn read_batch(log: &Rc<Log>, offset: i64) -> Result<LogSlice, ReadError> {
    log.read_isolated(
        ReadRequest { offset, max_bytes: 1, at_least_one: true, once: true },
        Isolation::Replica,
    )
    .await
}

fn is_transactional(read: &Result<LogSlice, ReadError>) -> bool {
    read.as_ref().is_ok_and(|slice| {
        BatchView::parse(&slice.bytes.concat()).is_ok_and(|batch| batch.is_transactional())
    })
}
