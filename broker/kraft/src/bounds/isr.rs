//! The limits of AlterPartition requests.

use std::time::Duration;

/// The most partitions in one request. The controller handles a request in one step, during which it responds
/// to no heartbeats.
pub(crate) const PARTITIONS_MAX: usize = 2_500;

/// How long one request is retried before its proposals fail.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The backoff after a request that has failed as a whole.
pub(crate) const FAILURE_BACKOFF: Duration = Duration::from_millis(500);
