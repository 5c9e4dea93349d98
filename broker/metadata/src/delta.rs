//! The difference between two metadata images.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use thalweg_engine_core::id::PartitionId;
use uuid::Uuid;

use crate::image::{MetadataImage, Topic};
use crate::partition::Partition;

/// The difference between two images.
#[derive(Debug, Clone, Default)]
pub struct MetadataDelta {
    /// New topics. Their partitions and settings are not listed separately.
    pub created: BTreeSet<Uuid>,
    /// Deleted topics, in their last state.
    pub removed: BTreeMap<Uuid, Arc<Topic>>,
    /// The changed partitions of topics that were neither created nor deleted.
    pub partitions: BTreeMap<PartitionId, PartitionDelta>,
    /// Topics whose effective configuration has changed.
    pub configured: BTreeSet<Uuid>,
    /// Whether this broker's settings have changed.
    pub is_broker_configured: bool,
    /// Brokers whose registration is new or has changed.
    pub registered: BTreeSet<i32>,
    /// Brokers that are gone.
    pub unregistered: BTreeSet<i32>,
    /// Whether producer ids were allocated.
    pub has_producer_ids: bool,
    /// Whether KRaft controllers have changed the level of a feature.
    pub has_features: bool,
}

impl MetadataDelta {
    /// Compares two whole images. Anything missing from `after` counts as removed.
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> MetadataDelta {
        let removed = before.topics().filter(|topic| after.topic_by_id(topic.id).is_none());
        let registered = after.brokers.iter().filter(|(id, broker)| before.brokers.get(id) != Some(broker));
        let mut delta = MetadataDelta {
            removed: removed.map(|topic| (topic.id, Arc::clone(topic))).collect(),
            is_broker_configured: before.config.stored() != after.config.stored(),
            registered: registered.map(|(id, _)| *id).collect(),
            unregistered: before
                .brokers
                .keys()
                .copied()
                .filter(|id| !after.brokers.contains_key(id))
                .collect(),
            has_producer_ids: before.next_producer_id != after.next_producer_id,
            has_features: before.feature_levels() != after.feature_levels(),
            ..MetadataDelta::default()
        };
        for topic in after.topics() {
            match before.topic_by_id(topic.id) {
                Some(old) => delta.compare(old, topic),
                None => drop(delta.created.insert(topic.id)),
            }
        }
        delta
    }

    fn compare(&mut self, before: &Topic, after: &Topic) {
        if before.config != after.config {
            self.configured.insert(after.id);
        }
        for (id, partition) in after.partition_ids().zip(&after.partitions) {
            let change = PartitionDelta::between(before.state(id.index), partition);
            if change != PartitionDelta::default() {
                self.partitions.insert(id, change);
            }
        }
    }
}

/// The parts of a partition's state that have changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionDelta {
    /// The partition is new.
    pub is_added: bool,
    /// The leader or the leader epoch has changed.
    pub has_leader: bool,
    pub has_isr: bool,
    /// The replica list, or the adding, removing or failed replicas have changed.
    pub has_replicas: bool,
    /// The replicas' log directory assignments have changed.
    pub has_directories: bool,
    /// The partition epoch has changed. A leader needs it for its next ISR change.
    pub has_epoch: bool,
}

impl PartitionDelta {
    pub(crate) fn between(before: Option<&Partition>, after: &Partition) -> PartitionDelta {
        let Some(before) = before else { return PartitionDelta { is_added: true, ..Default::default() } };
        let (old, new) = (&before.placement, &after.placement);
        PartitionDelta {
            is_added: false,
            has_leader: (before.leader, before.leader_epoch) != (after.leader, after.leader_epoch),
            has_isr: old.isr != new.isr,
            has_replicas: !old.has_same_replicas(new),
            has_directories: old.directories != new.directories,
            has_epoch: before.partition_epoch != after.partition_epoch,
        }
    }

    pub(crate) fn add(&mut self, later: PartitionDelta) {
        self.is_added |= later.is_added;
        self.has_leader |= later.has_leader;
        self.has_isr |= later.has_isr;
        self.has_replicas |= later.has_replicas;
        self.has_directories |= later.has_directories;
        self.has_epoch |= later.has_epoch;
    }
}
