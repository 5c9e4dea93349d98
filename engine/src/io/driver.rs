//! The contract between the reactor and the world: submit an operation, reap its completion.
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

/// Names one operation in flight; chosen by the reactor: a dense slab index (low 32 bits), which a driver may
/// use to index storage of its own, and above it a generation of 31 bits. The highest bit is the driver's,
/// for operations that it starts itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OpId(pub u64);

impl OpId {
    /// Generations count modulo this.
    pub const GENERATIONS: u32 = 1 << 31;

    /// The id of slot `index` in its life number `generation` (below [`OpId::GENERATIONS`]).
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

/// How a file is opened. Every file is opened read-write, close-on-exec, and through symbolic links.
///
/// Creating never truncates a file that [others can see](FileUsers::is_shared): a new file takes its name atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Existing file, O_DIRECT: offsets, lengths and buffers are whole pages.
    Direct,
    /// Create (or truncate an existing one to nothing), O_DIRECT.
    DirectCreate,
    /// Existing file through the page cache, read-only; for small cold files.
    Buffered,
    /// Create or truncate through the page cache; for small cold files (they go to a
    /// kernel worker, never the shard).
    BufferedCreate,
    /// Existing file through the page cache, to be read and written: the kernel takes the bytes at once and writes them later.
    /// In a kernel worker, too.
    WriteBehind,
}

impl OpenMode {
    pub(crate) fn creates(self) -> bool {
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
    /// Completes with [`Outcome::Done`]; the file id is dead at submission.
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
    /// As a `Write` of both parts, one behind the other.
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
    /// Has the kernel write what it holds of a range in its memory; completes when the device has taken it. That is no
    /// promise against power loss.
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
    /// Opens a connection (TCP_NODELAY); completes with [`Outcome::Connected`].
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
    /// Sends a prefix of the concatenation of `data`; completes with [`Outcome::Count`].
    /// `more`: more follows at once. `record`: what it is, where the kernel [encrypts](Driver::encrypt).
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

/// The end of one operation.
#[derive(Debug)]
pub struct Completion {
    pub id: OpId,
    pub result: io::Result<Outcome>,
    pub buffer: Buffer,
}

/// How long a turn may wait for a completion when none is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Park {
    /// Submit, reap what is there, return.
    Poll,
    /// Wait for a completion or the doorbell, at most until then.
    Until(Monotonic),
    /// Wait for a completion or the doorbell.
    Forever,
}

/// Wakes a parked driver from any thread. Ringing an awake driver makes its next park return at once.
pub trait Doorbell: Send + Sync {
    fn ring(&self);
}

/// A name in a directory. A symbolic link is described as its target, or as an empty file of unknown age if that is unreachable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    pub name: String,
    pub is_dir: bool,
    /// Size in bytes of a file; 0 for a directory.
    pub len: u64,
    /// When it was last written, by the wall clock, milliseconds since 1970; 0 when that is not known.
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

/// One thread's way to the outside world. See the module for the rules.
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

    /// Starts a [`Send`](Op::Send) from the caller's memory. It completes when the socket has taken the bytes. However it ends, the
    /// driver keeps `buffers` until the kernel reads them no more, and then [releases](PinnedBuffers::release) them.
    fn submit_zero_copy(&self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        self.submit(id, buffers.into_plain_send(socket));
    }

    /// Starts an operation that completes when the socket can take bytes, or has failed. It counts as a [`Send`](Op::Send).
    fn submit_writable(&self, id: OpId, socket: SocketId) {
        self.submit(id, Op::Send { socket, data: Vec::new(), more: false, record: None });
    }

    /// Whether the page cache has all of a range that is not empty. False if that is unknown. It neither blocks nor reads.
    fn is_cached(&self, _file: FileId, _range: Range<u64>) -> bool {
        false
    }

