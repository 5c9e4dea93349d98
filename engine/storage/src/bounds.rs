//! The limits of a shard's checkpoints, syncs and compaction, with the relations between them checked at compile time.

use std::time::Duration;

use thalweg_engine_io::bounds::{CHANGE_THREADS_MAX, PAGE_BYTES, WORKERS_PER_DIRECTORY};
use thalweg_engine_journal::bounds::CHECKPOINT_EVERY_MS;
use thalweg_engine_log::bounds::SEGMENT_CLOSINGS_MAX;

/// While the cached journal is being flushed to segments, its files are released at this interval.
pub const CACHED_RELEASE_EVERY: Duration = Duration::from_millis(10);

/// Segment ranges under writeback (sync_file_range) at a time, per shard and directory.
pub const WRITE_BACKS_MAX: usize = 4;

/// While the disk lags, logs with `durability=os` or `memory` pause this long before each
/// [`CHECKPOINT_SYNCS_MAX`] syncs. Thousands of syncs in a row would use up the disk's IOPS.
pub const LAGGING_SYNC_PAUSE: Duration = Duration::from_millis(500);
const _: () =
    assert!(WORKERS_PER_DIRECTORY >= 2 * CHECKPOINT_SYNCS_MAX + SEGMENT_CLOSINGS_MAX + 2 * WRITE_BACKS_MAX);
const _: () = assert!(CHANGE_THREADS_MAX >= 2 * CHECKPOINT_SYNCS_MAX);

/// A log directory is fenced once its checkpoints have failed for this long, unless they lack disk space or
/// file descriptors.
pub const CHECKPOINT_FAILING_MAX: Duration = Duration::from_secs(10);

/// The longest time for which a large checkpoint is postponed.
pub const LARGE_CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The same in a cluster, where a restarted leader serves consumers up to the high watermark in its checkpoint.
pub const REPLICA_CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Logs that one checkpoint writes and syncs at the same time.
pub const CHECKPOINT_SYNCS_MAX: usize = 16;

/// A deferred flush waits for about this many steps of this length. The short step applies once the tail cache's slack is used up.
pub const DEFERRED_FLUSH_STEPS: usize = 200;
pub const DEFERRED_FLUSH_STEP: Duration = Duration::from_millis(20);
pub const DEFERRED_FLUSH_URGENT_STEP: Duration = Duration::from_millis(1);

/// The flushes per second with which all shards begin to make room in their tail caches: a third of a small cloud volume's writes.
pub const EVICTION_FLUSHES_PER_S: f64 = 1000.0;
/// The cached journal is written back only while all shards together commit at most this much per second. That is under a third of
/// a small cloud volume's bandwidth.
pub const JOURNAL_WRITE_BACK_BYTES_PER_S: u64 = 36_000_000;

/// The logs that the sweeps of all shards sync per second, unless a round would then take longer than the maximum.
pub const SWEPT_LOGS_PER_S: f64 = 160.0;
pub const SWEEP_DURATION_MAX: Duration = Duration::from_secs(30);

/// Among many logs with producers, the retention of all shards together changes one log in this interval, unless a pass would then take
/// longer than the maximum.
pub(crate) const RETENTION_PAUSE: Duration = Duration::from_millis(40);
pub(crate) const RETENTION_PASS_MAX: Duration = Duration::from_secs(120);

/// A round of a sweep ends before the journal's size divided by this has been committed.
pub const SWEEP_JOURNAL_SHARE: u64 = 3;

/// It checks that again when a journal that commits this fast would have got there, but not more often than at this interval.
pub const SWEEP_FILL_BYTES_PER_S: f64 = 1e9;
pub const SWEEP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The checkpoints that one round requests while half of the journal is in use.
pub const SWEEP_CHECKPOINTS: usize = 4;
const _: () = assert!(SWEEP_DURATION_MAX.as_millis() >= CHECKPOINT_EVERY_MS as u128);

/// Logs whose state a checkpoint captures before it yields to the shard's other tasks.
pub const SNAPSHOT_LOGS_PER_TURN: usize = 32;

/// For that purpose, this many producers count as another log.
pub const SNAPSHOT_PRODUCERS_PER_LOG: usize = 128;

/// The open file limit divided by this is reserved for checkpoints, journals and similar files.
pub const OTHER_FILES_SHARE: usize = 16;

/// Logs that a shard closes at the same time in a clean shutdown. Each waits mostly for syncs.
pub const SHUTDOWN_LOGS_MAX: usize = CHANGE_THREADS_MAX;

/// Cold reads in flight per shard: few, because they share the device with journal commits. Read-ahead starts
/// only while more than half of these slots are free.
pub const COLD_READS_MAX: usize = 2;

/// Bytes of one read and of one write of the cleaner.
pub const CLEAN_WINDOW_BYTES: usize = 256 << 10;

/// The cleaner's memory for a batch, as a multiple of the batch's size: the batch, its retained records, the
/// rebuilt batch, and the write buffer.
pub const CLEAN_COPIES: usize = 4;

/// Bytes of records that the cleaner processes before it yields to the shard's other tasks.
pub const CLEAN_SLICE_BYTES: usize = 64 << 10;

/// Minimum interval between two searches for a log to clean, whatever `log.cleaner.backoff.ms` says: each
/// search visits all logs.
pub const CLEAN_BACKOFF_MIN: Duration = Duration::from_millis(10);

/// One search selects the logs that are due, divided by this. It yields after looking at that many logs.
pub const CLEAN_ROUND_SHARE: usize = 8;
pub const CLEAN_SEARCH_LOGS_PER_TURN: usize = 256;

/// How long compaction waits for replaced segments to free their disk space, and how often it checks.
pub const CLEAN_DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(10);
pub const CLEAN_DISK_SPACE_RETRY: Duration = Duration::from_millis(100);

/// Once a move between log directories has at most this many bytes left to copy, appends are blocked while it
/// copies the rest.
pub const RELOCATION_LAG_BYTES: u64 = 512 << 10;
const _: () = assert!(CLEAN_WINDOW_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(CLEAN_SLICE_BYTES <= CLEAN_WINDOW_BYTES);

/// How long the committer keeps a shard's part of a checkpoint waiting for the parts of other shards that are still syncing their logs.
pub const CHECKPOINT_GATHERING_MAX: Duration = Duration::from_millis(50);

/// How often a move looks whether the target's journal still needs the entries of an earlier stay of its log.
pub const OLD_ENTRIES_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// For how long after a fetch of a follower that is catching up the cleaner keeps tombstones and transaction markers.
pub(crate) const TOMBSTONES_KEPT_FOR_FOLLOWER: Duration = Duration::from_secs(10);

/// A read that the device fails counts as damage if it fails again within this range of times.
pub const READ_FAILURE_RECURRENCE: std::ops::Range<Duration> =
    Duration::from_secs(1)..Duration::from_secs(300);

/// How many failed reads a shard remembers. Further ones count once those are forgotten.
pub const READ_FAILURES_MAX: usize = 4096;
