//! The one error type of [`Engine`](super::Engine) and its handles.

use std::path::{Path, PathBuf};

use thalweg_engine_core::dir_lock::LockError;
use thalweg_engine_core::error::{AppendError, Corruption, IoFailure, Rejection, StartError, StorageError};
use thalweg_engine_core::recovery::snapshot::SnapshotError;

/// Why an operation of the engine has failed.
///
/// After [`Io`](Self::Io), [`Fenced`](Self::Fenced), [`Crashed`](Self::Crashed) and [`TimedOut`](Self::TimedOut), a change
/// may still turn out to be stored, as a whole. After any other error an append is not stored.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another engine, a Thalweg broker or Kafka has the directory open, in this process or another.
    #[error("{} is in use by another engine or broker. Close that one first", .0.display())]
    Locked(PathBuf),
    /// The engine cannot use the directory or the machine. The text says why.
    #[error("{0}")]
    Unusable(String),
    /// A name, an option or a record is not allowed. The text says what is.
    #[error("{0}")]
    InvalidArgument(String),
    /// The records of one append or batch are too large.
    #[error(
        "the append has at least {bytes} bytes, and the limit is {max}. Split it, or raise Options::batch_bytes_max"
    )]
    TooLarge {
        /// The size of the records, as far as they were encoded.
        bytes: usize,
        /// The value of [`Options::batch_bytes_max`](super::Options::batch_bytes_max).
        max: usize,
    },
    /// The record at the offset was deleted, or the offset is beyond the end of the log.
    #[error("offset {offset} is out of range: the log starts at {start} and ends at {end}")]
    OutOfRange {
        /// The requested offset.
        offset: u64,
        /// The start offset of the log.
        start: u64,
        /// The end offset of the log.
        end: u64,
    },
    /// An append would not get the offset that it expects.
    #[error(
        "the append would start at offset {end}, and not at the expected one. Read the log's new records, and try again"
    )]
    Conflict {
        /// The number of the append in its [`Batch`](super::Batch), from 0.
        append: usize,
        /// The end offset of its log, including the appends that are not acknowledged yet.
        end: u64,
    },
    /// [`Engine::delete_log`](super::Engine::delete_log) has deleted the log.
    #[error("the log was deleted. Engine::log creates it again")]
    Deleted,
    /// A broker has left a transaction open at this offset, and only a broker can commit or abort it.
    #[error(
        "the log has an open transaction at offset {0}. Run a broker on the directory until the transaction ends or times out"
    )]
    OpenTransaction(u64),
    /// The disk is full. Operations succeed again once there is space.
    #[error("no space left in {}. Delete other files, or enough records to free a whole segment", .0.display())]
    NoSpace(PathBuf),
    /// A system call has failed. A retry may succeed.
    #[error(transparent)]
    Io(#[from] IoFailure),
    /// A write or sync has failed, so the engine acknowledges nothing more. Reads still work.
    #[error(
        "the engine rejects writes after an I/O error: {0}. {remedy} and open the directory again",
        remedy = .0.remedy()
    )]
    Fenced(IoFailure),
    /// A log is damaged. Its files are kept, and other logs are not affected.
    #[error("{0}")]
    Corrupt(Corruption),
    /// [`Pending::wait_timeout`](super::Pending::wait_timeout) has stopped waiting.
    #[error("the operation did not complete within the timeout")]
    TimedOut,
    /// The engine is closed.
    #[error("the engine is closed")]
    Closed,
    /// A thread of the engine has panicked, or its I/O driver has failed. Acknowledged records are safe.
    /// [`Engine::close`](super::Engine::close) returns the cause.
    #[error("the engine has stopped: {0}. Close it and open the directory again")]
    Crashed(String),
    /// The writer has changed files that a [`Snapshot`](super::Snapshot) needs.
    #[error("the writer has changed the files of the snapshot. Refresh or open it, and try again")]
    Changed,
}

