//! Counts what a shard does besides its commits, so that a slow commit can tell what it has waited for.

use std::time::Duration;

use crate::io::Op;

/// A kind of file operation that can queue ahead of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileWork {
    /// A write that is not a commit.
    Flush,
    Sync,
    /// The creation, preallocation or renaming of a file.
    Allocation,
    Deletion,
    Read,
}

impl FileWork {
    pub const ALL: [FileWork; 5] =
        [FileWork::Flush, FileWork::Sync, FileWork::Allocation, FileWork::Deletion, FileWork::Read];

    pub(super) fn of(op: &Op) -> Option<FileWork> {
        Some(match op {
            Op::Write { durable: false, .. }
            | Op::WriteBoth { durable: false, .. }
            | Op::WriteBack { .. } => FileWork::Flush,
            Op::Sync { .. } | Op::SyncDir { .. } => FileWork::Sync,
            Op::Open { mode, .. } if mode.creates() => FileWork::Allocation,
            Op::Allocate { .. } | Op::MakeDir { .. } | Op::Rename { .. } => FileWork::Allocation,
            Op::Truncate { .. } | Op::Unlink { .. } | Op::RemoveDir { .. } => FileWork::Deletion,
            Op::Read { .. } => FileWork::Read,
            _ => return None,
        })
    }
}

/// A shard's totals since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// The completed operations in all log directories, in the order of [`FileWork::ALL`].
    pub completed: [u64; FileWork::ALL.len()],
    /// The time in which the thread ran tasks or waited for a CPU. It is accurate to a turn of the event loop.
    pub occupied: Duration,
}
