//! Adapts the size of the cold cache to how often chunks are reused.
//!
//! A sequential scan never reads a chunk twice, and faulting in fresh memory costs it more than reading,
//! validating and sending.
//! So the cache starts small, and keeps a ghost list of evicted keys, as many as it could hold at its maximum
//! size. It doubles when one of them is read again.

use std::collections::{HashSet, VecDeque};
use std::hash::Hash;

use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;

use crate::bounds::COLD_CACHE_FIRST_BYTES;

pub(super) struct ColdSize<K> {
    bytes: usize,
    bytes_max: usize,
    dropped: HashSet<K>,
    /// The keys in `dropped`, oldest first.
    order: VecDeque<K>,
}

impl<K: Copy + Eq + Hash> ColdSize<K> {
    pub fn new(bytes_max: usize) -> ColdSize<K> {
        let bytes = COLD_CACHE_FIRST_BYTES.min(bytes_max);
        ColdSize { bytes, bytes_max, dropped: HashSet::new(), order: VecDeque::new() }
    }

    /// The current size limit of the cache.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that a chunk was evicted.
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

    /// Records a cache miss, and grows the cache if the chunk was evicted recently.
    pub fn note_read(&mut self, key: K) {
        if self.dropped.contains(&key) {
            self.bytes = self.bytes.saturating_mul(2).min(self.bytes_max);
            // These evictions happened at the old size, so they must not trigger another doubling.
            self.dropped.clear();
            self.order.clear();
        }
    }
}
