//! What a replica does about the corrupt or missing records that its reads find.
//!
//! Invariant: a reader gets past such records only if no other replica can have them. Until then it gets an error, and leadership
//! moves to another ISR member (`eligibility`).

use std::rc::Rc;

use thalweg_engine_core::error::{Corruption, ReadError};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, Log, ReadRequest};

use super::ReplicaManager;

/// The first corruption that a read has found in a log.
pub(super) struct Damage {
    /// Negative if it is unknown.
    offset: i64,
    description: String,
    /// Whether the log says why followers cannot get past it.
    is_wait_logged: bool,
}

impl ReplicaManager {
    /// Notes that a read from `offset` has found a corrupt batch. Leadership then moves to another in-sync replica, if there is one.
    pub fn report_corruption(&self, id: PartitionId, offset: i64, corruption: &Corruption) {
        if !self.replicates() || self.damage_of(id).is_some() {
            return;
        }
        let damage = Damage { offset, description: corruption.to_string(), is_wait_logged: false };
        self.damage.borrow_mut().insert(id, damage);
        if offset < 0 || self.storage.corrupt_offsets(id).contains(&offset) {
            return;
        }
        let storage = Rc::clone(&self.storage);
        let mark = async move {
            if let Err(error) = storage.mark_corrupt(id, offset).await {
                tracing::warn!(
                    "After a restart, the corrupt replica of {id} may lead until a read fails again: {error}"
                );
            }
        };
        self.io.spawn("mark a corrupt log", mark).detach();
    }

    /// Checks a successful read from `offset`. The only replica of a partition skips a missing segment, as Kafka does.
    ///
    /// # Errors
    /// If the read has skipped records that another replica may have.
    #[inline]
    pub fn check_nothing_skipped(&self, log: &Log, offset: i64) -> Result<(), ReadError> {
        match log.skipped_records(offset) {
            Some(corruption) if self.has_other_replicas(log.id()) => Err(corruption.into()),
            _ => Ok(()),
        }
    }

    fn has_other_replicas(&self, id: PartitionId) -> bool {
        let image = self.metadata.image();
        self.replicates() && image.partition_state(id).is_some_and(|state| state.placement.replicas.len() > 1)
    }

    /// The offset from which a follower continues after its fetch from `offset` has failed as corrupt. None if it has to wait.
    ///
    /// The last ISR member cannot hand over, and no follower can join it without passing the damage. So they pass it once each of them has
    /// shown that it lacks those records too.
    pub async fn offset_past_damage(&self, log: &Rc<Log>, offset: i64) -> Option<i64> {
        let holders = self.with_leadership(log.id(), |leadership| {
            (leadership.assignment().isr.len() == 1).then(|| leadership.followers_that_may_have(offset))
        })??;
        let obstacle = if !holders.is_empty() {
            format!(
                "The brokers {holders:?} may have these records. Start them, or repair their replicas if those are damaged too"
            )
        } else if !log.aborted_in(offset..log.end()).is_empty() {
            // Without a marker, a transaction would share the outcome of its producer's next one.
            "A transaction marker may be lost. Replace the segment, or delete the records up to the next readable offset".to_owned()
        } else {
            match log.next_readable_offset(offset).await {
                Ok(next) => {
                    tracing::error!(
                        event = "records_lost",
                        "No replica of {} has the records at offset {offset}. A follower continues with the next intact batch.",
                        log.name()
                    );
                    return Some(next);
                }
                Err(error) => {
                    format!("Restart this broker, which cannot find the next intact batch: {error}")
                }
            }
        };
        let mut damage = self.damage.borrow_mut();
        if damage.get_mut(&log.id()).is_some_and(|it| !std::mem::replace(&mut it.is_wait_logged, true)) {
            tracing::error!(
                event = "replication_blocked",
                "The only ISR member of {} is damaged at offset {offset}, so its followers cannot catch up. {obstacle}.",
                log.name()
            );
        }
        None
    }

    /// The description of the log's corruption, unless those records have been deleted since.
    pub(super) fn damage_of(&self, id: PartitionId) -> Option<String> {
        let damage = self.damage.borrow();
        let is_deleted =
            |offset| self.storage.log(id).is_some_and(|log| (0..log.local_start()).contains(&offset));
        damage.get(&id).filter(|it| !is_deleted(it.offset)).map(|it| it.description.clone())
    }

    /// Reads where an earlier run has found corruption, because the operator may have repaired the log since.
    pub(super) async fn recall_damage(&self, id: PartitionId) {
        let offsets = self.storage.corrupt_offsets(id);
        if offsets.is_empty() || self.damage_of(id).is_some() {
            return;
        }
        if let Some(log) = self.storage.log(id) {
            for offset in offsets {
                let request = ReadRequest { offset, max_bytes: 1, at_least_one: true, once: true };
                let read = log.read_isolated(request, Isolation::Replica).await;
                match read.and_then(|_| self.check_nothing_skipped(&log, offset)) {
                    Ok(()) | Err(ReadError::OutOfRange { .. }) => (),
                    Err(ReadError::Corrupt(corruption)) => {
                        return self.report_corruption(id, offset, &corruption);
                    }
                    Err(_) => return,
                }
            }
        }
        self.storage.clear_corrupt_offsets(id).await;
    }
}
