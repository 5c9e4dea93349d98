//! The cache for cold reads: aligned chunks of segments, read through the page cache and shared by all
//! readers of a shard.
//! Its size is bounded (`size`). So are readahead and the number of reads in flight, so that a consumer
//! that catches up at full speed does not starve the journal of disk bandwidth.

pub(super) mod chunk;
mod cpu_load;
mod size;
pub(super) mod throttle;
pub(super) mod trusted;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use foldhash::fast::FixedState;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::AlignedBuf;
use thalweg_engine_io::reactor::sync::{Notify, OwnedPermit};
use thalweg_engine_io::reactor::{File, Io};

use self::chunk::ColdChunk;
use self::size::ColdSize;
use self::throttle::ColdThrottle;
use self::trusted::{ReadOrigin, SegmentKey, TrustedSpans};
use super::index::cache::IndexCache;
use super::read::large::LargeBatches;
use crate::bounds::{
    CACHED_READ_COST_SHARE, FILE_RANGE_BURST, KERNEL_READAHEAD_BYTES_MAX, READ_AHEAD_CHUNKS,
    SPAN_MEMORY_SHARE,
};
use crate::canary::Canary;
use crate::volume::{ColdReads, Volume};

/// Identifies a chunk: the log's key, the segment's base offset and the chunk's index.
type Key = (u64, Offset, u64);

struct Cached {
    /// The valid bytes. A chunk at the end of a growing segment is read again once more of it is written.
    chunk: ColdChunk,
    /// The size of its buffer, which is smaller at the end of a segment.
    memory_bytes: usize,
    /// Whether it is a copy of trusted pages. Copying those again costs less than the memory for keeping them.
    is_copy: bool,
    used: u64,
}

#[derive(Default)]
struct Contents {
    chunks: BTreeMap<Key, Cached>,
    by_use: BTreeMap<u64, Key>,
    bytes: usize,
    loading: HashMap<Key, Notify, FixedState>,
}

impl Contents {
    fn remove(&mut self, key: Key) {
        if let Some(cached) = self.chunks.remove(&key) {
            self.by_use.remove(&cached.used);
            self.bytes -= cached.memory_bytes;
        }
    }
}

/// The work that a shard has done for readers of segments since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ColdTotals {
    /// Bytes read from files, read-ahead included.
    pub read_bytes: u64,
    /// Bytes of batches whose CRC was computed.
    pub validated_bytes: u64,
    /// Bytes for consumers and followers from the tail, this cache or the page cache.
    pub fetched_from_memory_bytes: u64,
    /// Bytes for consumers and followers that had to be read from the disk.
    pub fetched_from_disk_bytes: u64,
    /// The part of all fetched bytes that was sent with sendfile.
    pub sent_from_file_bytes: u64,
}

/// A shard's cache of segment data for reads below the tail.
pub struct ColdCache {
    io: Io,
    size: RefCell<ColdSize<Key>>,
    contents: RefCell<Contents>,
    /// The index cache. Its memory comes out of the budget for chunks.
    pub indexes: Rc<IndexCache>,
    bytes_max: usize,
    clock: Cell<u64>,
    next_key: Cell<u64>,
    reads_max: usize,
    pub(super) pace: ColdThrottle,
    /// Cache hits and misses, in chunks.
    wanted: Cell<(u64, u64)>,
    totals: RefCell<ColdTotals>,
    pub(super) large: LargeBatches,
    pub(super) trusted: TrustedSpans,
}

/// The part of a segment that can be read from its file.
#[derive(Clone)]
pub(crate) struct ColdSegment {
    pub base_offset: Offset,
    pub volume: Rc<Volume>,
    pub path: PathBuf,
    /// The number of written bytes in the segment.
    pub valid: u64,
    /// The log's cache key when this segment was looked up; see `Files::content`.
    pub content: u64,
    /// The longest time for which the read of each chunk may be throttled in favour of appends.
    pub max_delay: Duration,
}

impl ColdSegment {
    pub fn key(&self) -> SegmentKey {
        (self.content, self.base_offset)
    }

    /// Limits a range of chunk indexes to the chunks that the segment has.
    fn existing(&self, indexes: Range<u64>) -> Range<u64> {
        indexes.start..indexes.end.min(self.valid.div_ceil(COLD_CHUNK_BYTES as u64))
    }
}

impl ColdCache {
    /// Evicts the `chunks` that a sequential scan has finished with, and reads ahead into the freed memory.
    pub(crate) fn evict_and_read_ahead(self: &Rc<Self>, segment: &ColdSegment, chunks: std::ops::Range<u64>) {
        let next = chunks.end;
        self.evict(segment, chunks);
        self.read_ahead(segment, next);
    }

