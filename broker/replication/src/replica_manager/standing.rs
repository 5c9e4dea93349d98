//! What this broker knows about its own logs: their stored [`Standing`], and what the state of its disks adds to that.
//!
//! Recovery, the comparison of the disks, a departure and failed reads lower a standing. It is raised here, once nobody relies on what
//! the log has lacked.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::standing::Standing;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::on_all_shards;

use super::{ReplicaManager, RoleAssignment};
use crate::bounds::REPORTED_EPOCHS_MAX;
use crate::canary::Canary;
use crate::membership::DiskState;
use crate::report::{LogReport, LogStart, Trust};

impl ReplicaManager {
    /// Sets the state for all shards. Call it before the first role is applied.
    pub fn set_disk_state(&self, state: DiskState) {
        self.membership.iter().for_each(|membership| membership.set_disk_state(state));
    }

    pub fn disk_state(&self) -> DiskState {
        self.membership.as_ref().map(|membership| membership.disk_state()).unwrap_or_default()
    }

    /// Whether every replica that the metadata assigns to this broker is in sync.
    pub async fn has_all_replicas(self: &Rc<Self>) -> bool {
        let found = on_all_shards(self, |there| async move {
            let image = there.metadata.snapshot();
            let mut assigned = image.topics().flat_map(|topic| {
                let own = (0..)
                    .zip(&topic.partitions)
                    .filter(|(_, partition)| partition.placement.replicas.contains(&image.broker.id));
                own.map(|(index, _)| PartitionId { topic: topic.id, index })
            });
            let is_in_sync = |id| there.table.get(id).is_some() && there.is_in_isr(id);
            assigned.all(|id| there.owning_shard(id) != there.id || is_in_sync(id))
        });
        !found.await.contains(&false)
    }

    /// Whether a log on any shard is still unverified.
    pub async fn has_unverified_logs(self: &Rc<Self>) -> bool {
        let found = on_all_shards(self, |there| async move {
            there.storage.logs().iter().any(|log| there.trust(log.id()) == Trust::Unverified)
        });
        found.await.contains(&true)
    }

    /// The report for another replica of the partition.
    ///
    /// # Errors
    /// KAFKA_STORAGE_ERROR if nobody can tell what the log has: it may be in an offline directory, or recovery has refused it.
    pub fn log_report(&self, id: PartitionId) -> Result<LogReport, ResponseError> {
        match self.local_log(id)? {
            Some(log) if log.corruption().is_some() => Err(ResponseError::KafkaStorageError),
            _ => Ok(self.own_report(id)),
        }
    }

    pub(super) fn own_report(&self, id: PartitionId) -> LogReport {
        let without_log = LogReport {
            trust: self.trust(id),
            has_aside: self.storage.aside(id).is_some(),
            subject: Some((self.broker_id(), id.topic.as_u128())),
            ..LogReport::default()
        };
        let Some(log) = self.storage.log(id) else { return without_log };
        let (start, is_trimmed) = (log.log_start(), self.is_trimmed(&log));
        let leader_epoch = if start < log.end() { log.epoch_of(start) } else { log.last_epoch() };
        LogReport {
            is_damaged: log.corruption().is_some() || self.damage_of(id).is_some(),
            is_trimmed,
            start: start.get(),
            deleted: (!is_trimmed).then_some(LogStart { offset: start.get(), leader_epoch }),
            high_watermark: log.high_watermark().get(),
            end: log.end().get(),
            last_epoch: Some(log.last_epoch()).filter(|epoch| *epoch >= 0),
            epochs: uncommitted_epochs(&log),
            purged_below: self.storage.standing(id).purged_below.map_or(0, Offset::get),
            bytes: log.size_bytes(),
            leads: self.with_leadership(id, |leadership| leadership.maximal_isr().collect()),
            ..without_log
        }
    }

    pub(super) fn trust(&self, id: PartitionId) -> Trust {
        let (log, disks) = (self.storage.log(id), self.disk_state());
        let is_incomplete = log.is_none() || self.storage.standing(id).is_incomplete;
        // Outside the ISR, an empty log is created at once in place of one on a missing disk.
        let stands_in = disks.is_missing
            && (is_incomplete || !self.is_in_isr(id))
            && (disks.has_foreign_logs
                || log
                    .as_ref()
                    .is_none_or(|log| log.end_at_open() == Some(Offset::ZERO) && !disks.has_returned));
        // With unclean elections, the controller would elect a replica outside the ISR during the comparison.
        let may_be_snapshot = |log: &Rc<Log>| {
            disks.has_crashed
                && self.table.get(id).is_none()
                && !self.allows_unclean_election(id)
                && log.corruption().is_none()
                && log.volume().failure().is_none()
        };
        if stands_in || self.storage.aside(id).is_some() {
            Trust::Displaced
        } else if is_incomplete {
            Trust::Incomplete
        } else if log.as_ref().is_some_and(may_be_snapshot) {
            Trust::Unverified
        } else {
            Trust::Complete
        }
    }

    /// Whether the log is missing, an older copy, or not fully copied.
    pub(super) fn lacks_records(&self, id: PartitionId) -> bool {
        self.storage.log(id).is_none()
            || self.storage.standing(id).is_incomplete
            || self.storage.aside(id).is_some()
    }

