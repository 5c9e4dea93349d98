//! Lookups for request handlers and coordinators: a partition's log, and this broker's role for it.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::CurrentLeader;
use uuid::Uuid;

use super::{ReplicaManager, eligibility};
use crate::bounds::REPLACED_LEADER_SILENCE;
use crate::leadership::{Assignment, Leadership};
use crate::membership::Membership;
use crate::replica::Replica;
use crate::report::DEBUGGING_REPLICA;

impl ReplicaManager {
    /// The log of a partition that this broker leads, for appends and for clients' reads.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER, or KAFKA_STORAGE_ERROR if a standalone broker has no such log.
    #[inline]
    pub fn leader_log(&self, id: PartitionId) -> Result<Rc<Log>, ResponseError> {
        if !self.replicates() {
            return self.storage.log(id).ok_or(ResponseError::KafkaStorageError);
        }
        let replica = self.table.get(id).filter(|replica| replica.is_leader() && !self.is_replaced(replica));
        replica.map(|replica| Rc::clone(replica.log())).ok_or(ResponseError::NotLeaderOrFollower)
    }

    /// Whether this broker's metadata may be wrong without its hearing of it: it is isolated from the other brokers, or they have gone on
    /// after its session has ended.
    #[inline]
    pub fn cannot_vouch(&self) -> bool {
        self.membership.as_ref().is_some_and(|membership| membership.cannot_vouch())
    }

    /// Whether a leader has evidence that it may have a successor, which would truncate what this one accepts with `acks=1`. The replica
    /// keeps its role, because the evidence may pass.
    #[inline]
    pub(super) fn is_replaced(&self, replica: &Replica) -> bool {
        let membership = self.membership.as_ref().filter(|membership| membership.may_be_replaced());
        membership.is_some_and(|membership| self.may_have_successor(membership, replica))
    }

    /// Nobody can take a partition from the last member of its ISR. That one stops only if rights may have been revoked.
    #[cold]
    fn may_have_successor(&self, membership: &Membership, replica: &Replica) -> bool {
        let isr =
            replica.as_leader(|leadership| Vec::from_iter(leadership.maximal_isr())).unwrap_or_default();
        if membership.is_outdated() {
            let has_rights =
                self.config.authorizer.is_some() || self.metadata.image().users().next().is_some();
            return isr.len() > 1 || has_rights;
        }
        if membership.cannot_vouch() && isr.iter().any(|id| self.verdict.borrow().cut.contains(id)) {
            return true;
        }
        // An ISR member that the controller has reached no longer fetches.
        let Some(other) = membership.fenced_by() else { return false };
        let has_left = |leadership: &Leadership| {
            let lag = leadership.lag(other, replica.log().end(), self.io.cached_now());
            leadership.assignment().isr.contains(&other)
                && lag.is_some_and(|(_, since)| since >= REPLACED_LEADER_SILENCE)
        };
        replica.as_leader(has_left) == Some(true)
    }

    /// The log of a partition for a fetch. A follower serves only consumers that may read `from_any` replica.
    ///
    /// # Errors
    /// As [`leader_log`](Self::leader_log).
    #[inline]
    pub fn readable_log(&self, id: PartitionId, from_any: bool) -> Result<Rc<Log>, ResponseError> {
        match self.table.get(id).filter(|replica| from_any && !replica.is_stopped() && !self.cannot_vouch()) {
            Some(replica) => Ok(Rc::clone(replica.log())),
            None => self.leader_log(id),
        }
    }

    /// This broker's log of a partition, whatever its role. None if it has none.
    ///
    /// # Errors
    /// KAFKA_STORAGE_ERROR if the log may be in an offline directory.
    pub fn local_log(&self, id: PartitionId) -> Result<Option<Rc<Log>>, ResponseError> {
        let is_unknown = eligibility::may_be_on_offline_directory(self, id);
        if is_unknown { Err(ResponseError::KafkaStorageError) } else { Ok(self.storage.log(id)) }
    }

    /// The error for a request that this broker's role does not allow. A leader epoch mismatch takes
    /// precedence over `error`, because it shows whether the client or the broker has stale metadata
    /// (KIP-320).
    pub fn role_error(
        &self,
        id: PartitionId,
        current_leader_epoch: i32,
        error: ResponseError,
    ) -> ResponseError {
        let replica = self.table.get(id);
        replica
            .and_then(|replica| check_leader_epoch(current_leader_epoch, replica.leader_epoch()).err())
            .unwrap_or(error)
    }

