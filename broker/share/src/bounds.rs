//! The limits of share partitions and share sessions. `group.share.max.share.sessions` and `share.partition.max.record.locks` are
//! settings.

use std::time::Duration;

/// The most partitions in one share session. Exceeding it returns SHARE_SESSION_LIMIT_REACHED.
pub const SESSION_PARTITIONS_MAX: usize = 100_000;

/// The most partitions in all share sessions of a broker, at 24 bytes each. Exceeding it returns
/// SHARE_SESSION_LIMIT_REACHED.
pub const ALL_SESSIONS_PARTITIONS_MAX: usize = 2_000_000;

/// The most share partitions that one shard keeps in memory. A fetch that needs another one gets
/// UNKNOWN_SERVER_ERROR, which clients retry.
pub const SHARD_PARTITIONS_MAX: usize = 100_000;

/// The most ranges into which acknowledgements may split one share partition. Only a single producer batch
/// with more records than this can reach the limit. Exceeding it returns INVALID_REQUEST.
pub const RANGES_MAX: usize = 32_768;

/// The interval of the periodic sweep. It bounds how late a lock expires, and how late an idle share
/// partition detects a leader change.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// How many share partitions a sweep visits before it yields to other tasks.
pub(crate) const SWEEP_SLICE: usize = 500;

/// A share partition without locks is evicted from memory after this long without a fetch.
pub const IDLE_MAX: Duration = Duration::from_secs(600);

/// The size of a share partition's first log read, and the minimum size of any read.
pub(crate) const READ_BYTES_MIN: usize = 16 << 10;

/// The most bytes that are prepared for one fetch of records that are in the object store.
pub(crate) const REMOTE_READ_BYTES: usize = 1 << 20;

/// How long a remote read is watched before the fetches that still wait must ask for it again, and the pause after a failed
/// lookup in the object store.
pub(crate) const REMOTE_WAIT: Duration = Duration::from_millis(500);

/// The most dead letters in one batch.
pub(crate) const DEAD_LETTERS_MAX: i64 = 500;

/// The largest batch of several dead letters, and the size of a read for the records that they copy.
pub(crate) const DEAD_LETTER_BATCH_BYTES: usize = 1 << 20;

/// The pause after the first failure to write dead letters. It doubles up to the maximum.
pub(crate) const DEAD_LETTER_BACKOFF_MIN: Duration = Duration::from_millis(100);
pub const DEAD_LETTER_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The timeout of a Produce request that sends dead letters to another broker.
pub(crate) const DEAD_LETTER_TIMEOUT_MS: i32 = 10_000;

const _: () = assert!(SESSION_PARTITIONS_MAX <= ALL_SESSIONS_PARTITIONS_MAX);
// An update with all ranges, of 20 bytes each, fits the default `message.max.bytes`.
const _: () = assert!(RANGES_MAX * 20 < 1_000_000);
