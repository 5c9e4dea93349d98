//! How the controllers were formatted and configured.

use std::net::SocketAddr;
use std::time::Duration;

pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

pub(crate) const METADATA_VERSION: &str = "metadata.version";
pub(crate) const ELR_VERSION: &str = "eligible.leader.replicas.version";
pub(crate) const LISTENER: &str = "CONTROLLER";

/// The levels that Kafka 4.4.0 formats by default, which are also the highest that it supports.
pub(crate) const DEFAULT_FEATURES: [(&str, i16); 6] = [
    (METADATA_VERSION, 33),
    (ELR_VERSION, 1),
    ("group.version", 1),
    ("share.version", 2),
    ("streams.version", 1),
    ("transaction.version", 2),
];

/// The configuration of the model controllers.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The voters of a static quorum. The first one is the initial leader.
    pub voters: Vec<(i32, SocketAddr)>,
    /// Whether `eligible.leader.replicas.version` is 1 (KIP-966).
    pub has_elr: bool,
    pub session_timeout: Duration,
    /// The controllers' own `num.partitions`.
    pub default_partitions: i32,
    /// The controllers' own `min.insync.replicas`.
    pub min_isr: usize,
    /// The controllers' own `remote.log.storage.system.enable`.
    pub has_tiered_storage: bool,
    /// The smallest `segment.bytes` of a topic.
    pub segment_bytes_min: i64,
    /// A snapshot is taken after this many bytes of records.
    pub snapshot_interval_bytes: usize,
    /// The most bytes of the log or of a snapshot in one response. The first batch is always complete.
    pub response_bytes_max: usize,
    /// The seed for topic ids and replica placement.
    pub seed: u64,
}

impl Settings {
    /// Kafka's defaults.
    pub fn new(voters: Vec<(i32, SocketAddr)>) -> Settings {
        Settings {
            voters,
            has_elr: true,
            session_timeout: Duration::from_secs(9),
            default_partitions: 1,
            min_isr: 1,
            has_tiered_storage: false,
            segment_bytes_min: 1 << 20,
            snapshot_interval_bytes: 20 << 20,
            response_bytes_max: 1 << 20,
            seed: 0,
        }
    }

    /// The value of `controller.quorum.voters`.
    pub fn voters_property(&self) -> String {
        self.voters.iter().map(|(id, address)| format!("{id}@{address}")).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn address(&self, voter: i32) -> Option<SocketAddr> {
        self.voters.iter().find(|(id, _)| *id == voter).map(|(_, address)| *address)
    }
}
