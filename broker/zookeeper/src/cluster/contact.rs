//! Whether this broker is in contact with its cluster: with ZooKeeper, and with the active controller. Readiness follows from it.

use thalweg_engine::io::Monotonic;

/// What this broker last heard from ZooKeeper and from controllers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// The epoch of this broker's registration, while it has one.
    pub broker_epoch: Option<i64>,
    /// While there is no connection to ZooKeeper: when the session must be assumed expired.
    pub expires: Option<Monotonic>,
    /// The active controller's epoch according to ZooKeeper, while there is one.
    pub controller_epoch: Option<i32>,
    /// Of the last UpdateMetadata that was applied.
    pub metadata: Option<Epochs>,
    /// Of the last LeaderAndIsr that was applied.
    pub roles: Option<Epochs>,
}

/// Which controller sent a request, and to which registration of this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    pub controller: i32,
    pub broker: i64,
}
