//! The owner of a log's index lock, of what is known about its index files, and of the memory of its unwritten entries.
//!
//! It guards the index files and the exact producer snapshots: only the holder of the [`IndexLock`] writes them, or moves entries between
//! them and memory (`state/index.rs`). Any reader may report what it has found.
//!
//! Invariant: a segment's files are unknown, known or corrupt. Corrupt ones are not opened again before they are rebuilt.
//! See the [lock order](crate::lock_order).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::PartitionId;

use super::cache::{IndexCache, IndexCharge};
use super::reader::{IndexFile, StoredIndex};
use crate::lock_order::{Held, Lock, OrderedLock};
use crate::log::Segment;
use crate::log::segment::Segments;

pub(crate) struct Indexer {
    lock: OrderedLock,
    rebuild_lock: OrderedLock,
    /// The files of each segment, by base offset, unless they are unknown.
    files: RefCell<BTreeMap<Offset, Files>>,
    /// The memory of the entries of open and of closed segments.
    open_entries: IndexCharge,
    closed_entries: IndexCharge,
    is_active_indexed: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Files {
    Known(StoredIndex),
    Corrupt,
}

/// The proof that nobody else writes the log's index files.
pub(crate) struct IndexLock {
    _permit: Held,
}

impl Indexer {
    pub fn new(log: PartitionId, cache: &Rc<IndexCache>, is_active_indexed: bool) -> Indexer {
        let [lock, rebuild_lock] =
            [Lock::Index, Lock::Rebuild].map(|lock| OrderedLock::new(lock, Some(log), 1));
        let [open_entries, closed_entries] = [cache, cache].map(IndexCharge::new);
        let (files, is_active_indexed) = (RefCell::default(), Cell::new(is_active_indexed));
        Indexer { lock, rebuild_lock, files, open_entries, closed_entries, is_active_indexed }
    }

    pub async fn lock(&self) -> IndexLock {
        IndexLock { _permit: self.lock.acquire(1).await }
    }

    /// Serializes rebuilds, which take the index lock only to store their result.
    pub(super) async fn lock_rebuilds(&self) -> Held {
        self.rebuild_lock.acquire(1).await
    }

    /// Takes both locks, unless an index is being written or rebuilt.
    pub(super) fn try_lock_all(&self) -> Option<(Held, IndexLock)> {
        self.rebuild_lock.try_acquire().zip(self.lock.try_acquire().map(|_permit| IndexLock { _permit }))
    }

    /// Whether the active segment's index files are complete and durable up to the position at which the log was opened.
    pub fn is_active_indexed(&self) -> bool {
        self.is_active_indexed.get()
    }

    pub(super) fn known(&self, base_offset: Offset) -> Option<StoredIndex> {
        match self.files.borrow().get(&base_offset)? {
            Files::Known(stored) => Some(*stored),
            Files::Corrupt => None,
        }
    }

    /// Whether a segment's files can be believed. Those of a segment that was open at a crash cannot.
    pub(super) fn may_open(&self, base_offset: Offset, is_closed: bool) -> bool {
        (is_closed || self.is_active_indexed())
            && self.files.borrow().get(&base_offset) != Some(&Files::Corrupt)
    }

    /// Records the files that a segment has now. None if it has none.
    pub(super) fn note_files(&self, base_offset: Offset, stored: Option<StoredIndex>) {
        let mut files = self.files.borrow_mut();
        match stored {
            Some(stored) => files.insert(base_offset, Files::Known(stored)),
            None => files.remove(&base_offset),
        };
    }

    /// Records that entries were written without a sync.
    pub(super) fn note_unsynced_write(&self) {
        self.is_active_indexed.set(false);
    }

    /// Records that the batches confirm the greatest timestamp of `checked`, unless the files have got another one since.
    pub(super) fn note_verified(&self, base_offset: Offset, checked: &StoredIndex) {
        if let Some(Files::Known(now)) = self.files.borrow_mut().get_mut(&base_offset) {
            now.is_verified |= now.max_timestamp == checked.max_timestamp;
        }
    }

