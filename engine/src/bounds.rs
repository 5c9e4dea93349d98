//! Every limit of the engine in one place, with the relations between them checked at compile time.

use std::time::Duration;

/// Task polls between two driver turns. Bounds how long a completion can wait behind ready tasks.
pub const TASK_POLLS_PER_TURN_MAX: usize = 256;

/// A turn that has taken this long leaves what is still ready to the next one:
/// completions are looked at in between.
pub const TURN_TIME_MAX: Duration = Duration::from_millis(3);

/// The consecutive turns, and the time in them, that other tasks get before a deferred one runs.
pub(crate) const DEFERRED_SKIPPED_TURNS_MAX: u32 = 8;
pub(crate) const DEFERRED_SKIPPED_TIME_MAX: Duration = Duration::from_micros(500);

/// Deferred tasks then get the time of those tasks, divided by this.
pub(crate) const DEFERRED_TIME_DIVISOR: u32 = 2;

/// Deferred tasks that one turn resumes.
pub(crate) const DEFERRED_PER_TURN_MAX: usize = TASK_POLLS_PER_TURN_MAX / 4;

/// How often background work yields the CPU to one buffered write. The scheduler may pick another thread, and a write that waits for
/// the disk gains nothing.
pub(crate) const WRITE_YIELDS_MAX: u32 = 8;

/// A task poll or loop turn longer than this is logged.
pub const STALL_WARN: Duration = Duration::from_millis(5);

/// How often a busy shard looks how long it had to wait for a CPU, which is not a stall of its own.
pub const CPU_WAIT_EVERY: Duration = Duration::from_millis(10);

/// Entries of a ring's submission queue; more wait in memory and are submitted in the same turn.
pub const SUBMISSION_ENTRIES: u32 = 1024;

/// Entries of a ring's completion queue; more wait in the kernel.
pub const COMPLETION_ENTRIES: u32 = 8192;

/// A shard does not poll while it makes durable writes of this size, bytes: they take much longer than a wake-up.
pub const UNPOLLED_WRITE_BYTES: usize = 96 << 10;

/// Events that one `epoll_wait` returns; more wait in the kernel for the next turn.
pub const EPOLL_EVENTS_MAX: usize = 1024;

/// Buffers of one gathering send; a longer list is sent in several.
pub const SEND_BUFFERS_MAX: usize = 64;

/// Bytes of one zero-copy send. Below the minimum, pinning pages and the notification cost more than a copy. A longer response
/// takes several sends, so that its memory is released as it goes, and one send fits the usual locked memory limit.
pub const ZERO_COPY_BYTES_MIN: usize = 32 << 10;
pub const ZERO_COPY_BYTES_MAX: usize = 1 << 20;

/// The minimum average size of its buffers: each takes one of a packet's 17 fragments.
pub const ZERO_COPY_PART_BYTES_MIN: usize = 4 << 10;

/// Bytes that a shard's zero-copy sends may be charged; further sends are copied. A buffer keeps its whole chunk in memory, so
/// each is charged at least [`COLD_CHUNK_BYTES`].
pub const ZERO_COPY_PINNED_BYTES_MAX: usize = 32 << 20;

/// Sends that a connection copies after the kernel has refused one for lack of memory, that one included.
pub const ZERO_COPY_BACKOFF_SENDS: u32 = 16;

/// A longer response is copied. It may hold a [large batch](LARGE_BATCH_BYTES), whose memory other readers wait for.
pub const ZERO_COPY_RESPONSE_BYTES_MAX: usize = LARGE_BATCH_BYTES;

const _: () = assert!(ZERO_COPY_BYTES_MIN <= ZERO_COPY_BYTES_MAX);
const _: () = assert!(ZERO_COPY_PINNED_BYTES_MAX.is_multiple_of(ZERO_COPY_BYTES_MAX));

/// What a record of TLS holds at most (RFC 8446, section 5.1).
pub const TLS_RECORD_BYTES_MAX: usize = 16 << 10;

/// Headers of gathering sends that a ring keeps for reuse (about 1 KiB each).
pub const SEND_HEADERS_KEPT_MAX: usize = 256;

/// Bytes of one read, write, receive or send; a longer one completes partially. Below the
/// kernel's own 2 GiB - 4 KiB.
pub const TRANSFER_BYTES_MAX: usize = 1 << 30;

/// Calls in flight from one shard to another; more callers wait for a credit, in order.
pub const MESH_CALLS_PER_PAIR_MAX: usize = 1024;

/// Incoming mesh messages for each shard, after which a loop turn takes no further delivery.
pub const MESH_MESSAGES_PER_TURN_MAX: usize = 256;

