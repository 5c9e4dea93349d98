//! The part of the image that exists only under KRaft controllers, and the rules that depend on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use crate::features::feature;
use crate::image::MetadataImage;

/// The settings of resources of one type, by the resource's name.
pub(crate) type SettingsByName = BTreeMap<String, BTreeMap<String, String>>;

/// The level of `share.version` that introduces dead-letter topics (KIP-1191).
const DEAD_LETTER_VERSION: i16 = 2;

/// The metadata that only KRaft controllers provide. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct QuorumState {
    /// The finalized feature levels. A feature at level 0 has no entry.
    pub(crate) levels: Arc<BTreeMap<String, i16>>,
    /// The dynamic settings of the other brokers.
    pub(crate) brokers: Arc<SettingsByName>,
    pub(crate) client_metrics: Arc<SettingsByName>,
    /// Settings for names that no topic has. As in Kafka, the next topic of that name gets them.
    pub(crate) future_topics: Arc<SettingsByName>,
    pub(crate) durability_keys: Arc<BTreeMap<Uuid, String>>,
    /// The topics with tiered storage whose deletions were replayed since the last snapshot, oldest first.
    pub(crate) deleted_tiered_topics: Arc<VecDeque<Uuid>>,
}

impl MetadataImage {
    /// Whether this broker has read the controller's deletion of this tiered topic, which may have preceded its start. Mere absence
    /// from the image proves less, because controllers may have lost their data.
    pub fn has_seen_deletion(&self, tiered_topic: Uuid) -> bool {
        self.quorum.as_ref().is_some_and(|quorum| quorum.deleted_tiered_topics.contains(&tiered_topic))
    }

    /// The levels that KRaft controllers have finalized, by feature. None under the other control planes.
    pub fn feature_levels(&self) -> Option<&BTreeMap<String, i16>> {
        self.quorum.as_ref().map(|quorum| &*quorum.levels)
    }

    /// One of the [`feature_levels`](Self::feature_levels), or 0.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.feature_levels().and_then(|levels| levels.get(name)).copied().unwrap_or(0)
    }

    /// Whether share groups may use dead-letter topics.
    pub fn allows_dead_letters(&self) -> bool {
        self.quorum.is_none() || self.feature_level(feature::SHARE) >= DEAD_LETTER_VERSION
    }

    /// The settings of the subscriptions to client metrics (KIP-714), by name. They have no effect on this broker.
    pub fn client_metrics(&self) -> &BTreeMap<String, BTreeMap<String, String>> {
        static NONE: SettingsByName = BTreeMap::new();
        self.quorum.as_ref().map_or(&NONE, |quorum| &quorum.client_metrics)
    }

    /// The values of the [durability keys](crate::durability_key) by topic id, including those of deleted topics.
    pub fn durability_keys(&self) -> &BTreeMap<Uuid, String> {
        static NONE: BTreeMap<Uuid, String> = BTreeMap::new();
        self.quorum.as_ref().map_or(&NONE, |quorum| &quorum.durability_keys)
    }
}
