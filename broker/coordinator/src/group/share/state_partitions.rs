//! The state partition metadata of a share group: which of its partitions have state in the share coordinator. Pure.
//!
//! ```text
//! (none)  ->  initializing  ->  initialized  ->  deleting  ->  (none)
//! ```

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;
use uuid::Uuid;

use crate::group::assignor::Assignment;
use crate::group::machine::own;
use crate::group::topics::{TopicInfo, Topics};

/// Some partitions of a topic.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub name: StrBytes,
    pub partitions: BTreeSet<i32>,
}

/// Which partitions of a share group have share state (Kafka's `ShareGroupStatePartitionMetadata`).
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct StatePartitions {
    /// Partitions that are being initialized, and may have state. One whose start offset is being altered is
    /// also in `initialized`.
    pub initializing: BTreeMap<Uuid, Entry>,
    pub initialized: BTreeMap<Uuid, Entry>,
    /// Topics whose state is being deleted. Any of their partitions may still have state.
    pub deleting: BTreeMap<Uuid, StrBytes>,
    /// Until when an initialization of the topic, perhaps by an earlier coordinator, may be in flight. Not stored.
    pub in_flight: BTreeMap<Uuid, Monotonic>,
}

/// An upper bound of the size of a topic with this many partitions in the record.
pub(super) fn entry_bytes(name: &str, partitions: usize) -> usize {
    24 + name.len() + 4 * partitions
}

impl StatePartitions {
    /// The partitions of `topic` that need an initialization now.
    pub(super) fn missing(&self, topic: TopicInfo, now: Monotonic) -> Vec<i32> {
        let initialized = self.initialized.get(&topic.id);
        if initialized.is_some_and(|entry| i32::try_from(entry.partitions.len()) == Ok(topic.partitions)) {
            return Vec::new();
        }
        let is_in_flight = self.in_flight.get(&topic.id).is_some_and(|until| now < *until);
        let awaited = self.initializing.get(&topic.id).filter(|_| is_in_flight);
        let is_covered =
            |index: &i32| initialized.iter().chain(&awaited).any(|entry| entry.partitions.contains(index));
        (0..topic.partitions).filter(|index| !is_covered(index)).collect()
    }

    pub(super) fn begin_initialization(
        &mut self,
        id: Uuid,
        name: &str,
        partitions: &[i32],
        until: Monotonic,
    ) {
        let entry = self.initializing.entry(id).or_default();
        entry.name = own(name);
        entry.partitions.extend(partitions);
        self.deleting.remove(&id);
        self.in_flight.insert(id, until);
    }

    /// Marks partitions as initialized. Does nothing if the topic has been removed in the meantime.
    pub(super) fn complete_initialization(&mut self, id: Uuid, partitions: &[i32]) {
        let Some(pending) = self.initializing.get_mut(&id) else { return };
        let done: Vec<i32> =
            partitions.iter().copied().filter(|index| pending.partitions.remove(index)).collect();
        if !done.is_empty() {
            let entry = self.initialized.entry(id).or_default();
            entry.name = pending.name.clone();
            entry.partitions.extend(done);
        }
        if pending.partitions.is_empty() {
            self.initializing.remove(&id);
            self.in_flight.remove(&id);
        }
    }

    pub(super) fn begin_deletion(&mut self, id: Uuid) {
        let removed = [self.initializing.remove(&id), self.initialized.remove(&id)];
        self.deleting.extend(removed.into_iter().flatten().map(|entry| (id, entry.name)));
        self.in_flight.remove(&id);
    }

    pub(super) fn forget(&mut self, id: Uuid) {
        self.begin_deletion(id);
        self.deleting.remove(&id);
    }

    /// The initialized partitions of the topics that exist.
    pub(super) fn assignable(&self, topics: &dyn Topics) -> Assignment {
        let existing = self.initialized.iter().filter_map(|(id, entry)| {
            let (_, topic) = topics.by_id(*id)?;
            Some((*id, entry.partitions.range(..topic.partitions).copied().collect()))
        });
        existing.collect()
    }

    /// All topics, with their names.
    pub(super) fn topics(&self) -> BTreeMap<Uuid, StrBytes> {
        let named = self.entries().map(|(id, entry)| (*id, entry.name.clone()));
        named.chain(self.deleting.clone()).collect()
    }

    /// An upper bound of the size of the encoded record.
    pub(super) fn record_bytes(&self) -> usize {
        let entries = self.entries().map(|(_, entry)| entry_bytes(&entry.name, entry.partitions.len()));
        entries.chain(self.deleting.values().map(|name| entry_bytes(name, 0))).sum()
    }

    fn entries(&self) -> impl Iterator<Item = (&Uuid, &Entry)> {
        self.initializing.iter().chain(&self.initialized)
    }
}
