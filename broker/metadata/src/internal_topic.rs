//! The topics in which the coordinators store their state: their names, settings and log options.

use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine::log::{Durability, LogOptions};

/// The topic that holds all groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic that holds the state of every transactional id.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// A topic that only the broker creates, when a client first looks for a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InternalTopic {
    Offsets,
    Transactions,
}

impl InternalTopic {
    #[inline]
    pub fn named(name: &str) -> Option<InternalTopic> {
        match name {
            OFFSETS_TOPIC => Some(InternalTopic::Offsets),
            TRANSACTIONS_TOPIC => Some(InternalTopic::Transactions),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            InternalTopic::Offsets => OFFSETS_TOPIC,
            InternalTopic::Transactions => TRANSACTIONS_TOPIC,
        }
    }

    /// The number of partitions that it is created with.
    pub fn partitions(self, config: &BrokerConfig) -> i32 {
        match self {
            InternalTopic::Offsets => config.groups.topic_partitions,
            InternalTopic::Transactions => config.transactions.topic_partitions,
        }
    }

    /// The settings that it is created with: compacted and durable, whatever the broker's defaults are.
    pub fn settings(self, config: &BrokerConfig) -> [(&'static str, String); 4] {
        let (compression, segment_bytes) = match self {
            InternalTopic::Offsets => ("producer", config.groups.topic_segment_bytes.to_string()),
            InternalTopic::Transactions => {
                ("uncompressed", config.transactions.topic_segment_bytes.to_string())
            }
        };
        [
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", compression.to_owned()),
            ("durability", "disk".to_owned()),
            ("segment.bytes", segment_bytes),
        ]
    }
}

/// The options of the logs of `topic`, given those that its settings result in. A coordinator's records are acknowledged only on
/// stable storage, whatever the settings say. They may also use the reserve of a full disk, so that consumers can go on.
pub fn log_options(topic: &str, configured: &Arc<LogOptions>) -> Arc<LogOptions> {
    if InternalTopic::named(topic).is_none() {
        return Arc::clone(configured);
    }
    Arc::new(LogOptions { durability: Durability::Disk, uses_reserve: true, ..(**configured).clone() })
}
