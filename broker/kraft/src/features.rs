//! The feature levels that this broker supports (KIP-584). The controller rejects a registration whose ranges
//! do not include the cluster's levels, and refuses to raise a level beyond the range of a registered broker.

use std::ops::RangeInclusive;

use kafka_protocol::messages::ApiVersionsResponse;
use thalweg_metadata::feature::{ELR, GROUP, KRAFT, METADATA, SHARE, STREAMS, TRANSACTION};

/// A feature's name, and its lowest and highest level.
pub type FeatureRange = (&'static str, i16, i16);

const SUPPORTED: [FeatureRange; 7] = [
    (METADATA, 21, 33),
    (KRAFT, 0, 1),
    (TRANSACTION, 0, 2),
    (ELR, 0, 1),
    (GROUP, 0, 1),
    (SHARE, 0, 2),
    (STREAMS, 0, 1),
];

/// The levels of a feature at which this broker joins a cluster. None for an unknown feature, which has to be at level 0.
pub fn supported(name: &str) -> Option<RangeInclusive<i16>> {
    SUPPORTED.iter().find(|(known, ..)| *known == name).map(|(_, min, max)| *min..=*max)
}

/// The ranges that this broker registers with, given the cluster's `level` of each feature. Streams groups
/// are not supported, so that feature is listed only if the cluster has already enabled it. Otherwise the
/// registration prevents enabling it.
pub fn announced(level: impl Fn(&str) -> i16) -> Vec<FeatureRange> {
    SUPPORTED.into_iter().filter(|(name, ..)| *name != STREAMS || level(STREAMS) > 0).collect()
}

/// The cluster's finalized level of a feature, from a controller's ApiVersions response.
pub(crate) fn finalized(versions: &ApiVersionsResponse, name: &str) -> i16 {
    let feature = versions.finalized_features.iter().find(|feature| *feature.name == *name);
    feature.map_or(0, |feature| feature.max_version_level)
}

/// Why this broker cannot join the cluster of a controller, and what to do. None if it can, or if that controller has not loaded the
/// levels yet.
pub(crate) fn incompatibility(versions: &ApiVersionsResponse) -> Option<String> {
    let levels = versions.finalized_features.iter().filter(|_| versions.finalized_features_epoch >= 0);
    let reasons: Vec<_> =
        levels.filter_map(|feature| explain(&feature.name, feature.max_version_level)).collect();
    (!reasons.is_empty()).then(|| reasons.join(". "))
}

fn explain(name: &str, level: i16) -> Option<String> {
    let range = supported(name).unwrap_or(0..=0);
    let (min, max, name) = (*range.start(), *range.end(), name.escape_debug());
    let fix = match level {
        _ if range.contains(&level) => return None,
        _ if level < min => format!("Raise it with kafka-features.sh upgrade --feature {name}={min}"),
        _ => format!(
            "Use a newer Thalweg, or lower it with kafka-features.sh downgrade --feature {name}={max} if Kafka allows that"
        ),
    };
    Some(format!("The cluster has {name}={level}, and this broker supports levels {min} to {max}. {fix}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use kafka_protocol::messages::api_versions_response::FinalizedFeatureKey;

    use super::*;

    pub(crate) fn cluster(levels: &[(&'static str, i16)]) -> ApiVersionsResponse {
        let key = |(name, level): &(&'static str, i16)| {
            FinalizedFeatureKey::default().with_name((*name).into()).with_max_version_level(*level)
        };
        let levels = levels.iter().map(key).collect();
        ApiVersionsResponse::default().with_finalized_features_epoch(7).with_finalized_features(levels)
    }

    #[test]
    fn the_defaults_of_kafka_3_9_and_4_4_lie_within_the_announced_ranges() {
        let newest =
            [(METADATA, 33), (KRAFT, 1), (TRANSACTION, 2), (ELR, 1), (GROUP, 1), (SHARE, 2), (STREAMS, 1)];
        for levels in [&[(METADATA, 21)][..], &newest] {
            let versions = cluster(levels);
            assert_eq!(incompatibility(&versions), None);
            let ranges = announced(|name| finalized(&versions, name));
            for (name, level) in levels {
                assert!(
                    ranges.iter().any(|(own, min, max)| own == name && (min..=max).contains(&level)),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn streams_groups_are_announced_only_if_the_cluster_has_enabled_them() {
        let names: Vec<_> = announced(|_| 0).into_iter().map(|(name, ..)| name).collect();
        assert!(!names.contains(&STREAMS) && names.contains(&GROUP) && names.contains(&SHARE));
    }

    #[test]
    fn each_unsupported_level_is_named_with_its_fix() {
        let old = incompatibility(&cluster(&[(METADATA, 20)])).unwrap();
        assert!(old.contains("upgrade --feature metadata.version=21"), "{old}");
        let new =
            incompatibility(&cluster(&[(METADATA, 34), ("other.version", 1), ("off.version", 0)])).unwrap();
        assert!(new.contains("metadata.version=34") && new.contains("--feature other.version=0"), "{new}");
        assert!(!new.contains("off.version"));
    }

    #[test]
    fn a_controller_that_is_still_loading_is_not_reported_as_incompatible() {
        assert_eq!(incompatibility(&cluster(&[(METADATA, 1)]).with_finalized_features_epoch(-1)), None);
    }
}
