//! The replicas and the leader of a partition.
//!
//! A cluster has many partitions and few distinct replica lists, so partitions with equal lists share them.

use std::collections::HashSet;
use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::{PartitionChangeRecord, PartitionRecord};
use uuid::Uuid;

use crate::bounds::PLACEMENTS_MAX;
use crate::directory;

/// The leader recovery state after an unclean election (KIP-704).
const RECOVERING: i8 = 1;

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The leader's broker id; -1 while there is none (LEADER_NOT_AVAILABLE).
    pub leader: i32,
    /// Increases with every election; -1 if unknown.
    pub leader_epoch: i32,
    /// Increases with every change of the partition.
    pub partition_epoch: i32,
    /// The leader was elected uncleanly and has not reported its recovery yet (KIP-704).
    pub is_recovering: bool,
    pub placement: Arc<Placement>,
}

/// The brokers that host a partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Placement {
    /// The replicas in order of preference. During a reassignment, both the new and the old ones.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<i32>,
    /// The replicas that are removed when the reassignment completes.
    pub removing: Vec<i32>,
    /// The replicas whose log directory has failed.
    pub lost: Vec<i32>,
    /// The eligible leader replicas: out of sync, but with every committed record (KIP-966).
    pub elr: Vec<i32>,
    /// The last leader of a partition that has no electable replica left.
    pub last_known_elr: Vec<i32>,
    /// The log directory of each replica (KIP-858). Empty if none is known.
    pub directories: Vec<Uuid>,
}

impl Placement {
    /// The directory that the replica on `broker` is assigned to. None if there is no such replica.
    pub fn directory_of(&self, broker: i32) -> Option<Uuid> {
        let place = self.replicas.iter().position(|id| *id == broker)?;
        Some(self.directories.get(place).copied().unwrap_or(directory::MIGRATING))
    }

    pub(crate) fn has_elr(&self) -> bool {
        !self.elr.is_empty() || !self.last_known_elr.is_empty()
    }

    fn changed(&self, record: &PartitionChangeRecord) -> Placement {
        let list = |new: &Option<Vec<i32>>, old: &Vec<i32>| new.as_ref().unwrap_or(old).clone();
        let replicas = list(&record.replicas, &self.replicas);
        let kept = || replicas.iter().map(|id| self.directory_of(*id).unwrap_or_default()).collect();
        let directories = named(record.directories.clone().unwrap_or_else(kept));
        Placement {
            isr: list(&record.isr, &self.isr),
            adding: list(&record.adding_replicas, &self.adding),
            removing: list(&record.removing_replicas, &self.removing),
            lost: lost(&replicas, &directories),
            elr: list(&record.eligible_leader_replicas, &self.elr),
            last_known_elr: list(&record.last_known_elr, &self.last_known_elr),
            replicas,
            directories,
        }
    }

    /// Whether both have the same replicas, including the adding, removing and failed ones.
    pub(crate) fn has_same_replicas(&self, other: &Placement) -> bool {
        (&self.replicas, &self.adding, &self.removing, &self.lost)
            == (&other.replicas, &other.adding, &other.removing, &other.lost)
    }
}

impl Partition {
    pub fn has_leader(&self) -> bool {
        self.leader >= 0
    }

    pub(crate) fn new(record: &PartitionRecord, placements: &mut Placements) -> Partition {
        let placement = Placement {
            replicas: record.replicas.clone(),
            isr: record.isr.clone(),
            adding: record.adding_replicas.clone(),
            removing: record.removing_replicas.clone(),
            lost: lost(&record.replicas, &record.directories),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            directories: named(record.directories.clone()),
        };
        Partition {
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            is_recovering: record.leader_recovery_state == RECOVERING,
            placement: placements.share(placement),
        }
    }

    pub(crate) fn changed(&self, record: &PartitionChangeRecord, placements: &mut Placements) -> Partition {
        Partition {
            leader: record.leader.unwrap_or(self.leader),
            leader_epoch: self.leader_epoch.saturating_add(record.leader.is_some().into()),
            partition_epoch: self.partition_epoch.saturating_add(1),
            is_recovering: record
                .leader_recovery_state
                .map_or(self.is_recovering, |state| state == RECOVERING),
            placement: placements.share(self.placement.changed(record)),
        }
    }
}

/// The replicas whose directory is lost. `directories` has one entry per replica, or is empty.
fn lost(replicas: &[i32], directories: &[Uuid]) -> Vec<i32> {
    let is_lost = |(_, directory): &(&i32, &Uuid)| **directory == directory::LOST;
    replicas.iter().zip(directories).filter(is_lost).map(|(id, _)| *id).collect()
}

/// Normalizes a list of only `MIGRATING` ids to an empty one. A snapshot may include such a list where the
/// log omits it.
fn named(directories: Vec<Uuid>) -> Vec<Uuid> {
    if directories.iter().all(|id| *id == directory::MIGRATING) { Vec::new() } else { directories }
}

/// Placements that partitions may share.
#[derive(Debug, Clone, Default)]
pub(crate) struct Placements(HashSet<Arc<Placement>>);

impl Placements {
    fn share(&mut self, placement: Placement) -> Arc<Placement> {
        if let Some(shared) = self.0.get(&placement) {
            return Arc::clone(shared);
        }
        // The placements that are in use are cached again as their partitions change.
        if self.0.len() >= PLACEMENTS_MAX {
            self.0.clear();
        }
        let placement = Arc::new(placement);
        self.0.insert(Arc::clone(&placement));
        placement
    }
}
