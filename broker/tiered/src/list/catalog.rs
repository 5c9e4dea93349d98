//! Applies the list's records, and holds the snapshots that all shards read. It does no I/O.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thalweg_engine::id::PartitionId;
use uuid::Uuid;

use super::bounds::DELETED_IDS_MAX;
use super::record::{DeletionState, Record, SegmentUpdate};
use super::routing::Routing;
use super::segments::PartitionSegments;
use crate::segment::{RemoteSegment, SegmentState};

/// A broker's snapshots of the list, by the partition of the list's topic that they were read from.
#[derive(Default)]
pub struct Catalog {
    snapshots: Mutex<BTreeMap<PartitionId, Arc<Snapshot>>>,
    pub(super) routing: Routing,
}

/// What one partition of the list's topic says.
#[derive(Clone, Default)]
pub(super) struct Snapshot {
    partitions: BTreeMap<PartitionId, Arc<PartitionSegments>>,
    /// The partitions that are marked for deletion.
    marked: BTreeSet<PartitionId>,
}

impl Catalog {
    /// Replaces the snapshot of `source`, and drops those of a topic that had the same name before.
    pub(super) fn publish(&self, source: PartitionId, snapshot: Arc<Snapshot>) {
        let mut snapshots = self.lock();
        snapshots.retain(|other, _| other.topic == source.topic);
        let replaced = snapshots.insert(source, snapshot);
        // Freeing many segments takes too long to hold the lock meanwhile.
        drop((snapshots, replaced));
    }

    pub(super) fn withdraw(&self, source: PartitionId) {
        let _withdrawn = self.lock().remove(&source);
    }

    /// The segments of `id`, if `source` is loaded.
    pub(super) fn segments(&self, source: PartitionId, id: PartitionId) -> Option<Arc<PartitionSegments>> {
        Some(self.lock().get(&source)?.partitions.get(&id).cloned().unwrap_or_default())
    }

    /// The partitions that the list's topic with this id has marked for deletion, and that have segments left.
    pub(super) fn deleted_partitions(&self, topic: Uuid) -> Vec<PartitionId> {
        let mut deleted = Vec::new();
        for (_, snapshot) in self.lock().iter().filter(|(source, _)| source.topic == topic) {
            let has_segments =
                |id: &&PartitionId| snapshot.partitions.get(id).is_some_and(|list| !list.is_empty());
            deleted.extend(snapshot.marked.iter().filter(has_segments));
        }
        deleted
    }

    /// For each loaded partition of the list's topic with this id: its index, and the partitions that it has had segments of.
    pub(super) fn contents(&self, topic: Uuid) -> Vec<(i32, Vec<PartitionId>)> {
        let snapshots = self.lock();
        let own = snapshots.iter().filter(|(source, _)| source.topic == topic);
        own.map(|(source, snapshot)| (source.index, snapshot.partitions.keys().copied().collect())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Arc<Snapshot>>> {
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state of replaying one partition of the list's topic.
#[derive(Default)]
pub(super) struct Replay {
    snapshot: Arc<Snapshot>,
    /// The start offset of each listed segment, which an update does not state. Recently deleted segments stay, so that a late
    /// duplicate of their first record does not list them again. It is never iterated.
    starts: HashMap<(PartitionId, Uuid), i64>,
    /// The deleted segments in `starts`, oldest first.
    deleted: VecDeque<(PartitionId, Uuid)>,
    names: BTreeSet<Arc<str>>,
}

impl Replay {
    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshot)
    }

    /// Applies the next record. As in Kafka, an invalid change of state is dropped, and so is an update of an unknown segment.
    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Segment(segment) => self.add(segment),
            Record::Update(update) => self.update(update),
            Record::PartitionDeletion(deletion) => {
                let snapshot = Arc::make_mut(&mut self.snapshot);
                if deletion.state == DeletionState::Finished {
                    snapshot.partitions.remove(&deletion.partition);
                    snapshot.marked.remove(&deletion.partition);
                } else {
                    snapshot.marked.insert(deletion.partition);
                }
            }
        }
    }

    fn add(&mut self, mut segment: RemoteSegment) {
        let id = (segment.id.partition, segment.id.uuid);
        let Entry::Vacant(unknown) = self.starts.entry(id) else { return };
        unknown.insert(segment.start_offset);
        match self.names.get(&segment.id.topic) {
            Some(name) => segment.id.topic = Arc::clone(name),
            None => self.names.extend([Arc::clone(&segment.id.topic)]),
        }
        self.segments_mut(id.0).insert(segment);
    }

    fn update(&mut self, update: SegmentUpdate) {
        let (id, state) = ((update.id.partition, update.id.uuid), update.state);
        let Some(&start) = self.starts.get(&id) else { return };
        if self.segments_mut(id.0).update((start, id.1), update) && state == SegmentState::DeleteFinished {
            if self.deleted.len() == DELETED_IDS_MAX
                && let Some(oldest) = self.deleted.pop_front()
            {
                self.starts.remove(&oldest);
            }
            self.deleted.push_back(id);
        }
    }

    fn segments_mut(&mut self, id: PartitionId) -> &mut PartitionSegments {
        Arc::make_mut(Arc::make_mut(&mut self.snapshot).partitions.entry(id).or_default())
    }
}
