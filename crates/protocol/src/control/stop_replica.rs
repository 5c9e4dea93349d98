//! StopReplica: the controller tells a broker to stop or delete replicas.

use super::{Message, Request};

structure! {
    pub struct StopReplicaRequest {
        pub controller_id: i32,
        pub controller_epoch: i32,
        /// The receiver's broker epoch: the `czxid` of its registration in ZooKeeper.
        pub broker_epoch: i64,
        pub topics: Vec<StopReplicaTopic>,
    }
}

structure! {
    pub struct StopReplicaTopic {
        pub name: String,
        pub partitions: Vec<StopReplicaPartition>,
    }
}

structure! {
    pub struct StopReplicaPartition {
        pub index: i32,
        /// The leader epoch; -1 if unknown, and -2 if the topic is being deleted.
        pub leader_epoch: i32,
        /// Whether the replica's log is deleted too.
        pub delete: bool,
    }
}

structure! {
    pub struct StopReplicaResponse {
        pub error_code: i16,
        /// Every partition of the request, also those without an error.
        pub partitions: Vec<StopReplicaPartitionError>,
    }
}

structure! {
    pub struct StopReplicaPartitionError {
        pub topic: String,
        pub index: i32,
        pub error_code: i16,
    }
}

impl Message for StopReplicaRequest {
    const API_KEY: i16 = 5;
    const VERSION: i16 = 3;
}

impl Message for StopReplicaResponse {
    const API_KEY: i16 = StopReplicaRequest::API_KEY;
    const VERSION: i16 = StopReplicaRequest::VERSION;
}

impl Request for StopReplicaRequest {
    type Response = StopReplicaResponse;
}