    /// Another descriptor of a file that was not opened for direct I/O, for [`send_file`](Self::send_file).
    ///
    /// # Errors
    /// As dup(2); `Unsupported` where sending from files is not safe.
    fn share_file(&self, _file: FileId) -> io::Result<SharedFile> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Gives the socket the pages of a prefix of the range, and returns its length. The range must be [cached](Self::is_cached), or
    /// this waits for the disk. The socket reads the pages until the peer has them, so they must not be changed or zeroed.
    ///
    /// # Errors
    /// As sendfile(2); `WouldBlock` if the socket is full.
    fn send_file(&self, _socket: SocketId, _file: &SharedFile, _range: Range<u64>) -> io::Result<usize> {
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

    /// Asks for an early end of an operation in flight; it still completes (as
    /// cancelled, or as it would have).
    fn cancel(&self, id: OpId);

    /// Submits what is queued, waits as `park` allows, and appends what has completed to `completions`.
    ///
    /// # Errors
    /// Only when the driver itself is broken; the shard cannot go on.
    fn turn(&self, park: Park, completions: &mut Vec<Completion>) -> io::Result<()>;

    fn now(&self) -> Monotonic;

    /// How long this thread has been ready to run without getting a CPU, since it
    /// began. Zero where nobody knows.
    fn cpu_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// How long this thread has had a CPU, or been ready to run without getting one. Zero where nobody knows.
    fn cpu_wanted(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether others wait for this thread's CPU who will soon be done with it.
    fn is_crowded(&self) -> bool;

    /// Lets them run first.
    fn yield_cpu(&self);

    /// Yields the CPU if a buffered write is in flight, a few times for each: the thread that carries it out may be waiting for this core.
    /// Returns whether it has yielded.
    fn yield_to_write(&self) -> bool {
        false
    }

    /// Milliseconds since the Unix epoch, as record timestamps want them. May jump.
    fn wall_clock_ms(&self) -> i64;

    /// 64 random bits (from the seed in a simulation).
    fn random(&self) -> u64;

    fn doorbell(&self) -> Arc<dyn Doorbell>;

    /// Opens a listening TCP socket with SO_REUSEADDR. Blocking, at start only. Returns
    /// the bound address (port 0).
    ///
    /// # Errors
    /// As bind(2) and listen(2).
    fn listen(&self, address: SocketAddr, options: ListenOptions) -> io::Result<(ListenerId, SocketAddr)>;

    /// Closes a listener; an `Accept` in flight completes with an error.
    fn close_listener(&self, listener: ListenerId);

    /// Forgets a socket that stays open, before another driver uses it or anything else closes it. No operation on it may be in flight.
    fn release_socket(&self, _socket: SocketId) {}

    /// Asks the kernel to take over the TLS of a connection, which goes on as before until it has [keys](Self::encrypt).
    /// Blocking but quick, as are the next two.
    ///
    /// # Errors
    /// As setsockopt(2) with TCP_ULP: the kernel has no TLS, or the other side has ended the connection. It can still be used.
    fn offer_tls(&self, _socket: SocketId) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Has the kernel encrypt what is sent from now on, and decrypt what comes, on a connection that it was offered. A `Recv` ends with
    /// EIO where a record of another type than [`RecordType::DATA`] is next.
    ///
    /// # Errors
    /// As setsockopt(2) with TLS_TX and TLS_RX; the connection is of no use afterwards.
    fn encrypt(&self, _socket: SocketId, _sends: &TlsKey, _receives: &TlsKey) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Takes the record that a `Recv` ended before, or several of its type.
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

    /// As [`list_dir`](Self::list_dir), without blocking this thread.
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

    /// What a path leads to. Blocking, but answered from the inode.
    ///
    /// # Errors
    /// As stat(2).
    fn path_status(&self, _path: &Path) -> io::Result<PathStatus> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Who else can see a file. Blocking, but answered from the inode.
    ///
    /// # Errors
    /// As fstat(2).
    fn file_users(&self, _file: FileId) -> io::Result<FileUsers> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Size of a file in bytes. Blocking, but answered from the inode.
    ///
    /// # Errors
    /// As fstat(2).
    fn file_len(&self, file: FileId) -> io::Result<u64>;

    /// Maps the first `len` bytes of a file, all of them allocated, for [`store`](Self::store); until it is closed.
    ///
    /// # Errors
    /// As mmap(2); `Unsupported` on a file system that may have no room for a store although the file has it.
    fn map(&self, file: FileId, len: u64) -> io::Result<()>;

    /// Copies bytes into the pages of a mapped file, at once and without a system call. They are there for whoever reads
    /// the file, and outlive the process. The kernel writes them when it likes, in any order: for stable storage, as
    /// for any write that was not synced, it takes a `Sync`.
    ///
    /// Not for a shard's thread: on a frozen file system the thread waits in a page fault, and on one that has failed the process
    /// ends with SIGBUS.
    ///
    /// # Errors
    /// When the machine is down: a simulated one stops between two stores, or within one.
    ///
    /// # Panics
    /// If they do not lie within what was mapped.
    fn store(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Free and total bytes of the file system that holds `path`. Blocking: for start and recovery only.
    ///
    /// # Errors
    /// As statvfs(3).
    fn disk_space(&self, path: &Path) -> io::Result<(u64, u64)>;

    /// As [`disk_space`](Self::disk_space), without blocking this thread.
    fn query_space(&self, path: &Path) -> Query<(u64, u64)> {
        Box::pin(std::future::ready(self.disk_space(path)))
    }

    /// How many files and sockets the process may have open.
    fn open_files_max(&self) -> usize;

    /// Memory that the process may still take, bytes; more than anybody has where nobody knows. Blocking but
    /// quick: for what is unusually large.
    fn memory_available(&self) -> u64;
}
