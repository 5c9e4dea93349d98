//! The load generator's own Kafka wire codec: the few requests that it sends, at one version each.
//!
//! Written apart from the server's codec on purpose, so that no misreading of the protocol hides on both
//! sides. Every request uses the newest version *without* flexible (tagged) encoding, which Apache Kafka 3.2
//! and 4.1 both still serve; only [`share`] groups and [`log_dirs`] need newer ones. Nothing here does I/O, and nothing allocates by a length field.

pub mod decode;
pub mod encode;
pub mod error;
pub mod group;
pub mod log_dirs;
pub mod request;
pub mod response;
pub mod share;
pub mod usage;

/// A decoding error, with the field in which it occurred.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum WireError {
    #[error("response is truncated in {0}")]
    Truncated(&'static str),
    #[error("invalid value {value} for {field}")]
    Invalid { field: &'static str, value: i64 },
    #[error("{0} is not UTF-8")]
    Utf8(&'static str),
}

/// An API key, and the one version of it that this program uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Api {
    pub name: &'static str,
    pub key: i16,
    pub version: i16,
}

pub const PRODUCE: Api = Api { name: "Produce", key: 0, version: 7 };
pub const FETCH: Api = Api { name: "Fetch", key: 1, version: 11 };
pub const LIST_OFFSETS: Api = Api { name: "ListOffsets", key: 2, version: 4 };
pub const METADATA: Api = Api { name: "Metadata", key: 3, version: 7 };
pub const API_VERSIONS: Api = Api { name: "ApiVersions", key: 18, version: 0 };
pub const CREATE_TOPICS: Api = Api { name: "CreateTopics", key: 19, version: 4 };
pub const DELETE_TOPICS: Api = Api { name: "DeleteTopics", key: 20, version: 3 };
pub const DESCRIBE_CONFIGS: Api = Api { name: "DescribeConfigs", key: 32, version: 3 };
pub const DESCRIBE_LOG_DIRS: Api = Api { name: "DescribeLogDirs", key: 35, version: 4 };
pub const DESCRIBE_CLUSTER: Api = Api { name: "DescribeCluster", key: 60, version: 0 };
pub const FIND_COORDINATOR: Api = Api { name: "FindCoordinator", key: 10, version: 2 };
pub const ADD_PARTITIONS_TO_TXN: Api = Api { name: "AddPartitionsToTxn", key: 24, version: 0 };
pub const END_TXN: Api = Api { name: "EndTxn", key: 26, version: 1 };
pub const INIT_PRODUCER_ID: Api = Api { name: "InitProducerId", key: 22, version: 1 };
pub const OFFSET_COMMIT: Api = Api { name: "OffsetCommit", key: 8, version: 6 };
pub const OFFSET_FETCH: Api = Api { name: "OffsetFetch", key: 9, version: 5 };
pub const JOIN_GROUP: Api = Api { name: "JoinGroup", key: 11, version: 4 };
pub const HEARTBEAT: Api = Api { name: "Heartbeat", key: 12, version: 2 };
pub const LEAVE_GROUP: Api = Api { name: "LeaveGroup", key: 13, version: 2 };
pub const SYNC_GROUP: Api = Api { name: "SyncGroup", key: 14, version: 2 };
pub const DESCRIBE_GROUPS: Api = Api { name: "DescribeGroups", key: 15, version: 2 };
pub const LIST_GROUPS: Api = Api { name: "ListGroups", key: 16, version: 2 };
pub const DELETE_GROUPS: Api = Api { name: "DeleteGroups", key: 42, version: 1 };
pub const INCREMENTAL_ALTER_CONFIGS: Api = Api { name: "IncrementalAlterConfigs", key: 44, version: 0 };
pub const METADATA_WITH_IDS: Api = Api { name: "Metadata", key: 3, version: 12 };
pub const SHARE_GROUP_HEARTBEAT: Api = Api { name: "ShareGroupHeartbeat", key: 76, version: 1 };
pub const SHARE_GROUP_DESCRIBE: Api = Api { name: "ShareGroupDescribe", key: 77, version: 1 };
pub const SHARE_FETCH: Api = Api { name: "ShareFetch", key: 78, version: 2 };
pub const SHARE_ACKNOWLEDGE: Api = Api { name: "ShareAcknowledge", key: 79, version: 2 };
pub const DESCRIBE_SHARE_GROUP_OFFSETS: Api = Api { name: "DescribeShareGroupOffsets", key: 90, version: 1 };

#[cfg(test)]
mod tests {
    use super::*;

    /// The lowest and highest version of each API that Redpanda supports, as its request handlers declare
    /// them (src/v/kafka/server/handlers, 2024 to 2025).
    const REDPANDA: [(Api, i16, i16); 11] = [
        (FIND_COORDINATOR, 0, 3),
        (ADD_PARTITIONS_TO_TXN, 0, 1),
        (END_TXN, 0, 1),
        (PRODUCE, 0, 7),
        (FETCH, 4, 11),
        (LIST_OFFSETS, 0, 4),
        (METADATA, 0, 7),
        (API_VERSIONS, 0, 3),
        (CREATE_TOPICS, 0, 5),
        (DELETE_TOPICS, 0, 3),
        (INIT_PRODUCER_ID, 0, 1),
    ];

    #[test]
    fn every_request_is_one_that_redpanda_serves() {
        for (api, first, last) in REDPANDA {
            assert!((first..=last).contains(&api.version), "{} {}", api.name, api.version);
        }
    }
}
