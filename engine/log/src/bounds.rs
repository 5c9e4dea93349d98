//! The limits of a log and its volume, with the relations between them checked at compile time.

use std::time::Duration;

use thalweg_engine_io::bounds::{DIRECTORY_WRITES_MAX, PAGE_BYTES, ZERO_COPY_RESPONSE_BYTES_MAX};
use thalweg_engine_journal::bounds::{BATCH_BYTES_MAX, CHECKPOINT_EVERY_MS};
const _: () = assert!(ZERO_COPY_RESPONSE_BYTES_MAX <= LARGE_BATCH_BYTES);

/// The deleted records of a log's newest segment are freed from this size on if the log is empty, and by an embedded engine also if the
/// disk is full. Less is not worth the syncs.
pub const DRAINED_SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// Otherwise it frees them from this size on. In either case they are at least this multiple of the remaining records.
pub(crate) const PURGED_BYTES_MIN: u64 = 16 << 20;
pub(crate) const PURGED_PER_CARRIED_BYTE: u64 = 2;

/// The most bytes that are carried to a new segment for that. They pass through memory and the journal.
pub(crate) const CARRIED_BYTES_MAX: u64 = 8 << 20;

/// Maximum size of the cached journal, bytes. The kernel writes its dirty pages back every 30 s, and
/// continuously once many pages are dirty. So the journal reuses a small set of files, and grows only while
/// it serves many logs.
pub const CACHED_JOURNAL_BYTES_MAX: u64 = 256 << 20;
const _: () = assert!(DIRECTORY_WRITES_MAX >= 4 * SEGMENT_WRITERS);

/// A shard counts as CPU-bound, not disk-bound, if its thread was runnable for more than this share of the
/// time, averaged over `CPU_AVERAGE_WINDOW`.
pub const CORE_BUSY_SHARE: f64 = 0.75;
pub const CPU_AVERAGE_WINDOW: Duration = Duration::from_millis(20);

/// Minimum interval between two samples of a shard's CPU use.
pub const CPU_SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// The cached journal takes at most the write-behind limit divided by this.
pub const CACHED_JOURNAL_SHARE: u64 = 4;

/// While the disk is stalled, the cached journal may overflow to the write-behind limit divided by this.
pub const JOURNAL_OVERFLOW_SHARE: u64 = 2;

const _: () = assert!(JOURNAL_OVERFLOW_SHARE <= CACHED_JOURNAL_SHARE);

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

/// Bytes submitted to one journal and not yet committed; further appends wait, in order.
pub const UNCOMMITTED_BYTES_MAX: usize = 32 << 20;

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
/// throttled with more than `JOURNAL_NEARLY_FULL_PERCENT` of the journal in use: appends would soon have to wait.
pub const SEGMENT_BACKLOG_BYTES: u64 = 32 << 20;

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

/// A checkpoint above this size, which takes about 3,000 partitions or 10,000 producers, is repeated only when
/// that multiple of its size has been appended, or after `LARGE_CHECKPOINT_INTERVAL_MAX`.
pub const LARGE_CHECKPOINT_BYTES: u64 = 512 << 10;
pub const APPENDED_PER_CHECKPOINT_BYTE: u64 = 4;

/// Logs that a periodic task looks at before it yields to the shard's other tasks.
pub const SCANNED_LOGS_PER_TURN: usize = 1024;

/// Deleted segments whose files are renamed before the log's flushes and appends get the flush lock.
pub const DELETED_SEGMENTS_PER_LOCK: usize = 8;

/// Partitions that are removed or moved from a shard's log directory concurrently. No checkpoint runs meanwhile.
pub const CONCURRENT_REMOVALS_MAX: usize = 32;

/// Above this many busy logs of all shards, their writes and syncs are spread over time. Writing and syncing that many at once takes
/// a tenth of a second of a disk with 3,000 writes per second.
pub const MANY_LOGS: usize = 128;

/// Among many busy logs, all shards together roll one segment in this interval, unless a roll is urgent. It is urgent at `segment.bytes`,
/// and this long after `segment.ms`. A segment may roll early once less than its size divided by the share is left.
pub(crate) const SPREAD_ROLL_INTERVAL: Duration = Duration::from_millis(40);
pub(crate) const ROLL_DELAY_MS_MAX: u64 = 300_000;
pub(crate) const EARLY_ROLL_SHARE: u64 = 64;

/// A log gets another turn to roll once no log that has had none has asked for this long.
pub(crate) const ROLL_ROUND_IDLE: Duration = Duration::from_millis(250);

/// Among many busy logs, a flush of fewer bytes is deferred, and adjacent chunks are copied into one write of up to the second size.
pub const DEFERRED_FLUSH_BYTES_MAX: u64 = 128 << 10;
pub const MERGED_WRITE_BYTES_MAX: usize = SEGMENT_WRITE_BYTES;

/// Size of the reserve file of a shard without a partition in the directory, whose checkpoint is only a header.
pub const RESERVE_FILE_UNUSED_BYTES: u64 = 64 << 10;

/// One preallocation step of a segment takes at most the remaining disk space divided by this, because many
/// segments may be growing.
pub const ALLOCATE_FREE_SPACE_DIVISOR: u64 = 16;

