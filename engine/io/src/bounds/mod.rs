//! Every limit of the engine in one place, with the relations between them checked at compile time.

mod deprecated;

use std::time::Duration;

/// Alignment and granularity of direct I/O, bytes. A multiple of every logical block size in use (512, 4096).
pub const PAGE_BYTES: usize = 4096;

/// Task polls in one turn of the event loop. Bounds how long an I/O completion can wait behind ready tasks.
pub const TASK_POLLS_PER_TURN_MAX: usize = 256;

/// After this long, a turn of the event loop leaves the remaining ready tasks to the next turn, so that I/O
/// completions are handled in between.
pub const TURN_TIME_MAX: Duration = Duration::from_millis(3);

/// Deferred tasks run at the latest after other tasks have had this many consecutive turns, or this much time.
pub(crate) const DEFERRED_SKIPPED_TURNS_MAX: u32 = 8;
pub(crate) const DEFERRED_SKIPPED_TIME_MAX: Duration = Duration::from_micros(500);

/// On a busy shard, deferred tasks get the time that the other tasks have used, divided by this.
pub(crate) const DEFERRED_TIME_DIVISOR: u32 = 2;

/// Deferred tasks that one turn of the event loop resumes.
pub(crate) const DEFERRED_PER_TURN_MAX: usize = TASK_POLLS_PER_TURN_MAX / 4;

/// How often background work yields the CPU to one buffered write. The scheduler may pick another thread, and a write that waits for
/// the disk gains nothing.
pub(crate) const WRITE_YIELDS_MAX: u32 = 8;

/// A task poll or loop turn longer than this is logged.
pub const STALL_WARN: Duration = Duration::from_millis(5);

/// A shard logs one stall in this time, and beyond that only a stall that is longer than all before it.
pub(crate) const STALL_LOG_EVERY: Duration = Duration::from_secs(10);

/// How often a busy shard samples its wait for a CPU. The stall detector does not count that time as a stall.
pub const CPU_WAIT_EVERY: Duration = Duration::from_millis(10);

/// Entries of a ring's submission queue; more wait in memory and are submitted in the same turn.
pub const SUBMISSION_ENTRIES: u32 = 1024;

/// Entries of a ring's completion queue; more wait in the kernel.
pub const COMPLETION_ENTRIES: u32 = 8192;

/// A shard does not busy-poll while it makes durable writes of at least this many bytes: they take much
/// longer than a wake-up.
pub const UNPOLLED_WRITE_BYTES: usize = 96 << 10;

/// Events that one `epoll_wait` returns; more wait in the kernel for the next turn.
pub const EPOLL_EVENTS_MAX: usize = 1024;

/// Buffers in one vectored send. A longer list takes several sends.
pub const SEND_BUFFERS_MAX: usize = 64;

/// Minimum and maximum bytes of one zero-copy send. Below the minimum, pinning pages and the notification
/// cost more than a copy. A longer response takes several sends, so that its memory is released
/// incrementally, and one send fits the usual locked memory limit.
pub const ZERO_COPY_BYTES_MIN: usize = 32 << 10;
pub const ZERO_COPY_BYTES_MAX: usize = 1 << 20;

/// Minimum average size of the buffers of a zero-copy send: each buffer takes one of a packet's 17 fragments.
pub const ZERO_COPY_PART_BYTES_MIN: usize = 4 << 10;

/// Bytes that a shard's zero-copy sends may be charged; further sends are copied. A buffer keeps its whole chunk in memory, so
/// each is charged at least [`COLD_CHUNK_BYTES`].
pub const ZERO_COPY_PINNED_BYTES_MAX: usize = 32 << 20;

/// Sends that a connection copies after the kernel has refused one for lack of memory, that one included.
pub const ZERO_COPY_BACKOFF_SENDS: u32 = 16;

/// A longer response is not sent zero-copy. It may hold a [large batch](LARGE_BATCH_BYTES), whose memory
/// other readers wait for.
pub const ZERO_COPY_RESPONSE_BYTES_MAX: usize = LARGE_BATCH_BYTES;

/// The shards of an embedded engine.
pub const EMBEDDED_SHARDS_MAX: u16 = 256;

/// The partitions of a name in an embedded engine. A broker adopts a directory only if its partition number is below the
/// limit for one CreateTopics request, or close to the number of its topic's directories.
pub const EMBEDDED_PARTITIONS_MAX: u32 = 10_000;

/// The highest offset at which a log of an embedded engine can restart. It leaves more offsets than a log can ever use.
pub const EMBEDDED_START_OFFSET_MAX: u64 = 1 << 62;

/// An embedded engine frees the newest segment of a log without records from this size on. A smaller one is not worth the syncs.
pub const DRAINED_SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// The logs that a shard of an embedded engine creates or deletes at a time.
pub const EMBEDDED_CREATIONS_MAX: usize = 16;

/// The memory that an append in flight takes besides its batch: its task, its queue entries and its result.
pub const EMBEDDED_APPEND_OVERHEAD_BYTES: usize = 1 << 10;

/// The appends that share a task in an embedded engine. Whenever one of them makes progress, all are polled.
pub const EMBEDDED_GROUP_APPENDS_MAX: usize = 64;

/// Batches of up to this size reach an embedded engine's shard in shared blocks of [`EMBEDDED_STAGING_BYTES`].
pub const EMBEDDED_STAGED_BATCH_BYTES_MAX: usize = 4 << 10;
pub const EMBEDDED_STAGING_BYTES: usize = 64 << 10;

