//! The limits of the journal and of disk space, with the relations between them checked at compile time.

use std::time::Duration;

use thalweg_engine_format::bounds::DECOMPRESSED_BYTES_MAX;
use thalweg_engine_io::bounds::{FOLIO_BYTES_MAX, PAGE_BYTES};

/// Size of a journal's first file, bytes. It is small, so that startup is quick and an idle shard uses little
/// disk space.
pub const JOURNAL_FIRST_FILE_BYTES: u64 = 8 << 20;

/// Size of the first journal file of a shard that gets its first partition while the disk is nearly full, bytes.
pub const JOURNAL_SMALL_FILE_BYTES: u64 = 256 << 10;

/// Size of a journal's further files, bytes.
pub const JOURNAL_FILE_BYTES: u64 = 64 << 20;

/// Initial target size of a journal, bytes. The target rises once checkpoints show that the journal needs more.
pub const JOURNAL_INITIAL_BYTES: u64 = 64 << 20;

/// A journal's target size is this multiple of the bytes committed during a checkpoint. Checkpoints begin
/// when half of the journal is in use, so with appends at full speed they run for about an eighth of the
/// time.
pub const JOURNAL_BYTES_PER_CHECKPOINTED: u64 = 16;

/// Target size of the cached journal while flushes keep up and it serves few logs, bytes.
pub const CACHED_JOURNAL_BASE_BYTES: u64 = 16 << 20;

/// While flushes lag, the cached journal may grow to this multiple of its target size.
pub const CACHED_JOURNAL_GROWTH_FACTOR: u64 = 4;

/// A file of the cached journal has at most the journal's limit divided by this, so that some files are free
/// while others are flushed.
pub const CACHED_JOURNAL_FILES: u64 = 8;

/// The cached journal grows if freeing one of its files makes the logs flush less than this many bytes each,
/// on average.
pub const EFFICIENT_FLUSH_BYTES_MIN: u64 = 64 << 10;

/// Bytes of one writeback request, merged from adjacent writes. The larger size applies after a request took
/// `WRITE_BACK_QUEUED`: the kernel's own writeback has then filled the disk's queue, so each request takes
/// equally long whatever its size, and small ones would make appends wait although the disk makes progress.
pub const WRITE_BACK_BYTES: u64 = 1 << 20;
pub const WRITE_BACK_QUEUED_BYTES: u64 = 4 << 20;
pub const WRITE_BACK_QUEUED: Duration = Duration::from_millis(200);

/// A disk counts as full for this long after a write failed with ENOSPC. Failed writes are retried more often
/// than that, so the state expires only if no write is left to retry.
pub const DISK_FULL_FOR: Duration = Duration::from_millis(3 * CHECKPOINT_EVERY_MS);

/// While appends are rejected for lack of space, retention checks and the deletion of files wait at most this long.
pub const SHORT_DISK_DELAY: Duration = Duration::from_secs(5);

/// The cached journal does not start to overflow if less than the write-behind limit divided by this is left:
/// then the disk is too slow, and producers need backpressure.
pub const WRITE_BEHIND_EXHAUSTED_SHARE: usize = 8;

/// The disk counts as lagging while dirty bytes exceed the write-behind limit divided by this, or while the
/// range that was last written back had been dirty for longer than `WRITE_BEHIND_LAG`. A direct write would
/// wait equally long.
pub const WRITE_BEHIND_LAG_SHARE: usize = 16;
pub const WRITE_BEHIND_LAG: Duration = Duration::from_millis(100);

/// The sync of a file is postponed while its dirty bytes exceed the write-behind limit divided by this. For
/// an active segment, that may last until the log rolls.
pub const WRITE_BEHIND_SYNC_SHARE: usize = 64;

/// With more than this percentage of a journal in use, its oldest records are flushed to segments. The
/// durable lane does so with a checkpoint.
pub const JOURNAL_FLUSH_PERCENT: u64 = 50;

/// The flush threshold, in percent, of a cached journal that has grown for many logs. The logs can accumulate
/// that much, less one file, before they have to write.
pub const GROWN_JOURNAL_FLUSH_PERCENT: u64 = 68;

const _: () = assert!(GROWN_JOURNAL_FLUSH_PERCENT < JOURNAL_NEARLY_FULL_PERCENT);

/// Bytes of one step of pre-writing a journal file.
pub const JOURNAL_PREWRITE_BYTES: usize = 1 << 20;

