//! How much memory the tails of a shard's logs may hold, and who gives some back.
//!
//! Chunks leave in the order in which they were sealed, as soon as their segment has them; the
//! memory goes straight to the next chunk that is opened (see `io::buf`), so that a busy shard
//! touches the same pages over and over. Where the disk takes them too slowly, appends wait: those to the log directories that have
//! more than their share of the memory.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::{Rc, Weak};

use super::Log;
use crate::bounds::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, CHUNK_SHARE_MIN, SEGMENT_BACKLOG_BYTES, SEGMENT_WRITERS,
};
use crate::id::PartitionId;
use crate::reactor::sync::{Notified, Notify};

/// What the logs of one log directory hold.
#[derive(Default)]
pub struct TailShare {
    bytes: Cell<usize>,
    /// Sealed chunks in order: the log, and the chunk's first offset.
    sealed: RefCell<VecDeque<(Weak<Log>, i64)>>,
}

impl TailShare {
    /// A log with so much in memory was moved to another directory.
    pub(super) fn hand_over(&self, bytes: usize, other: &TailShare) {
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
        other.bytes.set(other.bytes.get() + bytes);
    }
}

/// One per shard.
pub struct TailCache {
    bytes_max: usize,
    /// With more than this, appends wait for the disk.
    full_bytes: usize,
    /// But not those to a directory that holds no more than this.
    share_bytes: usize,
    freed: Notify,
    /// All chunks have this size; None: each log's own rate decides.
    chunk_bytes: Option<usize>,
    bytes: Cell<usize>,
    /// Logs that hold chunks.
    holders: Cell<usize>,
    /// Their ids, and those of logs that have dropped their last chunk since the last [`trim`](Self::trim).
    tracked: RefCell<BTreeSet<PartitionId>>,
}

impl TailCache {
    /// For the logs of so many directories. `behind_bytes`: what there may be beside `bytes_max` for as long as the disk lags; some
    /// there always may.
    pub fn new(bytes_max: usize, behind_bytes: u64, directories: usize) -> Rc<TailCache> {
        let behind = usize::try_from(behind_bytes.max(SEGMENT_BACKLOG_BYTES)).unwrap_or(usize::MAX);
        TailCache::with_chunks_of(None, bytes_max, bytes_max.saturating_add(behind), directories)
    }

    /// For recovery: chunks of one size, such that an open one of each of `logs` takes half of the memory;
    /// the other half is for those on their way to the disk.
    pub fn shared_by(logs: usize, bytes_max: usize) -> Rc<TailCache> {
        let share = (bytes_max / 2 / logs.max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        TailCache::with_chunks_of(Some(1 << share.ilog2()), bytes_max, usize::MAX, 1)
    }

    fn with_chunks_of(
        chunk_bytes: Option<usize>,
        bytes_max: usize,
        full_bytes: usize,
        directories: usize,
    ) -> Rc<TailCache> {
        let (bytes, holders, freed, tracked) = Default::default();
        let share_bytes = full_bytes / directories.max(1);
        Rc::new(TailCache { bytes_max, full_bytes, share_bytes, freed, chunk_bytes, bytes, holders, tracked })
    }

    pub(super) fn chunk_bytes(&self) -> Option<usize> {
        self.chunk_bytes
    }

    /// There are more bytes than there may be.
    pub(crate) fn is_over(&self) -> bool {
        self.bytes.get() > self.bytes_max
    }

    /// There are so many that appends should wait.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() > self.full_bytes
    }

    /// The next append to a directory should wait, if the disk has some to take.
    pub(super) fn is_full_for(&self, share: &TailShare) -> bool {
        self.is_full() && share.bytes.get() > self.share_bytes
    }

    /// Ready once there is room again.
    pub(super) fn freed(&self) -> Notified {
        self.freed.notified()
    }

    /// Bytes held by tail chunks.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Largest size for a log's next chunk: the open chunks of all logs should fit the memory there is.
    pub(super) fn chunk_bytes_max(&self) -> usize {
        let least = if self.is_full() { CHUNK_BYTES_MIN } else { CHUNK_SHARE_MIN };
        let share = (self.bytes_max / self.holders.get().max(1)).clamp(least, CHUNK_BYTES_MAX);
        1 << share.ilog2()
    }