    /// Marks a segment's files as corrupt, unless `file` has been replaced since it was read. Returns whether it did.
    pub(super) fn distrust(&self, base_offset: Offset, file: IndexFile) -> bool {
        let is_current = self.known(base_offset).is_some_and(|now| [now.offsets, now.times].contains(&file));
        if is_current {
            self.files.borrow_mut().insert(base_offset, Files::Corrupt);
        }
        is_current
    }

    /// Records that memory has all entries of a segment again.
    pub(super) fn note_rebuilt(&self, base_offset: Offset, _: &IndexLock) {
        self.files.borrow_mut().retain(|base, files| *base != base_offset || *files != Files::Corrupt);
    }

    /// Forgets the files of segments that were deleted or rewritten.
    pub fn forget(&self, is_gone: impl Fn(Offset) -> bool) {
        self.files.borrow_mut().retain(|base_offset, _| !is_gone(*base_offset));
    }

    /// Makes the next lookup in a segment below `base_offset` open its files again.
    pub fn reopen_below(&self, base_offset: Offset) {
        self.files.borrow_mut().retain(|base, files| *base >= base_offset || *files == Files::Corrupt);
    }

    /// Records that the segment at `active` was shortened, and that only `segments` are left.
    pub fn note_truncation(&self, active: Offset, segments: &Segments) {
        self.forget(|base_offset| base_offset == active || segments.find(base_offset).is_none());
        self.is_active_indexed.set(false);
        self.count_all_entries(segments);
    }

    /// Updates the memory accounting of the open segments. Flushes call it, to keep it off the append path.
    pub fn count_open_entries(&self, segments: &Segments) {
        self.open_entries.set(segments.open().iter().map(Segment::memory_bytes).sum());
    }

    /// Updates the memory accounting of all segments, including closed ones whose files could not be written.
    pub fn count_all_entries(&self, segments: &Segments) {
        self.count_open_entries(segments);
        let all: usize = segments.iter().map(Segment::memory_bytes).sum();
        self.closed_entries.set(all - self.open_entries.bytes());
    }

    /// The memory of the entries that are not written to a file, as last counted.
    pub fn entry_bytes(&self) -> usize {
        self.open_entries.bytes() + self.closed_entries.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: PartitionId = PartitionId { topic: uuid::Uuid::nil(), index: 0 };

    fn stored(version: u64) -> StoredIndex {
        let file = IndexFile { version, bytes: 0 };
        StoredIndex { offsets: file, times: file, max_timestamp: None, is_verified: false }
    }

    #[test]
    fn corrupt_files_are_not_opened_before_their_rebuild() {
        let indexer = Indexer::new(LOG, &IndexCache::new(1 << 20), true);
        indexer.note_files(Offset::ZERO, Some(stored(1)));
        assert!(indexer.distrust(Offset::ZERO, stored(1).offsets));
        indexer.reopen_below(Offset::new(10));
        assert!(indexer.known(Offset::ZERO).is_none() && !indexer.may_open(Offset::ZERO, true));
        indexer.note_rebuilt(Offset::ZERO, &indexer.try_lock_all().unwrap().1);
        assert!(indexer.may_open(Offset::ZERO, true));
    }

    #[test]
    fn a_finding_about_replaced_files_is_ignored() {
        let indexer = Indexer::new(LOG, &IndexCache::new(1 << 20), true);
        indexer.note_files(Offset::ZERO, Some(stored(2)));
        assert!(!indexer.distrust(Offset::ZERO, stored(1).offsets));
        assert_eq!(indexer.known(Offset::ZERO), Some(stored(2)));
    }

    #[test]
    fn unsynced_files_of_an_open_segment_are_not_opened() {
        let indexer = Indexer::new(LOG, &IndexCache::new(1 << 20), true);
        assert!(indexer.may_open(Offset::ZERO, false));
        indexer.note_unsynced_write();
        assert!(!indexer.may_open(Offset::ZERO, false) && indexer.may_open(Offset::ZERO, true));
    }
}
