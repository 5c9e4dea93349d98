//! The order in which a Java hash table returns its keys. Kafka's assignors break ties in that order.

use uuid::Uuid;

/// The initial number of buckets in a Java hash table. It doubles whenever the table is more than three quarters full.
const BUCKETS_MIN: usize = 16;

/// Java's `String.hashCode`.
pub(crate) fn string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// The hash code of Kafka's `Uuid`: the XOR of its four words.
pub(crate) fn uuid_hash(id: Uuid) -> i32 {
    id.as_bytes().as_chunks().0.iter().fold(0, |hash, word| hash ^ i32::from_be_bytes(*word))
}

/// The indices of `hashes` in the order of a table that was filled with them. Keys that share a bucket keep their order.
pub(crate) fn hash_map_order(hashes: &[i32]) -> Vec<usize> {
    let buckets = (4 * hashes.len()).div_ceil(3).next_power_of_two().max(BUCKETS_MIN);
    let bucket = |hash: u32| (hash ^ (hash >> 16)) as usize & (buckets - 1);
    let mut order: Vec<usize> = (0..hashes.len()).collect();
    order.sort_by_key(|index| bucket(hashes[*index].cast_unsigned()));
    order
}
