//! What a broker's [`DiskState`] means for its replicas.
//!
//! - After a crash, a log is **unverified** until its replica has taken a role. It may be from a snapshot that was taken
//!   seconds before the crash, so an ISR member first compares it with the logs of the other members.
//! - While a disk is missing, a partition of which no other broker has a copy is **held**: it stays offline until the disk
//!   returns or the operator accepts the loss. Records that it took meanwhile would vanish with the disk's return.

use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_runtime::on_all_shards;

use super::LogBounds;
use super::choice::{Choice, LogEnd};
use crate::leadership::Assignment;
use crate::membership::DiskState;
use crate::replica_manager::ReplicaManager;

/// The offset in the response for [`DELETED_END`](super::DELETED_END) from a replica that
/// [may be on a missing disk](ReplicaManager::may_be_on_missing_disk).
pub const ON_MISSING_DISK: i64 = -2;

impl ReplicaManager {
    /// Sets the state for all shards. Call it before the first role is applied.
    pub fn set_disk_state(&self, state: DiskState) {
        self.membership.iter().for_each(|membership| membership.set_disk_state(state));
    }

    pub fn disk_state(&self) -> DiskState {
        self.membership.as_ref().map(|membership| membership.disk_state()).unwrap_or_default()
    }

    /// Whether this replica has no records, and that is no evidence that the partition is empty.
    pub fn may_be_on_missing_disk(&self, id: PartitionId) -> bool {
        self.disk_state().is_missing
            && self.storage.log(id).is_none_or(|log| log.end().get() == 0)
            && !self.is_in_sync(id)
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
            assigned.all(|id| there.owning_shard(id) != there.id || there.is_in_sync(id))
        });
        !found.await.contains(&false)
    }

    /// Whether a log on any shard is still unverified.
    pub async fn has_unverified_logs(self: &Rc<Self>) -> bool {
        let found = on_all_shards(self, |there| async move {
            there.storage.logs().iter().any(|log| is_unverified(&there, log.id()))
        });
        found.await.contains(&true)
    }

    fn is_in_sync(&self, id: PartitionId) -> bool {
        let image = self.metadata.image();
        self.table.get(id).is_some()
            && image.partition_state(id).is_some_and(|state| state.placement.isr.contains(&image.broker.id))
    }
}

/// A log that is known to be incomplete or damaged does not count. Nor does one of a topic with unclean elections, where the
/// controller would elect a replica outside the ISR during the comparison.
pub(in crate::replica_manager) fn is_unverified(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.disk_state().has_crashed
        && replicas.table.get(id).is_none()
        && !replicas.storage.is_rewound(id)
        && !allows_unclean_election(replicas, id)
        && replicas
            .storage
            .log(id)
            .is_some_and(|log| log.corruption().is_none() && log.volume().failure().is_none())
}

/// Whether records that this replica [lacks](super::eligibility::lacks_records) may be on another broker, or on a missing disk.
pub(in crate::replica_manager) fn may_be_elsewhere(
    replicas: &ReplicaManager,
    id: PartitionId,
    assignment: &Assignment,
) -> bool {
    match is_unverified(replicas, id) {
        true => assignment.isr.len() > 1,
        false => assignment.replicas.len() > 1 || awaits_disk(replicas, id),
    }
}

/// Whether a replica that lacks records is held if no other broker has a copy.
pub(super) fn awaits_disk(replicas: &ReplicaManager, id: PartitionId) -> bool {
    let state = replicas.disk_state();
    state.is_missing
        && (replicas.storage.log(id).is_none() || state.has_foreign_logs)
        && !allows_unclean_election(replicas, id)
}

/// Whether none of the other replicas has records, or shows that the partition is empty. An empty log shows nothing if it stands
/// in for one on a missing disk, or if it may be one of the `adding` replicas of a reassignment. None is a broker that does not respond.
pub(super) fn has_no_copy(others: impl Iterator<Item = Option<LogBounds>>, adding: usize) -> bool {
    let is_missing = |log: LogBounds| log.deleted.is_some_and(|deleted| deleted.offset == ON_MISSING_DISK);
    let ends = others.filter(|log| !log.is_some_and(is_missing)).map(|log| log.map(|log| log.end.1));
    let ends = Vec::from_iter(ends);
    ends.len() <= adding && ends.iter().all(|end| *end == Some(0))
}

fn allows_unclean_election(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.metadata.image().topic_by_id(id.topic).is_some_and(|topic| topic.config.allows_unclean_election)
}

/// How an unverified log compares with those of the other ISR members.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verification {
    MostComplete,
    /// Another member has more, and is elected instead.
    Behind,
    /// No member that responds has more, but this one does not respond.
    Unreachable(i32),
}

impl Verification {
    /// Replicas outside the ISR do not count: a later epoch in their logs may never have been committed.
    pub(super) fn of(own: i32, now: &Assignment, end_of: impl Fn(i32) -> Option<LogEnd>) -> Verification {
        let ends = Vec::from_iter(now.isr.iter().filter_map(|id| Some((*id, end_of(*id)?))));
        // As the only member, this replica wins every tie.
        if Choice::of(own, &ends, &[own], &[], now.leader_epoch) != Choice::Lead {
            return Verification::Behind;
        }
        let unreachable = now.isr.iter().find(|id| end_of(**id).is_none());
        unreachable.map_or(Verification::MostComplete, |id| Verification::Unreachable(*id))
    }
}

#[cfg(test)]
mod tests {
    use super::Verification::{Behind, MostComplete, Unreachable};
    use super::*;

    /// Broker 2's result, with the logs of brokers 1 to 4. Broker 4 is outside the ISR.
    fn verify(ends: [Option<LogEnd>; 4]) -> Verification {
        let (isr, replicas) = (vec![1, 2, 3], vec![1, 2, 3, 4]);
        let now = Assignment { leader: -1, leader_epoch: 9, partition_epoch: 9, isr, replicas };
        Verification::of(2, &now, |id| ends[id as usize - 1])
    }

    #[test]
    fn the_empty_log_of_a_replica_that_is_being_added_is_no_copy() {
        let log = |end, offset| {
            let deleted = Some(super::super::LogStart { offset, leader_epoch: -1 });
            Some(LogBounds { start: 0, deleted, end: (-1, end) })
        };
        let (missing, empty, full) = (log(0, ON_MISSING_DISK), log(0, 0), log(9, 0));
        assert!(has_no_copy([missing].into_iter(), 0) && has_no_copy([missing, empty].into_iter(), 1));
        for (others, adding) in [([missing, empty], 0), ([missing, full], 1), ([missing, None], 1)] {
            assert!(!has_no_copy(others.into_iter(), adding));
        }
    }

    #[test]
    fn an_unverified_log_yields_only_to_a_more_complete_isr_member() {
        let (short, long) = (Some((4, 10)), Some((4, 100)));
        assert_eq!(verify([long, long, short, Some((5, 200))]), MostComplete);
        assert_eq!(verify([long, short, None, None]), Behind);
        assert_eq!(verify([short, short, None, long]), Unreachable(3));
        assert_eq!(verify([Some((-1, 0)), Some((-1, 0)), long, None]), Behind);
    }
}
