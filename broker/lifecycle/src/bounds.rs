//! The limits that all control planes share.

/// Topics that a shard processes before it yields.
pub const TOPICS_PER_TURN: usize = 200;

/// Logs that a shard creates and removes at the same time.
pub const LOG_CHANGES_MAX: usize = 32;

/// Producer ids that are reserved durably at a time, as in Kafka.
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// A shard's next lease is the number of producer ids that it has issued divided by this, up to
/// `PRODUCER_ID_LEASE_MAX`.
pub(crate) const PRODUCER_ID_LEASE_SHARE: i64 = 8;
pub(crate) const PRODUCER_ID_LEASE_MAX: i64 = 100;
