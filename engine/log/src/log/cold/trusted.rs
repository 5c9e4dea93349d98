//! Tracks which bytes in the page cache need no validation: those that this broker wrote or validated, and
//! that the kernel has not evicted since.
//!
//! The kernel does not report evictions, so trust is checked where it could go wrong:
//! - Bytes are used only while they are cached.
//! - Before a worker reads, the spans that its readahead can reach are dropped unless they are cached.
//! - A read adds spans only if nothing was revoked since it began. Until then, its claimed bytes are checked like spans.
//! - The shard copies trusted bytes itself, and revokes all spans of the segment if that has started readahead.
//! - A [`FileRange`](crate::log::FileRange) that starts readahead or has to be read again, on whichever shard, revokes all spans of its segment.
//!
//! That misses a page which is evicted and then read by another process. So a span expires after [`SPAN_LIFETIME`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use thalweg_engine_format::span::{Boundary, Limit, Span, Spans, runs};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::File;

use crate::bounds::{KERNEL_READAHEAD_BYTES_MAX, READ_ENDS_MAX, SPAN_EXPIRY_INTERVAL, SPAN_LIFETIME};
use crate::canary::Canary;

/// The log's cache key, and a segment's base offset.
pub(super) type SegmentKey = (u64, Offset);

/// A token that is valid while a segment's spans have not been revoked. Any shard can check or revoke it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trust {
    revocations: Arc<AtomicU64>,
    seen: u64,
}

impl Trust {
    pub fn holds(&self) -> bool {
        self.revocations.load(Ordering::SeqCst) == self.seen
    }

    pub fn revoke(&self) {
        self.revocations.fetch_add(1, Ordering::SeqCst);
    }
}

#[derive(Default)]
struct Segment {
    spans: Spans,
    trust: Trust,
    /// The ranges that sequential readers are loading from disk, oldest first. Readahead makes them look cached before the
    /// readers get there.
    missing: Vec<Range<u64>>,
    used: Monotonic,
    /// The bytes that were validated ahead of their readers, and the part of them that came from the disk.
    unserved_bytes: usize,
    unserved_disk_bytes: usize,
    /// Where the latest read-ahead began.
    read_ahead_from: Option<u64>,
}

impl Drop for Segment {
    /// Revokes the trust, because evictions of this segment are no longer tracked.
    fn drop(&mut self) {
        self.trust.revoke();
    }
}

impl Segment {
    fn memory_bytes(&self) -> usize {
        2 * size_of::<Segment>()
            + self.spans.memory_bytes()
            + self.missing.capacity() * size_of::<Range<u64>>()
    }

    /// Drops the spans within the range that are not wholly cached.
    fn drop_evicted(&mut self, file: &File, range: &Range<u64>) {
        let within = self.spans.within(range);
        if runs(within).all(|run| file.is_cached(run)) {
            return;
        }
        // The eviction probably extends further, so drop the rest too. Finding it piece by piece would revoke
        // every response of a sequential reader.
        let last = within[within.len() - 1].range();
        let goes_on = last.end >= range.end && !file.is_cached(last.clone());
        let dropped_rest = goes_on && self.spans.retain_within(&(last.start..u64::MAX), |_| false);
        if self.spans.retain_within(range, |span| file.is_cached(span.range())) || dropped_rest {
            // Revoke the file ranges that are being sent, but keep the remaining spans.
            self.trust.revoke();
            self.trust.seen += 1;
        }
    }

    fn is_missing(&self, range: &Range<u64>) -> bool {
        self.missing.iter().any(|missing| overlap(missing, range))
    }

    /// Whether the bytes of this read come from the disk.
    fn follow_misses(&mut self, file: &File, read: &Range<u64>, is_cached: bool, end: u64) -> bool {
        if is_cached && !self.is_missing(read) {
            return false;
        }
        let (mut before, mut after) = (read.start..read.start, read.end..read.end);
        for known in self.missing.extract_if(.., |missing| overlap(missing, read)) {
            (before.start, after.end) = (before.start.min(known.start), after.end.max(known.end));
        }
        while after.end < end.min(read.end + KERNEL_READAHEAD_BYTES_MAX) {
            let next = after.end..end.min(after.end + COLD_CHUNK_BYTES as u64);
            if file.is_cached(next.clone()) {
                break;
            }
            after.end = next.end;
        }
        self.missing.extend([before, after].into_iter().filter(|range| !range.is_empty()));
        self.missing.drain(..self.missing.len().saturating_sub(READ_ENDS_MAX));
        true
    }
}

