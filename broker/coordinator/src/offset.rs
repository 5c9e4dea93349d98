//! The committed offsets of one group, independent of the type of group.
//!
//! An offset takes effect when its record is stored. Until then its entry only counts the write in flight, so that a removal also
//! writes a tombstone after that record. Does no I/O and reads no clock.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound::{Excluded, Included, Unbounded};

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::format::topic_id;
use thalweg_metadata::MetadataImage;
use thalweg_runtime::occupancy;
use uuid::Uuid;

use crate::bounds::SCANNED_TOPICS_PER_SEARCH;

/// An offset to commit, with its topic and partition index.
pub type Commit = (StrBytes, i32, CommittedOffset);

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub offset: i64,
    /// The leader epoch of the offset, or -1 if the client sent none.
    pub leader_epoch: i32,
    pub metadata: StrBytes,
    /// The commit time, in milliseconds since the Unix epoch.
    pub commit_ms: i64,
    /// When the offset expires, regardless of the broker's retention. Only OffsetCommit versions 2 to 4 can set this.
    pub expire_ms: Option<i64>,
    /// The id that the topic had at the commit. Nil if that is unknown, as in Kafka's records.
    pub topic_id: Uuid,
}

/// The memory charged for an offset whose metadata is shorter than this many bytes.
const OFFSET_BYTES: usize = 256;

/// The memory of a topic's tree node, without the topic's name.
const TOPIC_BYTES: usize = 1024;

impl CommittedOffset {
    /// Whether the offset is of an earlier topic with the name `topic`. That one's deletion has not reached a coordinator. An id that is
    /// derived from the name is no evidence, because a migration replaces it.
    pub(crate) fn is_orphaned(&self, topic: &str, image: &MetadataImage) -> bool {
        let differs =
            |id: Uuid| id != self.topic_id && ![id, self.topic_id].contains(&topic_id::from_name(topic));
        !self.topic_id.is_nil() && image.topic(topic).is_some_and(|topic| differs(topic.id))
    }

    /// The memory charged for the offset. It grows in steps, so that metadata of a slightly different length
    /// needs no more.
    pub(crate) fn bytes(&self) -> usize {
        (1 + self.metadata.len() / OFFSET_BYTES) * OFFSET_BYTES
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Slot {
    committed: Option<CommittedOffset>,
    /// The log offset of the batch that holds the commit; -1 if it was loaded from the log.
    at: i64,
    /// The number of writes in flight.
    pending: u32,
}

impl Slot {
    fn extra_bytes(&self) -> usize {
        self.committed.as_ref().map_or(0, |committed| committed.bytes() - OFFSET_BYTES)
    }

    /// Ends a write, and updates the group's `extra_bytes`.
    fn complete(&mut self, stored: Option<(CommittedOffset, i64)>, extra_bytes: &mut usize) {
        self.pending = self.pending.saturating_sub(1);
        if let Some((committed, at)) = stored.filter(|(_, at)| self.committed.is_none() || *at >= self.at) {
            *extra_bytes -= self.extra_bytes();
            (self.committed, self.at) = (Some(committed), at);
            *extra_bytes += self.extra_bytes();
        }
    }
}

/// The committed offsets of one group.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Offsets {
    topics: BTreeMap<StrBytes, BTreeMap<i32, Slot>>,
    count: usize,
    /// The memory of the topics, and of stored offsets beyond [`OFFSET_BYTES`] each.
    extra_bytes: usize,
    /// The extra bytes charged per offset for a long group id, which every record and tombstone repeats.
    name_bytes: usize,
}

impl Offsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The number of partitions with an offset that is stored or being written.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The memory that the offsets take.
    pub(crate) fn bytes(&self) -> usize {
        self.count * (OFFSET_BYTES + self.name_bytes) + self.extra_bytes
    }

