//! A multiset: how many members name each assignor, are at each epoch, and so on.

use std::borrow::Borrow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use super::member::{Current, Partition};

/// See the module.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Tally<K>(BTreeMap<K, usize>);

impl<K> Default for Tally<K> {
    fn default() -> Tally<K> {
        Tally(BTreeMap::new())
    }
}

impl<K: Ord> Tally<K> {
    /// Returns whether the key is new.
    pub(super) fn add(&mut self, key: K) -> bool {
        let count = self.0.entry(key).or_default();
        *count += 1;
        *count == 1
    }

    /// Returns whether this was the last occurrence of the key.
    pub(super) fn remove(&mut self, key: &K) -> bool {
        let Some(count) = self.0.get_mut(key) else { return false };
        *count -= 1;
        *count == 0 && self.0.remove(key).is_some()
    }

    pub(super) fn count<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    /// The stored key that equals `key`.
    pub(super) fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&K>
    where
        K: Borrow<Q>,
    {
        self.0.get_key_value(key).map(|(stored, _)| stored)
    }

    /// The number of distinct keys.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The distinct keys, in ascending order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }
}

/// How many members own each partition. It is hashed, because one heartbeat may move all partitions of a group. No client chooses a
/// topic id, so a quick hash will do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Owners(HashMap<Partition, u32, foldhash::fast::FixedState>);

impl Owners {
    /// Moves one member from `old` to `new`. Partitions that only change from assigned to being revoked cost no lookup.
    pub(super) fn replace(&mut self, old: &Current, new: &Current) {
        let [old, new] = [old, new].map(|current| {
            let mut partitions = Vec::from_iter(current.owned());
            // It merges the two sorted runs in one pass.
            partitions.sort();
            partitions
        });
        self.0.reserve(new.len().saturating_sub(self.0.len()));
        let mut old = old.into_iter().peekable();
        for partition in new {
            while let Some(released) = old.next_if(|old| *old < partition) {
                self.release(released);
            }
            if old.next_if_eq(&partition).is_none() {
                *self.0.entry(partition).or_default() += 1;
            }
        }
        old.for_each(|released| self.release(released));
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    fn release(&mut self, partition: Partition) {
        if let Entry::Occupied(mut owners) = self.0.entry(partition) {
            *owners.get_mut() -= 1;
            if *owners.get() == 0 {
                owners.remove();
            }
        }
    }

    pub(super) fn is_owned(&self, partition: &Partition) -> bool {
        self.0.contains_key(partition)
    }

    /// The number of owned partitions.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
