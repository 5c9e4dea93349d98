//! UpdateMetadata: the controller tells a broker what the cluster looks like, for its clients.

use super::{Message, Request};
use uuid::Uuid;

structure! {
    pub struct UpdateMetadataRequest {
        pub controller_id: i32,
        pub controller_epoch: i32,
        /// Of the broker that is asked: the `czxid` of its registration.
        pub broker_epoch: i64,
        /// What has changed.
        pub topics: Vec<UpdateMetadataTopic>,
        /// Always all of them.
        pub live_brokers: Vec<UpdateMetadataBroker>,
    }
}

structure! {
    pub struct UpdateMetadataTopic {
        pub name: String,
        /// Zero for a topic without one.
        pub id: Uuid,
        pub partitions: Vec<UpdateMetadataPartition>,
    }
}

structure! {
    pub struct UpdateMetadataPartition {
        pub index: i32,
        /// Of the controller that chose this leader.
        pub controller_epoch: i32,
        /// -1: none; -2: the topic is being deleted.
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
