//! Java behaviour that is visible in Kafka's tools: properties files, `HashMap` order, the formatting of
//! doubles, and trailing commas in lists.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::Path;

use thalweg_engine_core::format::java_properties;

/// The settings of a properties file.
///
/// # Errors
/// If the file cannot be read, or has a line that Java would reject.
pub fn properties(path: impl AsRef<Path>) -> io::Result<BTreeMap<String, String>> {
    let found = java_properties::decode(&std::fs::read(path)?)
        .map_err(|malformed| io::Error::new(io::ErrorKind::InvalidData, malformed))?;
    Ok(found.into_iter().map(|property| (property.key, property.value)).collect())
}

/// Splits like Java's `String.split`, which drops trailing empty strings.
pub fn split(list: &str, separator: char) -> impl Iterator<Item = &str> {
    let kept = list.trim_end_matches(separator);
    let count = if kept.is_empty() && !list.is_empty() { 0 } else { usize::MAX };
    kept.split(separator).take(count)
}

/// The items with a separator between them, as Scala's `mkString` writes them.
pub fn join<T: Display>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// Sorts entries in the iteration order of a `java.util.HashMap` into which they were inserted in order: by
/// bucket, then by insertion.
pub fn hash_map_order<T>(entries: &mut [T], key: impl Fn(&T) -> &str) {
    hash_order(entries, 16, |entry| string_hash(key(entry)));
}

/// Like [`hash_map_order`], for a map that was sized for exactly this many entries.
pub fn sized_hash_map_order<T>(entries: &mut [T], key: impl Fn(&T) -> &str) {
    let capacity = entries.len().next_power_of_two();
    hash_order(entries, capacity, |entry| string_hash(key(entry)));
}

/// Like [`hash_map_order`], with the keys' `hashCode` and an initial `capacity`, which is a power of two.
pub fn hash_order<T>(entries: &mut [T], capacity: usize, hash: impl Fn(&T) -> u32) {
    let mut buckets = capacity;
    while entries.len() * 4 > buckets * 3 {
        buckets *= 2;
    }
    entries.sort_by_key(|entry| {
        let hash = hash(entry);
        (hash ^ (hash >> 16)) as usize & (buckets - 1)
    });
}

/// `Long.hashCode`
pub fn long_hash(value: i64) -> u32 {
    (value ^ (value >> 32)) as u32
}

/// `String.hashCode`, over UTF-16 units.
pub fn string_hash(text: &str) -> u32 {
    text.encode_utf16().fold(0u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(u32::from(unit)))
}

/// `Double.toString`
pub fn double_text(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_end_with_commas() {
        let parts = |list| split(list, ',').collect::<Vec<_>>();
        assert_eq!(parts("a,,b,,"), ["a", "", "b"]);
        assert_eq!(parts(""), [""]);
        assert!(parts(",,").is_empty());
    }

    #[test]
    fn hashes_and_doubles_match_java() {
        assert_eq!(
            string_hash("retention.ms"),
            "retention.ms".chars().fold(0u32, |h, c| h.wrapping_mul(31).wrapping_add(c as u32))
        );
        assert_eq!(string_hash("hello"), 99_162_322);
        for (value, text) in [(1024.0, "1024.0"), (9.5, "9.5"), (1.048576e7, "1.048576E7"), (1e7, "1.0E7")] {
            assert_eq!(double_text(value), text);
        }
    }

    #[test]
    fn the_hash_of_a_long_combines_its_halves() {
        // The expected values come from `Long.hashCode` in Java 17.
        assert_eq!(long_hash(2_406_198_988_477_917) as i32, -604_038_735);
        assert_eq!(long_hash(-5 << 20), 5_242_879);
        assert_eq!(long_hash(-1), 0);
    }

    #[test]
    fn hash_map_order_matches_java() {
        // The expected order is how Kafka 3.2.0's `kafka-topics.sh --describe` prints the settings of
        // __consumer_offsets.
        let mut names = ["cleanup.policy", "compression.type", "segment.bytes"];
        hash_map_order(&mut names, |name| name);
        assert_eq!(names, ["compression.type", "cleanup.policy", "segment.bytes"]);
    }
}
