//! Limits of the reports about log directories.

use std::time::Duration;

/// Replicas in one AssignReplicasToDirs request. The controller handles a request as one event, so Kafka sends no more either.
pub(crate) const ASSIGNMENTS_PER_REQUEST: usize = 2_250;

/// How often the shards are asked whether a log directory has failed, or a log was created or moved.
pub(crate) const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long one AssignReplicasToDirs request may take, with its search for the active controller.
pub(crate) const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The wait after a failed AssignReplicasToDirs request.
pub(crate) const ASSIGNMENT_BACKOFF: Duration = Duration::from_secs(1);

/// Directory ids below this number are reserved (KIP-858).
pub(crate) const RESERVED_DIRECTORY_IDS: u128 = 100;

/// Stray logs that a shard closes and renames at a time.
pub(crate) const STRAYS_AT_A_TIME: usize = 16;
