//! Bounds the logs that open segment files at the same time on their own initiative.
//!
//! The cache of descriptors cannot close a file that is in use. Flushes, checkpoints and reads have their own limits. Appends and
//! truncations begin whenever their callers do, which may be in thousands of logs at once, as after a restart or a failover.
//!
//! The permits share one place in the [lock order](crate::lock_order). Nobody waits for a second permit.

use thalweg_engine_io::id::PartitionId;

use crate::bounds::{FILE_USERS_MAX, FILE_USERS_SHARE};
use crate::lock_order::{Held, Lock, OrderedLock};

pub(crate) struct FileUsers {
    tail_reads: OrderedLock,
    /// Separate, because a truncation retries for as long as its disk is full.
    truncations: OrderedLock,
}

impl FileUsers {
    /// For a volume that keeps `open_segments` files open.
    pub(super) fn new(open_segments: usize) -> FileUsers {
        let users = (open_segments / FILE_USERS_SHARE).clamp(1, FILE_USERS_MAX);
        let permits = || OrderedLock::new(Lock::FileUser, None, users);
        FileUsers { tail_reads: permits(), truncations: permits() }
    }

    /// Held while an append reads the end of its segment.
    pub async fn tail_read(&self, log: PartitionId) -> Held {
        self.tail_reads.acquire_for(log).await
    }

    /// Held while a truncation syncs or shortens files, but not while it waits for its checkpoint, which many share.
    pub async fn truncation(&self, log: PartitionId) -> Held {
        self.truncations.acquire_for(log).await
    }
}