/// Bytes of one step of pre-writing a journal file that is not needed yet. After each step the writer pauses
/// for `PREWRITE_PAUSE_SHARE` times as long as the step took, but at most `PREWRITE_PAUSE_MAX`.
pub const PREWRITE_AHEAD_BYTES: usize = 256 << 10;
pub const PREWRITE_PAUSE_SHARE: u32 = 4;
pub const PREWRITE_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Pre-writing stops when this share of the active journal file is in use, which leaves time to sync the new file.
pub const PREWRITE_UNTIL_SHARE: f64 = 0.875;

/// Maximum payload bytes of one journal commit; a larger batch or atomic append gets its own. With several
/// commits in flight, larger ones gain nothing.
pub const COMMIT_BYTES_MAX: usize = 1 << 20;

/// Commits of one journal in flight: while one is being synced, the next one is being transferred. Four
/// gained nothing over two in measurements, and each is one more that a crash may leave unfinished.
pub const COMMITS_IN_FLIGHT_MAX: usize = 2;

/// While a commit is in flight, the next one starts only once it has this many payload bytes.
pub const CONCURRENT_COMMIT_BYTES_MIN: usize = 64 << 10;

/// On a CPU-contended core, the journal writer yields the CPU at most this many times before a commit smaller
/// than `COMMIT_YIELDS_BELOW_BYTES`, so that more batches can join it.
pub const COMMIT_YIELDS_MAX: usize = 4;
pub const COMMIT_YIELDS_BELOW_BYTES: usize = 256 << 10;

/// Maximum number of batches in one journal commit.
pub const COMMIT_ENTRIES_MAX: usize = 8192;

/// A journal that is idle for this many milliseconds writes an empty commit, which records that the previous
/// ones are durable.
pub const EMPTY_COMMIT_AFTER_MS: u64 = 20;

/// Largest batch that can be appended, bytes. The journal creates a file of the commit's size if necessary.
/// Batches in segments may be larger: Kafka stores up to 2 GiB as one batch.
pub const BATCH_BYTES_MAX: usize = 100 << 20;

/// Largest commit of batches in a spill file, bytes: one large batch, or many
/// small ones with their table.
pub const SPILL_COMMIT_BYTES_MAX: u64 = (BATCH_BYTES_MAX + 2 * COMMIT_BYTES_MAX) as u64;

/// A write that bypasses the journal lingers at most this long for more batches. Writing at once and
/// lingering are each tried for `DIRECT_LINGER_TRIAL_WRITES` writes, and the better one is kept for `DIRECT_LINGER_KEPT_WRITES`
/// writes. Lingering wins if its score (throughput over latency) is `DIRECT_LINGER_GAIN_MIN` times as high.
pub const DIRECT_LINGER_MAX: Duration = Duration::from_millis(1);
pub const DIRECT_LINGER_TRIAL_WRITES: u32 = 32;
pub const DIRECT_LINGER_KEPT_WRITES: u32 = 2_000;
pub const DIRECT_LINGER_GAIN_MIN: f64 = 4.0 / 3.0;

/// With more of the journal in use, appends would soon have to wait.
pub const JOURNAL_NEARLY_FULL_PERCENT: u64 = 75;

/// Longest time between two checkpoints of a shard that has appended, milliseconds, unless they are large.
pub const CHECKPOINT_EVERY_MS: u64 = 5_000;

/// Among many busy logs, the cached journal is written back at this interval.
pub const JOURNAL_WRITE_BACK_INTERVAL: Duration = Duration::from_millis(100);

/// In one round of a sweep, the journal grows by at most the free disk space divided by this.
pub const SWEEP_FREE_SPACE_DIVISOR: u64 = 4;

/// During a sweep, the pre-write of the next journal file is paced to end when this share of the active one is in use.
pub const SWEEP_PREWRITTEN_AT_SHARE: f64 = 0.75;

const _: () = assert!(SWEEP_PREWRITTEN_AT_SHARE < PREWRITE_UNTIL_SHARE);

/// Free disk space below which appends are refused, bytes.
pub const DISK_RESERVE_BYTES: u64 = 64 << 20;

/// A shard claims disk space for its next appends in blocks: the free bytes above the reserve divided by
/// this, and at most `DISK_CREDIT_BYTES_MAX`.
pub const DISK_CREDIT_SHARE: u64 = 128;
pub const DISK_CREDIT_BYTES_MAX: u64 = 1 << 20;

/// Usual and maximum bytes of a deleted file that one step frees. A truncation within a folio would zero the
/// rest of that folio, which a socket may still hold.
pub const DISCARD_STEP_BYTES: u64 = FOLIO_BYTES_MAX;
pub const DISCARD_STEP_BYTES_MAX: u64 = 64 << 20;