/// The memory that a producer's state takes in one partition, bytes: its five batches, and its slot in a half-empty table.
pub const PRODUCER_STATE_BYTES: usize = 384;

/// After a partition has refused a producer for lack of memory, new producers must start at sequence 0 for this
/// long. It outlasts the requests that the refused producer had in flight.
pub const REFUSED_PRODUCER_WINDOW: Duration = Duration::from_secs(60);

/// The largest producer snapshot or list of leader epochs that a follower takes from remote storage, bytes.
pub const RECEIVED_STATE_BYTES_MAX: usize = 128 << 20;

/// The longest wait for the checkpoint that makes closed segments uploadable.
pub const EXPORT_CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(CHECKPOINT_EVERY_MS);

/// How far beyond a read the kernel is assumed to read ahead: twice a `read_ahead_kb` of 16 MiB.
pub const KERNEL_READAHEAD_BYTES_MAX: u64 = 32 << 20;

/// Fewer bytes are copied into the socket: sendfile takes three more packets and system calls than one send.
pub const SEND_FILE_BYTES_MIN: usize = 64 << 10;

/// Bytes of one sendfile call, which runs on the shard's thread.
pub const SEND_FILE_STEP_BYTES: u64 = 1 << 20;

/// The bytes of a file range that a connection holds in memory at a time, if the range has left the page cache.
pub const EVICTED_PIECE_BYTES: usize = 64 << 10;

/// Spans take at most half of a shard's part of `cache.bytes`, divided by this. A gigabyte of segments needs 0.7 to 1.3 MB.
pub const SPAN_MEMORY_SHARE: usize = 8;

/// Cached bytes are validated again after this long. Expired spans are removed every `SPAN_EXPIRY_INTERVAL`.
pub const SPAN_LIFETIME: Duration = Duration::from_secs(600);
pub const SPAN_EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// While producers are active, bytes read from the page cache count toward the cold read throttle divided by this.
pub const CACHED_READ_COST_SHARE: usize = 4;

/// How far a file range or a copy of trusted bytes may be ahead of its slot in that throttle. The ranges of one response are sent together, so a wait between
/// them would spread no work, and would slow a consumer that is far below the limit.
pub(crate) const FILE_RANGE_BURST: Duration = Duration::from_millis(4);

/// A shard writes through the page cache for future readers up to this many batches per second. The limit on bytes applies only
/// if its CPU time is unknown.
pub const MODERATE_BYTE_RATE_MAX: f64 = 160e6;
pub const MODERATE_BATCH_RATE_MAX: f64 = 20_000.0;

/// Direct appends begin to do that below the first share of the time in which any of them is being written, and stop above the second.
pub(crate) const DIRECT_SPARE_SHARE: f64 = 0.5;
pub(crate) const DIRECT_BUSY_SHARE: f64 = 0.8;

/// Up to this many bytes per second, those writes cost too little to depend on the CPU.
pub const LOW_BYTE_RATE_MAX: f64 = 64e6;

/// A shard stops having CPU to spare above the first share of its core, and has it again below the second.
pub const BUSY_CPU_SHARE: f64 = 0.85;
pub const SPARE_CPU_SHARE: f64 = 0.6;
/// The time over which that share is measured.
pub const CPU_SHARE_WINDOW: Duration = Duration::from_millis(500);

/// The most bytes of each batch that are prefetched.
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
pub const READ_ENDS_MAX: usize = 32;

/// How far batches are read and validated ahead of a reader that moves forward. A larger batch is left to its reader.
pub const READ_AHEAD_BYTES: usize = 1 << 20;

/// A fetch below [`SEND_FILE_BYTES_MIN`] copies so many trusted bytes, and leaves the rest to the next ones for this long. Those
/// copies take at most the cache's size divided by the share.
pub const COPY_AHEAD_BYTES: usize = 128 << 10;
pub const COPY_AHEAD_IDLE_MAX: Duration = Duration::from_secs(1);
pub const COPY_AHEAD_MEMORY_SHARE: usize = 8;

/// The tasks that read ahead, per shard and directory. Each holds one batch and two chunks at most.
pub const READ_AHEADS_MAX: usize = 8;

/// From this size on, copying half a batch in vain costs more than one more read.
pub const LONG_BATCH_BYTES: usize = 64 << 10;

/// The first read of a search for a batch: twice the default of `index.interval.bytes`. Each further read doubles, up to a chunk.
pub const SEARCH_READ_BYTES: u64 = 8 << 10;

/// Minimum and maximum number of idle segment files kept open per shard and directory. Between them, the
/// number is a share of the process's open file limit. With the minimum, 64 shards fit into half of the common limit of 1,024.
pub const OPEN_SEGMENTS_MIN: usize = 8;
pub const OPEN_SEGMENTS_MAX: usize = 4096;

/// Cached index blocks may take half of a shard's part of `cache.bytes`, divided by the first value, and unwritten
/// index entries that size divided by the second.
pub const INDEX_BLOCKS_SHARE: usize = 8;
pub const INDEX_ENTRIES_SHARE: usize = 4;

