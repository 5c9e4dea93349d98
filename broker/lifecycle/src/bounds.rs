//! The limits that all control planes share, and those of a backup.

use std::time::Duration;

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

/// How long a backup waits for the markers of decided transactions, while further decisions wait for the backup.
pub(crate) const BACKUP_PAUSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long retention and compaction wait for a backup tool that has stopped responding.
pub(crate) const BACKUP_TOOL_TIMEOUT: Duration = Duration::from_secs(60);

/// The logs that a shard pins or captures for a backup before it yields.
pub(crate) const BACKUP_LOGS_PER_TURN: usize = 64;

/// Logs that a shard flushes for a backup at the same time.
pub(crate) const BACKUP_FLUSHES_MAX: usize = 4;