/// How long an embedded engine that closes waits for a truncation.
pub const EMBEDDED_CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a read-only opening starts over because of the writer. Each pause is one step longer than the last.
pub const READ_ONLY_ATTEMPTS_MAX: u32 = 32;
pub const READ_ONLY_RETRY_STEP: Duration = Duration::from_millis(2);

/// The unit in which a read-only opening reads segments, and its backup writes them.
pub const READ_ONLY_CHUNK_BYTES: usize = 256 << 10;

/// A backup by the library keeps at most the open file limit divided by this open.
pub const BACKUP_OPEN_FILES_SHARE: usize = 4;

/// The size at which a backup by the library rolls the segment with the journal's batches.
pub const BACKUP_SEGMENT_BYTES: u64 = 128 << 20;

/// How often a wait for new records checks whether the log directory has failed.
pub const EMBEDDED_FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An embedded engine divides a retention limit into at least this many segments.
pub const RETAINED_SEGMENTS: u64 = 4;

/// How long dropping a thread pool waits for its threads. A hung file system may block one forever.
pub(crate) const POOL_JOIN_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(ZERO_COPY_BYTES_MIN <= ZERO_COPY_BYTES_MAX);
const _: () = assert!(ZERO_COPY_PINNED_BYTES_MAX.is_multiple_of(ZERO_COPY_BYTES_MAX));

/// Maximum plaintext bytes of a TLS record (RFC 8446, section 5.1).
pub const TLS_RECORD_BYTES_MAX: usize = 16 << 10;

/// Headers of vectored sends that a ring keeps for reuse (about 1 KiB each).
pub const SEND_HEADERS_KEPT_MAX: usize = 256;

/// Bytes of one read, write, receive or send; a longer one completes partially. Below the
/// kernel's own 2 GiB - 4 KiB.
pub const TRANSFER_BYTES_MAX: usize = 1 << 30;

/// Calls in flight from one shard to another; more callers wait for a credit, in order.
pub const MESH_CALLS_PER_PAIR_MAX: usize = 1024;

/// A turn of the event loop stops receiving cross-shard messages after this many, times the number of shards.
pub const MESH_MESSAGES_PER_TURN_MAX: usize = 256;

const _: () = assert!(TURN_TIME_MAX.as_nanos() < STALL_WARN.as_nanos());
const _: () = assert!(SUBMISSION_ENTRIES < COMPLETION_ENTRIES);
// UIO_MAXIOV of the kernel.
const _: () = assert!(SEND_BUFFERS_MAX <= 1024);
const _: () = assert!(TRANSFER_BYTES_MAX.is_multiple_of(PAGE_BYTES));
const _: () = assert!(MESH_MESSAGES_PER_TURN_MAX <= MESH_CALLS_PER_PAIR_MAX);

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

/// Maximum size of the cached journal, bytes. The kernel writes its dirty pages back every 30 s, and
/// continuously once many pages are dirty. So the journal reuses a small set of files, and grows only while
/// it serves many logs.
pub const CACHED_JOURNAL_BYTES_MAX: u64 = 256 << 20;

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

/// While the cached journal is being flushed to segments, its files are released at this interval.
pub const CACHED_RELEASE_EVERY: Duration = Duration::from_millis(10);

/// Segment ranges under writeback (sync_file_range) at a time, per shard and directory.
pub const WRITE_BACKS_MAX: usize = 4;

/// Bytes of one writeback request, merged from adjacent writes. The larger size applies after a request took
/// `WRITE_BACK_QUEUED`: the kernel's own writeback has then filled the disk's queue, so each request takes
/// equally long whatever its size, and small ones would make appends wait although the disk makes progress.
pub const WRITE_BACK_BYTES: u64 = 1 << 20;
pub const WRITE_BACK_QUEUED_BYTES: u64 = 4 << 20;
pub const WRITE_BACK_QUEUED: Duration = Duration::from_millis(200);

/// While the disk lags, logs with `durability=os` or `memory` pause this long before each
/// [`CHECKPOINT_SYNCS_MAX`] syncs. Thousands of syncs in a row would use up the disk's IOPS.
pub const LAGGING_SYNC_PAUSE: Duration = Duration::from_millis(500);

/// Metadata changes and syncs that a shard has in flight in one log directory; closes have an equal quota.
/// Further operations queue. Each takes a thread, which exists only while it is used.
pub const WORKERS_PER_DIRECTORY: usize =
    2 * CHECKPOINT_SYNCS_MAX + SEGMENT_CLOSINGS_MAX + 2 * WRITE_BACKS_MAX;

/// Opens and reads, and writes, that a shard has in flight in one log directory. The engine's own bounds are
/// lower, unless hundreds of logs bypass the journal.
pub const DIRECTORY_READS_MAX: usize = 64;
pub const DIRECTORY_WRITES_MAX: usize = 4 * SEGMENT_WRITERS;

/// Threads per shard and log directory for file operations that io_uring does not perform; further operations wait for one. This many
/// each for reads, durable writes and other direct writes, which wait for the device.
pub const DEVICE_THREADS_MAX: usize = 16;

/// Threads per shard and log directory for writes to the page cache, which mostly take CPU time.
pub const BUFFERED_WRITE_THREADS_MAX: usize = 8;

