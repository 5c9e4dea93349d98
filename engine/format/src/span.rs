//! Spans: runs of whole batches in a segment's page cache that this broker has written or validated.
//!
//! A span records where its batches start and end, so a fetch can be served without reading the segment.

use std::ops::Range;

use thalweg_engine_io::io::Monotonic;

use crate::batch::BatchHeader;
use crate::bounds::SPAN_BYTES_MAX;
use crate::unit::Offset;

/// A run of consecutive batches in a segment. It is at most [`SPAN_BYTES_MAX`] long, unless it is a single batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub position: u64,
    pub bytes: u32,
    /// The leader epoch of all batches in the span.
    pub leader_epoch: i32,
    pub base_offset: Offset,
    /// The offset after the span's last batch.
    pub next_offset: Offset,
    /// When the span's oldest bytes were written or read.
    pub since: Monotonic,
}

impl Span {
    pub fn of_batch(position: u64, header: &BatchHeader, since: Monotonic) -> Span {
        let BatchHeader { base_offset, leader_epoch, .. } = *header;
        let (bytes, next_offset) = (header.total_bytes as u32, header.last_offset + 1);
        Span { position, bytes, leader_epoch, base_offset, next_offset, since }
    }

    pub fn end(&self) -> u64 {
        self.position + u64::from(self.bytes)
    }

    pub fn range(&self) -> Range<u64> {
        self.position..self.end()
    }

    pub fn end_boundary(&self) -> Boundary {
        Boundary { position: self.end(), offset: self.next_offset }
    }

    /// Merges this span with `next`, if they are adjacent, have the same leader epoch and fit `bytes_max` together.
    fn joined(&self, next: &Span, bytes_max: usize) -> Option<Span> {
        let bytes = self.bytes.checked_add(next.bytes).filter(|bytes| *bytes as usize <= bytes_max)?;
        let follows = self.end() == next.position && self.leader_epoch == next.leader_epoch;
        follows.then(|| Span {
            bytes,
            next_offset: next.next_offset,
            since: self.since.min(next.since),
            ..*self
        })
    }
}

/// A position in a segment at which a batch begins, and the lowest offset that this batch can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boundary {
    pub position: u64,
    pub offset: Offset,
}

/// The limits on the spans that one fetch may return.
#[derive(Clone, Copy)]
pub struct Limit {
    pub bytes_max: usize,
    /// The size limit for a first batch that exceeds `bytes_max`.
    pub first_bytes_max: usize,
    pub end_offset: Offset,
    pub end_position: u64,
}

/// The spans of one segment, in order. They do not overlap.
#[derive(Default)]
pub struct Spans(Vec<Span>);

impl Spans {
    /// Adds a batch, unless a span already covers it.
    pub fn add(&mut self, batch: Span) {
        let is_last = self.0.last().is_none_or(|last| last.end() <= batch.position);
        let at =
            if is_last { self.0.len() } else { self.0.partition_point(|span| span.end() <= batch.position) };
        if self.0.get(at).is_some_and(|next| next.position < batch.end()) {
            return;
        }
        match at.checked_sub(1).and_then(|before| self.0[before].joined(&batch, SPAN_BYTES_MAX)) {
            Some(joined) => self.0[at - 1] = joined,
            None => self.0.insert(at, batch),
        }
    }

    /// The spans that overlap the byte range.
    pub fn within(&self, range: &Range<u64>) -> &[Span] {
        &self.0[self.indexes(range)]
    }

    fn indexes(&self, range: &Range<u64>) -> Range<usize> {
        let first = self.0.partition_point(|span| span.end() <= range.start);
        first..first + self.0[first..].partition_point(|span| span.position < range.end)
    }

    /// The first contiguous run of spans that overlaps the range. It may be empty, or extend beyond the range.
    pub fn first_run_within(&self, range: &Range<u64>) -> Range<u64> {
        runs(self.within(range)).next().unwrap_or(0..0)
    }

    /// The start of the span that contains `offset`, or else the end of the span that ends with it.
    pub fn boundary_before(&self, offset: Offset) -> Option<Boundary> {
        let span = self.0[..self.0.partition_point(|span| span.base_offset <= offset)].last()?;
        if offset < span.next_offset {
            return Some(Boundary { position: span.position, offset: span.base_offset });
        }
        (offset == span.next_offset).then(|| span.end_boundary())
    }

    /// The first batch at or after `from` that no span covers. The search stops once it has reached position `end`.
    pub fn skip(&self, from: Boundary, end: u64) -> Boundary {
        let pass =
            |at: Boundary, span: &Span| if span.position <= at.position { span.end_boundary() } else { at };
        self.within(&(from.position..end)).iter().fold(from, pass)
    }

    /// Removes the spans within the range that are not `wanted`. Returns whether there were any.
    pub fn retain_within(&mut self, range: &Range<u64>, wanted: impl Fn(&Span) -> bool) -> bool {
        self.0.extract_if(self.indexes(range), |span| !wanted(span)).count() > 0
    }

