//! AlterPartition (AlterIsr in older Kafka versions): a leader requests an ISR change from the controller.

use super::{Message, Request};
use std::ops::RangeInclusive;

structure! {
    pub struct AlterPartitionRequest {
        pub broker_id: i32,
        /// The sender's broker epoch: the `czxid` of its registration in ZooKeeper.
        pub broker_epoch: i64,
        pub topics: Vec<TopicAlteration>,
    }
}

structure! {
    pub struct TopicAlteration {
        pub name: String,
        pub partitions: Vec<PartitionAlteration>,
    }
}

structure! {
    /// The change that a leader requests for one partition.
    pub struct PartitionAlteration {
        pub index: i32,
        pub leader_epoch: i32,
        pub new_isr: Vec<i32>,
        /// 1 while the partition recovers from an unclean election, else 0 (KIP-704).
        pub leader_recovery_state: i8 where version >= 1,
        /// The partition epoch that the leader knows. The change applies only if it is still current.
        pub partition_epoch: i32,
    }
}

structure! {
    pub struct AlterPartitionResponse {
        pub throttle_time_ms: i32,
        pub error_code: i16,
        pub topics: Vec<AlteredTopic>,
    }
}

structure! {
    pub struct AlteredTopic {
        pub name: String,
        pub partitions: Vec<AlteredPartition>,
    }
}

structure! {
    /// The current state of one partition. With an error, only `index` and `error_code` are meaningful.
    pub struct AlteredPartition {
        pub index: i32,
        pub error_code: i16,
        pub leader: i32,
        pub leader_epoch: i32,
        pub isr: Vec<i32>,
        pub leader_recovery_state: i8 where version >= 1,
        pub partition_epoch: i32,
    }
}

impl Message for AlterPartitionRequest {
    const API_KEY: i16 = 56;
    const VERSION: i16 = 1;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
}

impl Message for AlterPartitionResponse {
    const API_KEY: i16 = AlterPartitionRequest::API_KEY;
    const VERSION: i16 = AlterPartitionRequest::VERSION;
    const VERSIONS: RangeInclusive<i16> = AlterPartitionRequest::VERSIONS;
}

impl Request for AlterPartitionRequest {
    type Response = AlterPartitionResponse;
}
