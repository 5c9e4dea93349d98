//! The interface between the reactor and the operating system: submit an operation, reap its completion.
//!
//! Rules every driver keeps:
//! - Exactly one completion per submitted operation, also after `cancel` and also on error; a buffer that was
//!   moved into the operation comes back with it.
//! - Completions may come in any order. Two writes in flight to overlapping bytes may land in any order.
//! - A completed `Write` with `durable: true`, or a completed `Sync` after a completed `Write`, is on stable
//!   storage. A created, renamed or removed name is durable only after a `SyncDir` of its directory.
//! - A driver belongs to one thread; only its [`Doorbell`] may be used from others.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{AlignedBuf, FileUsers, PathStatus, PinnedBuffers, RecordType, SharedFile, Symlink, TlsKey};

/// Identifies an operation in flight. The reactor chooses it: the low 32 bits are a dense slab index, which a
/// driver may use to index its own storage, and the next 31 bits are a generation. The highest bit is
/// reserved for operations that the driver starts itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OpId(pub u64);

impl OpId {
    /// Generations count modulo this.
    pub const GENERATIONS: u32 = 1 << 31;

    /// The id of slot `index` in the given `generation` (below [`OpId::GENERATIONS`]).
    pub fn new(index: u32, generation: u32) -> OpId {
        debug_assert!(generation < OpId::GENERATIONS);
        OpId((u64::from(generation) << 32) | u64::from(index))
    }

    /// The slab index.
    pub fn index(self) -> usize {
        (self.0 & 0xffff_ffff) as usize
    }
}

/// An open file of one driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileId(pub i32);

/// A connected stream socket. Valid on every driver of the process, so that a
/// connection can move between shards: see [`Driver::release_socket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SocketId(pub i32);

/// A listening socket of one driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ListenerId(pub i32);

/// Nanoseconds on a clock that never goes back and has no meaning across runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Monotonic(pub u64);

