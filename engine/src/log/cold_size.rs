//! How much the cold cache holds: as much as has been of use.
//!
//! A replay comes back to nothing, and fresh memory costs it more than reading, checking and sending. So the cache begins small, and
//! remembers the names of the chunks that it has dropped, as many as it could hold at its largest. It doubles when one is wanted again.

use std::collections::{HashSet, VecDeque};
use std::hash::Hash;

use crate::bounds::{COLD_CACHE_FIRST_BYTES, COLD_CHUNK_BYTES};

pub(super) struct ColdSize<K> {
    bytes: usize,
    bytes_max: usize,
    dropped: HashSet<K>,
    /// The same, oldest first.
    order: VecDeque<K>,
}

impl<K: Copy + Eq + Hash> ColdSize<K> {
    pub fn new(bytes_max: usize) -> ColdSize<K> {
        let bytes = COLD_CACHE_FIRST_BYTES.min(bytes_max);
        ColdSize { bytes, bytes_max, dropped: HashSet::new(), order: VecDeque::new() }
    }

    /// What the cache may hold now.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A chunk had to make room.
    pub fn note_dropped(&mut self, key: K) {
        if self.dropped.insert(key) {
            self.order.push_back(key);
        }
        if self.order.len() * COLD_CHUNK_BYTES > self.bytes_max - self.bytes
            && let Some(oldest) = self.order.pop_front()
        {
            self.dropped.remove(&oldest);
        }
    }

    /// A chunk was read from the disk.
    pub fn note_read(&mut self, key: K) {
        if self.dropped.contains(&key) {
            self.bytes = self.bytes.saturating_mul(2).min(self.bytes_max);
            // They tell of a smaller cache.
            self.dropped.clear();
            self.order.clear();
        }
    }
}
