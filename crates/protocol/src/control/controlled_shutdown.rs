//! ControlledShutdown: a broker that is stopping requests that the controller move its leaderships to other brokers.

use std::ops::RangeInclusive;

use super::{Message, Request};

structure! {
    pub struct ControlledShutdownRequest {
        pub broker_id: i32,
        /// The sender's broker epoch (the `czxid` of its registration in ZooKeeper); -1 if not given.
        pub broker_epoch: i64 where version >= 2 else -1,
    }
}

structure! {
    pub struct ControlledShutdownResponse {
        pub error_code: i16,
        /// The partitions that the broker still leads. It may stop once there are none.
        pub remaining_partitions: Vec<RemainingPartition>,
    }
}

structure! {
    pub struct RemainingPartition {
        pub topic: String,
        pub index: i32,
    }
}

impl Message for ControlledShutdownRequest {
    const API_KEY: i16 = 7;
    const VERSION: i16 = 3;
    const VERSIONS: RangeInclusive<i16> = 0..=3;
    const FLEXIBLE_FROM: i16 = 3;
}

impl Message for ControlledShutdownResponse {
    const API_KEY: i16 = ControlledShutdownRequest::API_KEY;
    const VERSION: i16 = ControlledShutdownRequest::VERSION;
    const VERSIONS: RangeInclusive<i16> = ControlledShutdownRequest::VERSIONS;
    const FLEXIBLE_FROM: i16 = ControlledShutdownRequest::FLEXIBLE_FROM;
}

impl Request for ControlledShutdownRequest {
    type Response = ControlledShutdownResponse;
}
