//! A log's offset and time indexes.
//!
//! Invariants: only the holder of the index lock writes their files, and a segment's files are never both known and corrupt.
//! Lock order: the flush lock or `rebuilding`, then the index lock.

pub(super) mod cache;
mod reader;
pub(super) mod search;
pub(super) mod writer;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use thalweg_engine_io::reactor::sync::Semaphore;

use self::cache::{IndexCache, IndexCharge};
use self::reader::StoredIndex;

pub(crate) struct Indexer {
    /// Serializes writes of index files, by the task that closes segments or by a reader that found them corrupt.
    pub(super) lock: Semaphore,
    /// Serializes index rebuilds. Taken before the index lock.
    rebuilding: Semaphore,
    /// Accounts for the in-memory index entries of open and of closed segments.
    open_entries: IndexCharge,
    closed_entries: IndexCharge,
    /// Whether the active segment's index files are complete and durable up to the position at which the log
    /// was opened.
    pub(super) indexed: Cell<bool>,
}

impl Indexer {
    pub fn new(cache: &Rc<IndexCache>, indexed: bool) -> Indexer {
        let [lock, rebuilding] = [1, 1].map(Semaphore::new);
        let [open_entries, closed_entries] = [cache, cache].map(IndexCharge::new);
        Indexer { lock, rebuilding, open_entries, closed_entries, indexed: Cell::new(indexed) }
    }
}

#[derive(Default)]
pub(crate) struct IndexFiles {
    /// The index files that were opened or written, by base offset.
    known: BTreeMap<i64, StoredIndex>,
    /// Base offsets of the segments whose index files were found to be corrupt.
    corrupt: BTreeSet<i64>,
}

impl IndexFiles {
    /// Discards the index state of segments that were deleted or rewritten.
    pub(super) fn forget(&mut self, is_gone: impl Fn(i64) -> bool) {
        self.known.retain(|base_offset, _| !is_gone(*base_offset));
        self.corrupt.retain(|base_offset| !is_gone(*base_offset));
    }

    /// Makes the next lookup in a segment below `base_offset` open its files again.
    pub fn reopen_below(&mut self, base_offset: i64) {
        self.known.retain(|base, _| *base >= base_offset);
    }
}
