//! The limits of following the metadata log.

use std::time::Duration;

/// Bytes of one response to Fetch or FetchSnapshot, which the controller shard replays without a pause. A larger first batch comes
/// whole.
pub(crate) const FETCH_BYTES_MAX: i32 = 1 << 20;

/// Bytes of one batch. Kafka 4.4.0 writes at most 8 MiB.
pub(crate) const BATCH_BYTES_MAX: usize = 32 << 20;

/// Bytes of fetched batches that wait for the quorum's high watermark.
pub(crate) const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

/// How long the leader may hold a Fetch for which it has no records.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest pause between two attempts to reach the leader.
pub(crate) const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);

/// How long attempts fail before the first warning, which an election does not take, and between warnings.
pub(crate) const FIRST_WARNING_DELAY: Duration = Duration::from_secs(5);
pub(crate) const WARNING_INTERVAL: Duration = Duration::from_secs(30);

const _: () = assert!(FETCH_BYTES_MAX as usize <= BATCH_BYTES_MAX && BATCH_BYTES_MAX < UNCOMMITTED_BYTES_MAX);
