//! UpdateMetadata: the controller sends a broker the cluster metadata that it serves to clients.

use super::{Message, Request};
use uuid::Uuid;

structure! {
    pub struct UpdateMetadataRequest {
        pub controller_id: i32,
        pub controller_epoch: i32,
        /// The receiver's broker epoch: the `czxid` of its registration in ZooKeeper.
        pub broker_epoch: i64,
        /// The topics and partitions whose state has changed.
        pub topics: Vec<UpdateMetadataTopic>,
        /// All live brokers, not only those that have changed.
        pub live_brokers: Vec<UpdateMetadataBroker>,
    }
}

structure! {
    pub struct UpdateMetadataTopic {
        pub name: String,
        /// The topic id; zero for a topic without one.
        pub id: Uuid,
        pub partitions: Vec<UpdateMetadataPartition>,
    }
}

structure! {
    pub struct UpdateMetadataPartition {
        pub index: i32,
        /// The epoch of the controller that elected this leader.
        pub controller_epoch: i32,
        /// The leader's broker id; -1 if there is no leader, and -2 if the topic is being deleted.
        pub leader: i32,
        pub leader_epoch: i32,
        pub isr: Vec<i32>,
        /// Version of the partition's `state` node, which the schema calls ZkVersion.
        pub partition_epoch: i32,
        pub replicas: Vec<i32>,
        pub offline_replicas: Vec<i32>,
    }
}

structure! {
    pub struct UpdateMetadataBroker {
        pub id: i32,
        pub endpoints: Vec<UpdateMetadataEndpoint>,
        pub rack: Option<String>,
    }
}

structure! {
    pub struct UpdateMetadataEndpoint {
        pub port: i32,
        pub host: String,
        /// Name of the listener.
        pub listener: String,
        /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
        pub security_protocol: i16,
    }
}

structure! {
    pub struct UpdateMetadataResponse {
        pub error_code: i16,
    }
}

impl Message for UpdateMetadataRequest {
    const API_KEY: i16 = 6;
    const VERSION: i16 = 7;
}

impl Message for UpdateMetadataResponse {
    const API_KEY: i16 = UpdateMetadataRequest::API_KEY;
    const VERSION: i16 = UpdateMetadataRequest::VERSION;
}

impl Request for UpdateMetadataRequest {
    type Response = UpdateMetadataResponse;
}
