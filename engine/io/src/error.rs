//! The engine's errors, grouped by who must act: the operator (`Io`, `NoSpace`), the owner of the data
//! (`Corrupt`), the client (`Rejected`, `OutOfRange`), or nobody (`Fenced`, `Removed`, `Closing`). Kafka's
//! error codes appear only in the server.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

use crate::id::TopicPartition;

/// A failed system call, with what was being done to which file. Cloneable: one failure ends many requests.
#[derive(Debug, Clone, Error)]
#[error("failed to {action} {}: {source}", path.display())]
pub struct IoFailure {
    pub action: &'static str,
    pub path: PathBuf,
    pub source: Arc<io::Error>,
}

impl IoFailure {
    pub fn new(action: &'static str, path: impl Into<PathBuf>, source: io::Error) -> IoFailure {
        IoFailure { action, path: path.into(), source: Arc::new(source) }
    }

    /// Whether the file system is full (ENOSPC, EDQUOT), so that freeing space fixes the error.
    pub fn is_no_space(&self) -> bool {
        is_no_space(&self.source)
    }

    /// Whether the file system is read-only (EROFS), as ext4 and btrfs become after an internal error.
    pub fn is_read_only(&self) -> bool {
        self.source.raw_os_error() == Some(nix::libc::EROFS)
    }

    /// Whether the device or the file system could not deliver stored data, as for a bad sector or a wrong checksum.
    pub fn is_damage(&self) -> bool {
        use nix::libc::{EBADMSG, EILSEQ, EIO, ENODATA, EUCLEAN};
        matches!(self.source.raw_os_error(), Some(EIO | ENODATA | EILSEQ | EBADMSG | EUCLEAN))
    }

    /// Whether the file system or its device does not support the operation.
    pub fn is_unsupported(&self) -> bool {
        self.source.kind() == io::ErrorKind::Unsupported
            || self.source.raw_os_error() == Some(nix::libc::ENODEV)
    }

    /// Whether the error is a temporary lack of disk space or file descriptors.
    pub fn is_shortage(&self) -> bool {
        self.is_no_space() || is_out_of_descriptors(&self.source)
    }

    /// What the operator does before a restart, if this failure has fenced a log directory. It begins a sentence.
    pub fn remedy(&self) -> &'static str {
        if self.source.get_ref().is_some_and(|source| source.is::<TakenAway>()) {
            "Put the files back, or configure their new location,"
        } else {
            "Repair the disk"
        }
    }
}

#[derive(Debug, Error)]
#[error("another program has deleted or moved the file while its log directory was in use")]
struct TakenAway;

/// The error for a file that another program has deleted or moved. Its kind is not `NotFound`, which callers take for the result of
/// the engine's own deletions.
pub fn taken_away() -> io::Error {
    io::Error::other(TakenAway)
}

/// Turns the error of a system call into an [`IoFailure`].
pub trait IoContext<T> {
    fn context(self, action: &'static str, path: impl Into<PathBuf>) -> Result<T, IoFailure>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, action: &'static str, path: impl Into<PathBuf>) -> Result<T, IoFailure> {
        self.map_err(|error| IoFailure::new(action, path, error))
    }
}

pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the process or the machine has reached its open file limit (EMFILE, ENFILE).
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(code) if code == nix::libc::EMFILE || code == nix::libc::ENFILE)
}

/// Data on disk that differs from what was written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct Corruption {
    pub path: PathBuf,
    pub position: u64,
    /// Log offset of the affected batch; -1 if it is unknown.
    pub offset: i64,
    pub what: String,
}

impl Corruption {
    const WHOLE_FILE: u64 = u64::MAX;

    pub fn is_of_file(&self) -> bool {
        self.position == Corruption::WHOLE_FILE
    }

    /// The corruption of a file or directory that is valid by itself, but contradicts another.
    pub fn of_file(path: PathBuf, what: String) -> Corruption {
        Corruption { path, position: Corruption::WHOLE_FILE, offset: -1, what }
    }

    /// Damage at a byte position, whose offset is unknown.
    pub fn at(path: &Path, position: u64, what: String) -> Corruption {
        Corruption { path: path.to_path_buf(), position, offset: -1, what }
    }
}

impl std::fmt::Display for Corruption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Corruption { path, position, offset, what } = self;
        match *position {
            Corruption::WHOLE_FILE => write!(f, "{}: {what}", path.display()),
            _ => write!(f, "{} is corrupt at byte {position} (offset {offset}): {what}", path.display()),
        }
    }
}