/// A file that is open elsewhere is checked this many times, with this pause, because the broker's own
/// descriptors close in the background.
pub const OWN_CLOSE_CHECKS: u32 = 10;
pub const OWN_CLOSE_PAUSE: Duration = Duration::from_millis(10);

/// Removed files are freed at least this many times as fast as producers append.
pub const DISCARD_PER_APPENDED: f64 = 2.0;

/// Deleted files are freed as fast as possible while the free space is below the disk's size divided by this.
pub const DISCARD_URGENT_SHARE: u64 = 20;

const _: () = assert!(DISCARD_STEP_BYTES_MAX.is_multiple_of(DISCARD_STEP_BYTES));

/// After each step of freeing a deleted file, the pause is this multiple of the step's duration, but at most
/// `DISCARD_PAUSE_MAX`.
pub const DISCARD_PAUSE_SHARE: u32 = 3;
pub const DISCARD_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Minimum size of the reserve file that a shard keeps in each directory so that it can write checkpoints on a full
/// disk, bytes. A checkpoint of 10,000 idempotent producers takes about 1 MB.
pub const RESERVE_FILE_BYTES: u64 = 2 << 20;

/// With fewer free inodes, recovery keeps them for segments and checkpoints.
pub const INODES_LOW: u64 = 10_000;

/// How often free disk space is queried, milliseconds. The shorter interval applies below `DISK_LOW_BYTES`
/// of free space, because a fast device fills gigabytes in a second.
pub const DISK_SPACE_EVERY_MS: u64 = 500;
pub const DISK_SPACE_EVERY_MS_WHEN_LOW: u64 = 10;
pub const DISK_LOW_BYTES: u64 = 2 << 30;

/// While a query of the free space takes longer than this, the last sample is used without subtracting later flushes.
pub const DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(1);

/// The logs of a request or commit that are prefetched together. They fit a core's L2 cache.
pub const PREFETCHED_LOGS: usize = 32;

const _: () = assert!(JOURNAL_FIRST_FILE_BYTES > 2 * COMMIT_BYTES_MAX as u64);
const _: () = assert!(CONCURRENT_COMMIT_BYTES_MIN <= COMMIT_BYTES_MAX);

/// A disk without appends (other than offset commits) for this long, or up to twice as long, counts as having no producers.
pub const DISK_IDLE_AFTER: Duration = Duration::from_millis(500);

/// The time over which the rates of appends are measured.
pub const LOAD_WINDOW: Duration = Duration::from_millis(100);

/// The longest wait of a read or write for other shards' turns, and of a job that can wait for its next step.
pub const TURN_WAIT_MAX: Duration = Duration::from_millis(50);
pub const SHARED_PAUSE_MAX: Duration = Duration::from_secs(1);

const _: () = assert!(BATCH_BYTES_MAX <= DECOMPRESSED_BYTES_MAX);

/// Smallest and largest read of a journal scan, bytes. The smallest follows a skipped payload; the largest
/// applies where every page is examined.
pub const JOURNAL_PEEK_BYTES: usize = 16 << 10;
pub const JOURNAL_SCAN_BYTES: usize = 1 << 20;

/// Journal files that recovery scans concurrently.
pub const JOURNAL_SCANS_MAX: usize = 8;

/// Bytes of commits that recovery reads ahead of the one it replays; a single larger commit is read alone.
pub const JOURNAL_AHEAD_BYTES: usize = 8 << 20;

/// The bytes that a held file gathers for one write.
pub const HELD_COMMIT_BYTES: usize = 128 << 10;

/// Largest checkpoint that a start reads, bytes: one read(2). Ten thousand idempotent
/// producers take about 1 MB.
pub const CHECKPOINT_BYTES_MAX: u64 = 0x7fff_f000;

/// How long a commit waits for journal space before its producers get an error, milliseconds. It is below the
/// clients' default (`request.timeout.ms`, 30 s).
pub const COMMIT_TIMEOUT_MS: u64 = 20_000;

/// How long a journal that cannot grow waits before it tries again, milliseconds.
pub const JOURNAL_RETRY_MS: u64 = 200;
const _: () = assert!(JOURNAL_PEEK_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(JOURNAL_SCAN_BYTES.is_multiple_of(PAGE_BYTES));

/// A wait of this length makes a commit count as slow. A slow write is attributed to other file operations only if this many of one
/// kind have completed meanwhile.
pub(crate) const SLOW_COMMIT: Duration = Duration::from_millis(10);
pub(crate) const COMPETING_OPERATIONS_MIN: u64 = 8;
