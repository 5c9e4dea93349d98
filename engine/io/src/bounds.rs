//! The limits of the drivers, buffers and the reactor, with the relations between them checked at compile time.

use std::time::Duration;

/// Alignment and granularity of direct I/O, bytes. A multiple of every logical block size in use (512, 4096).
pub const PAGE_BYTES: usize = 4096;

/// Task polls in one turn of the event loop. Bounds how long an I/O completion can wait behind ready tasks.
pub const TASK_POLLS_PER_TURN_MAX: usize = 256;

/// After this long, a turn of the event loop leaves the remaining ready tasks to the next turn, so that I/O
/// completions are handled in between.
pub const TURN_TIME_MAX: Duration = Duration::from_millis(3);

/// How long a shard does the work of sleeping ones at the end of a turn. Its own I/O waits meanwhile.
pub(crate) const VISITS_TIME_MAX: Duration = Duration::from_micros(500);

/// The largest send that a host makes for its guest. A larger one takes longer than waking the guest does.
pub(crate) const VISIT_SEND_BYTES_MAX: usize = 64 << 10;

/// A shard visits no other while its thread has used more than this share of a core, in the last interval.
pub(crate) const HOST_BUSY_SHARE: f64 = 0.6;
pub(crate) const HOST_LOAD_INTERVAL: Duration = Duration::from_millis(10);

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

/// A longer response is not sent zero-copy. It may hold a large batch, whose memory
/// other readers wait for.
pub const ZERO_COPY_RESPONSE_BYTES_MAX: usize = 8 << 20;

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

/// Metadata changes and syncs that a shard has in flight in one log directory; closes have an equal quota.
/// Further operations queue. Each takes a thread, which exists only while it is used.
pub const WORKERS_PER_DIRECTORY: usize = 48;

/// Opens and reads, and writes, that a shard has in flight in one log directory. The engine's own bounds are
/// lower, unless hundreds of logs bypass the journal.
pub const DIRECTORY_READS_MAX: usize = 64;
pub const DIRECTORY_WRITES_MAX: usize = 256;

/// Threads per shard and log directory for file operations that io_uring does not perform; further operations wait for one. This many
/// each for reads, durable writes and other direct writes, which wait for the device.
pub const DEVICE_THREADS_MAX: usize = 16;

/// Threads per shard and log directory for writes to the page cache, which mostly take CPU time.
pub const BUFFERED_WRITE_THREADS_MAX: usize = 8;

/// Threads per shard and log directory for syncs and metadata changes. A checkpoint's syncs leave threads for the rest.
pub const CHANGE_THREADS_MAX: usize = 32;

/// Threads per shard and log directory for closing files.
pub const CLOSE_THREADS_MAX: usize = 4;

/// Threads that list directories, per shard and log directory. All shards share as many per directory to look up its free space.
pub const QUERY_THREADS_MAX: usize = 4;

/// A direct transfer starts on the shard's own thread only if another one has begun and ended within this time. It spans a few commits
/// of a cloud volume.
pub const INLINE_TRANSFER_WINDOW: Duration = Duration::from_millis(10);

/// A ring that could not start a kernel worker tries again after this long.
pub const RING_WORKER_RETRY: Duration = Duration::from_secs(1);

/// How often a ring submits a socket operation again that has ended with EAGAIN or EINTR. Then the operation fails.
pub(crate) const SOCKET_RETRIES_MAX: u32 = 64;

/// How long a shard pauses after the kernel has lacked the memory to accept any submission.
pub(crate) const RING_SHORTAGE_PAUSE: Duration = Duration::from_millis(1);

/// A thread for blocking calls exits after being idle for this long.
pub const POOL_IDLE: Duration = Duration::from_secs(5);
pub const POOL_STACK_BYTES: usize = 256 << 10;

/// Buffers in one vectored write (IOV_MAX).
pub const GATHERED_PARTS_MAX: usize = 1024;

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

/// Size of the largest folio, the page cache's allocation unit, with 4 KiB pages. A folio is aligned to its size.
pub const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Such ranges that a shard reads as a whole, to validate them, at the same time.
pub(crate) const REVALIDATIONS_MAX: usize = 2;

/// Stored batches that a shard holds decompressed, to read their records. That work needs only the core, so more would not be faster.
pub(crate) const STORED_DECOMPRESSIONS_MAX: usize = 1;

/// Bytes of one cold chunk, the largest single read of a segment.
pub const COLD_CHUNK_BYTES: usize = 256 << 10;
const _: () = assert!(COLD_CHUNK_BYTES.is_multiple_of(PAGE_BYTES));