/// Threads per shard and log directory for syncs and metadata changes. A checkpoint's syncs leave threads for the rest.
pub const CHANGE_THREADS_MAX: usize = 2 * CHECKPOINT_SYNCS_MAX;

/// Threads per shard and log directory for closing files.
pub const CLOSE_THREADS_MAX: usize = 4;

/// Threads that list directories, per shard and log directory. All shards share as many per directory to look up its free space.
pub const QUERY_THREADS_MAX: usize = 4;

/// A ring that could not start a kernel worker tries again after this long.
pub const RING_WORKER_RETRY: Duration = Duration::from_secs(1);

/// A thread for blocking calls exits after being idle for this long.
pub const POOL_IDLE: Duration = Duration::from_secs(5);
pub const POOL_STACK_BYTES: usize = 256 << 10;

/// Buffers in one vectored write (IOV_MAX).
pub const GATHERED_PARTS_MAX: usize = 1024;

/// A log directory is fenced once its checkpoints have failed for this long, unless they lack disk space or
/// file descriptors.
pub const CHECKPOINT_FAILING_MAX: Duration = Duration::from_secs(10);

/// A disk counts as full for this long after a write failed with ENOSPC. Failed writes are retried more often
/// than that, so the state expires only if no write is left to retry.
pub const DISK_FULL_FOR: Duration = Duration::from_millis(3 * CHECKPOINT_EVERY_MS);

/// A shard counts as CPU-bound, not disk-bound, if its thread was runnable for more than this share of the
/// time, averaged over `CPU_AVERAGE_WINDOW`.
pub const CORE_BUSY_SHARE: f64 = 0.75;
pub const CPU_AVERAGE_WINDOW: Duration = Duration::from_millis(20);

/// Minimum interval between two samples of a shard's CPU use.
pub const CPU_SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// By default, dirty segment pages of logs with `durability=os` or `memory` may take the available memory
/// divided by this. Together with the cached journal that stays below a tenth (`vm.dirty_background_ratio`).
/// Above that, the kernel starts its own writeback, in its own order, and writes the journal over and over.
pub const WRITE_BEHIND_SHARE: u64 = 16;

/// The cached journal takes at most the write-behind limit divided by this.
pub const CACHED_JOURNAL_SHARE: u64 = 4;

/// While the disk is stalled, the cached journal may overflow to the write-behind limit divided by this.
pub const JOURNAL_OVERFLOW_SHARE: u64 = 2;

/// The cached journal does not start to overflow if less than the write-behind limit divided by this is left:
/// then the disk is too slow, and producers need backpressure.
pub const WRITE_BEHIND_EXHAUSTED_SHARE: usize = 8;

const _: () = assert!(JOURNAL_OVERFLOW_SHARE <= CACHED_JOURNAL_SHARE);
const _: () = assert!(10 * (JOURNAL_OVERFLOW_SHARE + 1) < WRITE_BEHIND_SHARE * JOURNAL_OVERFLOW_SHARE);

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

/// A stored batch above this many bytes is read alone, and counts toward the shard's
/// `LARGE_BATCHES_BYTES_MAX` until its last reader drops it. A single batch may exceed that limit.
pub const LARGE_BATCH_BYTES: usize = 8 << 20;
pub const LARGE_BATCHES_BYTES_MAX: usize = 128 << 20;

/// Retry interval and timeout of a reader that waits for memory for a large batch. The timeout is below the
/// clients' default (`request.timeout.ms`, 30 s).
pub const LARGE_BATCH_PAUSE: Duration = Duration::from_millis(5);
pub const LARGE_BATCH_TIMEOUT: Duration = Duration::from_secs(20);

/// The read of a large batch leaves at least the available memory divided by this unused.
pub const LARGE_BATCH_HEADROOM_DIVISOR: u64 = 4;

/// Largest commit of batches in a spill file, bytes: one large batch, or many
/// small ones with their table.
pub const SPILL_COMMIT_BYTES_MAX: u64 = (BATCH_BYTES_MAX + 2 * COMMIT_BYTES_MAX) as u64;

/// A log with `durability=disk` bypasses the journal, and writes directly to its segments, once it has had
/// this many bytes in flight `DIRECT_AFTER` times in a row.
pub const DIRECT_BYTES_MIN: u64 = 160 << 10;
pub const DIRECT_AFTER: i32 = 16;

/// The lower threshold for bypassing the journal that applies while logs share their syncs, bytes in flight.
pub const SHARED_BYTES_MIN: u64 = 48 << 10;

/// Measurement window after which a shard decides whether its logs share their syncs.
pub const SHARING_WINDOW: Duration = Duration::from_secs(2);

/// Shared syncs are tried on a disk whose background flushes reach less than this rate, measured over at
/// least `SLOW_EVIDENCE_BYTES`.
pub const SLOW_BYTES_PER_S: f64 = 250e6;
pub const SLOW_EVIDENCE_BYTES: u64 = 16 << 20;

/// Shared syncs stay on for `SHARING_KEPT` if they raise durable throughput by this factor, and are then
/// measured again. Otherwise the next trial is after `SHARED_SYNC_RETRY`.
pub const SHARED_SYNC_GAIN_MIN: f64 = 1.1;
pub const SHARING_KEPT: Duration = Duration::from_secs(300);
pub const SHARED_SYNC_RETRY: Duration = Duration::from_secs(600);

