//! ControlledShutdown: a broker that wants to stop asks the controller to give its leaderships to others.

use std::ops::RangeInclusive;

use super::{Message, Request};

structure! {
    pub struct ControlledShutdownRequest {
        pub broker_id: i32,
        /// The `czxid` of its registration; -1: it does not say.
        pub broker_epoch: i64 where version >= 2 else -1,
    }
}

structure! {
    pub struct ControlledShutdownResponse {
        pub error_code: i16,
        /// What the broker still leads: without any it may stop.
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