    /// Creates the cache. `paced_rate` limits cold reads, in bytes per second, while producers are active;
    /// None means no limit.
    pub fn new(io: &Io, bytes_max: usize, reads_max: usize, paced_rate: Option<u64>) -> Rc<ColdCache> {
        Rc::new(ColdCache {
            io: io.clone(),
            size: RefCell::new(ColdSize::new(bytes_max)),
            contents: RefCell::default(),
            indexes: IndexCache::new(bytes_max),
            bytes_max,
            clock: Cell::new(0),
            next_key: Cell::new(0),
            reads_max,
            pace: ColdThrottle::new(paced_rate),
            wanted: Cell::default(),
            totals: RefCell::default(),
            large: LargeBatches::default(),
            trusted: TrustedSpans::new(bytes_max / SPAN_MEMORY_SHARE),
        })
    }

    /// Returns a cache key that is unique on this shard and never reused.
    pub fn new_key(&self) -> u64 {
        self.next_key.set(self.next_key.get() + 1);
        self.next_key.get()
    }

    /// Waits for a permit to read from a segment file.
    pub(super) async fn read_permit(&self, volume: &Volume) -> OwnedPermit {
        self.reads(volume).acquire(|| volume.producers().is_active(self.io.cached_now())).await
    }

    /// As [`read_permit`](Self::read_permit), but throttled if producers are active or become active during the wait.
    async fn throttled_permit(&self, segment: &ColdSegment, bytes: usize) -> OwnedPermit {
        if !self.pace.is_active(self.io.now()) {
            let permit = self.read_permit(&segment.volume).await;
            if segment.max_delay.is_zero() || !self.pace.is_active(self.io.cached_now()) {
                return permit;
            }
        }
        self.throttle(bytes, segment.max_delay).await;
        self.read_permit(&segment.volume).await
    }

    /// Throttles a read of `bytes` while producers are active.
    pub(super) async fn throttle(&self, bytes: usize, max_delay: Duration) {
        self.throttle_beyond(Duration::ZERO, bytes, max_delay).await;
    }

    /// As [`throttle`](Self::throttle), for `bytes` of cached pages that are sent from their file.
    pub(super) async fn throttle_file_range(&self, bytes: usize, max_delay: Duration) {
        self.throttle_beyond(FILE_RANGE_BURST, bytes / CACHED_READ_COST_SHARE, max_delay).await;
    }

    /// Lets a read begin up to `burst` before its slot.
    async fn throttle_beyond(&self, burst: Duration, bytes: usize, max_delay: Duration) {
        let wait = self.pace.reserve_slot(bytes, max_delay, self.io.now());
        if wait > burst {
            self.io.sleep(wait - burst).await;
        }
    }

