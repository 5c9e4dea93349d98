//! The state of this broker's connections to ZooKeeper and to the active controller, from which readiness is derived.

use thalweg_engine_core::io::Monotonic;

/// The latest state that this broker has received from ZooKeeper and from controllers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionState {
    /// The epoch of this broker's registration, while it has one.
    pub broker_epoch: Option<i64>,
    /// While there is no connection to ZooKeeper: when the session must be assumed expired.
    pub expires: Option<Monotonic>,
    /// The active controller's epoch according to ZooKeeper, while there is one.
    pub controller_epoch: Option<i32>,
    /// The epochs of the last UpdateMetadata that was applied.
    pub metadata: Option<Epochs>,
    /// The epochs of the last LeaderAndIsr that was applied.
    pub roles: Option<Epochs>,
}

impl ConnectionState {
    /// Whether the store has been unreachable for so long that the session may have expired.
    pub fn may_have_expired(&self, now: Monotonic) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }
}

/// The controller epoch and the broker epoch of a controller request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    pub controller: i32,
    pub broker: i64,
}