/// The source of the bytes of a read.
pub(super) struct ReadOrigin {
    /// The batches within this range need no validation.
    pub trusted: Range<u64>,
    pub is_disk: bool,
    /// None if the segment has no entry.
    pub trust: Option<Trust>,
}

/// The trusted spans of one shard, by segment.
#[derive(Default)]
pub(crate) struct TrustedSpans {
    segments: RefCell<BTreeMap<SegmentKey, Segment>>,
    bytes: Cell<usize>,
    bytes_max: usize,
    next_expiry: Cell<Monotonic>,
}

impl TrustedSpans {
    pub fn new(bytes_max: usize) -> TrustedSpans {
        TrustedSpans { bytes_max, ..TrustedSpans::default() }
    }

    /// Runs `change` on a segment's entry, after applying any revocation. None if the segment has no entry.
    fn with<T>(&self, key: SegmentKey, change: impl FnOnce(&mut Segment) -> T) -> Option<T> {
        let mut segments = self.segments.borrow_mut();
        let segment = segments.get_mut(&key)?;
        let before = segment.memory_bytes();
        if !segment.trust.holds() {
            // Keep the shared counter, so that earlier file ranges can still revoke the trust.
            segment.trust.seen = segment.trust.revocations.load(Ordering::SeqCst);
            segment.spans = Spans::default();
        }
        let result = change(segment);
        self.bytes.set(self.bytes.get() - before + segment.memory_bytes());
        Some(result)
    }

    /// Creates the segment's entry if it has none, and marks it as used.
    pub(super) fn touch(&self, key: SegmentKey, now: Monotonic) {
        if self.bytes.get() > self.bytes_max {
            self.drop_least_used();
        }
        let mut segments = self.segments.borrow_mut();
        let segment = segments.entry(key).or_insert_with(|| {
            let segment = Segment::default();
            self.bytes.set(self.bytes.get() + segment.memory_bytes());
            segment
        });
        segment.used = now;
    }

    /// Evicts the least recently used eighth of the segments at once, because finding them takes a pass over all.
    fn drop_least_used(&self) {
        let mut used: Vec<_> = self.segments.borrow().iter().map(|(key, it)| (it.used, *key)).collect();
        let eighth = used.len() / 8;
        let last = *used.select_nth_unstable(eighth).1;
        self.retain(|key, segment| (segment.used, *key) > last);
    }

    fn retain(&self, wanted: impl FnMut(&SegmentKey, &mut Segment) -> bool) {
        let mut segments = self.segments.borrow_mut();
        segments.retain(wanted);
        self.bytes.set(segments.values().map(Segment::memory_bytes).sum());
    }

    /// Adds batches that were just written through the page cache.
    pub fn add(&self, key: SegmentKey, batches: impl IntoIterator<Item = Span>, now: Monotonic) {
        self.touch(key, now);
        self.with(key, |segment| batches.into_iter().for_each(|batch| segment.spans.add(batch)));
    }

    /// Adds batches that were validated after a read from the page cache, unless the `trust` of that read was revoked.
    pub fn add_validated(&self, key: SegmentKey, batches: impl Iterator<Item = Span>, trust: &Trust) {
        self.with(key, |segment| {
            if trust.holds() {
                batches.for_each(|batch| segment.spans.add(batch));
            }
        });
    }

    pub(super) fn revoke(&self, key: SegmentKey) {
        self.with(key, |segment| segment.trust.revoke());
    }

    /// Records that `bytes` were validated for a consumer or follower.
    pub fn note_validated(&self, key: SegmentKey, bytes: usize, disk_bytes: usize) {
        self.with(key, |segment| {
            segment.unserved_bytes += bytes;
            segment.unserved_disk_bytes += disk_bytes;
        });
    }

    pub(super) fn unserved_bytes(&self, key: SegmentKey) -> usize {
        self.segments.borrow().get(&key).map_or(0, |segment| segment.unserved_bytes)
    }

    /// Records that `bytes` are served, and returns how many of them count as read from the disk. Each byte counts only once.
    pub fn note_served(&self, key: SegmentKey, bytes: usize) -> usize {
        let take = |segment: &mut Segment| {
            let disk_bytes = segment.unserved_disk_bytes.min(bytes);
            segment.unserved_bytes = segment.unserved_bytes.saturating_sub(bytes);
            segment.unserved_disk_bytes -= disk_bytes;
            disk_bytes
        };
        self.with(key, take).unwrap_or(0)
    }

