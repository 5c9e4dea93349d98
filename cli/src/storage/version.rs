//! `--release-version`: Kafka's metadata versions. Thalweg has none, so they appear only in the tool's output.

use crate::failure::Failure;

/// Those that Kafka 4.4.0 can format with.
const VERSIONS: &[&str] = &[
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0",
    "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2",
    "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0", "4.4-IV0", "4.4-IV1", "4.4-IV2",
];

/// The version that `wanted` names, the newest of the release that it names (`3.7` or `3.7.1`), or the newest of all.
pub(super) fn find(wanted: Option<&str>) -> Result<&'static str, Failure> {
    let name = wanted.map(|wanted| wanted.split('.').take(2).collect::<Vec<_>>().join("."));
    let matches = |version: &&str| {
        name.as_deref().is_none_or(|name| *version == name || version.split('-').next() == Some(name))
    };
    VERSIONS.iter().copied().rfind(matches).ok_or_else(|| {
        Failure::message(format!(
            "Unknown metadata.version '{}'. Supported metadata.version are: {}",
            wanted.unwrap_or_default(),
            VERSIONS.join(", ")
        ))
    })
}
