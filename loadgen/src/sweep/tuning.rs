//! Which broker settings a sweep may write down, and which values are too large for them.
//!
//! People archive and share a sweep's directory. No rule can tell whether the value of an unknown key is a
//! secret, so values are copied from a file or a broker only for the keys of the configuration reference.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::isolation;

/// It is generated from the broker's tables, and has the keys of Apache Kafka too.
const REFERENCE: &str = include_str!("../../../docs/configuration.md");
/// The reference's sections whose keys are not a broker's, or are only accepted with one value.
const OTHER_SECTIONS: [&str; 3] = ["Topic settings", "Group settings", "Restricted settings"];
const SECRET_WORDS: [&str; 7] = ["credential", "jaas", "passphrase", "passwd", "password", "secret", "token"];

/// The broker keys of the reference, except those of the type `password`.
static DEFINED: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let is_of_broker = |section: &&str| !OTHER_SECTIONS.iter().any(|title| section.starts_with(title));
    let lines = REFERENCE.split("\n## ").skip(1).filter(is_of_broker).flat_map(str::lines);
    let rows = lines.filter(|line| line.starts_with("| `")).filter_map(|row| row.split_once(" | "));
    let rows = rows.filter(|(_, rest)| !rest.starts_with("password"));
    rows.flat_map(|(keys, _)| keys.split('`').skip(1).step_by(2)).collect()
});

/// The broker and topic keys of the reference that have the type `int`.
static INTS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let rows =
        REFERENCE.lines().filter(|line| line.starts_with("| `")).filter_map(|row| row.split_once(" | "));
    let rows = rows.filter(|(_, rest)| rest.split([' ', ',', ';']).next() == Some("int"));
    rows.flat_map(|(keys, _)| keys.split('`').skip(1).step_by(2)).collect()
});

/// Fails if the value exceeds the 32 bits that Thalweg and Kafka have for this setting.
pub fn check_fits(key: &str, value: &str) -> Result<(), String> {
    match INTS.contains(key) && value.parse().is_ok_and(|number: u64| number > i32::MAX as u64) {
        true => Err(format!(
            "{key}={value} is too large for Thalweg and Kafka: use at most {}{}",
            i32::MAX,
            if key.ends_with("bytes") { " (one byte less than 2GiB)" } else { "" }
        )),
        false => Ok(()),
    }
}

/// Whether the key is known to tune a broker and to hold no secret.
pub fn is_tuning(key: &str) -> bool {
    DEFINED.contains(key) && !isolation::is_reserved(key)
}

/// Whether any table of the reference has the key.
pub fn is_documented(key: &str) -> bool {
    let rows =
        REFERENCE.lines().filter(|line| line.starts_with("| `")).filter_map(|row| row.split_once(" | "));
    rows.flat_map(|(keys, _)| keys.split('`').skip(1).step_by(2)).any(|known| known == key)
}

/// Whether the name of a key suggests a secret. This is for keys that the user names one by one.
pub fn suggests_secret(key: &str) -> bool {
    let name = key.to_lowercase();
    !is_tuning(key) && (name.ends_with("key") || SECRET_WORDS.iter().any(|word| name.contains(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tuning_keys_are_those_of_thalweg_and_kafka_that_are_not_reserved() {
        for key in [
            "num.shards",
            "durability",
            "log.segment.bytes",
            "num.network.threads",
            "replica.lag.time.max.ms",
        ] {
            assert!(is_tuning(key), "{key}");
        }
        for key in ["log.dirs", "segment.bytes", "log.plugin.pin", "ssl.key.password"] {
            assert!(!is_tuning(key), "{key}");
        }
        let is_suspect = |key: &&&str| is_tuning(key) && SECRET_WORDS.iter().any(|word| key.contains(word));
        assert_eq!(DEFINED.iter().find(is_suspect), None);
    }
}
