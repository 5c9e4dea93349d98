//! Reads bytes of segments for all logs of a shard. [`ColdRead`](super::read::cold_read::ColdRead) decides which.
//!
//! The page cache is the only cache below the tail. Each shard has one [`ColdReader`], which owns what its reads share:
//! - `trusted`: the spans, which are the only record of what has been validated;
//! - `claim`: the bytes that are being validated, so that readers of the same records wait for one read and one checksum pass;
//! - `copies`: the next few fetches' bytes for readers with small fetches;
//! - `throttle`, and each volume's read permits and budget: they keep a replay from starving the journal of disk bandwidth.

mod claim;
mod copies;
mod cpu_load;
pub(super) mod throttle;
pub(super) mod trusted;

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, Monotonic};
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_journal::disk::Job;

use self::claim::{Claim, Claims};
use self::copies::Copies;
use self::throttle::ColdThrottle;
use self::trusted::{SegmentKey, Trust, TrustedSpans};
use super::index::cache::IndexCache;
use super::read::large::LargeBatches;
use crate::bounds::{CACHED_READ_COST_SHARE, COPY_AHEAD_MEMORY_SHARE, FILE_RANGE_BURST, SPAN_MEMORY_SHARE};
use crate::canary::Canary;
use crate::volume::{ColdReads, Volume};

/// The work that a shard has done for readers of segments since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ColdTotals {
    /// Bytes read from files, read-ahead included.
    pub read_bytes: u64,
    /// Bytes of batches whose CRC was computed.
    pub validated_bytes: u64,
    /// Bytes for consumers and followers from the tail or the page cache.
    pub fetched_from_memory_bytes: u64,
    /// Bytes for consumers and followers that had to be read from the disk.
    pub fetched_from_disk_bytes: u64,
    /// The part of all fetched bytes that was sent with sendfile.
    pub sent_from_file_bytes: u64,
}

/// A shard's reader of segment files, and the spans of all its logs.
pub struct ColdReader {
    io: Io,
    pub indexes: Rc<IndexCache>,
    next_key: Cell<u64>,
    reads_max: usize,
    pub(super) pace: ColdThrottle,
    hits_and_misses: Cell<(u64, u64)>,
    totals: RefCell<ColdTotals>,
    /// The bytes that were copied on this thread since a read last yielded.
    copied_bytes: Cell<usize>,
    sees_page_cache: Cell<bool>,
    pub(super) large: LargeBatches,
    pub(super) trusted: TrustedSpans,
    pub(super) claims: Claims,
    copies: Copies,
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

    /// The part of `max_delay` for a read that may be shorter than a chunk.
    fn max_delay_for(&self, bytes: usize) -> Duration {
        self.max_delay.mul_f64((bytes as f64 / COLD_CHUNK_BYTES as f64).min(1.0))
    }
}

/// Bytes of a segment, at most a chunk, in a buffer that belongs to one read.
pub(super) struct Piece<'r> {
    pub position: u64,
    pub bytes: Bytes,
    /// The batches within this range of the segment need no validation.
    pub trusted: Range<u64>,
    pub is_disk: bool,
    /// Present while validated batches of this piece may become spans.
    pub source: Option<Source<'r>>,
}

impl Piece<'_> {
    pub fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }
}

/// The evidence that the page cache still has the very pages that a piece was read from.
pub(super) struct Source<'r> {
    pub trust: Trust,
    pub since: Monotonic,
    _claim: Claim<'r>,
}

impl ColdReader {
    /// Indexes, spans and copies each get a share of `bytes_max`. `paced_rate` limits cold reads, in bytes per second, while producers are
    /// active; None means no limit.
    pub fn new(io: &Io, bytes_max: usize, reads_max: usize, paced_rate: Option<u64>) -> Rc<ColdReader> {
        Rc::new(ColdReader {
            io: io.clone(),
            indexes: IndexCache::new(bytes_max),
            next_key: Cell::new(0),
            reads_max,
            pace: ColdThrottle::new(paced_rate),
            hits_and_misses: Cell::default(),
            totals: RefCell::default(),
            copied_bytes: Cell::new(0),
            sees_page_cache: Cell::new(true),
            large: LargeBatches::default(),
            trusted: TrustedSpans::new(bytes_max / SPAN_MEMORY_SHARE),
            claims: Claims::default(),
            copies: Copies::new(bytes_max / COPY_AHEAD_MEMORY_SHARE),
        })
    }

