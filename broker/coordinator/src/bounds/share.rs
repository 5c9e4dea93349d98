//! The limits, timeouts and backoffs of share groups and of the share coordinator.

use std::time::Duration;

/// The most state batches (offset ranges) in the state of one share partition.
pub(crate) const STATE_BATCHES_MAX: usize = 40_000;

// A range takes 20 bytes in a snapshot, which has to fit into the default `max.message.bytes`.
const _: () = assert!(20 * STATE_BATCHES_MAX < 1 << 20);

/// How long a request to the share coordinator is retried, and the backoff between the attempts, which doubles.
pub(crate) const STATE_RETRY_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const STATE_BACKOFF_MIN: Duration = Duration::from_millis(10);
pub(crate) const STATE_BACKOFF_MAX: Duration = Duration::from_secs(1);

const _: () = assert!(STATE_BACKOFF_MIN.as_millis() <= STATE_BACKOFF_MAX.as_millis());

/// How many share partitions one request processes concurrently, and the most in one request to another broker.
pub(crate) const STATE_OPERATIONS_AT_ONCE: usize = 512;

/// The most requests of one kind and group that a shard has in flight to one broker. Further operations wait
/// and share a request.
pub(crate) const STATE_REQUESTS_IN_FLIGHT: usize = 2;

/// How many share partitions a scan visits before it yields to other tasks.
pub(crate) const STATES_PER_YIELD: usize = 1000;

/// The most topics that one member of a share group may subscribe to.
pub(crate) const MEMBER_TOPICS_MAX: usize = 10_000;
