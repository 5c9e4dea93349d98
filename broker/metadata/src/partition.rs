//! The replicas and the leader of a partition.
//!
//! A cluster has many partitions and few distinct replica lists, so partitions with equal lists share them.

use std::collections::HashSet;
use std::sync::Arc;

use thalweg_engine::format::metadata_record::{PartitionChangeRecord, PartitionRecord};
use uuid::Uuid;

use crate::bounds::PLACEMENTS_MAX;

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The broker that leads it; -1 while there is none: LEADER_NOT_AVAILABLE.
    pub leader: i32,
    /// Increases with every election; -1 if unknown.
    pub leader_epoch: i32,
    /// Increases with every change of the partition.
    pub partition_epoch: i32,
    pub placement: Arc<Placement>,
}

/// The brokers that have a partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Placement {
    /// In order of preference. During a reassignment, both the new and the old replicas.
    pub replicas: Vec<i32>,
    /// Those that are in sync.
    pub isr: Vec<i32>,
    /// Those that a reassignment brings.
    pub adding: Vec<i32>,
    /// Those that leave when it ends.
    pub removing: Vec<i32>,
    /// Those whose log directory has failed.
    pub lost: Vec<i32>,
}

impl Placement {
    /// Whether only the ISR is different.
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
        };
        Partition {
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            placement: placements.share(placement),
        }
    }

    pub(crate) fn changed(&self, record: &PartitionChangeRecord, placements: &mut Placements) -> Partition {
        let before = &*self.placement;
        let list = |new: &Option<Vec<i32>>, old: &Vec<i32>| new.as_ref().unwrap_or(old).clone();
        let replicas = list(&record.replicas, &before.replicas);
        let lost = match &record.directories {
            Some(directories) => lost(&replicas, directories),
            None => before.lost.iter().copied().filter(|id| replicas.contains(id)).collect(),
        };
        let placement = Placement {
            replicas,
            isr: list(&record.isr, &before.isr),
            adding: list(&record.adding_replicas, &before.adding),
            removing: list(&record.removing_replicas, &before.removing),
            lost,
        };
        Partition {
            leader: record.leader.unwrap_or(self.leader),
            leader_epoch: self.leader_epoch.saturating_add(record.leader.is_some().into()),
            partition_epoch: self.partition_epoch.saturating_add(1),
            placement: placements.share(placement),
        }
    }
}

/// `directories` has that of each replica, or nothing.
fn lost(replicas: &[i32], directories: &[Uuid]) -> Vec<i32> {
    let is_lost = |(_, directory): &(&i32, &Uuid)| **directory == PartitionRecord::LOST;
    replicas.iter().zip(directories).filter(is_lost).map(|(id, _)| *id).collect()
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