/// Why a partition rejects a well-formed batch.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Rejection {
    #[error("the batch of {bytes} bytes is larger than max.message.bytes ({max})")]
    TooLarge { bytes: usize, max: usize },
    /// Timestamps are out of range. `records` has the batch indexes of the first few such records, and
    /// `difference_max_ms` is the limit that the first one exceeds.
    #[error(
        "The record timestamp differs from the broker's time ({now_ms}) by more than \
         the topic's limit of {difference_max_ms} ms."
    )]
    Untimely { now_ms: i64, difference_max_ms: i64, records: Vec<i32> },
    #[error("Out of order sequence number for producer {producer_id}: got {got}, expected {expected}")]
    OutOfOrderSequence { producer_id: i64, expected: i32, got: i32 },
    #[error("Epoch of producer {producer_id} is {got}, which is older than its current epoch {current}")]
    InvalidProducerEpoch { producer_id: i64, current: i16, got: i16 },
    #[error(
        "Invalid coordinator epoch for producer {producer_id}: {got} is older than the current epoch {current}"
    )]
    CoordinatorFenced { producer_id: i64, current: i32, got: i32 },
    #[error("Producer {producer_id} has an ongoing transaction, but the batch is not transactional")]
    NotInTransaction { producer_id: i64 },
    #[error("Producer {producer_id} has no ongoing transaction that includes this partition")]
    NoTransaction { producer_id: i64 },
    /// A compacted topic got records without a key. `records` has the batch indexes of the first few.
    #[error("Compacted topic cannot accept message without key in topic partition {partition}.")]
    WithoutKey { partition: TopicPartition, records: Vec<i32> },
    #[error("failed to decode the records: {what}")]
    Unreadable { what: String },
    #[error("the last offset of the batch would exceed the maximum offset")]
    OffsetsExhausted,
}

/// Why an append was not acknowledged.
#[derive(Debug, Clone, Error)]
pub enum AppendError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error("no space left in {}: {free_bytes} bytes are free and {reserve_bytes} are reserved", dir.display())]
    NoSpace { dir: PathBuf, free_bytes: u64, reserve_bytes: u64 },
    #[error(transparent)]
    Io(#[from] IoFailure),
    /// A write or sync failed before: nothing more is acknowledged on this directory
    /// until the server restarts.
    #[error("log directory {} rejects writes after an I/O error: {cause}. {} and restart the broker", dir.display(), cause.remedy())]
    Fenced { dir: PathBuf, cause: IoFailure },
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    #[error("the partition was removed")]
    Removed,
    #[error("this broker is not the leader of the partition")]
    Following,
    #[error("the broker is shutting down")]
    Closing,
}

/// An [`AppendError`] with the records that caused it, for the Produce response (KIP-467).
#[derive(Debug, Clone, Error)]
#[error("{error}")]
pub struct ProduceError {
    pub error: AppendError,
    /// In batch order, at most `REFUSED_RECORDS_MAX`. Empty if the error concerns the whole batch.
    pub records: Vec<RecordError>,
}

impl<E: Into<AppendError>> From<E> for ProduceError {
    fn from(error: E) -> ProduceError {
        ProduceError { error: error.into(), records: Vec::new() }
    }
}

/// Why one record of a batch is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch.
    pub index: i32,
    pub message: String,
}

/// Why a read returned nothing.
#[derive(Debug, Clone, Error)]
pub enum ReadError {
    #[error("the offset is out of range [{log_start}, {high_watermark}]")]
    OutOfRange { log_start: i64, high_watermark: i64 },
    #[error(transparent)]
    Io(#[from] IoFailure),
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    #[error("the partition was removed")]
    Removed,
    /// A batch is read as a whole, and this one does not fit in memory. A later read may succeed.
    #[error(
        "not enough memory to read a batch of {bytes} bytes ({available} are available). Give the broker more memory"
    )]
    NoMemory { bytes: usize, available: u64 },
}

/// Why a partition could not be created, removed or closed.
#[derive(Debug, Clone, Error)]
pub enum StorageError {
    #[error(transparent)]
    Io(#[from] IoFailure),
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    #[error("all log directories have failed. See the broker log for the causes")]
    NoDirectory,
    #[error("log directory {} is offline. See the broker log for the cause", .0.display())]
    DirectoryFailed(PathBuf),
    #[error("{} belongs to another topic with the same name. Move it out of log.dirs", .0.display())]
    NameTaken(PathBuf),
    #[error("the broker is shutting down")]
    Closing,
}

/// Why the engine did not start. Each message says what to change.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    Io(#[from] IoFailure),
    #[error("{0}")]
    Unsupported(String),
    #[error("{}: {what}", path.display())]
    Format { path: PathBuf, what: String },
    #[error("shard {shard} failed: {what}")]
    Shard { shard: u16, what: String },
}