/// A write that bypasses the journal lingers at most this long for more batches. Writing at once and
/// lingering are each tried for `DIRECT_LINGER_TRIAL_WRITES` writes, and the better one is kept for `DIRECT_LINGER_KEPT_WRITES`
/// writes. Lingering wins if its score (throughput over latency) is `DIRECT_LINGER_GAIN_MIN` times as high.
pub const DIRECT_LINGER_MAX: Duration = Duration::from_millis(1);
pub const DIRECT_LINGER_TRIAL_WRITES: u32 = 32;
pub const DIRECT_LINGER_KEPT_WRITES: u32 = 2_000;
pub const DIRECT_LINGER_GAIN_MIN: f64 = 4.0 / 3.0;

/// Bytes submitted to one journal and not yet committed; further appends wait, in order.
pub const UNCOMMITTED_BYTES_MAX: usize = 32 << 20;

/// Idle slabs of 2 MiB that a busy shard keeps ready, mapped and prefaulted.
pub const SLABS_AHEAD: usize = 2;

/// A shard starts prefaulting slabs once this many are in use.
pub const SLABS_AHEAD_FROM: usize = 4;

/// Bytes of buffers that a shard allocates from the heap before it gets its first slab.
pub const SLABS_AFTER_BYTES: usize = 4 << 20;

/// Idle slabs of 2 MiB that a busy shard always keeps. It keeps more as long as they are reused: logs that
/// fill their chunks at the same rate free many at once, and allocate as many a little later.
pub const SLABS_KEPT: usize = 8;

/// Slabs beyond [`SLABS_KEPT`] are returned to the kernel once they have stayed unused for this many trims of the pool.
pub const SLAB_IDLE_TRIMS: u32 = 20;

/// Slabs that one trim of the pool returns to the kernel. Each takes a system call of about 50 us.
pub const SLABS_RELEASED_AT_ONCE: usize = 4;

const _: () = assert!(SLABS_AHEAD <= SLABS_KEPT);

/// Usual smallest and largest tail chunk, bytes. A chunk doubles when the one before filled quickly.
pub const CHUNK_BYTES_MIN: usize = 16 << 10;
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// Chunks get smaller, down to one page, if one for each log would exceed the tails' budget divided by this.
pub const SLOW_CHUNKS_SHARE: usize = 4;

/// However many logs share a shard's memory, a chunk may grow to this, bytes, unless appends wait for memory.
pub const CHUNK_SHARE_MIN: usize = 64 << 10;

/// A chunk that filled within this many milliseconds is followed by one of twice its size.
pub const CHUNK_GROWS_WITHIN_MS: u64 = 500;

/// A tail chunk that is flushed and unused for this many milliseconds is evicted.
pub const CHUNK_IDLE_MS: u64 = 10_000;

/// Bytes of segment writes in flight per shard and directory. The limit counts bytes and not writes, because
/// a loop turn that appends a megabyte has to flush as much, in any number of pieces.
pub const SEGMENT_WRITES_BYTES_MAX: usize = 8 * CHUNK_BYTES_MAX;

/// Logs per shard and directory that flush full chunks concurrently. If many logs are new, most of them wait
/// for their files to be created.
pub const SEGMENT_WRITERS: usize = 64;

/// Writes of full chunks in flight while flushes keep up. Few, because they share the device with journal
/// commits, which clients wait for.
pub const SEGMENT_WRITES_PACED: usize = 2;

/// Bytes of one segment write while flushes keep up.
pub const SEGMENT_WRITE_BYTES: usize = 256 << 10;

/// Interval at which an append that waits for memory checks again, milliseconds.
pub const MEMORY_EVERY_MS: u64 = 10;

/// Unflushed bytes per shard and directory above which flushes count as lagging and are not throttled. Chunks
/// that are still filling count too, so flushes of many busy partitions are never throttled. Nor are they
/// throttled with more than [`JOURNAL_NEARLY_FULL_PERCENT`] of the journal in use: appends would soon have to wait.
pub const SEGMENT_BACKLOG_BYTES: u64 = 32 << 20;
pub const JOURNAL_NEARLY_FULL_PERCENT: u64 = 75;

/// Bytes of one allocation step of a segment, doubled from the smallest to the largest as it grows.
pub const ALLOCATE_BYTES_MIN: u64 = 64 << 10;
pub const ALLOCATE_BYTES_MAX: u64 = 64 << 20;

/// After a segment that filled within this time, the next one is expected to become as large.
pub const SEGMENT_FILLED_QUICKLY: Duration = Duration::from_secs(30);

/// Segments per shard and directory that are closed or synced concurrently in the background, of one log or
/// of several. Each takes a worker thread and a second copy of its indexes in memory.
pub const SEGMENT_CLOSINGS_MAX: usize = 8;

/// Backoff before the failed close of a segment is retried, milliseconds.
pub const CLOSING_RETRY_MS: u64 = 500;

/// Longest time between two checkpoints of a shard that has appended, milliseconds, unless they are large.
pub const CHECKPOINT_EVERY_MS: u64 = 5_000;

/// A checkpoint above this size, which takes about 3,000 partitions or 10,000 producers, is repeated only when
/// that multiple of its size has been appended, or after that interval.
pub const LARGE_CHECKPOINT_BYTES: u64 = 512 << 10;
pub const APPENDED_PER_CHECKPOINT_BYTE: u64 = 4;
pub const LARGE_CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The same in a cluster, where a restarted leader serves consumers up to the high watermark in its checkpoint.
pub const REPLICA_CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Logs that a periodic task looks at before it yields to the shard's other tasks.
pub const SCANNED_LOGS_PER_TURN: usize = 1024;

