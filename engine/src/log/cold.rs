//! Segments' bytes in memory for readers that are behind: fixed chunks, read directly, shared by all readers
//! of a shard, bounded (`cold_size`). Reading ahead and the number of reads in flight are bounded too, so that a replay at
//! full speed leaves the disk to the journal.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::cold_pace::ColdPace;
use super::cold_size::ColdSize;
use super::large::LargeBatches;
use crate::bounds::{CACHED_INDEXES_MAX, COLD_CHUNK_BYTES, READ_AHEAD_CHUNKS};
use crate::error::IoFailure;
use crate::format::segment_index::IndexBytes;
use crate::io::{AlignedBuf, OpenMode};
use crate::reactor::Io;
use crate::reactor::sync::{Notify, OwnedPermit, Semaphore};
use crate::volume::Volume;

/// A chunk of a segment: log, segment's base offset, index of the chunk.
type Key = (u64, i64, u64);

/// A closed segment's index: log, segment's base offset, entries.
type HeldIndex = ((u64, i64), Rc<IndexBytes>);

struct Cached {
    /// Valid bytes; a chunk at the growing end of a segment is read again once more of it is written.
    bytes: Bytes,
    used: u64,
}

#[derive(Default)]
struct Contents {
    chunks: HashMap<Key, Cached>,
    by_use: BTreeMap<u64, Key>,
    bytes: usize,
    loading: HashMap<Key, Notify>,
}

/// See the module. One per shard.
pub struct ColdCache {
    io: Io,
    size: RefCell<ColdSize<Key>>,
    contents: RefCell<Contents>,
    /// Least recently used first.
    indexes: RefCell<VecDeque<HeldIndex>>,
    clock: Cell<u64>,
    next_key: Cell<u64>,
    reads_max: usize,
    pub(super) pace: ColdPace,
    /// Chunks that a reader wanted: those that were here, and the others.
    wanted: Cell<(u64, u64)>,
    large: LargeBatches,
}

/// Which bytes are wanted.
#[derive(Clone, Copy)]
pub(super) struct ColdSource<'a> {
    pub volume: &'a Rc<Volume>,
    pub path: &'a Path,
    pub log: u64,
    pub segment: i64,
    /// Bytes of the segment that are written.
    pub valid: u64,
    /// The kernel may have some in its memory alone.
    pub is_behind: bool,
    /// How long a read may give way to appends.
    pub patience: Duration,
}

impl ColdCache {
    /// `paced_rate`: bytes that consumers read in a second beside producers; None for as many as they can.
    pub fn new(io: &Io, bytes_max: usize, reads_max: usize, paced_rate: Option<u64>) -> Rc<ColdCache> {
        Rc::new(ColdCache {
            io: io.clone(),
            size: RefCell::new(ColdSize::new(bytes_max)),
            contents: RefCell::default(),
            indexes: RefCell::default(),
            clock: Cell::new(0),
            next_key: Cell::new(0),
            reads_max,
            pace: ColdPace::new(paced_rate),
            wanted: Cell::default(),
            large: LargeBatches::default(),
        })
    }

    /// What the shard has in memory of large batches.
    pub(super) fn large(&self) -> &LargeBatches {
        &self.large
    }

    /// A name for a log that no other log of this shard has or had.
    pub fn new_key(&self) -> u64 {
        self.next_key.set(self.next_key.get() + 1);
        self.next_key.get()
    }

    /// Waits for a turn to read from segments' files.
    pub(super) async fn read_turn(&self, volume: &Volume) -> OwnedPermit {
        self.reads(volume).acquire(1).await
    }

