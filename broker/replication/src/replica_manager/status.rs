//! The state of one shard's replicas, for metrics.

use std::collections::HashSet;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Log;

use super::ReplicaManager;
use crate::statistics::{LeaderStatus, ReplicaStatus, ReplicationTotals};

impl ReplicaManager {
    /// The state of the replica that has `log`.
    pub fn status(&self, log: &Log) -> ReplicaStatus {
        if log.volume().failure().is_some() || self.offline.borrow().contains_key(&log.id()) {
            return ReplicaStatus::Offline;
        }
        if !self.replicates() {
            return ReplicaStatus::Leader(LeaderStatus {
                replication_factor: 1,
                isr_size: 1,
                is_reassigning: false,
            });
        }
        self.table.get(log.id()).map_or(ReplicaStatus::Unassigned, |replica| replica.status())
    }

    /// How many of this shard's replicas are offline and have no log.
    pub fn missing_log_count(&self) -> usize {
        if !self.replicates() {
            let image = self.metadata.image();
            let missing = image.topics().flat_map(|topic| topic.missing_logs(0));
            return missing.filter(|id| self.owning_shard(*id) == self.id).count();
        }
        let (offline, unreachable) = (self.offline.borrow(), self.unreachable.borrow());
        let all: HashSet<&PartitionId> = offline.keys().chain(unreachable.keys()).collect();
        all.into_iter().filter(|id| self.storage.log(**id).is_none()).count()
    }

    pub fn totals(&self) -> ReplicationTotals {
        *self.totals.borrow()
    }
}