    /// The leader according to the local replica, which may be more recent than the metadata. None without a
    /// running replica.
    pub fn current_leader(&self, id: PartitionId) -> Option<CurrentLeader> {
        let replica = self.table.get(id).filter(|replica| !replica.is_stopped())?;
        let leader_id = replica.followed_leader().unwrap_or_else(|| self.broker_id());
        Some(CurrentLeader { leader_id, leader_epoch: replica.leader_epoch() })
    }

    /// Whether this broker leads a partition, provided that the partition exists.
    pub fn is_leader(&self, id: PartitionId) -> bool {
        !self.replicates() || self.table.get(id).is_some_and(|replica| replica.is_leader())
    }

    /// Whether this broker leads a partition, or its leader has accepted the local log as a prefix of its own. Otherwise the log
    /// may yet be truncated.
    pub fn has_leaders_history(&self, id: PartitionId) -> bool {
        self.is_leader(id) || self.table.get(id).is_some_and(|replica| replica.agrees_with_leader())
    }

    /// Whether this broker is the coordinator for a partition of an internal topic, whose id in the metadata is `topic`. In a
    /// cluster the role decides, which may arrive before the metadata has the topic.
    pub fn is_coordinator(&self, id: PartitionId, topic: Option<Uuid>) -> bool {
        if self.replicates() { self.is_leader(id) } else { Some(id.topic) == topic }
    }

    /// Whether this broker leads the partition and its high watermark may still be below the previous leader's (KIP-207).
    pub fn is_catching_up(&self, id: PartitionId) -> bool {
        let Some(replica) = self.table.get(id) else { return false };
        replica.as_leader(Leadership::epoch_start).is_some_and(|start| replica.log().high_watermark() < start)
    }

    /// Whether a request with this `replica_id` counts as a replica's. A standalone broker has no other replicas.
    pub fn is_replica_id(&self, replica_id: i32) -> bool {
        (replica_id >= 0 || replica_id == DEBUGGING_REPLICA) && self.replicates()
    }

    /// The replica to which the leader redirects a consumer at `offset` (KIP-392). `same_rack`: the brokers in the consumer's rack.
    pub fn preferred_read_replica(&self, id: PartitionId, same_rack: &[i32], offset: i64) -> Option<i32> {
        self.with_leadership(id, |leadership| {
            leadership.preferred_read_replica(same_rack, Offset::new(offset))
        })?
    }

    /// The size of the ISR; 1 unless this broker leads the partition in a cluster.
    #[inline]
    pub fn isr_size(&self, id: PartitionId) -> usize {
        self.with_leadership(id, |leadership| leadership.assignment().isr.len()).unwrap_or(1)
    }

    /// An upper bound of [`isr_size`](Self::isr_size) for the partitions of all shards.
    #[inline]
    pub fn isr_size_max(&self) -> usize {
        if self.replicates() { usize::MAX } else { 1 }
    }

    /// The state that the controller has confirmed for a partition that this broker leads in a cluster.
    pub fn assignment(&self, id: PartitionId) -> Option<Assignment> {
        self.with_leadership(id, |leadership| leadership.assignment().clone())
    }

    /// Whether a replica of this shard is offline, or the comparison of logs is still running.
    pub fn tracks_offline_replicas(&self) -> bool {
        !self.offline.borrow().is_empty() || self.is_comparing.get()
    }

    pub(super) fn with_leadership<R>(
        &self,
        id: PartitionId,
        read: impl FnOnce(&Leadership) -> R,
    ) -> Option<R> {
        self.table.get(id)?.as_leader(read)
    }
}

/// Compares a request's `current_leader_epoch` with the broker's. A negative one is not checked.
///
/// # Errors
/// FENCED_LEADER_EPOCH if the request's epoch is older, UNKNOWN_LEADER_EPOCH if it is newer.
#[inline]
pub fn check_leader_epoch(requested: i32, current: i32) -> Result<(), ResponseError> {
    match requested {
        _ if requested < 0 || requested == current => Ok(()),
        _ if requested < current => Err(ResponseError::FencedLeaderEpoch),
        _ => Err(ResponseError::UnknownLeaderEpoch),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_epochs_are_checked_as_in_kip_320() {
        assert_eq!(check_leader_epoch(-1, 5), Ok(()));
        assert_eq!(check_leader_epoch(5, 5), Ok(()));
        assert_eq!(check_leader_epoch(4, 5), Err(ResponseError::FencedLeaderEpoch));
        assert_eq!(check_leader_epoch(6, 5), Err(ResponseError::UnknownLeaderEpoch));
    }
}
