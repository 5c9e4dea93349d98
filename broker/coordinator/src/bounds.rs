//! The limits, timeouts and backoffs of the coordinators.

pub(crate) mod share;

use std::time::Duration;

/// The offsets of one group that are read or prepared before the shard's other tasks run.
pub(crate) const OFFSETS_PER_YIELD: usize = 512;

/// Searching for one topic among a group's offsets costs about as much as scanning this many.
pub(crate) const SCANNED_TOPICS_PER_SEARCH: usize = 4;

/// A batch is closed at this size, or at `max.message.bytes` if that is smaller.
pub(crate) const BATCH_BYTES: usize = 256 << 10;

/// An upper bound of a record's size in a batch besides its key and value: lengths, attributes and deltas.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 40;

/// The largest record set that is compressed to find out whether it fits `max.message.bytes`. A load has to decompress it.
pub(crate) const COMPRESSED_RECORD_SET_BYTES_MAX: usize = GROUP_MEMBER_BYTES_MAX;

const _: () = assert!(COMPRESSED_RECORD_SET_BYTES_MAX <= thalweg_engine_core::bounds::DECOMPRESSED_BYTES_MAX);

/// The size of one read while a partition loads.
pub(crate) const LOAD_READ_BYTES: usize = 1 << 20;

const _: () = assert!(BATCH_BYTES <= LOAD_READ_BYTES);

/// How often a request that waits for its transaction checks whether this coordinator has been replaced.
pub(crate) const REPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often a waiting JoinGroup or SyncGroup checks whether this broker is cut off from its cluster.
pub(crate) const CUT_OFF_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The first backoff after a failed read or marker. It doubles up to [`LOAD_BACKOFF_MAX`] or [`MARKER_BACKOFF_MAX`]. A write that
/// the disk refuses fails after this time.
pub(crate) const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(100);
pub const LOAD_BACKOFF_MAX: Duration = Duration::from_secs(30);
pub(crate) const MARKER_BACKOFF_MAX: Duration = Duration::from_secs(1);

const _: () = assert!(RETRY_BACKOFF_MIN.as_millis() <= LOAD_BACKOFF_MAX.as_millis());
const _: () = assert!(RETRY_BACKOFF_MIN.as_millis() <= MARKER_BACKOFF_MAX.as_millis());

/// How many records a load replays before it yields to other tasks.
pub(crate) const RECORDS_PER_YIELD: u64 = 2000;

/// How many transactional ids are checked for expiry, and removed, together.
pub(crate) const EXPIRED_IDS_AT_ONCE: usize = 1000;

/// How many groups a scan visits before it yields to other tasks.
pub(crate) const GROUPS_PER_YIELD: usize = 1000;

/// How long a batch of `__consumer_offsets` lingers for the records of heartbeats that its shard has deferred
/// behind other tasks.
pub(crate) const DEFERRED_LINGER_MAX: Duration = Duration::from_millis(3);

pub(crate) const GROUPS_PER_SHARD_MAX: usize = 200_000;

pub(crate) use thalweg_config::bounds::GROUP_MEMBERS_MAX;

/// The memory limit for all members of one group.
pub(crate) const GROUP_MEMBER_BYTES_MAX: usize = 64 << 20;

/// The most topics that a member of a consumer group may subscribe to by name. A classic group with more is
/// treated as subscribed to all topics.
pub(crate) const SUBSCRIBED_TOPICS_MAX: usize = 100_000;

/// The maximum length of the ids and names in a ConsumerGroupHeartbeat, because a string in a record's key
/// has a 16-bit length.
pub(crate) const MEMBER_TEXT_BYTES_MAX: usize = 32_767;

/// The most distinct regular expressions in one consumer group.
pub(crate) const GROUP_REGEXES_MAX: usize = 100;

/// The limits of a regular expression: its length, its compiled size, and how deeply its groups and repetitions nest.
pub(crate) const REGEX_BYTES_MAX: usize = 4096;
pub(crate) const REGEX_PROGRAM_BYTES_MAX: usize = 256 << 10;
pub(crate) const REGEX_DEPTH_MAX: u32 = 100;

/// A consumer group resolves its regular expressions at most this often.
pub(crate) const REGEX_REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// How long a consumer group waits before it recomputes a target assignment that has exceeded a limit.
pub(crate) const ASSIGNMENT_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The resolution of a regular expression yields to other tasks after this many topics, or after this time.
pub(crate) const REGEX_MATCHES_PER_YIELD: usize = 256;
pub(crate) const REGEX_TIME_SLICE: Duration = Duration::from_micros(100);

/// How long the first JoinGroup of a member may wait. The member cannot send heartbeats yet.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// In a group with this many members, and for all pending member ids, deadlines are rounded up to [`GROUP_TICK_MS`].
pub(crate) const GROUP_TICK_MEMBERS: usize = 100;
pub(crate) const GROUP_TICK_MS: u64 = 100;

/// The most bytes that one shard adds to a response about several groups. The group that crosses the limit is
/// returned whole.
pub const GROUPS_RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The most committed offsets and groups of one shard that metrics and the status page show.
pub(crate) const GROUP_POSITIONS_MAX: usize = 100_000;

/// When many members of a group time out together, this many are logged individually, and the rest only counted.
pub(crate) const REMOVED_MEMBERS_LOGGED_MAX: usize = 20;

/// Names that come from a client are truncated to this length in log messages.
pub(crate) const LOGGED_BYTES_MAX: usize = 120;

/// The maximum length of a log message about a consumer group or a share group.
pub(crate) const NOTICE_BYTES_MAX: usize = 500;

/// How often a consumer group with a missed deadline checks whether its feature is enabled again.
pub(crate) const DISABLED_GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a partition waits after a failed write before it loads again. The next write may fail for the same reason.
pub(crate) const RELOAD_DELAY: Duration = Duration::from_millis(500);

pub(crate) const TRANSACTIONAL_IDS_PER_SHARD_MAX: usize = 1_000_000;

/// How long, and with what backoff, a leader retries AddPartitionsToTxn at another broker after
/// CONCURRENT_TRANSACTIONS.
pub(crate) const CONCURRENT_TRANSACTION_TIMEOUT: Duration = Duration::from_millis(100);
pub(crate) const CONCURRENT_TRANSACTION_BACKOFF: Duration = Duration::from_millis(20);

/// How long after a transaction's commit or abort decision another broker's request still waits for the
/// markers to be written.
pub(crate) const MARKERS_LATE_AFTER: Duration = Duration::from_millis(100);

/// How many share groups one request deletes concurrently.
pub(crate) const SHARE_GROUP_DELETIONS_AT_ONCE: usize = 64;

/// How long a request waits for the previous transaction to complete before it gets CONCURRENT_TRANSACTIONS.
pub(crate) const TRANSACTION_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