    /// Whether the log starts after records that nobody has deleted, and that another replica may have.
    #[inline]
    pub fn is_trimmed(&self, log: &Log) -> bool {
        self.storage.standing(log.id()).is_trimmed(log.log_start())
            && self.has_other_replicas(log.id())
            && !Canary::MissingSegmentsCountAsDeleted.is_active()
    }

    /// The log start offset for a follower, which deletes its own records below it. A trimmed leader passes on only what was ordered.
    #[inline]
    pub fn start_for_follower(&self, log: &Log) -> Offset {
        if !self.is_trimmed(log) {
            return log.log_start();
        }
        self.with_leadership(log.id(), |leadership| leadership.start_required()).unwrap_or(Offset::ZERO)
    }

    /// Whether an unclean election has to wait until this replica has compared its log. The controller knows no logs, and passes over ISR
    /// members that are in doubt. The operator has given up what cannot be reached, and not what another running replica has.
    pub(super) async fn defers_unclean_election(&self, role: &RoleAssignment) -> bool {
        let (id, own) = (role.id, self.broker_id());
        if !role.is_unclean {
            self.deferred_elections.borrow_mut().remove(&id);
            return false;
        }
        let is_running =
            |broker: &i32| *broker != own && self.metadata.image().live_broker(*broker).is_some();
        // With `unclean.leader.election.enable`, the controller would elect the next replica at once.
        let begins = role.assignment.leader == own
            && !self.is_leader(id)
            && !self.follows_metadata_log()
            && !self.disk_state().is_refusal_final
            && !self.allows_unclean_election(id)
            && role.assignment.replicas.iter().any(is_running);
        if begins
            && !self.deferred_elections.borrow().contains(&id)
            && self.storage.lower_standing(id, Standing::INCOMPLETE).await.is_ok()
        {
            self.deferred_elections.borrow_mut().insert(id);
        }
        self.deferred_elections.borrow().contains(&id)
    }

    pub(super) async fn forget_incomplete(&self, id: PartitionId) {
        self.storage.raise_standing(id, |standing| Standing { is_incomplete: false, ..standing }).await;
    }

    /// Deletes the former log of a replica that is in the ISR with all of the leader's records. The caller holds the role lock.
    pub(super) async fn finish_copy(&self, id: PartitionId) {
        let has_caught_up =
            self.table.get(id).filter(|replica| replica.agrees_with_leader() && replica.lag() == 0);
        let Some(replica) = has_caught_up else { return };
        if self.is_trimmed(replica.log()) {
            return self.keep_former_log(id).await;
        }
        match self.storage.delete_aside(id).await {
            Ok(()) => tracing::info!(
                event = "replica_copied",
                "The replica of {} is in sync again. Its former log is deleted.",
                replica.name()
            ),
            Err(error) => tracing::debug!("Failed to delete the former log of {}: {error}", replica.name()),
        }
    }

    /// Leaves the former log to the operator, because the new one has not got all of the partition's records.
    pub(super) async fn keep_former_log(&self, id: PartitionId) {
        match self.storage.keep_aside(id).await {
            Ok(Some(path)) => tracing::warn!(
                event = "stray_log",
                "Log in {} marked stray: it may have records that no replica has any more. See \"marked stray\" in \
                 docs/troubleshooting.md before you delete it",
                path.display()
            ),
            Ok(None) => (),
            Err(error) => tracing::warn!("Failed to rename the former log of {id}: {error}. Retrying."),
        }
    }

    /// Finishes the copies of this shard that are complete.
    pub(super) async fn finish_copies(&self) {
        for id in self.storage.partitions_with_aside() {
            if let Some(_role_lock) = self.role_locks.try_lock(id).filter(|_| self.is_in_isr(id)) {
                self.finish_copy(id).await;
            }
        }
    }

    fn is_in_isr(&self, id: PartitionId) -> bool {
        let image = self.metadata.image();
        image.partition_state(id).is_some_and(|state| state.placement.isr.contains(&image.broker.id))
    }

    pub(super) fn has_other_replicas(&self, id: PartitionId) -> bool {
        // A role may arrive before the metadata.
        let is_alone = |state: &thalweg_metadata::Partition| state.placement.replicas.len() == 1;
        self.replicates() && !self.metadata.image().partition_state(id).is_some_and(is_alone)
    }

    pub(super) fn allows_unclean_election(&self, id: PartitionId) -> bool {
        self.metadata.image().topic_by_id(id.topic).is_some_and(|topic| topic.config.allows_unclean_election)
    }
}

/// See [`LogReport::epochs`]. Of very many, the last are kept.
fn uncommitted_epochs(log: &Log) -> Vec<(i32, i64)> {
    let mut offset = (log.high_watermark() - 1).max(log.log_start());
    let mut epochs = Vec::new();
    while offset < log.end() {
        let epoch = log.epoch_of(offset);
        if epoch < 0 {
            break;
        }
        epochs.push((epoch, offset.get()));
        offset = Offset::new(log.end_offset_for_epoch(epoch).end_offset).max(offset.next());
    }
    epochs.split_off(epochs.len().saturating_sub(REPORTED_EPOCHS_MAX))
}
