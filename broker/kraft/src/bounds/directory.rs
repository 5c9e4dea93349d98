//! Limits of the reports about log directories.

use std::time::Duration;

/// The most replicas in one AssignReplicasToDirs request, as in Kafka. The controller handles a whole request
/// as one event.
pub(crate) const ASSIGNMENTS_PER_REQUEST: usize = 2_250;

/// How often the shards are polled for failed log directories, and for logs that were created or moved.
pub(crate) const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The timeout of one AssignReplicasToDirs request, including the discovery of the active controller.
pub(crate) const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The backoff after a failed AssignReplicasToDirs request.
pub(crate) const ASSIGNMENT_BACKOFF: Duration = Duration::from_secs(1);

/// Directory ids below this number are reserved (KIP-858).
pub(crate) const RESERVED_DIRECTORY_IDS: u128 = 100;

/// How many stray logs a shard closes and renames concurrently.
pub(crate) const CONCURRENT_STRAY_RENAMES: usize = 16;

/// The backoff after a stray log could not be renamed, as on a full disk.
pub(crate) const STRAY_RENAME_BACKOFF: Duration = Duration::from_secs(2);