/// Deleted segments whose files are renamed before the log's flushes and appends get the flush lock.
pub const DELETED_SEGMENTS_PER_LOCK: usize = 8;

/// Partitions that are removed or moved from a shard's log directory concurrently. No checkpoint runs meanwhile.
pub const CONCURRENT_REMOVALS_MAX: usize = 32;

/// Logs that one checkpoint writes and syncs at the same time.
pub const CHECKPOINT_SYNCS_MAX: usize = 16;

/// Above this many busy logs of all shards, or the minimum on one shard, their writes and syncs are spread over time. Writing and
/// syncing that many at once takes a tenth of a second of a disk with 3,000 writes per second.
pub const MANY_LOGS: usize = 128;
pub const MANY_LOGS_MIN: usize = 32;

/// Among many busy logs, a flush of fewer bytes is deferred, and adjacent chunks are copied into one write of up to the second size.
pub const DEFERRED_FLUSH_BYTES_MAX: u64 = 128 << 10;
pub const MERGED_WRITE_BYTES_MAX: usize = SEGMENT_WRITE_BYTES;

/// A deferred flush waits for about this many steps of this length. The short step applies while the tails' memory is used up.
pub const DEFERRED_FLUSH_STEPS: usize = 200;
pub const DEFERRED_FLUSH_STEP: Duration = Duration::from_millis(20);
pub const DEFERRED_FLUSH_URGENT_STEP: Duration = Duration::from_millis(1);

/// Among many busy logs, the cached journal is written back at this interval, while all shards together commit at most this much
/// per second. That is under a third of a small cloud volume's bandwidth.
pub const JOURNAL_WRITE_BACK_INTERVAL: Duration = Duration::from_millis(100);
pub const JOURNAL_WRITE_BACK_BYTES_PER_S: u64 = 36_000_000;

/// The logs that the sweeps of all shards sync per second, unless a round would then take longer than the maximum.
pub const SWEPT_LOGS_PER_S: f64 = 160.0;
pub const SWEEP_DURATION_MAX: Duration = Duration::from_secs(30);

/// A round of a sweep ends before the journal's size divided by this has been committed. It checks that at this interval.
pub const SWEEP_JOURNAL_SHARE: u64 = 3;
pub const SWEEP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The checkpoints that one round requests while half of the journal is in use.
pub const SWEEP_CHECKPOINTS: usize = 4;

/// In one round of a sweep, the journal grows by at most the free disk space divided by this.
pub const SWEEP_FREE_SPACE_DIVISOR: u64 = 4;

/// During a sweep, the pre-write of the next journal file is paced to end when this share of the active one is in use.
pub const SWEEP_PREWRITTEN_AT_SHARE: f64 = 0.75;

const _: () = assert!(SWEEP_PREWRITTEN_AT_SHARE < PREWRITE_UNTIL_SHARE);
const _: () = assert!(SWEEP_DURATION_MAX.as_millis() >= CHECKPOINT_EVERY_MS as u128);

/// Logs whose state a checkpoint captures before it yields to the shard's other tasks.
pub const SNAPSHOT_LOGS_PER_TURN: usize = 32;

/// For that purpose, this many producers count as another log.
pub const SNAPSHOT_PRODUCERS_PER_LOG: usize = 128;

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

/// Deleted files are freed without pauses once nothing has been appended for this long.
pub const DISCARD_IDLE_AFTER: Duration = Duration::from_millis(100);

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

/// Size of the reserve file of a shard without a partition in the directory, whose checkpoint is only a header.
pub const RESERVE_FILE_UNUSED_BYTES: u64 = 64 << 10;

/// How often free disk space is queried, milliseconds. The shorter interval applies below `DISK_LOW_BYTES`
/// of free space, because a fast device fills gigabytes in a second.
pub const DISK_SPACE_EVERY_MS: u64 = 500;
pub const DISK_SPACE_EVERY_MS_WHEN_LOW: u64 = 10;
pub const DISK_LOW_BYTES: u64 = 2 << 30;

/// While a query of the free space takes longer than this, the last sample is used without subtracting later flushes.
pub const DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(1);

/// One preallocation step of a segment takes at most the remaining disk space divided by this, because many
/// segments may be growing.
pub const ALLOCATE_FREE_SPACE_DIVISOR: u64 = 16;

/// Producers that a partition remembers while their first batch is being verified, or has failed that. Producers with a
/// stored batch are limited only by the `ProducerBudget`.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 10_000;

/// The memory that a producer's state takes in one partition, bytes: its five batches, and its slot in a half-empty table.
pub const PRODUCER_STATE_BYTES: usize = 384;

/// After a partition has refused a producer for lack of memory, new producers must start at sequence 0 for this
/// long. It outlasts the requests that the refused producer had in flight.
pub const REFUSED_PRODUCER_WINDOW: Duration = Duration::from_secs(60);

/// The largest producer snapshot or list of leader epochs that a follower takes from remote storage, bytes.
pub const RECEIVED_STATE_BYTES_MAX: usize = 128 << 20;

