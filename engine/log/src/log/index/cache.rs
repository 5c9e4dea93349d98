//! A shard's index memory, which is part of `cache.bytes`: an LRU cache of index file blocks, and the total
//! size of the entries that logs have not written to files yet.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use foldhash::fast::FixedState;
use thalweg_engine_format::bounds::INDEX_BLOCK_BYTES;

use crate::bounds::{INDEX_BLOCKS_SHARE, INDEX_ENTRIES_SHARE};

/// The version of an index file (see `IndexFile`), and the number of a block in it.
type Key = (u64, usize);

/// A shard's index cache and the accounting of its in-memory index entries.
pub struct IndexCache {
    blocks: RefCell<Blocks>,
    blocks_max: usize,
    entry_bytes: Cell<usize>,
    entry_bytes_max: usize,
}

#[derive(Default)]
struct Blocks {
    by_key: HashMap<Key, (Rc<[u8]>, u64), FixedState>,
    by_use: BTreeMap<u64, Key>,
    clock: u64,
}

impl IndexCache {
    /// Creates a cache whose limits are fractions of `bytes_max`.
    pub fn new(bytes_max: usize) -> Rc<IndexCache> {
        Rc::new(IndexCache {
            blocks: RefCell::default(),
            blocks_max: bytes_max / INDEX_BLOCKS_SHARE / INDEX_BLOCK_BYTES,
            entry_bytes: Cell::new(0),
            entry_bytes_max: bytes_max / INDEX_ENTRIES_SHARE,
        })
    }

    pub fn memory_bytes(&self) -> usize {
        self.entry_bytes.get() + self.blocks.borrow().by_key.len() * INDEX_BLOCK_BYTES
    }

    /// Whether the in-memory entries exceed their limit, so that logs should write them to files.
    pub fn is_over(&self) -> bool {
        self.entry_bytes.get() > self.entry_bytes_max
    }

    /// Whether the in-memory entries are down to half their limit, so that logs can stop writing them out.
    pub fn is_half_free(&self) -> bool {
        self.entry_bytes.get() <= self.entry_bytes_max / 2
    }

    pub(super) fn block(&self, key: Key) -> Option<Rc<[u8]>> {
        let Blocks { by_key, by_use, clock } = &mut *self.blocks.borrow_mut();
        let (block, used) = by_key.get_mut(&key)?;
        *clock += 1;
        by_use.remove(&std::mem::replace(used, *clock));
        by_use.insert(*clock, key);
        Some(Rc::clone(block))
    }

    /// Evicts the blocks of the index file with this version and size.
    pub(crate) fn forget(&self, version: u64, bytes: usize) {
        let Blocks { by_key, by_use, .. } = &mut *self.blocks.borrow_mut();
        for number in 0..bytes.div_ceil(INDEX_BLOCK_BYTES) {
            if let Some((_, used)) = by_key.remove(&(version, number)) {
                by_use.remove(&used);
            }
        }
    }

    pub(super) fn keep(&self, key: Key, block: Rc<[u8]>) {
        let Blocks { by_key, by_use, clock } = &mut *self.blocks.borrow_mut();
        *clock += 1;
        if let Some((_, used)) = by_key.insert(key, (block, *clock)) {
            by_use.remove(&used);
        }
        by_use.insert(*clock, key);
        if by_key.len() > self.blocks_max
            && let Some((_, oldest)) = by_use.pop_first()
        {
            by_key.remove(&oldest);
        }
    }
}

/// Bytes of index entries that the cache counts until this is dropped.
pub(super) struct IndexCharge {
    cache: Rc<IndexCache>,
    bytes: Cell<usize>,
}

impl IndexCharge {
    pub fn new(cache: &Rc<IndexCache>) -> IndexCharge {
        IndexCharge { cache: Rc::clone(cache), bytes: Cell::new(0) }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub fn set(&self, bytes: usize) {
        self.cache.entry_bytes.set(self.cache.entry_bytes.get() - self.bytes.replace(bytes) + bytes);
    }
}

impl Drop for IndexCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}
