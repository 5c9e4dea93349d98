//! The limits of share partitions and share sessions. `group.share.max.share.sessions` and `share.partition.max.record.locks` are
//! settings.

use std::time::Duration;

/// Partitions in one share session. Beyond: SHARE_SESSION_LIMIT_REACHED.
pub const SESSION_PARTITIONS_MAX: usize = 100_000;

/// Partitions in all share sessions of a broker, 24 bytes each. Beyond: SHARE_SESSION_LIMIT_REACHED.
pub const ALL_SESSIONS_PARTITIONS_MAX: usize = 2_000_000;

/// Share partitions in the memory of one shard. Beyond, a fetch of another gets UNKNOWN_SERVER_ERROR, which clients retry.
pub const SHARD_PARTITIONS_MAX: usize = 100_000;

/// Ranges into which acknowledgements may divide one share partition. Only a single producer batch of more records can reach it.
/// Beyond: INVALID_REQUEST.
pub const RANGES_MAX: usize = 32_768;

/// How late a lock may expire, and a lost leadership be noticed by an idle share partition.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// Share partitions that a sweep visits before it lets other tasks run.
pub(crate) const SWEEP_SLICE: usize = 500;

/// A share partition without locks leaves the memory when nobody has fetched from it for this long.
pub const IDLE_MAX: Duration = Duration::from_secs(600);

/// The first read of a share partition, and the least that any read asks for.
pub(crate) const READ_BYTES_MIN: usize = 16 << 10;

/// Dead letters in one batch.
pub(crate) const DEAD_LETTERS_MAX: i64 = 500;

/// The largest batch of several dead letters, and the size of a read for the records that they copy.
pub(crate) const DEAD_LETTER_BATCH_BYTES: usize = 1 << 20;

/// The pause after the first failure to write dead letters. It doubles up to the maximum.
pub(crate) const DEAD_LETTER_BACKOFF_MIN: Duration = Duration::from_millis(100);
pub const DEAD_LETTER_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// How long another broker may wait for the followers of a dead-letter partition.
pub(crate) const DEAD_LETTER_TIMEOUT_MS: i32 = 10_000;

const _: () = assert!(SESSION_PARTITIONS_MAX <= ALL_SESSIONS_PARTITIONS_MAX);
// An update with all ranges, of 20 bytes each, fits the default `message.max.bytes`.
const _: () = assert!(RANGES_MAX * 20 < 1_000_000);
