//! The features that a broker offers only while every broker that could coordinate groups can read their records.

/// The names of the features whose levels KRaft controllers finalize (KIP-584).
pub mod feature {
    pub const METADATA: &str = "metadata.version";
    pub const KRAFT: &str = "kraft.version";
    pub const TRANSACTION: &str = "transaction.version";
    pub const ELR: &str = "eligible.leader.replicas.version";
    pub const GROUP: &str = "group.version";
    pub const SHARE: &str = "share.version";
    pub const STREAMS: &str = "streams.version";
}

/// Which of the newer kinds of groups clients may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Features {
    /// The consumer protocol (KIP-848).
    pub consumer_groups: bool,
    /// Share groups with dead letters (KIP-932, KIP-1191).
    pub share_groups: bool,
}

/// A feature and its levels, as defined by KIP-584.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeatureLevel {
    pub name: &'static str,
    pub supported_max: i16,
    /// The finalized level; 0 while the feature is disabled.
    pub finalized: i16,
}

impl Features {
    /// All features that this version supports.
    pub const ALL: Features = Features { consumer_groups: true, share_groups: true };

    pub fn levels(self) -> [FeatureLevel; 2] {
        let level = |name, supported_max, is_on| FeatureLevel {
            name,
            supported_max,
            finalized: if is_on { supported_max } else { 0 },
        };
        [level(feature::GROUP, 1, self.consumer_groups), level(feature::SHARE, 2, self.share_groups)]
    }
}

#[cfg(test)]
mod tests {
    use crate::{Metadata, MetadataImage};

    fn levels(image: &MetadataImage) -> [i16; 2] {
        image.features().levels().map(|level| level.finalized)
    }

    #[test]
    fn each_feature_is_enabled_unless_its_setting_disables_it() {
        let with = |file: &[(&str, &str)]| levels(&MetadataImage::sample(1, file));
        assert_eq!(with(&[]), [1, 2]);
        assert_eq!(with(&[("group.coordinator.rebalance.protocols", "classic")]), [0, 2]);
        assert_eq!(with(&[("group.share.enable", "false")]), [1, 0]);
    }

    #[test]
    fn the_cluster_can_disable_both_features_and_each_change_bumps_the_epoch() {
        let metadata = Metadata::new(MetadataImage::sample(1, &[("group.share.enable", "false")]));
        let after = |allows| {
            metadata.allow_features(allows);
            (levels(&metadata.image()), metadata.image().features_epoch())
        };
        assert_eq!(
            [true, false, false, true].map(after),
            [([1, 0], 0), ([0, 0], 1), ([0, 0], 1), ([1, 0], 2)]
        );
    }
}
