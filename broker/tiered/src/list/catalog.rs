//! Applies the list's records, and holds the result for all shards. It does no I/O.
//!
//! A lookup takes a snapshot of one partition's segments. A record changes them in place, and copies them only if somebody still
//! holds such a snapshot. A copy of 100,000 segments takes about 20 ms, so a snapshot is not kept beyond its purpose.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thalweg_engine_core::id::PartitionId;
use uuid::Uuid;

use super::bounds::DELETED_IDS_MAX;
use super::record::{DeletionState, Record, SegmentUpdate};
use super::routing::Routing;
use super::segments::PartitionSegments;
use crate::segment::{RemoteSegment, SegmentState};

/// The partitions of the list's topic that a broker has read to their ends.
#[derive(Default)]
pub struct Catalog {
    sources: Mutex<BTreeMap<PartitionId, Arc<Mutex<State>>>>,
    pub(super) routing: Routing,
}

/// What one partition of the list's topic says.
#[derive(Default)]
pub(super) struct State {
    partitions: BTreeMap<PartitionId, Arc<PartitionSegments>>,
    /// The partitions that are marked for deletion.
    marked: BTreeSet<PartitionId>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Catalog {
    /// Lets lookups use `source`, and drops the partitions of a topic that had the same name before.
    pub(super) fn publish(&self, source: PartitionId, state: Arc<Mutex<State>>) {
        let mut sources = lock(&self.sources);
        sources.retain(|other, _| other.topic == source.topic);
        sources.insert(source, state);
    }

    pub(super) fn withdraw(&self, source: PartitionId) {
        lock(&self.sources).remove(&source);
    }

    /// The segments of `id`, if `source` is loaded.
    pub(super) fn segments(&self, source: PartitionId, id: PartitionId) -> Option<Arc<PartitionSegments>> {
        let state = Arc::clone(lock(&self.sources).get(&source)?);
        Some(lock(&state).partitions.get(&id).cloned().unwrap_or_default())
    }

    pub(super) fn is_marked(&self, source: PartitionId, id: PartitionId) -> bool {
        lock(&self.sources).get(&source).is_some_and(|state| lock(state).marked.contains(&id))
    }

    /// The partitions that the list's topic with this id has marked for deletion, and that have segments left.
    pub(super) fn deleted_partitions(&self, topic: Uuid) -> Vec<PartitionId> {
        let mut deleted = Vec::new();
        for (_, state) in lock(&self.sources).iter().filter(|(source, _)| source.topic == topic) {
            let State { partitions, marked } = &*lock(state);
            deleted.extend(marked.iter().filter(|id| partitions.get(id).is_some_and(|all| !all.is_empty())));
        }
        deleted
    }

    /// The last wanted segment of each of up to `max` partitions that are not marked for deletion, in the order of their ids.
    pub(super) fn newest_segments(
        &self,
        topic: Uuid,
        max: usize,
        is_wanted_topic: impl Fn(Uuid) -> bool,
        is_wanted: impl Fn(&RemoteSegment) -> bool,
    ) -> Vec<Arc<RemoteSegment>> {
        let mut found = Vec::new();
        for (_, state) in lock(&self.sources).iter().filter(|(source, _)| source.topic == topic) {
            let State { partitions, marked } = &*lock(state);
            let wanted =
                partitions.iter().filter(|(id, _)| !marked.contains(id) && is_wanted_topic(id.topic));
            let newest = wanted.filter_map(|(_, all)| all.iter().rfind(|one| is_wanted(one)));
            found.extend(newest.take(max - found.len()).cloned());
        }
        found.sort_by_key(|segment| segment.id.partition);
        found
    }

    /// For each loaded partition of the list's topic with this id: its index, and the partitions that it has had segments of.
    pub(super) fn contents(&self, topic: Uuid) -> Vec<(i32, Vec<PartitionId>)> {
        let sources = lock(&self.sources);
        let own = sources.iter().filter(|(source, _)| source.topic == topic);
        own.map(|(source, state)| (source.index, lock(state).partitions.keys().copied().collect())).collect()
    }
}

/// The state of replaying one partition of the list's topic.
#[derive(Default)]
pub(super) struct Replay {
    state: Arc<Mutex<State>>,
    /// The start offset of each listed segment, which an update does not state. Recently deleted segments stay, so that a late
    /// duplicate of their first record does not list them again. It is never iterated.
    starts: HashMap<(PartitionId, Uuid), i64>,
    /// The deleted segments in `starts`, oldest first.
    deleted: VecDeque<(PartitionId, Uuid)>,
}

impl Replay {
    pub(super) fn state(&self) -> Arc<Mutex<State>> {
        Arc::clone(&self.state)
    }

    /// Applies the next record. As in Kafka, an invalid change of state is dropped, and so is an update of an unknown segment.
    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Segment(segment) => self.add(segment),
            Record::Update(update) => self.update(update),
            Record::PartitionDeletion(deletion) => {
                let mut state = lock(&self.state);
                if deletion.state == DeletionState::Finished {
                    state.partitions.remove(&deletion.partition);
                    state.marked.remove(&deletion.partition);
                } else {
                    state.marked.insert(deletion.partition);
                }
            }
        }
    }

    fn add(&mut self, mut segment: RemoteSegment) {
        let id = (segment.id.partition, segment.id.uuid);
        let Entry::Vacant(unknown) = self.starts.entry(id) else { return };
        unknown.insert(segment.start_offset);
        let mut state = lock(&self.state);
        let segments = Arc::make_mut(state.partitions.entry(id.0).or_default());
        if let Some(other) = segments.iter().next().filter(|other| other.id.topic == segment.id.topic) {
            segment.id.topic = Arc::clone(&other.id.topic);
        }
        segments.insert(segment);
    }

    fn update(&mut self, update: SegmentUpdate) {
        let (id, is_last) =
            ((update.id.partition, update.id.uuid), update.state == SegmentState::DeleteFinished);
        let Some(&start) = self.starts.get(&id) else { return };
        let mut state = lock(&self.state);
        if Arc::make_mut(state.partitions.entry(id.0).or_default()).update((start, id.1), update) && is_last {
            if self.deleted.len() == DELETED_IDS_MAX
                && let Some(oldest) = self.deleted.pop_front()
            {
                self.starts.remove(&oldest);
            }
            self.deleted.push_back(id);
        }
    }
}