    /// The longest run of spans within the limit that starts at `offset`, or else after the span that
    /// contains `offset`.
    /// Also returns the offset up to which the caller has to read the batches before the run.
    pub fn run_from(&self, offset: Offset, mut limit: Limit) -> Option<(Offset, Span)> {
        let mut at = self.0.partition_point(|span| span.next_offset <= offset);
        let first = self.0.get(at)?;
        // A first span above `offset` means a gap from compaction or a batch that no span covers. The byte
        // positions show which.
        let follows_known = at.checked_sub(1).map_or(0, |before| self.0[before].end()) == first.position;
        if first.base_offset > offset && !follows_known {
            return None;
        }
        let prefix_end = if first.base_offset < offset { first.next_offset } else { offset };
        if prefix_end > offset {
            at += 1;
            self.0.get(at).filter(|next| next.position == first.end())?;
            limit.bytes_max = limit.bytes_max.checked_sub(first.bytes as usize)?;
            limit.first_bytes_max = 0;
        }
        let is_visible =
            |span: &&Span| span.next_offset <= limit.end_offset && span.end() <= limit.end_position;
        let mut visible = self.0[at..].iter().take_while(is_visible);
        let fits =
            |bytes| bytes <= limit.bytes_max || bytes > SPAN_BYTES_MAX && bytes <= limit.first_bytes_max;
        let mut run = *visible.next().filter(|first| fits(first.bytes as usize))?;
        while let Some(longer) = visible.next().and_then(|next| run.joined(next, limit.bytes_max)) {
            run = longer;
        }
        Some((prefix_end, run))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.capacity() * size_of::<Span>()
    }
}

/// The byte ranges of the unbroken stretches of `spans`.
pub fn runs(spans: &[Span]) -> impl Iterator<Item = Range<u64>> {
    spans
        .chunk_by(|one, next| one.end() == next.position)
        .map(|run| run[0].position..run[run.len() - 1].end())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: usize = SPAN_BYTES_MAX / 2;
    const NO_LIMIT: Limit =
        Limit { bytes_max: usize::MAX, first_bytes_max: 0, end_offset: Offset::MAX, end_position: u64::MAX };

    /// Batch `n` has the offsets from `10 * n` to `10 * n + 8`, so a gap follows each. Two fill a span.
    fn spans(numbers: impl IntoIterator<Item = u64>) -> Spans {
        let mut spans = Spans::default();
        for n in numbers {
            let (position, base_offset, since) = (n * BATCH as u64, 10 * n as i64, Monotonic(0));
            let (bytes, next_offset, leader_epoch) = (BATCH as u32, base_offset + 9, i32::from(n >= 100));
            spans.add(Span {
                position,
                bytes,
                leader_epoch,
                base_offset: Offset::new(base_offset),
                next_offset: Offset::new(next_offset),
                since,
            });
        }
        spans
    }

    fn batches(spans: &Spans, offset: i64, limit: Limit) -> Option<Range<u64>> {
        spans
            .run_from(Offset::new(offset), limit)
            .map(|(_, run)| run.position / BATCH as u64..run.end() / BATCH as u64)
    }

    #[test]
    fn a_run_ends_at_a_missing_batch_a_new_epoch_and_each_limit() {
        let spans = spans((0..6).chain(7..104));
        assert_eq!(batches(&spans, 0, NO_LIMIT), Some(0..6));
        assert_eq!(batches(&spans, 70, NO_LIMIT), Some(7..100));
        assert_eq!(batches(&spans, 0, Limit { bytes_max: 5 * BATCH, ..NO_LIMIT }), Some(0..4));
        assert_eq!(batches(&spans, 0, Limit { end_offset: Offset::new(38), ..NO_LIMIT }), Some(0..2));
        assert_eq!(batches(&spans, 0, Limit { end_position: 4 * BATCH as u64 - 1, ..NO_LIMIT }), Some(0..2));
        assert_eq!(
            batches(&spans, 0, Limit { bytes_max: BATCH, first_bytes_max: usize::MAX, ..NO_LIMIT }),
            None
        );
    }

    #[test]
    fn a_run_never_skips_a_batch_that_no_span_covers() {
        let spans = spans([0, 1, 2, 3, 5, 6]);
        assert_eq!(batches(&spans, 19, NO_LIMIT), Some(2..4));
        assert_eq!([30, 39, 45].map(|offset| batches(&spans, offset, NO_LIMIT)), [None, None, None]);
        assert_eq!(batches(&self::spans([1, 2]), 0, NO_LIMIT), None);
    }

    #[test]
    fn the_rest_of_a_partly_fetched_span_counts_against_the_size_limit() {
        assert_eq!(batches(&spans(0..8), 10, Limit { bytes_max: 5 * BATCH, ..NO_LIMIT }), Some(2..4));
    }

    #[test]
    fn skipping_from_an_offset_stops_at_the_first_batch_that_no_span_covers() {
        let spans = spans([0, 1, 2, 3, 5, 6]);
        let gap = Boundary { position: 4 * BATCH as u64, offset: Offset::new(39) };
        let skip = |offset| spans.boundary_before(Offset::new(offset)).map(|from| spans.skip(from, u64::MAX));
        assert_eq!([0, 25, 39, 45].map(skip), [Some(gap), Some(gap), Some(gap), None]);
    }

    #[test]
    fn batches_may_be_added_twice_and_in_any_order() {
        assert_eq!(batches(&spans([4, 2, 3, 0, 3, 1, 5, 0]), 0, NO_LIMIT), Some(0..6));
    }
}