    /// Each log directory has its own read permits, because a hung disk never returns them.
    fn reads<'a>(&self, volume: &'a Volume) -> &'a ColdReads {
        volume.cold_reads.get_or_init(|| ColdReads::new(self.reads_max))
    }

    /// Returns the valid bytes of the chunk with this index, reading them if they are not cached.
    pub(super) async fn chunk(&self, segment: &ColdSegment, index: u64) -> Result<ColdChunk, IoFailure> {
        let key = (segment.content, segment.base_offset, index);
        let wanted = valid_in_chunk(segment.valid, index);
        let ((hits, misses), is_hit) = (self.wanted.get(), self.has(key, wanted));
        self.wanted.set((hits + u64::from(is_hit), misses + u64::from(!is_hit)));
        loop {
            if let Some(chunk) = self.lookup(key, wanted) {
                return Ok(chunk);
            }
            let Some(loading) = self.begin(key) else {
                return self.load(segment, key, wanted).await;
            };
            loading.notified().await;
        }
    }

    fn has(&self, key: Key, wanted: usize) -> bool {
        self.contents.borrow().chunks.get(&key).is_some_and(|cached| cached.chunk.bytes.len() >= wanted)
    }

    /// The number of chunk lookups that hit the cache, and the number that had to wait for a read.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        self.wanted.get()
    }

    /// See [`ColdTotals`].
    pub fn totals(&self) -> ColdTotals {
        *self.totals.borrow()
    }

    pub(super) fn count_validated(&self, bytes: usize) {
        self.totals.borrow_mut().validated_bytes += bytes as u64;
    }

    pub(super) fn count_fetched(&self, bytes: usize, disk_bytes: usize) {
        let mut totals = self.totals.borrow_mut();
        totals.fetched_from_memory_bytes += (bytes - disk_bytes) as u64;
        totals.fetched_from_disk_bytes += disk_bytes as u64;
    }

    pub(super) fn count_sent_from_file(&self, bytes: usize) {
        self.totals.borrow_mut().sent_from_file_bytes += bytes as u64;
    }

    /// Bytes held by chunks, indexes and spans.
    pub fn memory_bytes(&self) -> usize {
        self.contents.borrow().bytes + self.indexes.memory_bytes() + self.trusted.memory_bytes()
    }

    fn lookup(&self, key: Key, wanted: usize) -> Option<ColdChunk> {
        let mut contents = self.contents.borrow_mut();
        let contents = &mut *contents;
        let cached = contents.chunks.get_mut(&key).filter(|cached| cached.chunk.bytes.len() >= wanted)?;
        contents.by_use.remove(&cached.used);
        cached.used = self.tick();
        contents.by_use.insert(cached.used, key);
        Some(cached.chunk.clone())
    }

    /// Returns None if the caller must load the chunk, or the notification to wait for if another task is loading it.
    fn begin(&self, key: Key) -> Option<Notify> {
        let mut contents = self.contents.borrow_mut();
        if let Some(loading) = contents.loading.get(&key) {
            return Some(loading.clone());
        }
        contents.loading.insert(key, Notify::new());
        None
    }

    async fn load(&self, segment: &ColdSegment, key: Key, wanted: usize) -> Result<ColdChunk, IoFailure> {
        let loading = Loading { cache: self, key };
        let offset = key.2 * COLD_CHUNK_BYTES as u64;
        let range = offset..offset + wanted as u64;
        let is_cached = !self.trusted.is_missing(segment.key(), offset)
            && segment.volume.files.is_cached(&segment.path, range.clone());
        let cost_bytes = if is_cached { wanted / CACHED_READ_COST_SHARE } else { wanted };
        let _permit = self.throttled_permit(segment, cost_bytes).await;
        let file = segment.volume.files.open_to_read(&segment.path).await?;
        if is_cached && let Some(chunk) = self.copy_trusted(segment, &file, key, &range).await {
            return Ok(chunk);
        }
        let began = self.io.cached_now();
        let origin = self.trusted.before_read(segment.key(), &file, range, segment.valid, began);
        if origin.is_disk {
            self.detach_later_chunks(key);
        }
        let (read, buf) = file.read_at(AlignedBuf::recycled(wanted), wanted, offset).await;
        let read = read.context("read", &segment.path)?;
        self.reads(&segment.volume).note_latency(self.io.cached_now().since(began));
        self.totals.borrow_mut().read_bytes += read as u64;
        if read < wanted {
            let what = format!("unexpected end of file: {} bytes are missing", wanted - read);
            let error = std::io::Error::new(std::io::ErrorKind::UnexpectedEof, what);
            return Err(IoFailure::new("read", &segment.path, error));
        }
        let memory_bytes = buf.len();
        let chunk = ColdChunk::new(buf.freeze().slice(..wanted), origin, began);
        self.size.borrow_mut().note_read(key);
        self.insert(key, chunk.clone(), memory_bytes, false);
        drop(loading);
        Ok(chunk)
    }

    /// Copies a chunk of trusted, cached bytes on this thread, which saves the switch to a worker and the search for evicted pages
    /// after the chunk. None if the chunk needs a normal read.
    async fn copy_trusted(
        &self,
        segment: &ColdSegment,
        file: &File,
        key: Key,
        range: &Range<u64>,
    ) -> Option<ColdChunk> {
        self.trusted.covering(segment.key(), range)?;
        // A fetch copies many chunks in a row.
        self.io.yield_now().await;
        let (trusted, trust) =
            self.trusted.covering(segment.key(), range).filter(|_| file.is_cached(range.clone()))?;
        let (driver, bytes) = (self.io.driver(), (range.end - range.start) as usize);
        let (mut buf, blocks_read) = (AlignedBuf::recycled(bytes), driver.blocks_read());
        let copied = driver.read_cached(file.id(), range.start, &mut buf[..bytes]);
        if driver.blocks_read() != blocks_read && !Canary::EvictedPagesTrusted.is_active() {
            trust.revoke();
            self.detach_later_chunks(key);
        }
        // This check comes last: a task that reads evicted pages back revokes the trust first.
        copied.ok().filter(|()| trust.holds())?;
        self.totals.borrow_mut().read_bytes += bytes as u64;
        let (memory_bytes, origin) = (buf.len(), ReadOrigin { trusted, is_disk: false });
        let chunk = ColdChunk::new(buf.freeze().slice(..bytes), origin, self.io.cached_now());
        self.insert(key, chunk.clone(), memory_bytes, true);
        Some(chunk)
    }

    /// Marks the following chunks as detached, because kernel readahead may replace the pages that they were
    /// copied from.
    fn detach_later_chunks(&self, (log, segment, index): Key) {
        let contents = self.contents.borrow();
        let last = index + KERNEL_READAHEAD_BYTES_MAX / COLD_CHUNK_BYTES as u64;
        for (_, cached) in contents.chunks.range((log, segment, index + 1)..=(log, segment, last)) {
            cached.chunk.detach_from_page_cache();
        }
    }

    fn insert(&self, key: Key, chunk: ColdChunk, memory_bytes: usize, is_copy: bool) {
        let used = self.tick();
        let mut contents = self.contents.borrow_mut();
        contents.remove(key);
        contents.bytes += memory_bytes;
        contents.chunks.insert(key, Cached { chunk, memory_bytes, is_copy, used });
        contents.by_use.insert(used, key);
        drop(contents);
        self.shrink();
    }

    /// Evicts the least recently used chunks while the cache exceeds its target size, or the memory that
    /// indexes and spans leave.
    pub fn shrink(&self) {
        let (mut contents, mut size) = (self.contents.borrow_mut(), self.size.borrow_mut());
        // Count at most half for indexes: their excess entries are about to be flushed, and readers need some
        // chunks meanwhile.
        let left = self.bytes_max - self.indexes.memory_bytes().min(self.bytes_max / 2);
        let left = left.saturating_sub(self.trusted.memory_bytes());
        while contents.bytes > size.bytes().min(left) {
            let Some((_, oldest)) = contents.by_use.pop_first() else { break };
            size.note_dropped(oldest);
            contents.remove(oldest);
        }
    }

    /// Periodic maintenance: expires spans and evicts chunks.
    pub fn trim(&self) {
        self.trusted.expire(self.io.now());
        self.shrink();
    }

    /// Reads the chunks after `index` in the background, for a reader that moves forward.
    pub(super) fn read_ahead(self: &Rc<Self>, segment: &ColdSegment, index: u64) {
        if !segment.max_delay.is_zero() && self.pace.is_backlogged(self.io.cached_now()) {
            return;
        }
        for ahead in segment.existing(index + 1..index + 1 + READ_AHEAD_CHUNKS) {
            if self.reads(&segment.volume).is_mostly_free() {
                // A chunk further ahead is needed later, so it may be throttled for longer.
                let max_delay = segment.max_delay.mul_f64((ahead - index) as f64);
                self.prefetch(segment, ahead, max_delay);
            }
        }
    }

    /// Loads a chunk in the background, unless it is cached, being loaded, or quick to copy when it is needed.
    fn prefetch(self: &Rc<Self>, segment: &ColdSegment, index: u64, max_delay: Duration) {
        let key = (segment.content, segment.base_offset, index);
        let wanted = valid_in_chunk(segment.valid, index);
        let start = index * COLD_CHUNK_BYTES as u64;
        let is_trusted = || self.trusted.covering(segment.key(), &(start..start + wanted as u64)).is_some();
        if self.has(key, wanted) || is_trusted() || self.begin(key).is_some() {
            return;
        }
        let (cache, segment) = (Rc::clone(self), ColdSegment { max_delay, ..segment.clone() });
        let load = async move {
            // Ignore an error: the reader that needs the chunk will retry the read and report it.
            let _ = cache.load(&segment, key, wanted).await;
        };
        self.io.spawn("read ahead", load).detach();
    }

    /// Evicts chunks that their reader has finished with.
    pub(super) fn evict(&self, segment: &ColdSegment, indexes: Range<u64>) {
        let mut contents = self.contents.borrow_mut();
        indexes.for_each(|index| contents.remove((segment.content, segment.base_offset, index)));
    }

    /// As [`evict`](Self::evict), for the copies of trusted pages among these chunks.
    pub(super) fn evict_copies(&self, segment: &ColdSegment, indexes: Range<u64>) {
        let mut contents = self.contents.borrow_mut();
        for key in indexes.map(|index| (segment.content, segment.base_offset, index)) {
            if contents.chunks.get(&key).is_some_and(|cached| cached.is_copy) {
                contents.remove(key);
            }
        }
    }

    /// Evicts a log's chunks and spans, or only those of its segments below `before`.
    pub(crate) fn forget(&self, log: u64, before: Option<Offset>) {
        let mut contents = self.contents.borrow_mut();
        let contents = &mut *contents;
        let (first, end) =
            ((log, Offset::MIN), before.map_or((log + 1, Offset::MIN), |before| (log, before)));
        self.trusted.forget(first..end);
        for (_, cached) in contents.chunks.extract_if((first.0, first.1, 0)..(end.0, end.1, 0), |_, _| true) {
            contents.by_use.remove(&cached.used);
            contents.bytes -= cached.memory_bytes;
        }
    }

    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }
}

/// Marks a chunk as being loaded. Dropping it wakes the waiting readers, whether or not the read succeeded.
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