    /// Reads a piece from the start of `wanted`, which may be shorter than that. The shard copies it if spans cover it, and
    /// otherwise a worker reads it.
    ///
    /// A caller that adds spans passes `validates_to`. A worker then reads up to there, so that one thread switch serves many
    /// small fetches.
    pub(super) async fn read(
        &self,
        segment: &ColdSegment,
        wanted: Range<u64>,
        validates_to: Option<u64>,
    ) -> Result<Piece<'_>, IoFailure> {
        loop {
            if let Some(piece) = self.copy_trusted(segment, &wanted, validates_to.is_some()).await? {
                return Ok(piece);
            }
            let (range, claim) = match validates_to {
                Some(end) => {
                    if self.claims.wait_for(segment.key(), wanted.start).await {
                        continue;
                    }
                    let end = if self.sees_page_cache() { end } else { wanted.end };
                    let (range, claim) = self.claims.claim(segment.key(), wanted.start..end);
                    (range, Some(claim))
                }
                None => (wanted, None),
            };
            return Box::pin(self.read_in_worker(segment, range, claim)).await;
        }
    }

    /// As [`read`](Self::read) for a small fetch, from a longer copy that serves the next ones too. None if there is no such copy.
    pub(super) async fn read_from_copy(
        &self,
        segment: &ColdSegment,
        wanted: &Range<u64>,
    ) -> Result<Option<Piece<'_>>, IoFailure> {
        let key = segment.key();
        if let Some(piece) = self.copies.take(key, wanted, self.io.cached_now()) {
            return Ok(Some(piece));
        }
        let Some(extended) = self.copies.extend(key, wanted) else { return Ok(None) };
        // A span may reach into a page that is not written yet.
        let written = extended.start..extended.end.min(segment.valid);
        let copy = self.copy_trusted(segment, &written, true).await?;
        Ok(copy.map(|copy| self.copies.add(key, &copy, wanted, self.io.cached_now())))
    }

    /// None unless the first wanted bytes are trusted and cached. Other pages may still be on their way from the disk, although the
    /// kernel reports them as cached, and a copy would block the shard.
    async fn copy_trusted(
        &self,
        segment: &ColdSegment,
        wanted: &Range<u64>,
        is_fetch: bool,
    ) -> Result<Option<Piece<'_>>, IoFailure> {
        let Some((run, _)) = self.trusted.run_at(segment.key(), wanted) else { return Ok(None) };
        let range = wanted.start..wanted.end.min(run.end);
        let (driver, bytes) = (self.io.driver(), (range.end - range.start) as usize);
        self.throttle_cached(segment, bytes, is_fetch).await;
        if self.copied_bytes.replace(self.copied_bytes.get() + bytes) >= COLD_CHUNK_BYTES {
            self.copied_bytes.set(bytes);
            self.io.yield_now().await;
        }
        let file = segment.volume.files.open_to_read(&segment.path).await?;
        // The spans may have changed during the waits.
        let run = self.trusted.run_at(segment.key(), &range).filter(|(run, _)| run.end >= range.end);
        let Some((trusted, trust)) = run.filter(|_| file.is_cached(range.clone())) else { return Ok(None) };
        let (mut buf, blocks_read) = (AlignedBuf::recycled(bytes), driver.blocks_read());
        let copied = driver.read_cached(file.id(), range.start, &mut buf[..bytes]);
        if driver.blocks_read() != blocks_read && !Canary::EvictedPagesTrusted.is_active() {
            trust.revoke();
        }
        // This check comes last: a task that reads evicted pages back revokes the trust first.
        if copied.is_err() || !trust.holds() {
            return Ok(None);
        }
        self.count_read(bytes, false);
        let bytes = buf.freeze().slice(..bytes);
        Ok(Some(Piece { position: range.start, bytes, trusted, is_disk: false, source: None }))
    }

    async fn read_in_worker<'r>(
        &'r self,
        segment: &ColdSegment,
        range: Range<u64>,
        claim: Option<Claim<'r>>,
    ) -> Result<Piece<'r>, IoFailure> {
        let (key, position, bytes) = (segment.key(), range.start, (range.end - range.start) as usize);
        let is_cached = !self.trusted.is_missing(key, &range)
            && segment.volume.files.is_cached(&segment.path, range.clone());
        let cost_bytes = if is_cached { bytes / CACHED_READ_COST_SHARE } else { bytes };
        let max_delay = segment.max_delay_for(bytes);
        let _permit = self.throttled_permit(&segment.volume, cost_bytes, max_delay).await;
        let _turn = match is_cached || !self.pace.is_enabled() {
            true => None,
            false => Some(segment.volume.budget().take_turn(&self.io, Job::Read, |_| max_delay).await),
        };
        let file = segment.volume.files.open_to_read(&segment.path).await?;
        let since = self.io.cached_now();
        self.revoke_evicted_claims(key, &file, &range);
        if claim.is_some() {
            self.trusted.touch(key, since);
        }
        let origin = self.trusted.before_read(key, &file, range.clone(), segment.valid, since);
        let (read, buf) = file.read_at(AlignedBuf::recycled(bytes), bytes, position).await;
        let read = read.context("read", &segment.path)?;
        self.reads(&segment.volume).note_latency(self.io.cached_now().since(since));
        self.count_read(read, origin.is_disk);
        if read < bytes {
            let what = format!("unexpected end of file: {} bytes are missing", bytes - read);
            let error = std::io::Error::new(std::io::ErrorKind::UnexpectedEof, what);
            return Err(IoFailure::new("read", &segment.path, error));
        }
        self.sees_page_cache.set(is_cached || file.is_cached(range));
        let source = claim.zip(origin.trust).filter(|_| self.sees_page_cache()).map(|(claim, trust)| {
            claim.note_read();
            Source { trust, since, _claim: claim }
        });
        let (trusted, is_disk) = (origin.trusted, origin.is_disk);
        Ok(Piece { position, bytes: buf.freeze().slice(..bytes), trusted, is_disk, source })
    }

    /// The kernel's readahead for `read` may replace evicted pages that another read is about to add spans for.
    fn revoke_evicted_claims(&self, key: SegmentKey, file: &File, read: &Range<u64>) {
        if self.claims.any_read_within(key, trusted::reach(read), |range| !file.is_cached(range))
            && !Canary::EvictedPagesTrusted.is_active()
        {
            self.trusted.revoke(key);
        }
    }

    /// Whether the kernel reported the pages of the latest read as cached. If it cannot tell, no span is of use, and validating
    /// ahead of a reader is wasted.
    pub(super) fn sees_page_cache(&self) -> bool {
        self.sees_page_cache.get()
    }

    /// A permit to read ahead in the background. None while that would delay the reads that consumers wait for.
    pub(super) fn read_ahead_permit(&self, segment: &ColdSegment) -> Option<OwnedPermit> {
        let is_backlogged = !segment.max_delay.is_zero() && self.pace.is_backlogged(self.io.cached_now());
        if is_backlogged || !self.sees_page_cache() {
            return None;
        }
        self.reads(&segment.volume).try_read_ahead()
    }

    /// Waits for a permit to read from a segment file.
    pub(super) async fn read_permit(&self, volume: &Volume) -> OwnedPermit {
        self.reads(volume).acquire(|| volume.budget().has_producers(self.io.cached_now())).await
    }

    /// As [`read_permit`](Self::read_permit), but throttled if producers are active or become active during the wait.
    async fn throttled_permit(&self, volume: &Volume, bytes: usize, max_delay: Duration) -> OwnedPermit {
        if !self.pace.is_active(self.io.now()) {
            let permit = self.read_permit(volume).await;
            if max_delay.is_zero() || !self.pace.is_active(self.io.cached_now()) {
                return permit;
            }
        }
        self.throttle(bytes, max_delay).await;
        self.read_permit(volume).await
    }

    /// Throttles a read of `bytes` while producers are active.
    pub(super) async fn throttle(&self, bytes: usize, max_delay: Duration) {
        let wait = self.pace.reserve_slot(bytes, max_delay, self.io.now());
        if !wait.is_zero() {
            self.io.sleep(wait).await;
        }
    }

    /// As [`throttle`](Self::throttle), for trusted bytes that are copied or sent from their file. Those that were validated ahead of
    /// a fetch have been throttled then.
    pub(super) async fn throttle_cached(&self, segment: &ColdSegment, bytes: usize, is_fetch: bool) {
        let is_paid = || is_fetch && self.trusted.unserved_bytes(segment.key()) >= bytes;
        if !self.pace.is_active(self.io.cached_now()) || is_paid() {
            return;
        }
        let wait = self.pace.reserve_slot(bytes / CACHED_READ_COST_SHARE, segment.max_delay, self.io.now());
        if wait > FILE_RANGE_BURST {
            self.io.sleep((wait - FILE_RANGE_BURST).min(segment.max_delay_for(bytes))).await;
        }
    }

    /// Each log directory has its own read permits, because a hung disk never returns them.
    fn reads<'a>(&self, volume: &'a Volume) -> &'a ColdReads {
        volume.cold_reads.get_or_init(|| ColdReads::new(self.reads_max))
    }

    /// Returns a cache key that is unique on this shard and never reused.
    pub fn new_key(&self) -> u64 {
        self.next_key.set(self.next_key.get() + 1);
        self.next_key.get()
    }

    /// The number of reads that the page cache has served, and the number that went to the disk.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        self.hits_and_misses.get()
    }

    fn count_read(&self, bytes: usize, is_disk: bool) {
        self.hits_and_misses
            .update(|(hits, misses)| (hits + u64::from(!is_disk), misses + u64::from(is_disk)));
        self.totals.borrow_mut().read_bytes += bytes as u64;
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

    /// Bytes held by indexes, spans and copies.
    pub fn memory_bytes(&self) -> usize {
        self.indexes.memory_bytes() + self.trusted.memory_bytes() + self.copies.memory_bytes()
    }

    /// Periodic maintenance: expires spans and copies.
    pub fn trim(&self) {
        self.trusted.expire(self.io.now());
        self.copies.drop_idle(self.io.cached_now());
    }

    /// Drops a log's spans and copies, or only those of its segments below `before`.
    pub(crate) fn forget(&self, log: u64, before: Option<Offset>) {
        let segments = (log, Offset::MIN)..before.map_or((log + 1, Offset::MIN), |before| (log, before));
        self.copies.forget(&segments);
        self.trusted.forget(segments);
    }
}
