//! The limits that all control planes share.

/// Topics whose configuration is resolved in one turn of the controller's shard.
pub const TOPICS_PER_TURN: usize = 200;

/// Logs that a shard creates and removes at the same time.
pub const LOG_CHANGES_MAX: usize = 32;

/// Producer ids made durable as taken at a time (Kafka's block).
pub const PRODUCER_ID_BLOCK: i64 = 1000;
