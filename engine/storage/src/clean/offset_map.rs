//! The offset map: the last offset of each key, in bounded memory.
//!
//! It stores only a keyed 128-bit hash of each key, so an entry has a fixed size. A hash collision would lose
//! a record, so each pass uses a new random secret, which keeps clients from constructing one. When the map
//! is full, the pass ends before the record that did not fit, and the next pass continues there.

use std::hash::Hasher as _;

use siphasher::sip128::{Hasher128 as _, SipHasher24};
use thalweg_engine_format::record::sliced::Pace;

use crate::bounds::CLEAN_SLICE_BYTES;

/// A key's hash under the secret of one map.
type KeyHash = (u64, u64);

/// The two halves of the hash, and the offset plus one: 0 marks a free slot.
type Slot = [u64; 3];

/// Bytes of one entry.
pub const ENTRY_BYTES: u64 = size_of::<Slot>() as u64;

/// A hash table from record keys to their last offsets, for one compaction pass.
pub struct OffsetMap {
    secret: (u64, u64),
    slots: Vec<Slot>,
    mask: usize,
    len: usize,
    len_max: usize,
    /// The highest offset that the map covers; -1 before the first record.
    latest: i64,
}

impl OffsetMap {
    /// A map for `keys` keys, or as many as fit `bytes_max` bytes (one at least).
    pub fn new(keys: u64, bytes_max: u64, load_factor: f64, secret: (u64, u64)) -> OffsetMap {
        let slots_max = 1 << (bytes_max / ENTRY_BYTES).max(2).ilog2();
        let load_factor = load_factor.clamp(0.1, 0.95);
        let wanted = (keys as f64 / load_factor).ceil() as u64 + 1;
        let slots = wanted.clamp(2, slots_max).next_power_of_two().min(slots_max);
        let slots = usize::try_from(slots).unwrap_or(usize::MAX / 2 + 1);
        let len_max = ((slots as f64 * load_factor) as usize).clamp(1, slots - 1);
        OffsetMap { secret, slots: vec![[0; 3]; slots], mask: slots - 1, len: 0, len_max, latest: -1 }
    }

    /// Hashes a key in slices, because a small batch can decompress to a key of many megabytes.
    pub(super) async fn hash_in_slices(&self, key: &[u8], pace: &mut Pace<'_>) -> KeyHash {
        let mut hasher = self.hasher();
        for slice in key.chunks(CLEAN_SLICE_BYTES) {
            hasher.write(slice);
            pace.spend(slice.len()).await;
        }
        hasher.finish128().as_u64()
    }

    /// Sets the last offset of a key. Returns false, and changes nothing, if the key is new and the map is full.
    pub fn put(&mut self, key: &[u8], offset: i64) -> bool {
        self.put_hash(self.hasher().hash(key).as_u64(), offset)
    }

    pub(super) fn put_hash(&mut self, hash: KeyHash, offset: i64) -> bool {
        let at = self.place(hash);
        let known = self.slots[at][2] != 0;
        if !known && self.len == self.len_max {
            return false;
        }
        self.len += usize::from(!known);
        self.slots[at] = [hash.0, hash.1, offset.unsigned_abs() + 1];
        self.latest = self.latest.max(offset);
        true
    }

    /// Records that the map covers all records up to `offset`, with or without keys.
    pub fn note(&mut self, offset: i64) {
        self.latest = self.latest.max(offset);
    }

    /// The last offset of the key among the records seen.
    pub fn get(&self, key: &[u8]) -> Option<i64> {
        self.get_hash(self.hasher().hash(key).as_u64())
    }

    pub(super) fn get_hash(&self, hash: KeyHash) -> Option<i64> {
        let [_, _, offset] = self.slots[self.place(hash)];
        offset.checked_sub(1).and_then(|offset| i64::try_from(offset).ok())
    }

    /// The highest offset that the map covers.
    pub fn latest(&self) -> i64 {
        self.latest
    }

    /// The size of the table in bytes.
    #[cfg(test)]
    pub fn memory_bytes(&self) -> u64 {
        self.slots.len() as u64 * ENTRY_BYTES
    }

    fn hasher(&self) -> SipHasher24 {
        SipHasher24::new_with_keys(self.secret.0, self.secret.1)
    }

    /// The slot with the hash, or the free slot where it belongs. The load factor guarantees that a free slot exists.
    fn place(&self, hash: KeyHash) -> usize {
        let mut at = hash.0 as usize & self.mask;
        loop {
            let [first, second, offset] = self.slots[at];
            if offset == 0 || (first, second) == hash {
                return at;
            }
            at = (at + 1) & self.mask;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_keeps_the_last_offset_of_each_key() {
        let mut map = OffsetMap::new(1_000, 1 << 20, 0.9, (1, 2));
        for offset in 0..3_000_i64 {
            assert!(map.put(&(offset % 1_000).to_le_bytes(), offset));
        }
        assert!((0..1_000_i64).all(|key| map.get(&key.to_le_bytes()) == Some(2_000 + key)));
        assert_eq!((map.get(b"other"), map.latest()), (None, 2_999));
    }

    #[test]
    fn a_full_map_accepts_only_existing_keys() {
        let mut map = OffsetMap::new(1_000_000, 64 * ENTRY_BYTES, 0.5, (1, 2));
        assert_eq!(map.memory_bytes(), 64 * ENTRY_BYTES);
        let taken = (0..100_u64).take_while(|key| map.put(&key.to_le_bytes(), *key as i64)).count();
        assert_eq!(taken, 32);
        assert!(!map.put(b"new", 50) && map.put(&3_u64.to_le_bytes(), 60));
        assert_eq!((map.get(&3_u64.to_le_bytes()), map.latest()), (Some(60), 60));
    }

    #[test]
    fn a_small_log_allocates_a_small_map() {
        assert!(OffsetMap::new(10, 128 << 20, 0.9, (1, 2)).memory_bytes() <= 16 * ENTRY_BYTES);
    }

    #[test]
    fn every_slice_of_a_large_key_counts() {
        let (mut map, mut key) = (OffsetMap::new(10, 1 << 20, 0.9, (1, 2)), vec![0; 3 * CLEAN_SLICE_BYTES]);
        map.put(&key, 5);
        let get =
            |key: &[u8]| map.get_hash(crate::clean::at_once(map.hash_in_slices(key, &mut Pace::new(None))));
        assert_eq!(get(&key), Some(5));
        key[3 * CLEAN_SLICE_BYTES - 1] = 1;
        assert_eq!(get(&key), None);
    }
}