    /// A log has one more chunk: its first, if it has no others.
    pub(super) fn opened(&self, share: &TailShare, bytes: usize, is_first: bool) {
        self.bytes.set(self.bytes.get() + bytes);
        share.bytes.set(share.bytes.get() + bytes);
        self.holders.set(self.holders.get() + usize::from(is_first));
    }

    /// A log has opened its first chunk.
    pub(super) fn track(&self, id: PartitionId) {
        self.tracked.borrow_mut().insert(id);
    }

    /// Drops the chunks that have been idle for long. It visits only logs that hold some, so idle partitions cost nothing.
    pub(crate) fn trim(&self, log: impl Fn(PartitionId) -> Option<Rc<Log>>) {
        let keeps_chunks = |log: Rc<Log>| {
            log.drop_idle_chunks();
            log.has_tail()
        };
        self.tracked.borrow_mut().retain(|id| log(*id).is_some_and(keeps_chunks));
    }

    /// A log has one chunk less, and it was the `last`, or others are left.
    pub(super) fn dropped(&self, share: &TailShare, bytes: usize, was_last: bool) {
        let before = (self.is_full(), self.is_full_for(share));
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
        share.bytes.set(share.bytes.get().saturating_sub(bytes));
        if before != (self.is_full(), self.is_full_for(share)) {
            self.freed.notify_all();
        }
        self.holders.set(self.holders.get().saturating_sub(usize::from(was_last)));
    }

    /// A chunk of the log was sealed: its turn to go will come.
    pub(super) fn sealed(&self, share: &TailShare, log: &Rc<Log>, first_offset: i64) {
        share.sealed.borrow_mut().push_back((Rc::downgrade(log), first_offset));
    }

    /// Where there is no more room, has the directory's logs written whose chunks were sealed first.
    pub(super) fn write_oldest(&self, share: &TailShare) {
        if self.is_full() {
            let sealed = share.sealed.borrow();
            let logs = sealed.iter().take(SEGMENT_WRITERS).filter_map(|(log, _)| log.upgrade());
            logs.for_each(|log| log.enqueue());
        }
    }

    /// Lets a directory's chunks go while there are too many bytes and the oldest are in their segments. A log that cannot
    /// be written keeps its own, and holds up nobody else's. Says whether there are still too many, and the oldest is on
    /// its way to the disk.
    pub(crate) fn reclaim(&self, share: &TailShare) -> bool {
        let sealed = share.sealed.borrow().len();
        for _ in 0..sealed {
            let Some((log, first_offset)) = share.sealed.borrow().front().cloned() else { return false };
            // Gone otherwise: idle for long, deleted, or with its whole log.
            if let Some(log) = log.upgrade().filter(|log| log.holds_chunk(first_offset)) {
                if self.bytes.get() <= self.bytes_max {
                    return false;
                }
                if !log.drop_oldest_chunk() {
                    if !log.is_failing() {
                        return true;
                    }
                    share.sealed.borrow_mut().rotate_left(1);
                    continue;
                }
            }
            share.sealed.borrow_mut().pop_front();
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_logs_get_smaller_chunks() {
        const BYTES_MAX: usize = 128 << 20;
        let tails = TailCache::new(BYTES_MAX, u64::MAX, 1);
        let share = &TailShare::default();
        assert_eq!(tails.chunk_bytes_max(), CHUNK_BYTES_MAX);
        (0..256).for_each(|_| tails.opened(share, CHUNK_BYTES_MIN, true));
        // A log's further chunks make it no more of a holder.
        tails.opened(share, CHUNK_BYTES_MIN, false);
        tails.dropped(share, CHUNK_BYTES_MIN, false);
        assert_eq!(tails.chunk_bytes_max(), BYTES_MAX / 256);
        tails.opened(share, CHUNK_BYTES_MIN, true);
        assert_eq!(tails.chunk_bytes_max(), BYTES_MAX / 512, "a power of two");
        (0..100_000).for_each(|_| tails.opened(share, CHUNK_BYTES_MIN, true));
        assert_eq!(tails.chunk_bytes_max(), CHUNK_SHARE_MIN);
        (0..100_257).for_each(|_| tails.dropped(share, CHUNK_BYTES_MIN, true));
        assert_eq!((tails.chunk_bytes_max(), tails.memory_bytes()), (CHUNK_BYTES_MAX, 0));
    }
}
