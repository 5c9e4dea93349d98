//! Bounds the logs that open segment files at the same time on their own initiative.
//!
//! The cache of descriptors cannot close a file that is in use. Flushes, checkpoints and reads have their own limits. Appends and
//! truncations begin whenever their callers do, which may be in thousands of logs at once, as after a restart or a failover.
//!
//! Lock order: the append lock, one of these permits, the flush lock. Nobody waits for a second permit.

use thalweg_engine_io::reactor::sync::{OwnedPermit, Semaphore};

use crate::bounds::{FILE_USERS_MAX, FILE_USERS_SHARE};

pub(crate) struct FileUsers {
    tail_reads: Semaphore,
    /// Separate, because a truncation retries for as long as its disk is full.
    truncations: Semaphore,
}

impl FileUsers {
    /// For a volume that keeps `open_segments` files open.
    pub(super) fn new(open_segments: usize) -> FileUsers {
        let users = (open_segments / FILE_USERS_SHARE).clamp(1, FILE_USERS_MAX);
        FileUsers { tail_reads: Semaphore::new(users), truncations: Semaphore::new(users) }
    }

    /// Held while an append reads the end of its segment.
    pub async fn tail_read(&self) -> OwnedPermit {
        self.tail_reads.acquire(1).await
    }

    /// Held while a truncation syncs or shortens files, but not while it waits for its checkpoint, which many share.
    pub async fn truncation(&self) -> OwnedPermit {
        self.truncations.acquire(1).await
    }
}
