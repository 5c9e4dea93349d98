//! The limits of following the metadata log.

use std::time::Duration;

/// The size limit of one Fetch or FetchSnapshot response. A larger first batch is still returned whole.
pub(crate) const FETCH_BYTES_MAX: i32 = 1 << 20;

/// The largest batch that is accepted. Kafka 4.4.0 writes at most 8 MiB.
pub(crate) const BATCH_BYTES_MAX: usize = 32 << 20;

/// The limit on the total size of fetched batches above the quorum's high watermark.
pub(crate) const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

/// How long the leader may hold a Fetch for which it has no records.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest pause between two attempts to reach the leader.
pub(crate) const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);

/// How long fetches must fail before the first warning, which is longer than an election takes, and the
/// interval between warnings.
pub(crate) const FIRST_WARNING_DELAY: Duration = Duration::from_secs(5);
pub(crate) const WARNING_INTERVAL: Duration = Duration::from_secs(30);

const _: () = assert!(FETCH_BYTES_MAX as usize <= BATCH_BYTES_MAX && BATCH_BYTES_MAX < UNCOMMITTED_BYTES_MAX);