    /// Each directory has turns of its own: a disk that hangs keeps all that it gets.
    fn reads<'a>(&self, volume: &'a Volume) -> &'a Semaphore {
        volume.cold_reads.get_or_init(|| Semaphore::new(self.reads_max))
    }

    /// The chunk with this index, all of it that is valid.
    pub(super) async fn chunk(
        self: &Rc<Self>,
        source: ColdSource<'_>,
        index: u64,
    ) -> Result<Bytes, IoFailure> {
        let key = (source.log, source.segment, index);
        let wanted = valid_in_chunk(source.valid, index);
        self.count_wanted(self.has(key, wanted));
        loop {
            if let Some(bytes) = self.lookup(key, wanted) {
                return Ok(bytes);
            }
            let Some(loading) = self.begin(key) else {
                return self.load(source, key, wanted).await;
            };
            loading.notified().await;
        }
    }

    fn has(&self, key: Key, wanted: usize) -> bool {
        self.contents.borrow().chunks.get(&key).is_some_and(|cached| cached.bytes.len() >= wanted)
    }

    fn count_wanted(&self, was_here: bool) {
        let (hits, misses) = self.wanted.get();
        self.wanted.set((hits + u64::from(was_here), misses + u64::from(!was_here)));
    }

    /// How often a reader found a chunk here, and how often it had to wait for the disk.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        self.wanted.get()
    }

    /// Bytes held by chunks.
    pub fn memory_bytes(&self) -> usize {
        self.contents.borrow().bytes
    }

    fn lookup(&self, key: Key, wanted: usize) -> Option<Bytes> {
        let mut contents = self.contents.borrow_mut();
        let contents = &mut *contents;
        let cached = contents.chunks.get_mut(&key).filter(|cached| cached.bytes.len() >= wanted)?;
        contents.by_use.remove(&cached.used);
        cached.used = self.tick();
        contents.by_use.insert(cached.used, key);
        Some(cached.bytes.clone())
    }

    /// None: the caller loads it. Some: somebody else does, wait for that.
    fn begin(&self, key: Key) -> Option<Notify> {
        let mut contents = self.contents.borrow_mut();
        if let Some(loading) = contents.loading.get(&key) {
            return Some(loading.clone());
        }
        contents.loading.insert(key, Notify::new());
        None
    }

    async fn load(
        self: &Rc<Self>,
        source: ColdSource<'_>,
        key: Key,
        wanted: usize,
    ) -> Result<Bytes, IoFailure> {
        let loading = Loading { cache: self, key };
        let wait = self.pace.take_turn(wanted, source.patience, self.io.now());
        if !wait.is_zero() {
            self.io.sleep(wait).await;
        }
        let _turn = self.read_turn(source.volume).await;
        let file = if source.is_behind {
            // A direct read would wait for the disk.
            let opened = self.io.open(source.path, OpenMode::Buffered).await;
            opened.map_err(|error| IoFailure::new("open", source.path, error))?
        } else {
            source.volume.files.open(source.path).await?
        };
        let offset = key.2 * COLD_CHUNK_BYTES as u64;
        let (read, buf) =
            file.read_at(AlignedBuf::recycled(COLD_CHUNK_BYTES), COLD_CHUNK_BYTES, offset).await;
        let read = read.map_err(|error| IoFailure::new("read", source.path, error))?;
        if read < wanted {
            let error =
                std::io::Error::other(format!("unexpected end of file: {} bytes are missing", wanted - read));
            return Err(IoFailure::new("read", source.path, error));
        }
        let bytes = buf.freeze().slice(..wanted);
        self.insert(key, bytes.clone());
        drop(loading);
        Ok(bytes)
    }

    fn insert(&self, key: Key, bytes: Bytes) {
        let used = self.tick();
        let mut contents = self.contents.borrow_mut();
        contents.bytes += COLD_CHUNK_BYTES;
        if let Some(old) = contents.chunks.insert(key, Cached { bytes, used }) {
            contents.by_use.remove(&old.used);
            contents.bytes -= COLD_CHUNK_BYTES;
        }
        contents.by_use.insert(used, key);
        let mut size = self.size.borrow_mut();
        size.note_read(key);
        while contents.bytes > size.bytes() {
            let Some((_, oldest)) = contents.by_use.pop_first() else { break };
            size.note_dropped(oldest);
            contents.chunks.remove(&oldest);
            contents.bytes -= COLD_CHUNK_BYTES;
        }
    }

    /// Reads the chunks after `index` in the background, for a reader that moves forward.
    pub(super) fn read_ahead(self: &Rc<Self>, source: ColdSource<'_>, index: u64) {
        if !source.patience.is_zero() && self.pace.is_crowded(self.io.recent()) {
            return;
        }
        let last = source.valid.saturating_sub(1) / COLD_CHUNK_BYTES as u64;
        for ahead in index + 1..=last.min(index + READ_AHEAD_CHUNKS) {
            let key = (source.log, source.segment, ahead);
            let wanted = valid_in_chunk(source.valid, ahead);
            if self.has(key, wanted)
                || self.reads(source.volume).available() <= self.reads_max / 2
                || self.begin(key).is_some()
            {
                continue;
            }
            let (cache, volume, path) =
                (Rc::clone(self), Rc::clone(source.volume), source.path.to_path_buf());
            let ColdSource { log, segment, valid, is_behind, .. } = source;
            // It is not needed before those in front of it.
            let patience = source.patience.mul_f64((ahead - index) as f64);
            self.io
                .spawn("read ahead", async move {
                    let source =
                        ColdSource { volume: &volume, path: &path, log, segment, valid, is_behind, patience };
                    // The reader that comes for it will see the error itself.
                    drop(cache.load(source, key, wanted).await);
                })
                .detach();
        }
    }

    /// Drops chunks that their reader is done with.
    pub(super) fn let_go(&self, source: ColdSource<'_>, indexes: std::ops::Range<u64>) {
        let mut contents = self.contents.borrow_mut();
        let contents = &mut *contents;
        for index in indexes {
            if let Some(cached) = contents.chunks.remove(&(source.log, source.segment, index)) {
                contents.by_use.remove(&cached.used);
                contents.bytes -= COLD_CHUNK_BYTES;
            }
        }
    }

    /// A closed segment's index, if it was read lately.
    pub(super) fn index(&self, key: (u64, i64)) -> Option<Rc<IndexBytes>> {
        let mut indexes = self.indexes.borrow_mut();
        let at = indexes.iter().position(|(held, _)| *held == key)?;
        let found = indexes.remove(at)?;
        let bytes = Rc::clone(&found.1);
        indexes.push_back(found);
        Some(bytes)
    }

    pub(super) fn keep_index(&self, key: (u64, i64), bytes: Rc<IndexBytes>) {
        let mut indexes = self.indexes.borrow_mut();
        indexes.push_back((key, bytes));
        if indexes.len() > CACHED_INDEXES_MAX {
            indexes.pop_front();
        }
    }

    pub(super) fn forget_index(&self, key: (u64, i64)) {
        self.indexes.borrow_mut().retain(|(held, _)| *held != key);
    }

    /// Forgets a log, or only its segments below `before`.
    pub(crate) fn forget(&self, log: u64, before: Option<i64>) {
        self.indexes
            .borrow_mut()
            .retain(|((held, segment), _)| *held != log || before.is_some_and(|b| *segment >= b));
        let mut contents = self.contents.borrow_mut();
        let contents = &mut *contents;
        let gone = |key: &Key| key.0 == log && before.is_none_or(|before| key.1 < before);
        contents.chunks.retain(|key, cached| {
            let keep = !gone(key);
            if !keep {
                contents.by_use.remove(&cached.used);
                contents.bytes -= COLD_CHUNK_BYTES;
            }
            keep
        });
    }

    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }
}

/// Marks a chunk as being read; those who wait for it go on when it is dropped, however the read ended.
struct Loading<'a> {
    cache: &'a ColdCache,
    key: Key,
}

impl Drop for Loading<'_> {
    fn drop(&mut self) {
        if let Some(loading) = self.cache.contents.borrow_mut().loading.remove(&self.key) {
            loading.notify_all();
        }
    }
}

fn valid_in_chunk(valid: u64, index: u64) -> usize {
    let start = index * COLD_CHUNK_BYTES as u64;
    usize::try_from(valid.saturating_sub(start)).unwrap_or(usize::MAX).min(COLD_CHUNK_BYTES)
}
