//! LeaderAndIsr: the controller tells a broker which partitions it leads and which it follows.

use super::{Message, Request};
use uuid::Uuid;

structure! {
    pub struct LeaderAndIsrRequest {
        pub controller_id: i32,
        pub controller_epoch: i32,
        /// The receiver's broker epoch: the `czxid` of its registration in ZooKeeper.
        pub broker_epoch: i64,
        /// The request type, which says whether these are all of the broker's partitions. Kafka 3.2.0 always sends 0.
        pub kind: i8,
        pub topics: Vec<LeaderAndIsrTopic>,
        /// The addresses of the leaders named in `topics`.
        pub live_leaders: Vec<LiveLeader>,
    }
}

structure! {
    pub struct LeaderAndIsrTopic {
        pub name: String,
        /// The topic id; zero for a topic without one.
        pub id: Uuid,
        pub partitions: Vec<LeaderAndIsrPartition>,
    }
}

structure! {
    pub struct LeaderAndIsrPartition {
        pub index: i32,
        /// The epoch of the controller that elected this leader.
        pub controller_epoch: i32,
        /// The leader's broker id; -1 if there is no leader.
        pub leader: i32,
        pub leader_epoch: i32,
        pub isr: Vec<i32>,
        /// Version of the partition's `state` node, which the schema calls ZkVersion.
        pub partition_epoch: i32,
        pub replicas: Vec<i32>,
        pub adding_replicas: Vec<i32>,
        pub removing_replicas: Vec<i32>,
        /// Whether the replica is new, so that the broker cannot have a log for it yet.
        pub is_new: bool,
        /// 1 while the partition recovers from an unclean election, else 0 (KIP-704).
        pub leader_recovery_state: i8,
    }
}

structure! {
    pub struct LiveLeader {
        pub broker_id: i32,
        pub host: String,
        pub port: i32,
    }
}

structure! {
    pub struct LeaderAndIsrResponse {
        pub error_code: i16,
        pub topics: Vec<LeaderAndIsrTopicErrors>,
    }
}

structure! {
    pub struct LeaderAndIsrTopicErrors {
        pub id: Uuid,
        /// Every partition of the request, also those without an error.
        pub partitions: Vec<LeaderAndIsrPartitionError>,
    }
}

structure! {
    pub struct LeaderAndIsrPartitionError {
        pub index: i32,
        pub error_code: i16,
    }
}

impl Message for LeaderAndIsrRequest {
    const API_KEY: i16 = 4;
    const VERSION: i16 = 6;
}

impl Message for LeaderAndIsrResponse {
    const API_KEY: i16 = LeaderAndIsrRequest::API_KEY;
    const VERSION: i16 = LeaderAndIsrRequest::VERSION;
}

impl Request for LeaderAndIsrRequest {
    type Response = LeaderAndIsrResponse;
}