/// The indexes that a shard rebuilds at the same time in one directory, bytes. A larger one is rebuilt alone.
pub const INDEX_BUILDS_BYTES_MAX: usize = 8 << 20;

/// An offset index whose last entry is more than this many bytes before the end of its segment has lost entries.
pub const UNINDEXED_BYTES_MAX: u64 = 32 << 20;

/// How much of a segment is compared with the last entry of its time index, after that entry and at the end, bytes.
pub const TIME_INDEX_VERIFIED_BYTES: u64 = 1 << 20;
const _: () = assert!(LARGE_BATCH_BYTES <= BATCH_BYTES_MAX && BATCH_BYTES_MAX <= LARGE_BATCHES_BYTES_MAX);
const _: () = assert!(CHUNK_BYTES_MIN.is_power_of_two() && CHUNK_BYTES_MAX.is_power_of_two());
const _: () = assert!(CHUNK_BYTES_MIN >= 2 * PAGE_BYTES);
const _: () = assert!(CHUNK_BYTES_MIN <= CHUNK_SHARE_MIN && CHUNK_SHARE_MIN <= CHUNK_BYTES_MAX);
const _: () = assert!(ALLOCATE_BYTES_MIN.is_multiple_of(PAGE_BYTES as u64));

/// A log directory without producers gets up to this many times as many cold reads.
pub const COLD_READS_IDLE_FACTOR: usize = 8;
pub const COLD_READ_SLOW: Duration = Duration::from_millis(5);

/// Consumers' cold reads are throttled for this long after an append, so a few appends per second barely slow
/// a lagging consumer.
pub const COLD_PACED_FOR: Duration = Duration::from_millis(10);

/// Throttled consumers always get this multiple of the append rate, and wait at most `COLD_WAIT_MAX` for a chunk.
pub const CATCH_UP_FACTOR: f64 = 3.0;
pub const COLD_WAIT_MAX: Duration = Duration::from_millis(50);

/// While the throttle is saturated, a fetch reads only its first partition. Another one is left out for at most this long, in case
/// the client never puts it first.
pub(crate) const COLD_DEFERRAL_MAX: Duration = Duration::from_secs(10);

/// The corrupt places of one log that are remembered, so that each is logged once.
pub(crate) const LOGGED_CORRUPTIONS_MAX: usize = 32;

/// A wider gap between two segments is no lost segment. A follower rolls at a gap that no segment can span.
pub(crate) const SEGMENT_GAP_MAX: i64 = 1 << 30;

/// A log's append rate is estimated from this many of its newest chunks.
pub const GROWTH_CHUNKS: usize = 8;

/// Large batches per shard and directory that are decompressed concurrently for an append. One may take
/// `DECOMPRESSED_BYTES_MAX` if it is compressed again, is a single snappy block, or has a zstd window of that size.
pub const DECOMPRESSIONS_MAX: usize = 2;

/// The decompressed size up to which a produced batch is validated ahead of larger ones.
pub const SMALL_BODY_BYTES_MAX: usize = 1 << 20;

/// The fixed cost of a record, in the unit of `DECODE_TURN_WORK`.
pub const DECODE_RECORD_WORK: usize = 16;
pub(crate) const DECODE_HEADER_WORK: usize = 4;

/// Records that a lookup inspects before it yields to the shard's other tasks.
pub const LOOKUP_RECORDS_PER_TURN: usize = 4096;

/// Logs that recovery writes or syncs at the same time: each waits mostly for the disk, and the file system's
/// own journal makes many syncs durable with one write.
pub const RECOVERY_LOGS_MAX: usize = 64;

/// While a shard receives appends, the cleaner pauses for this multiple of the time that it has worked.
pub const CLEAN_BUSY_SHARE: u32 = 4;
/// The longest single pause of the cleaner while the shard receives appends.
pub const CLEAN_PAUSE_MAX: Duration = Duration::from_millis(10);
/// However many jobs share the disk, the cleaner gets through this multiple of its shard's appends: it reads new records twice, and rewrites
/// at least as many old ones.
pub const CLEAN_PER_APPENDED: f64 = 8.0;

/// Bytes of one read and of one write while a log is copied to another directory.
pub const RELOCATION_WINDOW_BYTES: usize = 256 << 10;

/// Bytes that are copied before they are read back and checked.
pub const RELOCATION_STEP_BYTES: u64 = 8 << 20;

/// Files of a copy that are synced at the same time.
pub const RELOCATION_SYNCS_MAX: usize = 32;

/// How long the switch to another log directory blocks appends while it waits for earlier ones to commit,
/// milliseconds. It is also the backoff before the next attempt.
pub const RELOCATION_SWITCH_TIMEOUT_MS: u64 = 50;

const _: () = assert!(RELOCATION_WINDOW_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(SEGMENT_WRITE_BYTES.is_multiple_of(PAGE_BYTES));

/// The appends, and the truncations, that open files at the same time in one volume: its open segments divided by the share, up to
/// the maximum.
pub(crate) const FILE_USERS_SHARE: usize = 8;
pub(crate) const FILE_USERS_MAX: usize = 64;
