//! Which partition of an internal topic stores a group or a transactional id.

/// The index of the partition that stores `key`, a group id or transactional id. The hash is Kafka's, so that
/// Kafka and Thalweg find each other's records.
pub fn partition_of(key: &str, partitions: usize) -> i32 {
    let hash = java_hash(key);
    // As `Utils.abs`: the absolute value, but 0 for `i32::MIN`.
    let magnitude = i64::from(hash.checked_abs().unwrap_or(0));
    let count = i64::try_from(partitions.max(1)).unwrap_or(i64::MAX);
    i32::try_from(magnitude % count).unwrap_or(0)
}

/// Java's `String.hashCode`, over UTF-16 units.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_javas() {
        assert_eq!(java_hash(""), 0);
        assert_eq!(java_hash("hello"), 99_162_322);
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(partition_of("polygenelubricants", 50), 0);
        assert_eq!(partition_of("hello", 50), 22);
    }
}
