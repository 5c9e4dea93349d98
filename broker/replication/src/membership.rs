//! The replication state of a cluster member that all of its shards share.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kafka_protocol::error::ResponseError;

use crate::throttle::Throttle;

/// See the module.
#[derive(Debug)]
pub struct Membership {
    lag_max: Duration,
    /// Limits what this broker sends to followers.
    pub(crate) leader_throttle: Throttle,
    /// Limits what this broker fetches from leaders.
    pub(crate) follower_throttle: Throttle,
    /// The highest controller epoch that a request has had.
    controller_epoch: AtomicI32,
    is_stopping: AtomicBool,
    /// The controller epoch and the broker epoch of the last UpdateMetadata.
    metadata_epochs: Mutex<Option<(i32, i64)>>,
}

impl Membership {
    pub fn new(lag_max: Duration) -> Membership {
        let (leader_throttle, follower_throttle) = Default::default();
        Membership {
            lag_max,
            leader_throttle,
            follower_throttle,
            controller_epoch: AtomicI32::new(-1),
            metadata_epochs: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Whether an UpdateMetadata is the first of its controller to this registration, so that earlier ones may have been missed.
    pub fn begins_metadata(&self, controller_epoch: i32, broker_epoch: i64) -> bool {
        let epochs = (controller_epoch, broker_epoch);
        self.metadata_epochs.lock().unwrap_or_else(PoisonError::into_inner).replace(epochs) != Some(epochs)
    }

    /// Controlled shutdown has begun: the broker follows no new leader.
    pub fn begin_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// `replica.lag.time.max.ms`: a follower that has not caught up for this long leaves the ISR.
    pub fn lag_max(&self) -> Duration {
        self.lag_max
    }

    /// Notes the controller epoch of a request.
    ///
    /// # Errors
    /// STALE_CONTROLLER_EPOCH if a later controller has sent a request.
    pub fn check_controller(&self, epoch: i32) -> Result<(), ResponseError> {
        let highest = self.controller_epoch.fetch_max(epoch, Ordering::Relaxed);
        if epoch < highest { Err(ResponseError::StaleControllerEpoch) } else { Ok(()) }
    }
}
