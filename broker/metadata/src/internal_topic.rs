//! The topics in which the coordinators and tiered storage keep their state: their names, settings and log options.

use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_protocol::batch::Codec;

/// The topic that holds all groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic that holds the state of every transactional id.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic that holds the state of every share partition.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The topic that lists the remote segments of all tiered partitions. As in Kafka, it is an ordinary topic to clients, and so
/// not an [`InternalTopic`].
pub const REMOTE_LOG_METADATA_TOPIC: &str = "__remote_log_metadata";

/// A topic that only the broker creates, when a client first looks for a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InternalTopic {
    Offsets,
    Transactions,
    ShareState,
}

impl InternalTopic {
    #[inline]
    pub fn named(name: &str) -> Option<InternalTopic> {
        match name {
            OFFSETS_TOPIC => Some(InternalTopic::Offsets),
            TRANSACTIONS_TOPIC => Some(InternalTopic::Transactions),
            SHARE_STATE_TOPIC => Some(InternalTopic::ShareState),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            InternalTopic::Offsets => OFFSETS_TOPIC,
            InternalTopic::Transactions => TRANSACTIONS_TOPIC,
            InternalTopic::ShareState => SHARE_STATE_TOPIC,
        }
    }

    /// The number of partitions that the topic is created with.
    pub fn partitions(self, config: &BrokerConfig) -> i32 {
        match self {
            InternalTopic::Offsets => config.groups.topic_partitions,
            InternalTopic::Transactions => config.transactions.topic_partitions,
            InternalTopic::ShareState => config.share_coordinator.topic_partitions,
        }
    }

    /// The codec with which its coordinator compresses batches.
    pub fn codec(self, config: &BrokerConfig) -> Codec {
        match self {
            InternalTopic::Offsets => config.groups.topic_codec,
            InternalTopic::Transactions => Codec::None,
            InternalTopic::ShareState => config.share_coordinator.topic_codec,
        }
    }

    /// The settings that the topic is created with: durable and exempt from retention, whatever the broker's
    /// defaults are.
    pub fn settings(self, config: &BrokerConfig) -> Vec<(&'static str, String)> {
        let (policy, compression, segment_bytes) = match self {
            InternalTopic::Offsets => ("compact", "producer", config.groups.topic_segment_bytes),
            InternalTopic::Transactions => {
                ("compact", "uncompressed", config.transactions.topic_segment_bytes)
            }
            InternalTopic::ShareState => ("delete", "producer", config.share_coordinator.topic_segment_bytes),
        };
        let mut settings = vec![
            ("cleanup.policy", policy.to_owned()),
            ("compression.type", compression.to_owned()),
            ("durability", "disk".to_owned()),
            ("segment.bytes", segment_bytes.to_string()),
        ];
        if self == InternalTopic::ShareState {
            settings.extend(["retention.bytes", "retention.ms"].map(|key| (key, "-1".to_owned())));
        }
        settings
    }
}

/// Whether `topic` is never tiered, whatever its settings say.
pub(crate) fn is_never_tiered(topic: &str) -> bool {
    topic == REMOTE_LOG_METADATA_TOPIC || InternalTopic::named(topic).is_some()
}

/// Adjusts the `configured` log options of `topic`. A coordinator's records are acknowledged only on stable
/// storage, whatever the settings say. They may also use the reserved space of a full disk, so that consumers
/// can continue.
///
/// Only the share coordinator can determine which records of its topic are still needed: an update has the
/// same key as the snapshot that it builds on. So neither compaction nor retention ever applies to that
/// topic.
///
/// The same holds for the list of remote segments: a local segment is deleted on the strength of its records, and a full disk
/// is freed only by uploads. Those records have no keys, so it is never compacted.
pub fn log_options(topic: &str, configured: &Arc<LogOptions>) -> Arc<LogOptions> {
    let (is_list, topic) = (topic == REMOTE_LOG_METADATA_TOPIC, InternalTopic::named(topic));
    if !is_list && topic.is_none() {
        return Arc::clone(configured);
    }
    let mut options =
        LogOptions { durability: Durability::Disk, uses_reserve: true, ..(**configured).clone() };
    options.compact &= !is_list;
    if topic == Some(InternalTopic::ShareState) {
        (options.compact, options.retention_ms, options.retention_bytes) = (false, None, None);
    }
    Arc::new(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataImage;

    #[test]
    fn no_setting_deletes_or_compacts_the_share_state() {
        let file = [
            ("log.cleanup.policy", "compact,delete"),
            ("log.retention.bytes", "1"),
            ("durability", "memory"),
        ];
        let config = MetadataImage::sample(1, &file).config;
        let own = InternalTopic::ShareState
            .settings(&config)
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value));
        let created = Arc::clone(&config.topic_config(&own.collect()).unwrap().log);
        for log in [created, log_options(SHARE_STATE_TOPIC, &config.topic_defaults.log)] {
            assert_eq!((log.compact, log.retention_ms, log.retention_bytes), (false, None, None));
            assert_eq!(log.durability, Durability::Disk);
        }
    }
}