/// The layers below address the operator of a broker. These are their phrases, and what they mean for a program with one directory.
const LIBRARY_TERMS: [(&str, &str); 9] = [
    ("all log directories have failed: ", "cannot open "),
    ("Duplicate log directories for one partition", "two directories hold the same log"),
    ("out of log.dirs", "elsewhere"),
    ("Stop the broker", "Close the engine"),
    ("stop the broker", "close the engine"),
    ("Restart the broker", "Open the engine again"),
    ("restart the broker", "open the engine again"),
    ("the broker was not shut down", "the engine was not closed"),
    ("the broker ", "the engine "),
];

fn in_library_terms(text: String) -> String {
    LIBRARY_TERMS.iter().fold(text, |text, (of_broker, of_library)| text.replace(of_broker, of_library))
}

impl Error {
    /// The error of an operation whose shard has stopped without a result.
    pub(super) fn abandoned() -> Error {
        Error::Crashed("one of its threads has failed".to_owned())
    }

    /// Reports a lack of space in `dir` as such. It is not for an append that may still be stored.
    pub(super) fn or_no_space(self, dir: &Path) -> Error {
        match self {
            Error::Io(failure) if failure.is_no_space() => Error::NoSpace(dir.to_owned()),
            other => other,
        }
    }

    pub(super) fn of_corruption(corruption: Corruption) -> Error {
        Error::Corrupt(Corruption { what: in_library_terms(corruption.what), ..corruption })
    }

    pub(super) fn of_snapshot(error: SnapshotError) -> Error {
        match error {
            SnapshotError::Changed => Error::Changed,
            SnapshotError::Unusable(why) => Error::Unusable(why),
            SnapshotError::Corrupt(corruption) => Error::of_corruption(corruption),
            SnapshotError::Io(failure) => Error::Io(failure),
        }
    }

    pub(super) fn of_lock(error: LockError) -> Error {
        match error {
            LockError::Taken { dir } => Error::Locked(dir),
            LockError::Directory { dir, source } => IoFailure::new("create directory", dir, source).into(),
            LockError::Io { path, source } => IoFailure::new("lock", path, source).into(),
        }
    }

    pub(super) fn of_start(error: StartError) -> Error {
        match error {
            StartError::Io(failure) => Error::Io(failure),
            StartError::Shard { .. } => Error::Crashed(error.to_string()),
            StartError::Unsupported(_) | StartError::Format { .. } => {
                Error::Unusable(in_library_terms(error.to_string()))
            }
        }
    }

    pub(super) fn of_append(error: AppendError) -> Error {
        match error {
            AppendError::Rejected(Rejection::TooLarge { bytes, max }) => Error::TooLarge { bytes, max },
            AppendError::Rejected(Rejection::WithoutKey { partition, .. }) => {
                Error::InvalidArgument(format!("{partition} is compacted, so each record needs a key"))
            }
            AppendError::Removed => Error::Deleted,
            AppendError::NoSpace { dir, .. } => Error::NoSpace(dir),
            AppendError::Io(failure) => Error::Io(failure),
            AppendError::Fenced { cause, .. } => Error::Fenced(cause),
            AppendError::Corrupt(corruption) => Error::of_corruption(corruption),
            AppendError::Closing => Error::Closed,
            other => Error::Unusable(other.to_string()),
        }
    }

    pub(super) fn of_storage(error: StorageError) -> Error {
        match error {
            // The cause is a text of recovery, such as that for a broken link.
            StorageError::Io(IoFailure { action, path, source })
                if source.kind() == std::io::ErrorKind::Other =>
            {
                IoFailure::new(action, path, std::io::Error::other(in_library_terms(source.to_string())))
                    .into()
            }
            StorageError::Io(failure) => Error::Io(failure),
            StorageError::Corrupt(corruption) => Error::of_corruption(corruption),
            StorageError::Closing => Error::Closed,
            StorageError::NameTaken(path) => Error::Unusable(format!(
                "{} belongs to another log with the same name. Move it elsewhere",
                path.display()
            )),
            StorageError::NoDirectory | StorageError::DirectoryFailed(_) => {
                Error::Unusable("the directory has failed. Repair the disk and open it again".to_owned())
            }
        }
    }
}

/// For traits that demand an I/O error. [`downcast`](std::io::Error::downcast) returns the original.
impl From<Error> for std::io::Error {
    fn from(error: Error) -> std::io::Error {
        std::io::Error::other(error)
    }
}
