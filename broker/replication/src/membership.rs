//! The replication state of a cluster member that all of its shards share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::throttle::Throttle;

/// See the module.
#[derive(Debug)]
pub struct Membership {
    lag_max: Duration,
    /// Limits what this broker sends to followers.
    pub(crate) leader_throttle: Throttle,
    /// Limits what this broker fetches from leaders.
    pub(crate) follower_throttle: Throttle,
    is_stopping: AtomicBool,
}

impl Membership {
    pub fn new(lag_max: Duration) -> Membership {
        let (leader_throttle, follower_throttle) = Default::default();
        Membership { lag_max, leader_throttle, follower_throttle, is_stopping: AtomicBool::new(false) }
    }

    /// Controlled shutdown has begun: the broker follows no new leader.
    pub fn begin_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// `replica.lag.time.max.ms`: a follower that has not caught up for this long leaves the ISR.
    pub(crate) fn lag_max(&self) -> Duration {
        self.lag_max
    }
}