const _: () = assert!(TURN_TIME_MAX.as_nanos() < STALL_WARN.as_nanos());
const _: () = assert!(SUBMISSION_ENTRIES < COMPLETION_ENTRIES);
// UIO_MAXIOV of the kernel.
const _: () = assert!(SEND_BUFFERS_MAX <= 1024);
const _: () = assert!(TRANSFER_BYTES_MAX.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(MESH_MESSAGES_PER_TURN_MAX <= MESH_CALLS_PER_PAIR_MAX);

/// Size of a journal's first file, bytes: small, so that a start is quick and an idle shard takes little.
pub const JOURNAL_FIRST_FILE_BYTES: u64 = 8 << 20;

/// The same for a shard that gets its first partition while the disk is nearly full, bytes.
pub const JOURNAL_SMALL_FILE_BYTES: u64 = 256 << 10;

/// Size of a journal's further files, bytes.
pub const JOURNAL_FILE_BYTES: u64 = 64 << 20;

/// What a journal grows to before its checkpoints have shown that it needs more, bytes.
pub const JOURNAL_YOUNG_BYTES: u64 = 64 << 20;

/// A journal has room for so many times what is committed during a checkpoint. Checkpoints begin when half of
/// it is in use, so with appends at full speed they run for about an eighth of the time.
pub const JOURNAL_BYTES_PER_CHECKPOINTED: u64 = 16;

/// The cached journal lies in the kernel's memory, which writes what was used of it every half minute, and without a pause once it
/// has much to write. So it goes round in little, in more only while its logs are many.
pub const CACHED_JOURNAL_BYTES_MAX: u64 = 256 << 20;

/// So much is enough for it while segments keep up, and its logs are few, bytes.
pub const CACHED_JOURNAL_CALM_BYTES: u64 = 16 << 20;

/// It may have so many times what is enough, for when they do not.
pub const CACHED_JOURNAL_ROOM: u64 = 4;

/// Its largest files are one in so many of that: some are free while others are emptied.
pub const CACHED_JOURNAL_FILES: u64 = 8;

/// Logs that had to write less than this each, bytes, before the cached journal could free a file have it grow.
pub const WRITE_WORTH_BYTES: u64 = 64 << 10;

/// While segments take over what is in the cached journal, its files are freed so often.
pub const CACHED_RELEASE_EVERY: Duration = Duration::from_millis(10);

/// Ranges of segments that the kernel is told to write at a time, per shard and directory.
pub const WRITE_BACKS_MAX: usize = 4;

/// Bytes of each, joined from writes that follow one another; and after one that took so long. Then the kernel has filled the disk's
/// queue by itself, each takes as long whatever its size, and appends wait for room although the disk makes some.
pub const WRITE_BACK_BYTES: u64 = 1 << 20;
pub const WRITE_BACK_QUEUED_BYTES: u64 = 4 << 20;
pub const WRITE_BACK_QUEUED: Duration = Duration::from_millis(200);

/// While the disk lags, so long passes before each [`CHECKPOINT_SYNCS_MAX`] syncs of logs that do not wait for it: thousands in a
/// row would take all writes that it has.
pub const LAGGING_SYNC_PAUSE: Duration = Duration::from_millis(500);

/// Changes of names and sizes and syncs that a shard has in flight in one log directory, and as many closes; more wait for their
/// turn. Each takes a thread, which exists only while it is used.
pub const WORKERS_PER_DIRECTORY: usize =
    2 * CHECKPOINT_SYNCS_MAX + SEGMENT_CLOSINGS_MAX + 2 * WRITE_BACKS_MAX;

/// The same of opens and reads, and of writes. The engine's own bounds are lower, unless hundreds of logs have left the journal.
pub const DIRECTORY_READS_MAX: usize = 64;
pub const DIRECTORY_WRITES_MAX: usize = 4 * SEGMENT_WRITERS;

/// Threads per shard and log directory for file operations that io_uring does not perform; further operations wait for one. This many
/// each for reads, durable writes and other direct writes, which wait for the device.
pub const DEVICE_THREADS_MAX: usize = 16;

/// The same for writes to the page cache, which mostly take CPU time.
pub const BUFFERED_WRITE_THREADS_MAX: usize = 8;

/// The same for syncs and changes of names and sizes. A checkpoint's syncs leave threads for the rest.
pub const CHANGE_THREADS_MAX: usize = 2 * CHECKPOINT_SYNCS_MAX;

/// The same for closing files.
pub const CLOSE_THREADS_MAX: usize = 4;

/// Threads that list directories, per shard and log directory. All shards share as many per directory to look up its free space.
pub const QUERY_THREADS_MAX: usize = 4;

/// A ring that could not start a kernel worker tries again after this long.
pub const RING_WORKER_RETRY: Duration = Duration::from_secs(1);

/// A thread for blocking calls ends after so long without work.
pub const POOL_IDLE: Duration = Duration::from_secs(5);
pub const POOL_STACK_BYTES: usize = 256 << 10;

/// Parts of one gathering write (IOV_MAX).
pub const GATHERED_PARTS_MAX: usize = 1024;

/// A directory whose checkpoints have failed for so long, and not for lack of space or descriptors, is fenced.
pub const CHECKPOINT_FAILING_MAX: Duration = Duration::from_secs(10);

/// A disk counts as full for so long after a write said so. Failed writes are retried more often, so this ends it only where
/// nothing is left to retry.
pub const DISK_FULL_FOR: Duration = Duration::from_millis(3 * CHECKPOINT_EVERY_MS);

/// A shard whose thread wanted its core for more than this share of the last milliseconds waits for that and not for the disk.
pub const CORE_BUSY_SHARE: f64 = 0.75;
pub const CORE_MEMORY: Duration = Duration::from_millis(20);

/// It asks the kernel no more often.
pub const CORE_LOOK_EVERY: Duration = Duration::from_millis(5);

/// What `os` and `memory` may leave to the kernel to write: one of so many bytes of the memory that there is. With the cached
/// journal that stays below a tenth (`vm.dirty_background_ratio`), from where on the kernel writes by itself: in an order of its
/// own, and the journal over and over.
pub const WRITE_BEHIND_SHARE: u64 = 16;

/// Of that, the cached journal has at most one in so many.
pub const CACHED_JOURNAL_SHARE: u64 = 4;

/// The same while it overflows, because the disk has stalled.
pub(crate) const JOURNAL_OVERFLOW_SHARE: u64 = 2;

/// It does not start to overflow with less than one in so many bytes of the write-behind limit left: then the disk is too slow, and
/// producers have to wait.
pub(crate) const WRITE_BEHIND_EXHAUSTED_SHARE: usize = 8;

const _: () = assert!(JOURNAL_OVERFLOW_SHARE <= CACHED_JOURNAL_SHARE);
const _: () = assert!(10 * (JOURNAL_OVERFLOW_SHARE + 1) < WRITE_BEHIND_SHARE * JOURNAL_OVERFLOW_SHARE);

/// The disk lags while the kernel has more than one in so many of it to write, and while what it has written last had been there for
/// longer: who writes past it waits as long.
pub const WRITE_BEHIND_LAG_SHARE: usize = 16;
pub const WRITE_BEHIND_LAG: Duration = Duration::from_millis(100);

/// A file of which the kernel has more than one in so many to write is synced later: once less of it is left, which for the file
/// that a log writes to may be when the next one is begun.
pub const WRITE_BEHIND_SYNC_SHARE: usize = 64;

/// Percent of a journal in use from which on segments should take over, for `disk` with a checkpoint.
pub const JOURNAL_PRESSED_PERCENT: u64 = 50;

/// The same for a cached journal that has grown for many logs. What it holds, less one file, is what they can gather for a write.
pub const GATHERING_PRESSED_PERCENT: u64 = 68;

const _: () = assert!(GATHERING_PRESSED_PERCENT < JOURNAL_SHORT_PERCENT);

/// Bytes of one step of pre-writing a journal file.
pub const JOURNAL_PREWRITE_BYTES: usize = 1 << 20;

/// The same for a file that is not needed yet, and the pause after each step: this many times as long as the
/// step took, but at most so long.
pub const PREWRITE_AHEAD_BYTES: usize = 256 << 10;
pub const PREWRITE_PAUSE_SHARE: u32 = 4;
pub const PREWRITE_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Pre-writing ends when this share of the active file is in use: the new one has yet to be synced.
pub const PREWRITE_UNTIL_SHARE: f64 = 0.875;

/// Payload bytes of one commit; a single larger batch still makes one. With several in
/// flight, more in one adds nothing.
pub const COMMIT_BYTES_MAX: usize = 1 << 20;

/// Commits of one journal in flight: while one is being synced, the next one's bytes are on their way. Four
/// gained nothing over two in measurements, and each is one more that a crash may leave unfinished.
pub const COMMITS_IN_FLIGHT_MAX: usize = 2;

/// Payload bytes for which a further commit is started beside those in flight; less waits and gathers.
pub const COMMIT_BYTES_WORTH_A_WRITE: usize = 64 << 10;

/// On a crowded core others go first so often at most, before a commit that has fewer bytes.
pub const COMMIT_YIELDS_MAX: usize = 4;
pub const COMMIT_YIELDS_BELOW_BYTES: usize = 256 << 10;

/// Batches of one commit.
pub const COMMIT_ENTRIES_MAX: usize = 8192;

/// A journal that is quiet for this long attests its last commit with an empty one, milliseconds.
pub const ATTEST_AFTER_MS: u64 = 20;

/// Largest batch that is appended, bytes. A commit with it makes the journal a file of its size. What lies in
/// segments may be larger: Kafka stores up to 2 GiB as one batch.
pub const BATCH_BYTES_MAX: usize = 100 << 20;

/// A stored batch above this is read alone, and counts among those that a shard has in memory until its last
/// reader lets it go, bytes. One is read however large it is, several only within the sum.
pub const LARGE_BATCH_BYTES: usize = 8 << 20;
pub const LARGE_BATCHES_BYTES_MAX: usize = 128 << 20;

/// How often a reader looks for the memory of a large batch, and for how long: less than clients wait by
/// default (`request.timeout.ms`, 30 s).
pub const LARGE_BATCH_PAUSE: Duration = Duration::from_millis(5);
pub const LARGE_BATCH_PATIENCE: Duration = Duration::from_secs(20);

/// Of the memory that is available, this share is left to others when a large batch is read.
pub const LARGE_BATCH_SPARES_SHARE: u64 = 4;

/// Largest commit of batches in a spill file, bytes: one large batch, or many
/// small ones with their table.
pub const REST_COMMIT_BYTES_MAX: u64 = (BATCH_BYTES_MAX + 2 * COMMIT_BYTES_MAX) as u64;

/// With so much of a log with `disk` on its way at a time, so often in a row, it is worth writes of its own: they go to its
/// segments, and no longer to the journal.
pub const DIRECT_BYTES_MIN: u64 = 160 << 10;
pub const DIRECT_AFTER: i32 = 16;

/// So much is enough where logs share their syncs.
pub const SHARED_BYTES_MIN: u64 = 48 << 10;

/// How often it is decided whether they do.
pub const SHARING_WINDOW: Duration = Duration::from_secs(2);

/// It is tried on a disk that takes fewer bytes a second of what nobody waits for, if there was so much of that to tell by.
pub const SLOW_BYTES_PER_S: f64 = 250e6;
pub const SLOW_EVIDENCE_BYTES: u64 = 16 << 20;

/// It stays if so many times as much is durable in a second; then for so long, until it has to prove itself once more. If not, it is
/// tried again after so long.
pub const SHARING_WORTH: f64 = 1.1;
pub const SHARING_KEPT: Duration = Duration::from_secs(300);
pub const SHARING_AGAIN: Duration = Duration::from_secs(600);

/// Such a write waits at most so long for more batches, if that has paid: both ways are tried for so many writes, and the better
/// one is kept for so many. Waiting is the better one if it is worth so many times as much.
pub const GATHERING_MAX: Duration = Duration::from_millis(1);
pub const GATHERING_TRIED: u32 = 32;
pub const GATHERING_KEPT: u32 = 2_000;
pub const GATHERING_WORTH: f64 = 4.0 / 3.0;

/// Bytes submitted to one journal and not yet committed; further appends wait, in order.
pub const UNCOMMITTED_BYTES_MAX: usize = 32 << 20;

/// Idle slabs of 2 MiB that a busy shard has ready, mapped and touched.
pub const SLABS_AHEAD: usize = 2;

/// A shard counts as busy for that purpose with this many slabs in use.
pub const SLABS_AHEAD_FROM: usize = 4;

/// Buffers that a shard without slabs takes from the heap before it gets its first, bytes.
pub const SLABS_AFTER_BYTES: usize = 4 << 20;

/// Idle slabs of 2 MiB that a shard keeps for good while it is busy. More are kept as long as they are used
/// again: logs that fill their chunks in step let go of many at once and take as many a little later.
pub const SLABS_KEPT: usize = 8;

/// A slab beyond those goes back to the kernel when none as deep in the pile was taken for so many looks.
pub const SLABS_LOOKS: u32 = 20;

/// Slabs that go back to the kernel at one look: each is a system call of some 50 us.
pub const SLABS_RELEASED_AT_ONCE: usize = 4;

const _: () = assert!(SLABS_AHEAD <= SLABS_KEPT);

/// Smallest and largest tail chunk, bytes. A chunk doubles when the one before filled quickly.
pub const CHUNK_BYTES_MIN: usize = 16 << 10;
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// However many logs share a shard's memory, a chunk may grow to this, bytes, unless appends wait for memory.
pub const CHUNK_SHARE_MIN: usize = 64 << 10;

/// A chunk that filled faster than this is followed by one twice its size, milliseconds.
pub const CHUNK_GROWS_WITHIN_MS: u64 = 500;

/// A tail chunk that is on disk and untouched for this long is dropped, milliseconds.
pub const CHUNK_IDLE_MS: u64 = 10_000;

/// Bytes of segment writes in flight per shard and directory. Bytes and not writes: a turn that takes a megabyte of appends
/// has to write as much, in however many pieces.
pub const SEGMENT_WRITES_BYTES_MAX: usize = 8 * CHUNK_BYTES_MAX;

/// Logs whose turn to write full chunks has come. Where many are new, most of them wait for the kernel to make their files.
pub const SEGMENT_WRITERS: usize = 64;

/// Writes of full chunks in flight while writing keeps up. Few, because the journal's commits share the
/// device with them, and clients wait for those.
pub const SEGMENT_WRITES_PACED: usize = 2;

/// One write of a chunk while writing keeps up, bytes.
pub const SEGMENT_WRITE_BYTES: usize = 256 << 10;

/// An append that waits for memory looks so often whether there is some, milliseconds.
pub const MEMORY_EVERY_MS: u64 = 10;

/// Appended and not yet in segments, bytes per shard and directory: with more, writing has fallen behind and
/// is not paced. Chunks that still fill count, so many busy partitions are never paced. Nor is it with more
/// than [`JOURNAL_SHORT_PERCENT`] of the journal in use: appends would soon have to wait.
pub const SEGMENT_BACKLOG_BYTES: u64 = 32 << 20;
pub const JOURNAL_SHORT_PERCENT: u64 = 75;

/// Bytes of one allocation step of a segment, doubled from the smallest to the largest as it grows.
pub const ALLOCATE_BYTES_MIN: u64 = 64 << 10;
pub const ALLOCATE_BYTES_MAX: u64 = 64 << 20;

/// After a segment that filled within this time, the next one is expected to become as large.
pub const SEGMENT_FILLED_QUICKLY: Duration = Duration::from_secs(30);

/// Segments per shard and directory that are closed or synced at the same time beside appends, of one log or of several: each
/// takes a worker, and its indexes' memory once more.
pub const SEGMENT_CLOSINGS_MAX: usize = 8;

/// After a segment could not be closed, milliseconds.
pub const CLOSING_RETRY_MS: u64 = 500;

/// Longest time between two checkpoints of a shard that has appended, milliseconds.
pub const CHECKPOINT_EVERY_MS: u64 = 5_000;

/// Partitions of a shard and directory that leave it at the same time. No checkpoint is made meanwhile.
pub const DEPARTURES_MAX: usize = 32;

/// Logs that one checkpoint writes and syncs at the same time.
pub const CHECKPOINT_SYNCS_MAX: usize = 16;

/// Logs that a checkpoint takes down before the shard's other tasks get their turn.
pub const SNAPSHOT_LOGS_PER_TURN: usize = 32;

/// Free disk space below which appends are refused, bytes.
pub const DISK_RESERVE_BYTES: u64 = 64 << 20;

/// A shard claims disk space for its next appends in blocks: one in so many of the bytes beside the reserve, and at most so many.
pub const DISK_CREDIT_SHARE: u64 = 128;
pub const DISK_CREDIT_BYTES_MAX: u64 = 1 << 20;

/// Bytes of a removed file that are freed at a time: usually, and at most. A truncation within a folio would zero the rest of it,
/// which a socket may still hold.
pub const DISCARD_STEP_BYTES: u64 = FOLIO_BYTES_MAX;
pub const DISCARD_STEP_BYTES_MAX: u64 = 64 << 20;

/// A file that is open elsewhere is looked at this many times, with this pause: the broker's own descriptors close in the background.
pub const OWN_CLOSE_CHECKS: u32 = 10;
pub const OWN_CLOSE_PAUSE: Duration = Duration::from_millis(10);

/// Removed files are freed at least this many times as fast as producers append.
pub const DISCARD_PER_APPENDED: f64 = 2.0;

/// They are freed without pauses once nothing has been appended for this long.
pub const DISCARD_IDLE_AFTER: Duration = Duration::from_millis(100);

/// They are freed as fast as possible while less than one in so many bytes of the disk is free.
pub const DISCARD_URGENT_SHARE: u64 = 20;

const _: () = assert!(DISCARD_STEP_BYTES_MAX.is_multiple_of(DISCARD_STEP_BYTES));

/// The pause after a step: this many times as long as it took, but at most so long.
pub const DISCARD_PAUSE_SHARE: u32 = 3;
pub const DISCARD_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Room that a shard keeps in each directory for the checkpoints of a full disk, bytes: a checkpoint of
/// 10,000 idempotent producers takes about 1 MB.
pub const BALLAST_BYTES: u64 = 2 << 20;

/// The same for a shard without a partition in the directory, whose checkpoint is only a header.
pub const BALLAST_UNUSED_BYTES: u64 = 64 << 10;

/// How often free disk space is looked up, milliseconds; and how often with less than this free, bytes: a
/// fast device fills gigabytes in a second.
pub const DISK_SPACE_EVERY_MS: u64 = 500;
pub const DISK_SPACE_EVERY_MS_WHEN_SHORT: u64 = 10;
pub const DISK_SHORT_BYTES: u64 = 2 << 30;

/// While a query of the free space takes longer than this, the last sample stands as it is.
pub const DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(1);

/// One segment is allocated ahead by at most this share of the room that is left: many may be growing.
pub const ALLOCATE_SHARE_OF_ROOM: u64 = 16;

/// Producers whose state a partition keeps; the least recently used go first.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 10_000;

/// Batches remembered per producer to answer duplicates (as Kafka's
/// `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub const PRODUCER_BATCHES_MAX: usize = 5;

/// The largest unit of the page cache where pages have 4 KiB. Each starts at a multiple of its size.
pub const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// How far beyond a read the kernel is assumed to read ahead: twice a `read_ahead_kb` of 16 MiB.
pub const KERNEL_READAHEAD_BYTES_MAX: u64 = 32 << 20;

/// Fewer bytes are copied into the socket: sendfile takes three more packets and system calls than one send.
pub const SEND_FILE_BYTES_MIN: usize = 64 << 10;

/// Bytes of one sendfile call, for which the shard does nothing else.
pub const SEND_FILE_STEP_BYTES: u64 = 1 << 20;

/// Batches are described together up to this size. A response from a file may fall short of its limit by as much.
pub const SPAN_BYTES_MAX: usize = 64 << 10;

/// Spans take at most one part in this many of the cold cache. A gigabyte of segments needs 0.7 to 1.3 MB.
pub const SPAN_MEMORY_SHARE: usize = 8;

/// Cached bytes are validated again after this long, and expired spans are looked for this often.
pub const SPAN_LIFETIME: Duration = Duration::from_secs(600);
pub const SPAN_EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Beside producers, a byte from the page cache counts as this fraction of one from the disk against the read rate.
pub const CACHED_READ_COST_SHARE: usize = 4;

/// Up to this many bytes and batches per second, a shard has CPU to spare for writing through the page cache.
pub const MODERATE_BYTE_RATE_MAX: f64 = 160e6;
pub const MODERATE_BATCH_RATE_MAX: f64 = 20_000.0;

/// It does so for logs that get at least this many bytes per second.
pub const CACHED_LOG_RATE_MIN: f64 = 100e3;

/// A log's writes go through the page cache for this long after a fetch below its tail.
pub const READER_BEHIND_FOR: Duration = Duration::from_secs(10);

/// They also do while its last fetch is between these ages, and has not seen the end of the log.
pub const READER_SILENT_AFTER: Duration = Duration::from_millis(100);
pub const READER_FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// Readers of a log's segments whose position is remembered between their reads. Further ones search the index.
pub(crate) const READ_ENDS_MAX: usize = 8;

/// Bytes of one cold chunk, the unit of reading and caching segments.
pub const COLD_CHUNK_BYTES: usize = 256 << 10;

/// What a shard's cold cache holds until readers have come back to what it dropped, bytes.
pub const COLD_CACHE_FIRST_BYTES: usize = 16 << 20;

/// Cold chunks read ahead of a reader that moves forward.
pub const READ_AHEAD_CHUNKS: u64 = 4;

/// Without effect.
#[deprecated = "the kernel reads ahead"]
pub const IDLE_READ_AHEAD_READS: u64 = 2;
/// Without effect.
#[deprecated = "the kernel reads ahead"]
pub const IDLE_READ_AHEAD_CHUNKS_MAX: u64 = 16;
/// Without effect.
#[deprecated = "the kernel reads ahead"]
pub const IDLE_READ_AHEAD_LOADS_MAX: usize = 32;

/// A cold chunk remembers the CRC check of batches from this size on, which takes at most 3 % of its size. Checking a smaller
/// batch again is as cheap as looking it up.
pub const VALIDATED_BATCH_BYTES_MIN: usize = 256;

/// Segment files kept open per shard and directory, beside those in use: a share of the
/// process's limit, within these.
pub const OPEN_SEGMENTS_MIN: usize = 64;
pub const OPEN_SEGMENTS_MAX: usize = 4096;

/// One of so many files and sockets that may be open is kept for checkpoints, journals and the like.
pub const OTHER_FILES_SHARE: usize = 16;

/// No longer used: indexes are bounded in bytes, by [`INDEX_BLOCKS_SHARE`] and [`INDEX_ENTRIES_SHARE`].
pub const CACHED_INDEXES_MAX: usize = 64;

/// The unit of reading and caching index files, bytes: whole entries of both kinds.
pub const INDEX_BLOCK_BYTES: usize = 4080;

/// Of a shard's cold cache, cached blocks may take the first share, and index entries that are in no file yet the second.
pub const INDEX_BLOCKS_SHARE: usize = 8;
pub const INDEX_ENTRIES_SHARE: usize = 4;

/// The indexes that a shard rebuilds at the same time in one directory, bytes. A larger one is rebuilt alone.
pub const INDEX_BUILDS_BYTES_MAX: usize = 8 << 20;

/// An offset index that ends so far before its segment does has lost entries, bytes.
pub const UNINDEXED_BYTES_MAX: u64 = 32 << 20;

/// How much of a segment is compared with the last entry of its time index, after that entry and at the end, bytes.
pub const TIME_INDEX_VERIFIED_BYTES: u64 = 1 << 20;

/// Logs that a shard closes at the same time in a clean shutdown. Each waits mostly for syncs.
pub const SHUTDOWN_LOGS_MAX: usize = CHANGE_THREADS_MAX;

const _: () = assert!(INDEX_BLOCK_BYTES.is_multiple_of(crate::format::index::ENTRY_BYTES));
const _: () = assert!(INDEX_BLOCK_BYTES.is_multiple_of(crate::format::time_index::ENTRY_BYTES));
const _: () = assert!(JOURNAL_FIRST_FILE_BYTES > 2 * COMMIT_BYTES_MAX as u64);
const _: () = assert!(COMMIT_BYTES_WORTH_A_WRITE <= COMMIT_BYTES_MAX);
const _: () = assert!(LARGE_BATCH_BYTES <= BATCH_BYTES_MAX && BATCH_BYTES_MAX <= LARGE_BATCHES_BYTES_MAX);
const _: () = assert!(CHUNK_BYTES_MIN.is_power_of_two() && CHUNK_BYTES_MAX.is_power_of_two());
const _: () = assert!(CHUNK_BYTES_MIN >= 2 * crate::io::PAGE_BYTES);
const _: () = assert!(CHUNK_BYTES_MIN <= CHUNK_SHARE_MIN && CHUNK_SHARE_MIN <= CHUNK_BYTES_MAX);
const _: () = assert!(COLD_CHUNK_BYTES.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(ALLOCATE_BYTES_MIN.is_multiple_of(crate::io::PAGE_BYTES as u64));

/// Cold reads in flight per shard, few because commits share the device with them. Read-ahead begins only
/// while more than half of them are free.
pub const COLD_READS_MAX: usize = 2;

/// A directory without an append (other than offset commits) for this long, or up to twice as long, allows up to this many times
/// as many. Each read that is slower than the last value lowers the number again.
pub const COLD_READS_IDLE_AFTER: Duration = Duration::from_millis(500);
pub const COLD_READS_IDLE_FACTOR: usize = 8;
pub const COLD_READ_SLOW: Duration = Duration::from_millis(5);

const _: () = assert!(RECOVERY_READS_MAX * COLD_READS_IDLE_FACTOR <= DIRECTORY_READS_MAX);

/// For so long after an append consumers' cold reads are paced: a few appends a second cost a replay little.
pub const COLD_PACED_FOR: Duration = Duration::from_millis(10);

/// They get so many times what is appended in any case, as it was over so long, and wait no longer for a chunk.
pub const CATCH_UP_FACTOR: f64 = 3.0;
pub const PRODUCED_RATE_WINDOW: Duration = Duration::from_millis(100);
pub const COLD_WAIT_MAX: Duration = Duration::from_millis(50);

/// A log's newest chunks that tell how fast it grows.
pub const GROWTH_CHUNKS: usize = 8;

/// Cold reads in flight per directory in recovery, at first. Nobody appends then, so a fast disk gets up to
/// [`COLD_READS_IDLE_FACTOR`] times as many.
pub const RECOVERY_READS_MAX: usize = 8;

/// Bytes that a batch may unpack to where it is looked into: for a lookup by timestamp, for the cleaner, for
/// a topic whose `compression.type` or `cleanup.policy` asks for it.
pub const UNPACKED_BYTES_MAX: usize = 128 << 20;

const _: () = assert!(BATCH_BYTES_MAX <= UNPACKED_BYTES_MAX);

/// Batches of a shard and directory that are unpacked at a time to be appended: each may
/// take `UNPACKED_BYTES_MAX`.
pub const UNPACKING_MAX: usize = 2;

/// Records that a refusal names.
pub const REFUSED_RECORDS_MAX: usize = 100;

/// Bytes that are unpacked, and records that are looked at, before the shard's other tasks get their turn.
pub const UNPACK_SLICE_BYTES: u64 = 64 << 10;
pub const LOOKUP_RECORDS_PER_TURN: usize = 4096;

/// Bytes of one read while looking through a journal: the smallest, behind a commit whose payload is passed
/// over, and the largest, where page after page is looked at.
pub const JOURNAL_PEEK_BYTES: usize = 16 << 10;
pub const JOURNAL_SCAN_BYTES: usize = 1 << 20;

/// Journal files that recovery looks through side by side.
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

/// Kernel workers of recovery's ring: its creations, allocations and syncs are calls that block one each.
pub const RECOVERY_WORKERS: u32 = RECOVERY_LOGS_MAX as u32;

/// Largest checkpoint that a start reads, bytes: one read(2). Ten thousand idempotent
/// producers take about 1 MB.
pub const CHECKPOINT_BYTES_MAX: u64 = 0x7fff_f000;

/// How long a commit waits for a place in the journal before its clients are told, milliseconds: less than
/// they wait by default (`request.timeout.ms`, 30 s).
pub const COMMIT_PATIENCE_MS: u64 = 20_000;

/// How long a journal that cannot grow waits before it tries again, milliseconds.
pub const JOURNAL_RETRY_MS: u64 = 200;

/// Bytes of one read and of one write of the cleaner.
pub const CLEAN_WINDOW_BYTES: usize = 256 << 10;

/// What the cleaner needs in memory for a batch, as a multiple of it: the batch, what is left of its records, the
/// batch made of those, and that on its way to the disk.
pub const CLEAN_COPIES: usize = 4;

/// Bytes of records that the cleaner looks at before the shard's other tasks get their turn.
pub const CLEAN_SLICE_BYTES: usize = 64 << 10;

/// While a shard takes batches the cleaner pauses this many times as long as it worked ...
pub const CLEAN_BUSY_SHARE: u32 = 4;
/// ... but at most this long at a time.
pub const CLEAN_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Between two looks for a log that is worth cleaning, whatever `log.cleaner.backoff.ms` says:
/// each goes through all of them.
pub const CLEAN_REST_MIN: Duration = Duration::from_millis(10);

/// How long compaction waits for the room that replaced segments give back, and how often it looks.
pub const CLEAN_ROOM_WAIT: Duration = Duration::from_secs(10);
pub const CLEAN_ROOM_PAUSE: Duration = Duration::from_millis(100);

/// Bytes of one read and of one write while a log is copied to another directory.
pub const RELOCATION_WINDOW_BYTES: usize = 256 << 10;

/// Bytes that are copied before they are read back and checked.
pub const RELOCATION_STEP_BYTES: u64 = 8 << 20;

/// Files of a copy that are synced at the same time.
pub const RELOCATION_SYNCS_MAX: usize = 32;

/// With no more than this left to copy, bytes, appends are held up for the rest.
pub const RELOCATION_LAG_BYTES: u64 = 512 << 10;

/// How long the change of directories waits, with appends held up, for what was appended before to be
/// committed, milliseconds; and how long it rests before it tries again.
pub const RELOCATION_PATIENCE_MS: u64 = 50;

const _: () = assert!(RELOCATION_WINDOW_BYTES.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(CLEAN_WINDOW_BYTES.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(SEGMENT_WRITE_BYTES.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(JOURNAL_PEEK_BYTES.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(JOURNAL_SCAN_BYTES.is_multiple_of(crate::io::PAGE_BYTES));
const _: () = assert!(CLEAN_SLICE_BYTES <= CLEAN_WINDOW_BYTES);