impl Monotonic {
    /// Time from `earlier` to self; zero if `earlier` is later.
    pub fn since(self, earlier: Monotonic) -> std::time::Duration {
        std::time::Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The moment `delay` after self.
    pub fn after(self, delay: std::time::Duration) -> Monotonic {
        Monotonic(self.0.saturating_add(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// How a file is opened. Every file is opened close-on-exec and through symbolic links, and read-write except
/// with `Buffered`.
///
/// Creating never truncates a file that [has another link or reader](FileUsers::is_shared): a new file
/// replaces it atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Existing file, O_DIRECT: offsets, lengths and buffers are whole pages.
    Direct,
    /// Create (or truncate an existing one to nothing), O_DIRECT.
    DirectCreate,
    /// Existing file through the page cache, read-only; for small cold files.
    Buffered,
    /// Create or truncate, through the page cache; for small, rarely used files. Their I/O runs on a kernel
    /// worker, never on the shard's thread.
    BufferedCreate,
    /// Existing file through the page cache, for reads and writes: the kernel accepts the bytes at once and
    /// writes them back later. The I/O also runs on a kernel worker.
    WriteBehind,
}

impl OpenMode {
    pub fn creates(self) -> bool {
        matches!(self, OpenMode::DirectCreate | OpenMode::BufferedCreate)
    }
}

/// One operation. Ranges are in bytes.
#[derive(Debug)]
pub enum Op {
    /// Completes with [`Outcome::File`].
    Open {
        path: PathBuf,
        mode: OpenMode,
    },
    /// Completes with [`Outcome::Done`]. The file id is invalid from the submission on.
    CloseFile {
        file: FileId,
    },
    /// Reads up to `len` bytes (<= buf.len()) into the front of `buf`; completes with
    /// [`Outcome::Count`], 0 at end.
    Read {
        file: FileId,
        offset: u64,
        len: usize,
        buf: AlignedBuf,
    },
    /// Writes a prefix of `data`; completes with [`Outcome::Count`]. `durable` adds O_DSYNC to this write.
    Write {
        file: FileId,
        offset: u64,
        data: Bytes,
        durable: bool,
    },
    /// Like a `Write` of the concatenation of both parts.
    WriteBoth {
        file: FileId,
        offset: u64,
        data: [Bytes; 2],
        durable: bool,
    },
    /// fdatasync.
    Sync {
        file: FileId,
    },
    /// Starts the writeback of a range's dirty pages, and completes when the device has accepted them. They
    /// may still be lost in a power loss.
    WriteBack {
        file: FileId,
        offset: u64,
        len: u64,
    },
    /// fallocate without changing the file's visible contents; extends its size with zeros when `extend`.
    Allocate {
        file: FileId,
        offset: u64,
        len: u64,
        extend: bool,
    },
    /// ftruncate.
    Truncate {
        file: FileId,
        len: u64,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    Unlink {
        path: PathBuf,
    },
    MakeDir {
        path: PathBuf,
    },
    RemoveDir {
        path: PathBuf,
    },
    /// fsync of a directory: names created, renamed or removed in it are durable afterwards.
    SyncDir {
        path: PathBuf,
    },
    /// Completes with [`Outcome::Accepted`].
    Accept {
        listener: ListenerId,
    },
    /// Opens a connection (TCP_NODELAY, SO_KEEPALIVE); completes with [`Outcome::Connected`].
    Connect {
        address: SocketAddr,
    },
    /// Appends up to `max` bytes to `buf` (within its spare capacity, which the caller reserved);
    /// completes with [`Outcome::Count`], 0 when the peer has closed.
    Recv {
        socket: SocketId,
        buf: BytesMut,
        max: usize,
    },
    /// Sends a prefix of the concatenation of `data`; completes with [`Outcome::Count`]. `more` means that
    /// further data follows at once. `record` is the TLS record type under [kernel TLS](Driver::encrypt).
    Send {
        socket: SocketId,
        data: Vec<Bytes>,
        more: bool,
        record: Option<RecordType>,
    },
    /// Closes both directions and the descriptor. Operations still in flight on it
    /// complete with an error or 0.
    CloseSocket {
        socket: SocketId,
    },
}

/// What a successful operation returned.
#[derive(Debug, Clone, Copy)]
pub enum Outcome {
    Done,
    Count(usize),
    File(FileId),
    Accepted(SocketId, SocketAddr),
    Connected(SocketId),
}

/// The exclusively owned buffer that was moved into the operation.
#[derive(Debug)]
pub enum Buffer {
    None,
    Aligned(AlignedBuf),
    Stream(BytesMut),
}

/// The result of one operation, with its buffer.
#[derive(Debug)]
pub struct Completion {
    pub id: OpId,
    pub result: io::Result<Outcome>,
    pub buffer: Buffer,
}

/// How long a turn may wait for a completion when none is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Park {
    /// Submit, reap the available completions, and return without waiting.
    Poll,
    /// Wait for a completion or the doorbell, at most until this deadline.
    Until(Monotonic),
    /// Wait for a completion or the doorbell.
    Forever,
}

/// Wakes a parked driver from any thread. Ringing an awake driver makes its next park return at once.
pub trait Doorbell: Send + Sync {
    fn ring(&self);
}

/// A directory entry. A symbolic link is described as its target, or as an empty file of unknown age if that
/// is unreachable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    pub name: String,
    pub is_dir: bool,
    /// Size in bytes of a file; 0 for a directory.
    pub len: u64,
    /// The modification time in milliseconds since the Unix epoch; 0 if it is unknown.
    pub modified_ms: i64,
}

/// Socket options of a listener and of the connections it accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListenOptions {
    /// SO_SNDBUF in bytes; None leaves the system's choice (Kafka's -1).
    pub send_buffer_bytes: Option<usize>,
    /// SO_RCVBUF in bytes; None leaves the system's choice (Kafka's -1).
    pub receive_buffer_bytes: Option<usize>,
    pub backlog: i32,
}

/// The result of a call that was started already. It may be polled with any waker, or dropped.
pub type Query<T> = Pin<Box<dyn Future<Output = io::Result<T>>>>;

/// One thread's interface to files, sockets, clocks and random numbers. The module documentation has the rules.
pub trait Driver {
    /// Starts an operation. Never blocks and never fails: an error is the operation's completion.
    fn submit(&self, id: OpId, op: Op);

    /// Starts a [`Write`](Op::Write) of the concatenation of `parts` to a file that was not opened for direct I/O. It is not durable.
    fn submit_gathered(&self, id: OpId, file: FileId, offset: u64, parts: Vec<Bytes>) {
        self.submit(id, Op::Write { file, offset, data: parts.concat().into(), durable: false });
    }

    /// Whether [`submit_zero_copy`](Self::submit_zero_copy) can avoid the copy.
    fn has_zero_copy(&self) -> bool {
        false
    }

    /// Starts a zero-copy [`Send`](Op::Send). It completes when the socket has accepted the bytes. Whatever
    /// the result, the driver keeps `buffers` until the kernel has stopped reading them, and then
    /// [releases](PinnedBuffers::release) them.
    fn submit_zero_copy(&self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        self.submit(id, buffers.into_plain_send(socket));
    }

    /// Starts an operation that completes when the socket is writable, or has failed. It counts as a
    /// [`Send`](Op::Send).
    fn submit_writable(&self, id: OpId, socket: SocketId) {
        self.submit(id, Op::Send { socket, data: Vec::new(), more: false, record: None });
    }

    /// Whether all of a non-empty range is in the page cache. False if that is unknown. It neither blocks nor reads.
    fn is_cached(&self, _file: FileId, _range: Range<u64>) -> bool {
        false
    }

    /// Duplicates the descriptor of a file that was not opened for direct I/O, for [`send_file`](Self::send_file).
    ///
    /// # Errors
    /// As dup(2); `Unsupported` where sending from files is not safe.
    fn share_file(&self, _file: FileId) -> io::Result<SharedFile> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Sends a prefix of the range with sendfile, and returns its length. The range must be
    /// [cached](Self::is_cached), or this waits for the disk. The socket reads the pages until the peer has
    /// received them, so they must not be changed or zeroed.
    ///
    /// # Errors
    /// As sendfile(2); `WouldBlock` if the socket is full.
    fn send_file(&self, _socket: SocketId, _file: &SharedFile, _range: Range<u64>) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Fills `target` from a file on this thread. The range must be [cached](Self::is_cached), or this waits for the disk.
    ///
    /// # Errors
    /// As pread(2), and at the end of the file; `Unsupported` if the driver has no such call.
    fn read_cached(&self, _file: FileId, _offset: u64, _target: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// A count that grows whenever a call of this thread starts a read from a disk, also as readahead.
    fn blocks_read(&self) -> u64 {
        0
    }

    /// Reads all of a range without blocking this thread. `path` is where the file was opened.
    fn read_shared(&self, _path: &Path, _file: &SharedFile, _range: Range<u64>) -> Query<Vec<u8>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    /// Requests the cancellation of an operation in flight. It still completes, either as cancelled or with
    /// its normal result.
    fn cancel(&self, id: OpId);

    /// Submits what is queued, waits as `park` allows, and appends what has completed to `completions`.
    ///
    /// # Errors
    /// Only if the driver itself is broken. The shard cannot continue then.
    fn turn(&self, park: Park, completions: &mut Vec<Completion>) -> io::Result<()>;

    /// Like [`turn`](Self::turn). If the thread sleeps, it does so in a function that it passes to `around`. That function uses nothing
    /// that the driver's other methods change, so another thread may call those meanwhile, except the turns.
    ///
    /// # Errors
    /// As `turn`.
    fn turn_around_sleep(
        &self,
        park: Park,
        completions: &mut Vec<Completion>,
        _around: &dyn Fn(&mut dyn FnMut()),
    ) -> io::Result<()> {
        self.turn(park, completions)
    }

    /// Whether anything was submitted or cancelled since the last turn began, so that it needs another.
    fn has_unstarted(&self) -> bool {
        true
    }

    /// On a visit, sends a prefix of `data` from the calling thread and returns its length, so that the driver's own thread can sleep
    /// on. None if the send has to be submitted: the socket is full, or that thread is awake or has to wake up anyway.
    fn send_while_asleep(
        &self,
        _socket: SocketId,
        _data: &[Bytes],
        _more: bool,
        _record: Option<RecordType>,
    ) -> Option<io::Result<usize>> {
        None
    }

    /// The CPU time of the calling thread.
    fn thread_cpu(&self) -> Duration {
        Duration::ZERO
    }

    fn now(&self) -> Monotonic;

    /// The total time that this thread has been runnable without getting a CPU. Zero if that is unknown.
    fn cpu_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// The total time that this thread has been running or runnable. Zero if that is unknown.
    fn cpu_wanted(&self) -> Duration {
        Duration::ZERO
    }

    /// The CPU time of all threads of the process, kernel workers included. Zero if that is unknown.
    fn process_cpu(&self) -> Duration {
        Duration::ZERO
    }

    /// The part of [`cpu_wanted`](Self::cpu_wanted) that was busy polling.
    fn busy_polled(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether this thread's CPU is contended by other threads that run only briefly.
    fn is_cpu_contended(&self) -> bool;

    /// Lets other runnable threads on this CPU run first.
    fn yield_cpu(&self);

    /// Yields the CPU if a buffered write is in flight, a few times per write, because the thread that
    /// performs it may be waiting for this core. Returns whether it has yielded.
    fn yield_to_write(&self) -> bool {
        false
    }

    /// Milliseconds since the Unix epoch, as in record timestamps. May jump.
    fn wall_clock_ms(&self) -> i64;

    /// 64 random bits (from the seed in a simulation).
    fn random(&self) -> u64;

    fn doorbell(&self) -> Arc<dyn Doorbell>;

    /// Opens a listening TCP socket with SO_REUSEADDR. Blocking: for startup only. Also returns the bound
    /// address, which has the actual port if `address` has port 0.
    ///
    /// # Errors
    /// As bind(2) and listen(2).
    fn listen(&self, address: SocketAddr, options: ListenOptions) -> io::Result<(ListenerId, SocketAddr)>;

    /// Closes a listener; an `Accept` in flight completes with an error.
    fn close_listener(&self, listener: ListenerId);

    /// Deregisters a socket that stays open, before another driver uses it or other code closes it. No
    /// operation on it may be in flight.
    fn release_socket(&self, _socket: SocketId) {}

    /// Prepares a connection for kernel TLS. Nothing changes until it has [keys](Self::encrypt). Blocking but
    /// quick, like `encrypt` and `take_record`.
    ///
    /// # Errors
    /// As setsockopt(2) with TCP_ULP: the kernel lacks TLS, or the peer has closed the connection. The socket
    /// stays usable.
    fn offer_tls(&self, _socket: SocketId) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Turns on kernel TLS in both directions, after `offer_tls`. A `Recv` then fails with EIO if the next
    /// record's type is not [`RecordType::DATA`].
    ///
    /// # Errors
    /// As setsockopt(2) with TLS_TX and TLS_RX; the connection is of no use afterwards.
    fn encrypt(&self, _socket: SocketId, _sends: &TlsKey, _receives: &TlsKey) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads the TLS control record that made a `Recv` fail with EIO, or several records of that type.
    ///
    /// # Errors
    /// As recvmsg(2); `WouldBlock` if nothing is there.
    fn take_record(&self, _socket: SocketId) -> io::Result<(RecordType, Vec<u8>)> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Lists a directory, sorted by name. Blocking: for start and recovery only.
    ///
    /// # Errors
    /// As readdir(3).
    fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>>;

    /// Like [`list_dir`](Self::list_dir), without blocking this thread.
    fn query_dir(&self, path: &Path) -> Query<Vec<DirEntry>> {
        Box::pin(std::future::ready(self.list_dir(path)))
    }

    /// The symbolic links in a directory, sorted by name. Blocking: for start and recovery only.
    ///
    /// # Errors
    /// As readdir(3).
    fn list_links(&self, _path: &Path) -> io::Result<Vec<Symlink>> {
        Ok(Vec::new())
    }

    /// The status of a path, after following symbolic links. Blocking, but it only reads the inode.
    ///
    /// # Errors
    /// As stat(2).
    fn path_status(&self, _path: &Path) -> io::Result<PathStatus> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// A file's hard links, and whether it is open elsewhere. Blocking, but it only reads the inode.
    ///
    /// # Errors
    /// As fstat(2).
    fn file_users(&self, _file: FileId) -> io::Result<FileUsers> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether the file's last name has been removed. False if that is unknown. It is cheap enough for every commit.
    fn is_unlinked(&self, file: FileId) -> bool {
        self.file_users(file).is_ok_and(|users| users.hard_links == 0)
    }

    /// Size of a file in bytes. Blocking, but it only reads the inode.
    ///
    /// # Errors
    /// As fstat(2).
    fn file_len(&self, file: FileId) -> io::Result<u64>;

    /// Maps the first `len` bytes of a file for [`store`](Self::store), until the file is closed. They must
    /// all be allocated.
    ///
    /// # Errors
    /// As mmap(2); `Unsupported` on a file system on which a store to allocated blocks can still run out of space.
    fn map(&self, file: FileId, len: u64) -> io::Result<()>;

    /// Copies bytes into the pages of a mapped file, without a system call. Readers of the file see them at
    /// once, and they survive a process crash. The kernel writes them back at any time and in any order, so
    /// they are durable only after a `Sync`.
    ///
    /// Do not call it on a shard's thread: on a frozen file system the thread waits in a page fault, and on
    /// one that has failed the process ends with SIGBUS.
    ///
    /// # Errors
    /// Only in a simulation, if the machine has crashed before or during the store.
    ///
    /// # Panics
    /// If the bytes do not lie within the mapping.
    fn store(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Free and total bytes of the file system that holds `path`. Blocking: for start and recovery only.
    ///
    /// # Errors
    /// As statvfs(3).
    fn disk_space(&self, path: &Path) -> io::Result<(u64, u64)>;

    /// Like [`disk_space`](Self::disk_space), without blocking this thread.
    fn query_space(&self, path: &Path) -> Query<(u64, u64)> {
        Box::pin(std::future::ready(self.disk_space(path)))
    }

    /// How many more files the file system that holds `path` can have; None if it has no such limit, or that is unknown. Blocking: for
    /// start and recovery only.
    fn free_inodes(&self, _path: &Path) -> Option<u64> {
        None
    }

    /// How many files and sockets the process may have open.
    fn open_files_max(&self) -> usize;

    /// The memory that the process can still allocate, bytes; a huge value if that is unknown. Blocking but
    /// quick: call it only before unusually large allocations.
    fn memory_available(&self) -> u64;
}