    /// Records that a read-ahead begins at `position`. False if the previous one did too: it still runs, or cannot get further.
    pub fn begin_read_ahead(&self, key: SegmentKey, position: u64) -> bool {
        self.with(key, |segment| segment.read_ahead_from.replace(position) != Some(position)).unwrap_or(false)
    }

    /// Drops the spans from `position` on, after a direct write there.
    pub fn forget_from(&self, key: SegmentKey, position: u64) {
        self.with(key, |segment| segment.spans.retain_within(&(position..u64::MAX), |_| false));
    }

    pub fn forget(&self, keys: Range<SegmentKey>) {
        let mut segments = self.segments.borrow_mut();
        let gone: usize = segments.extract_if(keys, |_, _| true).map(|(_, it)| it.memory_bytes()).sum();
        self.bytes.set(self.bytes.get().saturating_sub(gone));
    }

    /// The run of spans that contains the first byte of the range, if there is one. The caller checks that it is cached.
    pub(super) fn run_at(&self, key: SegmentKey, range: &Range<u64>) -> Option<(Range<u64>, Trust)> {
        self.with(key, |segment| {
            let run = segment.spans.first_run_within(range);
            run.contains(&range.start).then(|| (run, segment.trust.clone()))
        })?
    }

    /// See [`Spans::boundary_before`].
    pub fn boundary_before(&self, key: SegmentKey, offset: Offset) -> Option<Boundary> {
        self.with(key, |segment| segment.spans.boundary_before(offset))?
    }

    /// See [`Spans::skip`].
    pub fn skip(&self, key: SegmentKey, from: Boundary, end: u64) -> Boundary {
        self.with(key, |segment| segment.spans.skip(from, end)).unwrap_or(from)
    }

    /// Must be called right before a worker reads a segment through the page cache. `end` is the segment's written size.
    pub(super) fn before_read(
        &self,
        key: SegmentKey,
        file: &File,
        read: Range<u64>,
        end: u64,
        now: Monotonic,
    ) -> ReadOrigin {
        let is_cached = file.is_cached(read.clone());
        if !is_cached {
            self.touch(key, now);
        }
        let origin = self.with(key, |segment| {
            // Check before a read of cached pages too, because one may carry the kernel's readahead mark.
            if !Canary::EvictedPagesTrusted.is_active() {
                segment.drop_evicted(file, &reach(&read));
            }
            let trusted = segment.spans.first_run_within(&read);
            let is_known = is_cached && contains(&trusted, &read);
            let is_disk = !is_known && segment.follow_misses(file, &read, is_cached, end);
            ReadOrigin { trusted, is_disk, trust: Some(segment.trust.clone()) }
        });
        origin.unwrap_or(ReadOrigin { trusted: 0..0, is_disk: false, trust: None })
    }

    /// Whether these bytes are cached, if at all, only because the kernel has just read ahead.
    pub fn is_missing(&self, key: SegmentKey, range: &Range<u64>) -> bool {
        self.segments.borrow().get(&key).is_some_and(|segment| segment.is_missing(range))
    }

    /// See [`Spans::run_from`]. The caller checks that the run is cached.
    pub fn run_from(&self, key: SegmentKey, offset: Offset, limit: Limit) -> Option<((Offset, Span), Trust)> {
        self.with(key, |segment| Some((segment.spans.run_from(offset, limit)?, segment.trust.clone())))?
    }

    /// Drops the spans that would exceed their lifetime before the next pass.
    pub fn expire(&self, now: Monotonic) {
        if now < self.next_expiry.get() {
            return;
        }
        self.next_expiry.set(now.after(SPAN_EXPIRY_INTERVAL));
        self.retain(|_, segment| {
            let is_young = |span: &Span| now.since(span.since) + 2 * SPAN_EXPIRY_INTERVAL < SPAN_LIFETIME;
            segment.spans.retain_within(&(0..u64::MAX), is_young);
            !segment.spans.is_empty() || now.since(segment.used) < SPAN_EXPIRY_INTERVAL
        });
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.get()
    }
}

/// The bytes that the kernel may load from the disk for a read. It loads whole pages, so those include bytes before the read.
pub(super) fn reach(read: &Range<u64>) -> Range<u64> {
    read.start - read.start % COLD_CHUNK_BYTES as u64..read.end + KERNEL_READAHEAD_BYTES_MAX
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

pub(crate) fn contains(outer: &Range<u64>, inner: &Range<u64>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_reaches_the_span_that_ends_within_its_first_page() {
        let (span, read) = (300_000..400_100, 400_100..500_000);
        assert!(!overlap(&span, &read) && overlap(&span, &reach(&read)));
    }
}