    /// An upper bound of how much [`bytes`](Self::bytes) grows with `commits`.
    pub(crate) fn growth(&self, commits: &[Commit]) -> usize {
        let of_offset = |(topic, partition, committed): &Commit| match self
            .topics
            .get(topic)
            .and_then(|slots| slots.get(partition))
        {
            Some(slot) => committed.bytes().saturating_sub(OFFSET_BYTES + slot.extra_bytes()),
            None => committed.bytes() + self.name_bytes,
        };
        let topics = commits.chunk_by(|one, next| one.0 == next.0).map(|commits| &commits[0].0);
        let new_topics = topics.filter(|topic| !self.topics.contains_key(*topic));
        commits.iter().map(of_offset).chain(new_topics.map(|topic| TOPIC_BYTES + topic.len())).sum()
    }

    /// Sets the extra bytes per offset for a long group id. Call this before the offsets are first charged.
    pub(crate) fn set_group_name_bytes(&mut self, bytes: usize) {
        self.name_bytes = occupancy::long_bytes(bytes);
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.topics.get(topic.as_bytes())?.get(&partition)?.committed.as_ref()
    }

    /// All stored offsets, by topic and partition.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&StrBytes, i32, &CommittedOffset)> {
        self.topics.iter().flat_map(|(topic, slots)| {
            slots
                .iter()
                .filter_map(move |(partition, slot)| Some((topic, *partition, slot.committed.as_ref()?)))
        })
    }

    /// The [`keys`](Self::keys) that follow `last`, each with its offset if that is stored.
    pub(crate) fn entries_after(
        &self,
        last: Option<(StrBytes, i32)>,
    ) -> impl Iterator<Item = (&StrBytes, i32, Option<&CommittedOffset>)> {
        let from = last.as_ref().map_or(Unbounded, |(topic, _)| Included(topic));
        self.topics.range::<StrBytes, _>((from, Unbounded)).flat_map(move |(topic, slots)| {
            let from =
                last.as_ref().filter(|last| last.0 == *topic).map_or(Unbounded, |last| Excluded(last.1));
            slots.range((from, Unbounded)).map(move |(index, slot)| (topic, *index, slot.committed.as_ref()))
        })
    }

    /// The offsets whose retention has expired and that have no write in flight. `retention_start` returns
    /// when an offset's retention started, or None if it never expires.
    pub(crate) fn expired(
        &self,
        now_ms: i64,
        retention_ms: i64,
        retention_start: impl Fn(&str, &CommittedOffset) -> Option<i64>,
    ) -> Vec<(StrBytes, i32)> {
        let is_expired = |topic: &StrBytes, slot: &Slot| {
            let Some(committed) = slot.committed.as_ref().filter(|_| slot.pending == 0) else { return false };
            let Some(since) = retention_start(topic, committed) else { return false };
            match committed.expire_ms {
                Some(expire_ms) => now_ms >= expire_ms,
                None => now_ms.saturating_sub(since) >= retention_ms,
            }
        };
        self.topics
            .iter()
            .flat_map(|(topic, slots)| slots.iter().map(move |(index, slot)| (topic, *index, slot)))
            .filter(|(topic, _, slot)| is_expired(topic, slot))
            .map(|(topic, index, _)| (topic.clone(), index))
            .collect()
    }

    /// The partitions that need a tombstone when the group is removed.
    pub(crate) fn keys(&self) -> Vec<(StrBytes, i32)> {
        self.keys_where(|_| true)
    }

    /// The [`keys`](Self::keys) of some topics.
    pub(crate) fn keys_where(&self, is_chosen: impl Fn(&str) -> bool) -> Vec<(StrBytes, i32)> {
        let chosen = self.topics.iter().filter(|(topic, _)| is_chosen(topic));
        chosen.flat_map(|(topic, slots)| slots.keys().map(|index| (topic.clone(), *index))).collect()
    }

    /// Whether an offset is stored or being written.
    pub(crate) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.topics.get(topic.as_bytes()).is_some_and(|slots| slots.contains_key(&partition))
    }

    /// Registers a write. [`complete`](Self::complete) must follow.
    pub(crate) fn begin(&mut self, topic: &str, partition: i32) {
        self.slot(topic, partition).pending += 1;
    }

    /// Ends a write: `stored` has the offset and the log offset of its batch, or is None if the write failed. An offset that is
    /// later in the log stays, because a transaction may commit after it.
    pub(crate) fn complete(&mut self, topic: &str, partition: i32, stored: Option<(CommittedOffset, i64)>) {
        let Some(slot) = self.topics.get_mut(topic.as_bytes()).and_then(|slots| slots.get_mut(&partition))
        else {
            return;
        };
        slot.complete(stored, &mut self.extra_bytes);
        if slot.committed.is_none() && slot.pending == 0 {
            self.remove(topic, partition);
        }
    }

    /// [Completes](Self::complete) the writes of the batch at log offset `at`, which is None if it failed. Any order is correct, but
    /// commits that are sorted by topic need no search.
    pub(crate) fn complete_all(&mut self, commits: Vec<Commit>, at: Option<i64>) {
        let mut commits = commits.into_iter().peekable();
        if let Some(at) = at.filter(|_| self.topics.len() <= commits.len() * SCANNED_TOPICS_PER_SEARCH) {
            for (topic, slots) in &mut self.topics {
                while let Some((_, partition, committed)) = commits.next_if(|commit| commit.0 == *topic) {
                    if let Some(slot) = slots.get_mut(&partition) {
                        slot.complete(Some((committed, at)), &mut self.extra_bytes);
                    }
                }
            }
        }
        for (topic, partition, committed) in commits {
            self.complete(&topic, partition, at.map(|at| (committed, at)));
        }
    }

    /// Applies a record during a load.
    pub(crate) fn load(&mut self, topic: &str, partition: i32, committed: CommittedOffset) {
        let slot = self.slot(topic, partition);
        let before = slot.extra_bytes();
        (slot.committed, slot.at) = (Some(committed), -1);
        let after = slot.extra_bytes();
        self.extra_bytes = self.extra_bytes - before + after;
    }

    /// Removes an offset whose tombstone is stored. Writes in flight are not affected.
    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        let Some(slots) = self.topics.get_mut(topic.as_bytes()) else { return };
        let Some(slot) = slots.get_mut(&partition) else { return };
        self.extra_bytes -= slot.extra_bytes();
        slot.committed = None;
        if slot.pending > 0 {
            return;
        }
        slots.remove(&partition);
        self.count -= 1;
        if slots.is_empty() {
            self.topics.remove(topic.as_bytes());
            self.extra_bytes -= TOPIC_BYTES + topic.len();
        }
    }

    fn slot(&mut self, topic: &str, partition: i32) -> &mut Slot {
        if !self.topics.contains_key(topic.as_bytes()) {
            self.topics.insert(StrBytes::from_string(topic.to_owned()), BTreeMap::new());
            self.extra_bytes += TOPIC_BYTES + topic.len();
        }
        let Some(slots) = self.topics.get_mut(topic.as_bytes()) else { unreachable!("it was just inserted") };
        if let Entry::Vacant(_) = slots.entry(partition) {
            self.count += 1;
        }
        slots.entry(partition).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(offset: i64, metadata_bytes: usize) -> CommittedOffset {
        let metadata = StrBytes::from_string("m".repeat(metadata_bytes));
        CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata,
            commit_ms: 0,
            expire_ms: None,
            topic_id: uuid::Uuid::nil(),
        }
    }

    /// The topics come in every order, with duplicates. The batch has failed, or is before or after a stored one.
    #[test]
    fn completing_a_batch_equals_completing_each_of_its_writes() {
        for (order, at) in (0..256).flat_map(|order: usize| [None, Some(4), Some(6)].map(|at| (order, at))) {
            let commit = |(place, offset): (usize, i64)| {
                let topic = StrBytes::from_static_str(["a", "b", "c", "d"][(order >> (2 * place)) % 4]);
                (topic, i32::from(place == 1), committed(offset, 200 * place))
            };
            let (commits, mut each): (Vec<Commit>, _) =
                ((0..4).zip(10..).map(commit).collect(), Offsets::default());
            each.begin("b", 0);
            each.complete("b", 0, Some((committed(1, 300), 5)));
            commits.iter().for_each(|(topic, partition, _)| each.begin(topic, *partition));
            let mut all = each.clone();
            all.complete_all(commits.clone(), at);
            for (topic, partition, committed) in commits {
                each.complete(&topic, partition, at.map(|at| (committed, at)));
            }
            assert_eq!(all, each, "order {order} at {at:?}");
        }
    }
}
