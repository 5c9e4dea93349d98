//! Kafka 4.4.0's metadata versions, and the feature levels that belong to each.

use crate::failure::Failure;

/// The name of the metadata version feature.
pub const FEATURE: &str = "metadata.version";

/// The names of the levels, from [`OLDEST`] on.
const NAMES: &[&str] = &[
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0",
    "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2",
    "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0", "4.4-IV0", "4.4-IV1", "4.4-IV2",
    "4.5-IV0",
];
const OLDEST: i16 = 7;

/// The newest level that is fit for production. Later ones are unstable.
pub const STABLE: i16 = 33;

/// The other features in Kafka's order, each with the metadata versions from which its levels 1, 2, ... are the default.
pub const FEATURES: &[(&str, &[i16])] = &[
    ("kraft.version", &[21]),
    ("transaction.version", &[24, 24]),
    ("group.version", &[22]),
    ("eligible.leader.replicas.version", &[26]),
    ("share.version", &[28, 31]),
    ("streams.version", &[29]),
];

/// The name of a level, such as `3.9-IV0` for 21.
pub fn name(level: i16) -> Option<&'static str> {
    NAMES.get(usize::try_from(level.checked_sub(OLDEST)?).ok()?).copied()
}

/// The level that `wanted` names, or the newest stable one of the release that it names (`3.7` or `3.7.1`).
///
/// # Errors
/// If there is no such level, or it is unstable and `allows_unstable` is false.
pub fn level(wanted: &str, allows_unstable: bool) -> Result<i16, Failure> {
    let key = wanted.split('.').take(2).collect::<Vec<_>>().join(".");
    let known: Vec<(i16, &str)> = (OLDEST..)
        .zip(NAMES.iter().copied())
        .filter(|(level, _)| allows_unstable || *level <= STABLE)
        .collect();
    let matches = |(level, name): &&(i16, &str)| {
        *name == key || (*level <= STABLE && name.split('-').next() == Some(&key))
    };
    known.iter().rfind(matches).map(|(level, _)| *level).ok_or_else(|| {
        let names = crate::java::join(known.iter().map(|(_, name)| name), ", ");
        Failure::message(format!(
            "Unknown metadata.version '{wanted}'. Supported metadata.version are: {names}"
        ))
    })
}

/// The level of each of [`FEATURES`] in a cluster that is formatted with this metadata version.
pub fn default_levels(metadata: i16) -> impl Iterator<Item = (&'static str, i16)> {
    FEATURES
        .iter()
        .map(move |(name, since)| (*name, since.iter().map(|since| i16::from(*since <= metadata)).sum()))
}

/// A feature's level as Kafka's tools print it: a metadata version by its name.
pub fn shown(feature: &str, level: i16) -> String {
    match feature {
        FEATURE => name(level).map_or_else(|| format!("UNKNOWN {level}"), str::to_owned),
        _ => level.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_stands_for_its_newest_stable_level() {
        let found =
            ["3.3-IV3", "3.9", "4.0.1", "4.0-IV1", "4.4", "4.5-IV0"].map(|text| level(text, true).ok());
        assert_eq!(found, [7, 21, 25, 23, 33, 34].map(Some));
        assert!(level("4.5", true).is_err() && level("4.5-IV0", false).is_err() && level("", true).is_err());
        assert_eq!([i16::MIN, 6, 21, 35].map(name), [None, None, Some("3.9-IV0"), None]);
    }

    #[test]
    fn features_are_switched_on_by_their_metadata_versions() {
        let levels = |metadata| default_levels(metadata).map(|(_, level)| level).collect::<Vec<_>>();
        assert_eq!(levels(21), [1, 0, 0, 0, 0, 0]);
        assert_eq!(levels(28), [1, 2, 1, 1, 1, 0]);
        assert_eq!(levels(STABLE), [1, 2, 1, 1, 2, 1]);
    }
}