/// The longest wait for the checkpoint that makes closed segments uploadable.
pub const EXPORT_CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(CHECKPOINT_EVERY_MS);

/// Batches remembered per producer to detect duplicates (Kafka's `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub const PRODUCER_BATCHES_MAX: usize = 5;

/// Size of the largest folio, the page cache's allocation unit, with 4 KiB pages. A folio is aligned to its size.
pub const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// How far beyond a read the kernel is assumed to read ahead: twice a `read_ahead_kb` of 16 MiB.
pub const KERNEL_READAHEAD_BYTES_MAX: u64 = 32 << 20;

/// Fewer bytes are copied into the socket: sendfile takes three more packets and system calls than one send.
pub const SEND_FILE_BYTES_MIN: usize = 64 << 10;

/// Bytes of one sendfile call, which runs on the shard's thread.
pub const SEND_FILE_STEP_BYTES: u64 = 1 << 20;

/// The bytes of a file range that a connection holds in memory at a time, if the range has left the page cache.
pub const EVICTED_PIECE_BYTES: usize = 64 << 10;

/// Such ranges that a shard reads as a whole, to validate them, at the same time.
pub(crate) const REVALIDATIONS_MAX: usize = 2;

/// A span of validated batches grows up to this size. A response that uses sendfile may fall short of its
/// size limit by as much.
pub const SPAN_BYTES_MAX: usize = 64 << 10;

/// Spans take at most the cold cache's size divided by this. A gigabyte of segments needs 0.7 to 1.3 MB.
pub const SPAN_MEMORY_SHARE: usize = 8;

/// Cached bytes are validated again after this long. Expired spans are removed every `SPAN_EXPIRY_INTERVAL`.
pub const SPAN_LIFETIME: Duration = Duration::from_secs(600);
pub const SPAN_EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// While producers are active, bytes read from the page cache count toward the cold read throttle divided by this.
pub const CACHED_READ_COST_SHARE: usize = 4;

/// A shard writes through the page cache for future readers up to this many batches per second. The limit on bytes applies only
/// if its CPU time is unknown.
pub const MODERATE_BYTE_RATE_MAX: f64 = 160e6;
pub const MODERATE_BATCH_RATE_MAX: f64 = 20_000.0;

/// Up to this many bytes per second, those writes cost too little to depend on the CPU.
pub const LOW_BYTE_RATE_MAX: f64 = 64e6;

/// A shard stops having CPU to spare above the first share of its core, and has it again below the second.
pub const BUSY_CPU_SHARE: f64 = 0.85;
pub const SPARE_CPU_SHARE: f64 = 0.6;
/// The time over which that share is measured.
pub const CPU_SHARE_WINDOW: Duration = Duration::from_millis(500);

/// The logs of a request or commit that are prefetched together, and the most bytes of each batch. They fit a core's L2 cache.
pub const PREFETCHED_LOGS: usize = 32;
pub const PREFETCHED_BATCH_BYTES_MAX: usize = 1280;
pub const PREFETCHED_WATCHES_MAX: usize = 4;

/// Under moderate load, a log is flushed through the page cache if it gets at least this many bytes per second.
pub const CACHED_LOG_RATE_MIN: f64 = 100e3;

/// A log's writes go through the page cache for this long after a fetch below its tail.
pub const READER_LAGGING_FOR: Duration = Duration::from_secs(10);

/// A log's writes also go through the page cache while the age of its last fetch is between these two, and
/// that fetch has not reached the log end.
pub const READER_SILENT_AFTER: Duration = Duration::from_millis(100);
pub const READER_FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// Readers per log whose segment position is remembered between their reads. Further readers search the index.
pub const READ_ENDS_MAX: usize = 8;

/// Bytes of one cold chunk, the unit of reading and caching segments.
pub const COLD_CHUNK_BYTES: usize = 256 << 10;

/// Initial size of a shard's cold cache, bytes. It grows when readers request chunks that it has evicted.
pub const COLD_CACHE_FIRST_BYTES: usize = 16 << 20;

/// Cold chunks read ahead of a reader that moves forward.
pub const READ_AHEAD_CHUNKS: u64 = 4;

/// Has no effect.
#[deprecated = "the kernel reads ahead"]
pub const IDLE_READ_AHEAD_READS: u64 = 2;
/// Has no effect.
#[deprecated = "the kernel reads ahead"]
pub const IDLE_READ_AHEAD_CHUNKS_MAX: u64 = 16;
/// Has no effect.
#[deprecated = "the kernel reads ahead"]
pub const IDLE_READ_AHEAD_LOADS_MAX: usize = 32;

/// A cold chunk remembers the CRC check of batches from this size on, which takes at most 3 % of its size. Checking a smaller
/// batch again is as cheap as looking it up.
pub const VALIDATED_BATCH_BYTES_MIN: usize = 256;

/// Minimum and maximum number of idle segment files kept open per shard and directory. Between them, the
/// number is a share of the process's open file limit.
pub const OPEN_SEGMENTS_MIN: usize = 64;
pub const OPEN_SEGMENTS_MAX: usize = 4096;

/// The open file limit divided by this is reserved for checkpoints, journals and similar files.
pub const OTHER_FILES_SHARE: usize = 16;

/// Has no effect: indexes are bounded in bytes, by [`INDEX_BLOCKS_SHARE`] and [`INDEX_ENTRIES_SHARE`].
pub const CACHED_INDEXES_MAX: usize = 64;

