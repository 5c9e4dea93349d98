//! A multiset: how many members name each assignor, are at each epoch, and so on.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// A multiset, which counts the occurrences of each key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Multiset<K>(BTreeMap<K, usize>);

impl<K> Default for Multiset<K> {
    fn default() -> Multiset<K> {
        Multiset(BTreeMap::new())
    }
}

impl<K: Ord> Multiset<K> {
    /// Adds one occurrence. Returns whether the key is new.
    pub(super) fn add(&mut self, key: K) -> bool {
        let count = self.0.entry(key).or_default();
        *count += 1;
        *count == 1
    }

    /// Removes one occurrence. Returns whether it was the key's last.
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
