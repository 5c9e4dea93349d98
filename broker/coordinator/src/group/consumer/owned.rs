//! The partitions that one member owns, and how many members own each partition.
//!
//! The first member of a group gets all partitions and soon releases nearly all of them, each in a single
//! heartbeat that delays producers on the same shard. So both collections use only a few bytes per partition,
//! and no allocation per partition.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use uuid::Uuid;

use crate::group::assignor::Assignment;

/// A topic id and a partition index.
pub(super) type Partition = (Uuid, i32);

/// A partition index, and the member epoch in which it was assigned (KIP-1251).
pub(super) type Held = (i32, i32);

/// Topics and their partitions, both ascending. No topic is without partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Owned(Vec<(Uuid, Vec<Held>)>);

impl Owned {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a topic with a greater id than all others, unless `held` is empty.
    pub(super) fn push(&mut self, topic: Uuid, mut held: Vec<Held>) {
        debug_assert!(self.0.last().is_none_or(|(last, _)| *last < topic));
        debug_assert!(held.is_sorted_by(|one, next| one.0 < next.0));
        if !held.is_empty() {
            held.shrink_to_fit();
            self.0.push((topic, held));
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (Uuid, &[Held])> {
        self.0.iter().map(|(topic, held)| (*topic, &held[..]))
    }

    pub(super) fn of_topic(&self, topic: Uuid) -> &[Held] {
        self.0.binary_search_by_key(&topic, |(id, _)| *id).map_or(&[], |at| &self.0[at].1)
    }

    /// Each partition with the epoch in which it was assigned.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Partition, i32)> {
        self.topics()
            .flat_map(|(topic, held)| held.iter().map(move |(index, epoch)| ((topic, *index), *epoch)))
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = Partition> {
        self.iter().map(|(partition, _)| partition)
    }

    /// The epoch in which the partition was assigned, if it is in this set.
    pub(super) fn epoch_of(&self, (topic, index): Partition) -> Option<i32> {
        epoch_in(self.of_topic(topic), index)
    }

    pub(super) fn to_assignment(&self) -> Assignment {
        self.topics().map(|(topic, held)| (topic, held.iter().map(|(index, _)| *index).collect())).collect()
    }

    /// Splits the set into the partitions to keep and the others. `keeps` returns the predicate for the
    /// partition indexes of a topic.
    pub(super) fn split<K: Fn(i32) -> bool>(&self, keeps: impl Fn(Uuid) -> K) -> (Owned, Owned) {
        let (mut kept, mut others) = (Owned::default(), Owned::default());
        for (topic, held) in self.topics() {
            let keeps = keeps(topic);
            let (own, other) = held.iter().partition(|(index, _)| keeps(*index));
            kept.push(topic, own);
            others.push(topic, other);
        }
        (kept, others)
    }
}

/// [`Owned::epoch_of`] among the partitions of one topic.
pub(super) fn epoch_in(held: &[Held], index: i32) -> Option<i32> {
    held.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| held[at].1)
}

/// Accepts partitions in any order. A repeated partition gets its last epoch.
impl FromIterator<(Partition, i32)> for Owned {
    fn from_iter<I: IntoIterator<Item = (Partition, i32)>>(partitions: I) -> Owned {
        let mut topics: BTreeMap<Uuid, BTreeMap<i32, i32>> = BTreeMap::new();
        for ((topic, index), epoch) in partitions {
            topics.entry(topic).or_default().insert(index, epoch);
        }
        Owned(topics.into_iter().map(|(topic, held)| (topic, Vec::from_iter(held))).collect())
    }
}

/// This many consecutive partitions of a topic share an entry of [`Owners`].
const BLOCK_PARTITIONS: i32 = 16;

type Block = [u32; BLOCK_PARTITIONS as usize];

/// How many members own each partition. Clients cannot choose topic ids, so a fast hash function is safe.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Owners {
    blocks: HashMap<(Uuid, i32), Block, foldhash::fast::FixedState>,
    partitions: usize,
}

fn block_of(index: i32) -> i32 {
    index.div_euclid(BLOCK_PARTITIONS)
}

fn place_in_block(index: i32) -> usize {
    index.rem_euclid(BLOCK_PARTITIONS).unsigned_abs() as usize
}

impl Owners {
    pub(super) fn add(&mut self, owned: &Owned) {
        for (key, held) in blocks_in(owned) {
            let block = self.blocks.entry(key).or_default();
            for (index, _) in held {
                let owners = &mut block[place_in_block(*index)];
                self.partitions += usize::from(*owners == 0);
                *owners += 1;
            }
        }
    }

    /// Undoes [`add`](Self::add).
    pub(super) fn remove(&mut self, owned: &Owned) {
        for (key, held) in blocks_in(owned) {
            let Entry::Occupied(mut block) = self.blocks.entry(key) else { continue };
            for (index, _) in held {
                let owners = &mut block.get_mut()[place_in_block(*index)];
                self.partitions -= usize::from(*owners == 1);
                *owners = owners.saturating_sub(1);
            }
            if *block.get() == Block::default() {
                block.remove();
            }
        }
        if self.blocks.is_empty() {
            self.blocks.shrink_to_fit();
        }
    }

    pub(super) fn is_owned(&self, (topic, index): Partition) -> bool {
        self.blocks.get(&(topic, block_of(index))).is_some_and(|block| block[place_in_block(index)] > 0)
    }

    /// The number of owned partitions.
    pub(super) fn len(&self) -> usize {
        self.partitions
    }
}

fn blocks_in(owned: &Owned) -> impl Iterator<Item = ((Uuid, i32), &[Held])> {
    owned.topics().flat_map(|(topic, held)| {
        let blocks = held.chunk_by(|one, next| block_of(one.0) == block_of(next.0));
        blocks.map(move |held| ((topic, block_of(held[0].0)), held))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Uuid = Uuid::from_u128(1);
    const B: Uuid = Uuid::from_u128(2);

    #[test]
    fn partitions_in_any_order_are_sorted_and_distinct() {
        let owned = Owned::from_iter([((B, 0), 1), ((A, 7), 2), ((A, 3), 3), ((A, 7), 4)]);
        assert_eq!(Vec::from_iter(owned.iter()), [((A, 3), 3), ((A, 7), 4), ((B, 0), 1)]);
        assert_eq!([(A, 7), (A, 0), (B, 7)].map(|it| owned.epoch_of(it)), [Some(4), None, None]);
        let (kept, others) = owned.split(|topic| move |index| topic == A && index == 3);
        assert_eq!(kept, Owned::from_iter([((A, 3), 3)]));
        assert_eq!(others.to_assignment(), [(A, vec![7]), (B, vec![0])].into());
    }

    /// A replayed log may contain any partition index, and two owners of a partition while it is only partly compacted.
    #[test]
    fn a_partition_is_owned_until_its_last_owner_has_released_it() {
        let of = |indexes: &[i32]| Owned::from_iter(indexes.iter().map(|index| ((A, *index), 0)));
        let (first, second) = (of(&[i32::MIN, -1, 15, 16, i32::MAX]), of(&[0, 16]));
        let mut owners = Owners::default();
        owners.add(&first);
        owners.add(&second);
        assert_eq!(owners.len(), 6);
        owners.remove(&first);
        assert_eq!([-1, 0, 15, 16].map(|index| owners.is_owned((A, index))), [false, true, false, true]);
        assert!(owners.len() == 2 && !owners.is_owned((B, 0)));
        owners.remove(&second);
        assert_eq!(owners, Owners::default());
    }
}