/// The unit of reading and caching index files, bytes: a multiple of the entry sizes of offset and time indexes.
pub const INDEX_BLOCK_BYTES: usize = 4080;

/// Cached index blocks may take the size of a shard's cold cache divided by the first value, and unwritten
/// index entries that size divided by the second.
pub const INDEX_BLOCKS_SHARE: usize = 8;
pub const INDEX_ENTRIES_SHARE: usize = 4;

/// The indexes that a shard rebuilds at the same time in one directory, bytes. A larger one is rebuilt alone.
pub const INDEX_BUILDS_BYTES_MAX: usize = 8 << 20;

/// An offset index whose last entry is more than this many bytes before the end of its segment has lost entries.
pub const UNINDEXED_BYTES_MAX: u64 = 32 << 20;

/// How much of a segment is compared with the last entry of its time index, after that entry and at the end, bytes.
pub const TIME_INDEX_VERIFIED_BYTES: u64 = 1 << 20;

/// Logs that a shard closes at the same time in a clean shutdown. Each waits mostly for syncs.
pub const SHUTDOWN_LOGS_MAX: usize = CHANGE_THREADS_MAX;

const _: () = assert!(JOURNAL_FIRST_FILE_BYTES > 2 * COMMIT_BYTES_MAX as u64);
const _: () = assert!(CONCURRENT_COMMIT_BYTES_MIN <= COMMIT_BYTES_MAX);
const _: () = assert!(LARGE_BATCH_BYTES <= BATCH_BYTES_MAX && BATCH_BYTES_MAX <= LARGE_BATCHES_BYTES_MAX);
const _: () = assert!(CHUNK_BYTES_MIN.is_power_of_two() && CHUNK_BYTES_MAX.is_power_of_two());
const _: () = assert!(CHUNK_BYTES_MIN >= 2 * PAGE_BYTES);
const _: () = assert!(CHUNK_BYTES_MIN <= CHUNK_SHARE_MIN && CHUNK_SHARE_MIN <= CHUNK_BYTES_MAX);
const _: () = assert!(COLD_CHUNK_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(ALLOCATE_BYTES_MIN.is_multiple_of(PAGE_BYTES as u64));

/// Cold reads in flight per shard: few, because they share the device with journal commits. Read-ahead starts
/// only while more than half of these slots are free.
pub const COLD_READS_MAX: usize = 2;

/// A directory without appends (other than offset commits) for this long, or up to twice as long, allows up
/// to `COLD_READS_IDLE_FACTOR` times as many cold reads. Each read slower than `COLD_READ_SLOW` lowers the
/// number again.
pub const COLD_READS_IDLE_AFTER: Duration = Duration::from_millis(500);
pub const COLD_READS_IDLE_FACTOR: usize = 8;
pub const COLD_READ_SLOW: Duration = Duration::from_millis(5);

const _: () = assert!(RECOVERY_READS_MAX * COLD_READS_IDLE_FACTOR <= DIRECTORY_READS_MAX);

/// Consumers' cold reads are throttled for this long after an append, so a few appends per second barely slow
/// a lagging consumer.
pub const COLD_PACED_FOR: Duration = Duration::from_millis(10);

/// Throttled consumers always get this multiple of the append rate, measured over `PRODUCED_RATE_WINDOW`, and
/// wait at most `COLD_WAIT_MAX` for a chunk.
pub const CATCH_UP_FACTOR: f64 = 3.0;
pub const PRODUCED_RATE_WINDOW: Duration = Duration::from_millis(100);
pub const COLD_WAIT_MAX: Duration = Duration::from_millis(50);

/// A log's append rate is estimated from this many of its newest chunks.
pub const GROWTH_CHUNKS: usize = 8;

/// Initial limit on cold reads in flight per directory during recovery. There are no appends then, so a fast
/// disk gets up to [`COLD_READS_IDLE_FACTOR`] times as many.
pub const RECOVERY_READS_MAX: usize = 8;

/// Maximum decompressed size of a batch whose records are inspected: when it is produced, for a lookup by timestamp, or
/// by the cleaner.
pub const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

const _: () = assert!(BATCH_BYTES_MAX <= DECOMPRESSED_BYTES_MAX);

/// Large batches per shard and directory that are decompressed concurrently for an append. One may take
/// `DECOMPRESSED_BYTES_MAX` if it is compressed again, is a single snappy block, or has a zstd window of that size.
pub const DECOMPRESSIONS_MAX: usize = 2;

/// The decompressed size up to which a produced batch is validated ahead of larger ones.
pub const SMALL_BODY_BYTES_MAX: usize = 1 << 20;

/// The work of validation after which a shard's other tasks run. The unit is the cost of one decompressed byte, about a nanosecond.
pub const DECODE_TURN_WORK: usize = 512 << 10;
/// The fixed cost of a step of a decoder, and that of a record, in the same unit.
pub const DECODE_STEP_WORK: usize = 1 << 10;
pub const DECODE_RECORD_WORK: usize = 16;

/// The output of one step of a decoder, unless the format has larger blocks: LZ4 up to 4 MiB, and snappy up to the next limit.
pub const DECODE_PIECE_BYTES: usize = 64 << 10;
pub const SNAPPY_WHOLE_BLOCK_BYTES_MAX: usize = 1 << 20;
/// The input of one step of gzip, in which every ten bits may begin a block.
pub const GZIP_STEP_INPUT_BYTES: usize = 4 << 10;

/// The largest buffer, and the largest zstd context, that a thread keeps for its next batch.
pub const DECODER_KEPT_BYTES_MAX: usize = 4 << 20;

/// Maximum number of invalid records that the error for a rejected batch lists.
pub const REFUSED_RECORDS_MAX: usize = 100;

/// Bytes that are decompressed, and records that are inspected, before a task yields to the shard's other tasks.
pub const DECOMPRESS_SLICE_BYTES: u64 = 64 << 10;
pub const LOOKUP_RECORDS_PER_TURN: usize = 4096;

/// Smallest and largest read of a journal scan, bytes. The smallest follows a skipped payload; the largest
/// applies where every page is examined.
pub const JOURNAL_PEEK_BYTES: usize = 16 << 10;
pub const JOURNAL_SCAN_BYTES: usize = 1 << 20;

/// Journal files that recovery scans concurrently.
pub const JOURNAL_SCANS_MAX: usize = 8;

/// Bytes of commits that recovery reads ahead of the one it replays; a single larger commit is read alone.
pub const JOURNAL_AHEAD_BYTES: usize = 8 << 20;

/// Logs that recovery writes or syncs at the same time: each waits mostly for the disk, and the file system's
/// own journal makes many syncs durable with one write.
pub const RECOVERY_LOGS_MAX: usize = 64;

/// Logs that recovery scans at the same time to rebuild derived files. Each takes twice [`JOURNAL_SCAN_BYTES`].
pub const RECOVERY_RESCANS_MAX: usize = 4;

/// Bytes of segments that a start scans in each directory to verify derived files that no checkpoint covers yet.
pub const RECOVERY_VERIFIED_BYTES_MAX: u64 = 256 << 20;

/// Partition directories that recovery compares with their checkpoints at a time.
pub const RECOVERY_COMPARISONS_MAX: usize = 16;

/// Held files that recovery writes in one pass over the journals, and the bytes that each gathers for one write.
pub const HELD_WRITERS_MAX: usize = 128;
pub const HELD_COMMIT_BYTES: usize = 128 << 10;

/// Kernel workers of recovery's ring. Each file creation, allocation or sync blocks one of them.
pub const RECOVERY_WORKERS: u32 = RECOVERY_LOGS_MAX as u32;

/// Largest checkpoint that a start reads, bytes: one read(2). Ten thousand idempotent
/// producers take about 1 MB.
pub const CHECKPOINT_BYTES_MAX: u64 = 0x7fff_f000;

/// How long a commit waits for journal space before its producers get an error, milliseconds. It is below the
/// clients' default (`request.timeout.ms`, 30 s).
pub const COMMIT_TIMEOUT_MS: u64 = 20_000;

/// How long a journal that cannot grow waits before it tries again, milliseconds.
pub const JOURNAL_RETRY_MS: u64 = 200;

/// Bytes of one read and of one write of the cleaner.
pub const CLEAN_WINDOW_BYTES: usize = 256 << 10;

/// The cleaner's memory for a batch, as a multiple of the batch's size: the batch, its retained records, the
/// rebuilt batch, and the write buffer.
pub const CLEAN_COPIES: usize = 4;

/// Bytes of records that the cleaner processes before it yields to the shard's other tasks.
pub const CLEAN_SLICE_BYTES: usize = 64 << 10;

/// While a shard receives appends, the cleaner pauses for this multiple of the time that it has worked.
pub const CLEAN_BUSY_SHARE: u32 = 4;
/// The longest single pause of the cleaner while the shard receives appends.
pub const CLEAN_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Minimum interval between two searches for a log to clean, whatever `log.cleaner.backoff.ms` says: each
/// search visits all logs.
pub const CLEAN_BACKOFF_MIN: Duration = Duration::from_millis(10);

/// One search selects the logs that are due, divided by this. It yields after looking at that many logs.
pub const CLEAN_ROUND_SHARE: usize = 8;
pub const CLEAN_SEARCH_LOGS_PER_TURN: usize = 256;

/// How long compaction waits for replaced segments to free their disk space, and how often it checks.
pub const CLEAN_DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(10);
pub const CLEAN_DISK_SPACE_RETRY: Duration = Duration::from_millis(100);

/// Bytes of one read and of one write while a log is copied to another directory.
pub const RELOCATION_WINDOW_BYTES: usize = 256 << 10;

/// Bytes that are copied before they are read back and checked.
pub const RELOCATION_STEP_BYTES: u64 = 8 << 20;

/// Files of a copy that are synced at the same time.
pub const RELOCATION_SYNCS_MAX: usize = 32;

/// Once a move between log directories has at most this many bytes left to copy, appends are blocked while it
/// copies the rest.
pub const RELOCATION_LAG_BYTES: u64 = 512 << 10;

/// How long the switch to another log directory blocks appends while it waits for earlier ones to commit,
/// milliseconds. It is also the backoff before the next attempt.
pub const RELOCATION_SWITCH_TIMEOUT_MS: u64 = 50;

const _: () = assert!(RELOCATION_WINDOW_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(CLEAN_WINDOW_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(SEGMENT_WRITE_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(JOURNAL_PEEK_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(JOURNAL_SCAN_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(CLEAN_SLICE_BYTES <= CLEAN_WINDOW_BYTES);

#[doc(hidden)]
pub use deprecated::*;
