//! The tail, the newest part of a log, in memory: chunks that receive appends, serve fetches, and are flushed
//! to segments.
//!
//! A chunk mirrors a range of one segment file, from a page boundary on. It starts with the bytes of that
//! page that precede its first batch (the carry), so that every segment write is whole pages and a page has
//! one writer. Appended bytes never change.

pub(super) mod cache;
pub(super) mod eviction;

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Position, Sequence};
use thalweg_engine_io::io::prefetch::prefetch_end;
use thalweg_engine_io::io::{AlignedBuf, Monotonic, PAGE_BYTES, SharedRegion};

use crate::bounds::{CHUNK_GROWS_WITHIN_MS, GROWTH_CHUNKS, PREFETCHED_BATCH_BYTES_MAX};

/// The location of a batch in a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub base_offset: Offset,
    /// The batch's byte position in the chunk.
    pub start: u32,
    /// The sequence of the journal commit that holds the batch.
    pub sequence: Sequence,
}

/// A contiguous run of batches of one segment.
#[derive(Debug)]
pub struct Chunk {
    /// Base offset of the chunk's segment.
    pub segment: Offset,
    /// The chunk's position in the segment file, on a page boundary.
    pub file_start: Position,
    /// The number of bytes before the first batch, which repeat the segment's last partial page.
    pub carry: usize,
    /// The position from which this chunk counts its bytes as unwritten. The previous chunk accounts for
    /// those before it.
    pub counted_from: usize,
    region: SharedRegion,
    marks: Vec<Mark>,
    /// The base offset of the first mark, which readers would otherwise fetch from another cache line.
    base_offset: Option<Offset>,
    /// Offset after the last batch.
    pub end_offset: Offset,
    /// Whether the chunk is closed to appends.
    pub sealed: bool,
    /// Whether the next chunk, in the same segment, starts with this one's last partial page.
    pub continued: bool,
    /// The number of leading bytes that are written to the segment.
    pub written: usize,
    pub created: Monotonic,
    pub touched: Monotonic,
}

impl Chunk {
    /// The position in the chunk of the first batch whose base offset is at least `offset`.
    fn start_of(&self, offset: Offset) -> usize {
        let at = search_from_end(self.marks.len(), |at| self.marks[at].base_offset < offset);
        self.marks.get(at).map_or(self.region.filled(), |mark| mark.start as usize)
    }

    /// Index of the batch that contains `offset`, or of the one after it.
    fn mark_at(&self, offset: Offset) -> usize {
        search_from_end(self.marks.len(), |at| self.marks[at].base_offset <= offset).saturating_sub(1)
    }

    pub fn first_offset(&self) -> Offset {
        self.base_offset.unwrap_or(self.end_offset)
    }

    pub fn filled(&self) -> usize {
        self.region.filled()
    }

    /// The size of the chunk's buffer.
    pub fn capacity(&self) -> usize {
        self.region.capacity()
    }

    pub fn memory_bytes(&self) -> usize {
        self.region.capacity() + self.marks.capacity() * size_of::<Mark>()
    }

    pub fn view(&self, start: usize, end: usize) -> Bytes {
        self.region.view(start, end)
    }

    pub(super) fn prefetch_marks(&self) {
        prefetch_end(&self.marks);
        self.region.prefetch_header();
    }

    pub(super) fn prefetch_room(&self, bytes: usize) {
        self.region.prefetch(self.filled(), bytes.min(PREFETCHED_BATCH_BYTES_MAX));
    }

    pub(super) fn prefetch_last_batch(&self) {
        let start = self.marks.last().map_or(self.filled(), |mark| mark.start as usize);
        self.region.prefetch(start, (self.filled() - start).min(PREFETCHED_BATCH_BYTES_MAX));
    }

    /// The page from `start` on (to at most `end`), copied and padded with zeros.
    pub fn padded_page(&self, start: usize, end: usize) -> Bytes {
        let mut page = AlignedBuf::zeroed(PAGE_BYTES);
        page[..end - start].copy_from_slice(&self.region.filled_bytes()[start..end]);
        page.freeze()
    }

    /// The position in the chunk at which the batches below `offset` end.
    pub fn end_below(&self, offset: Offset) -> usize {
        if offset >= self.end_offset { self.region.filled() } else { self.start_of(offset) }
    }

    /// The last batch boundary at or before position `byte`: its position, and the offset of the batch that
    /// starts there.
    pub fn boundary_at(&self, byte: usize) -> (usize, Offset) {
        if byte >= self.filled() {
            return (self.filled(), self.end_offset);
        }
        let after = self.marks.partition_point(|mark| mark.start as usize <= byte);
        match after.checked_sub(1).and_then(|at| self.marks.get(at)) {
            Some(mark) => (mark.start as usize, mark.base_offset),
            None => (self.carry.min(byte), Offset::new(i64::MIN)),
        }
    }

    /// The segment position and header of the last batch that is at least partly written.
    pub fn last_written_batch(&self) -> Option<(u64, BatchHeader)> {
        let after = self.marks.partition_point(|mark| (mark.start as usize) < self.written);
        self.batch_at(self.marks.get(after.checked_sub(1)?)?)
    }

    /// The file position and header of the batch at `mark`.
    fn batch_at(&self, mark: &Mark) -> Option<(u64, BatchHeader)> {
        let header = BatchHeader::decode(&self.region.filled_bytes()[mark.start as usize..]).ok()?;
        Some((self.file_start.get() + u64::from(mark.start), header))
    }

    /// The segment positions and headers of the batches that start within this range of the chunk.
    pub(super) fn batches_starting_in(
        &self,
        range: Range<usize>,
    ) -> impl Iterator<Item = (u64, BatchHeader)> {
        let first = self.marks.partition_point(|mark| (mark.start as usize) < range.start);
        let marks = self.marks[first..].iter().take_while(move |mark| (mark.start as usize) < range.end);
        marks.filter_map(|mark| self.batch_at(mark))
    }

    /// The position up to which this chunk must be written. A continued chunk leaves its last partial page to
    /// its successor.
    pub fn flush_end(&self) -> usize {
        if self.continued { self.filled() / PAGE_BYTES * PAGE_BYTES } else { self.filled() }
    }

    /// Whether the chunk is sealed and written, apart from a last page that its successor writes.
    pub fn is_written(&self) -> bool {
        self.sealed && self.written >= self.flush_end()
    }

    /// Sequence of the first commit that holds a batch at or above `offset`.
    pub fn sequence_from(&self, offset: Offset) -> Option<Sequence> {
        let at = self.marks.partition_point(|mark| mark.base_offset < offset);
        self.marks.get(at).map(|mark| mark.sequence)
    }
}

/// The size requirements for a new chunk.
#[derive(Clone, Copy, Debug)]
pub struct ChunkRequest {
    /// The size of the batch that the chunk must hold.
    pub bytes: usize,
    /// The size of the chunk of a log that is written slowly.
    pub chunk_bytes_min: usize,
    /// The maximum size of the chunk, unless the batch needs more; at least `chunk_bytes_min`.
    pub chunk_bytes_max: usize,
}

/// A slice of a chunk handed to a reader.
pub struct TailSlice {
    pub bytes: Bytes,
    /// Offset after the last batch in it.
    pub next_offset: Offset,
}

/// The chunks of a log, oldest first. Only the last may be unsealed.
#[derive(Debug, Default)]
pub struct Tail {
    chunks: VecDeque<Chunk>,
    next_bytes: usize,
    /// Whether the chunk size, `next_bytes`, is fixed.
    steady: bool,
    /// The segment's last partial page, read back from disk. The next chunk starts with these bytes.
    carry: Option<(LogPosition, Vec<u8>)>,
}

impl Tail {
    /// Creates a tail with a fixed chunk size. With None, the size adapts to the append rate.
    pub fn with_chunks_of(bytes: Option<usize>) -> Tail {
        Tail { next_bytes: bytes.unwrap_or(0), steady: bytes.is_some(), ..Tail::default() }
    }

    pub fn chunks(&self) -> &VecDeque<Chunk> {
        &self.chunks
    }

    pub fn chunks_mut(&mut self) -> &mut VecDeque<Chunk> {
        &mut self.chunks
    }

    /// Whether the log is in memory from `offset` on.
    pub(super) fn reaches(&self, offset: Offset) -> bool {
        let is_below = |first: Option<Offset>| first.is_some_and(|first| first <= offset);
        is_below(self.chunks.back().and_then(|last| last.base_offset))
            || is_below(self.chunks.iter().find_map(|chunk| chunk.base_offset))
    }

    /// The chunks that end after `offset`. None when `offset` lies below the tail.
    fn chunks_from(&self, offset: Offset) -> Option<impl Iterator<Item = &Chunk>> {
        let from = match self.chunks.back()? {
            last if last.base_offset.is_some_and(|first| (first..last.end_offset).contains(&offset)) => {
                self.chunks.len() - 1
            }
            _ if self.reaches(offset) => self.chunks.partition_point(|chunk| chunk.end_offset <= offset),
            _ => return None,
        };
        Some(self.chunks.range(from..))
    }

    /// Whether the next batch of `bytes` fits the open chunk of this segment.
    pub fn has_room(&self, segment: Offset, bytes: usize) -> bool {
        self.open_chunk(segment).is_some_and(|chunk| chunk.region.capacity() - chunk.filled() >= bytes)
    }

    fn open_chunk(&self, segment: Offset) -> Option<&Chunk> {
        self.chunks.back().filter(|chunk| !chunk.sealed && chunk.segment == segment)
    }

    /// Whether the partial page before `at`, the log end, has to be read for the next append.
    pub fn needs_carry(&self, at: LogPosition) -> bool {
        self.open_chunk(at.base()).is_none()
            && !self.has_carry(at)
            && !Position::new(at.position).is_page_aligned()
    }

    fn has_carry(&self, at: LogPosition) -> bool {
        self.carry.as_ref().is_some_and(|(end, _)| (end.base(), end.position) == (at.base(), at.position))
    }

    /// Keeps the last partial page of the open chunk, which ends `at`, beyond its eviction.
    pub fn keep_last_page(&mut self, at: LogPosition) {
        if let Some(open) = self.chunks.back().filter(|last| !last.sealed) {
            let page = open.filled() / PAGE_BYTES * PAGE_BYTES;
            self.carry = Some((at, open.view(page, open.filled()).to_vec()));
        }
    }

    /// Sets the partial page before `at`, the log end.
    pub fn set_carry(&mut self, at: LogPosition, page: Vec<u8>) {
        self.carry = Some((at, page));
    }

    pub fn forget_carry(&mut self) {
        self.carry = None;
    }

    /// Opens a chunk for a batch at the log end. Without a carry, the partial page before `at` is copied from the previous chunk.
    pub fn open(&mut self, at: LogPosition, wanted: ChunkRequest, now: Monotonic) {
        let (segment, has_carry) = (at.base(), self.has_carry(at));
        let carry = self.carry.take().filter(|_| has_carry);
        let (file_start, carried) = Position::new(at.position).split_page();
        let bytes_wanted = (carried + wanted.bytes).max(self.size_next(now, wanted));
        let region = SharedRegion::with_capacity(bytes_wanted);
        let mut counted_from = carried;
        let last = self.chunks.back_mut().filter(|last| last.segment == segment && !last.sealed);
        match (last, carry) {
            (Some(last), None) => {
                let filled = last.region.filled_bytes();
                region.append(&filled[filled.len() - carried..], |_| ());
                last.sealed = true;
                last.continued = true;
                let accounted = last.written.max(last.flush_end());
                counted_from = carried - last.filled().saturating_sub(accounted).min(carried);
            }
            (_, Some((_, carry))) => {
                assert_eq!(carry.len(), carried, "carry of a chunk");
                region.append(&carry, |_| ());
            }
            (None, None) => assert_eq!(carried, 0, "a chunk in the middle of a page without its carry"),
        }
        self.chunks.push_back(Chunk {
            segment,
            file_start,
            carry: carried,
            counted_from,
            region,
            marks: Vec::new(),
            base_offset: None,
            end_offset: Offset::new(at.offset),
            sealed: false,
            continued: false,
            // This chunk must write a carry from the previous chunk. A carry from disk is already written.
            written: if has_carry { carried } else { 0 },
            created: now,
            touched: now,
        });
    }

    fn size_next(&mut self, now: Monotonic, wanted: ChunkRequest) -> usize {
        if self.steady {
            return self.next_bytes;
        }
        // The end of a small segment seals a chunk that has not filled.
        let has_filled = |last: &&Chunk| 2 * (last.filled() + wanted.bytes) > last.capacity();
        let last = self.chunks.back().filter(has_filled);
        let quick =
            last.is_some_and(|last| now.since(last.created).as_millis() < u128::from(CHUNK_GROWS_WITHIN_MS));
        let next = if quick { self.next_bytes * 2 } else { self.next_bytes / 2 };
        self.next_bytes = next.clamp(wanted.chunk_bytes_min, wanted.chunk_bytes_max);
        self.next_bytes
    }

    /// Makes room for the mark of the next batch. Returns by how much that has raised [`memory_bytes`](Self::memory_bytes).
    pub(super) fn reserve_mark(&mut self) -> usize {
        let Some(Chunk { marks, .. }) = self.chunks.back_mut() else { return 0 };
        let before = marks.capacity();
        marks.reserve(1);
        (marks.capacity() - before) * size_of::<Mark>()
    }

    /// Appends a batch to the open chunk and returns the stored bytes.
    ///
    /// # Panics
    /// If there is no open chunk with room: see `has_room` and `open`.
    pub fn append(
        &mut self,
        batch: &[u8],
        mark: Mark,
        end: Offset,
        patch: impl FnOnce(&mut [u8]),
        now: Monotonic,
    ) -> Bytes {
        let Some(chunk) = self.chunks.back_mut().filter(|chunk| !chunk.sealed) else {
            panic!("append to a log without an open chunk")
        };
        assert_eq!(mark.base_offset, chunk.end_offset, "a batch does not continue the tail");
        let start = chunk.region.append(batch, patch);
        chunk.marks.push(Mark { start: u32::try_from(start).unwrap_or(u32::MAX), ..mark });
        chunk.base_offset.get_or_insert(mark.base_offset);
        chunk.end_offset = end;
        chunk.touched = now;
        chunk.region.view(start, start + batch.len())
    }

    /// Sets the commit sequence of the batch appended last.
    pub fn set_last_sequence(&mut self, sequence: Sequence) {
        if let Some(mark) = self.chunks.back_mut().and_then(|chunk| chunk.marks.last_mut()) {
            mark.sequence = sequence;
        }
    }

    /// Seals the open chunk at the end of its segment.
    pub fn seal(&mut self) {
        if let Some(last) = self.chunks.back_mut() {
            last.sealed = true;
        }
    }

    /// Whole batches from the one that contains `offset` on, below `limit`, of at most `bytes_max` (but at
    /// least one when `at_least_one`). None when `offset` lies below the tail.
    pub fn read(
        &self,
        offset: Offset,
        limit: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Option<Vec<TailSlice>> {
        let mut slices: Vec<TailSlice> = Vec::new();
        let mut left = bytes_max;
        for chunk in self.chunks_from(offset)? {
            if chunk.marks.is_empty() {
                continue;
            }
            let first = chunk.mark_at(offset);
            let start = chunk.marks[first].start as usize;
            let stop = chunk.end_below(limit);
            let end = whole_batches(chunk, first, start, stop, left, at_least_one && slices.is_empty());
            if end > start {
                let (_, next_offset) = chunk.boundary_at(end);
                slices.push(TailSlice { bytes: chunk.view(start, end), next_offset });
                left = left.saturating_sub(end - start);
            }
            if end < chunk.filled() {
                break;
            }
        }
        Some(slices)
    }

    /// Bytes from the batch that contains `offset` on, below `limit`. None when `offset` lies below the tail.
    pub fn bytes_from(&self, offset: Offset, limit: Offset) -> Option<usize> {
        let bytes = |chunk: &Chunk| {
            let start =
                chunk.marks.get(chunk.mark_at(offset)).map_or(chunk.filled(), |mark| mark.start as usize);
            chunk.end_below(limit).saturating_sub(start)
        };
        Some(self.chunks_from(offset)?.map(bytes).sum())
    }

    /// Sequence of the first commit that holds a batch at or above `offset`.
    pub fn sequence_from(&self, offset: Offset) -> Option<Sequence> {
        self.chunks
            .iter()
            .find(|chunk| chunk.end_offset > offset)
            .and_then(|chunk| chunk.sequence_from(offset))
    }

    /// The recent append rate, in bytes per second.
    pub fn growth_rate(&self, now: Monotonic) -> f64 {
        let newest = self.chunks.iter().rev().take(GROWTH_CHUNKS);
        let (bytes, since) =
            newest.fold((0, now), |(bytes, _), chunk| (bytes + chunk.filled() - chunk.carry, chunk.created));
        bytes as f64 / now.since(since).as_secs_f64().max(1e-6)
    }

    /// Whether a sealed chunk waits to be written. Chunks are written in order.
    pub fn has_backlog(&self) -> bool {
        self.chunks.iter().rev().find(|chunk| chunk.sealed).is_some_and(|chunk| !chunk.is_written())
    }

    /// The number of bytes that are not written to a segment file yet.
    pub fn unwritten_bytes(&self) -> u64 {
        let unwritten =
            |chunk: &Chunk| chunk.flush_end().saturating_sub(chunk.written.max(chunk.counted_from));
        self.chunks.iter().map(|chunk| unwritten(chunk) as u64).sum()
    }

    pub fn memory_bytes(&self) -> usize {
        self.chunks.iter().map(Chunk::memory_bytes).sum()
    }
}

/// The first of `count` indexes that is not `is_before`. Unlike a binary search, it stays within the last cache lines
/// for a reader at the end of the log.
fn search_from_end(count: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high, mut step) = (0, count, 1);
    while low < high {
        let probe = high.saturating_sub(step).max(low.midpoint(high));
        if is_before(probe) {
            low = probe + 1;
        } else {
            (high, step) = (probe, step * 2);
        }
    }
    low
}

/// The end position of the whole batches that fit `bytes_max`, from the batch at index `first` on.
fn whole_batches(
    chunk: &Chunk,
    first: usize,
    start: usize,
    stop: usize,
    bytes_max: usize,
    at_least_one: bool,
) -> usize {
    if stop <= start {
        return start;
    }
    if stop - start <= bytes_max {
        return stop;
    }
    let fits = chunk.marks.partition_point(|mark| mark.start as usize <= start + bytes_max);
    let end = chunk.marks[fits - 1].start as usize;
    if end > start || !at_least_one {
        return end;
    }
    chunk.marks.get(first + 1).map_or(chunk.filled(), |mark| mark.start as usize).min(stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_from_the_end_finds_every_index_in_logarithmic_time() {
        for (count, wanted) in (0..300).flat_map(|count| (0..=count).map(move |wanted| (count, wanted))) {
            let probes = std::cell::Cell::new(0);
            let found = search_from_end(count, |at| {
                probes.set(probes.get() + 1);
                at < wanted
            });
            assert_eq!(found, wanted);
            assert!(probes.get() <= 2 * (count - wanted + 1).ilog2() + 2, "{wanted} of {count}");
        }
    }
    use crate::bounds::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};

    const NOW: Monotonic = Monotonic(0);

    fn request(bytes: usize) -> ChunkRequest {
        ChunkRequest { bytes, chunk_bytes_min: CHUNK_BYTES_MIN, chunk_bytes_max: CHUNK_BYTES_MAX }
    }

    fn filled(sizes: &[usize]) -> Tail {
        let mut tail = Tail::default();
        let mut position = 0;
        for (offset, size) in sizes.iter().enumerate() {
            let offset = offset as i64;
            if !tail.has_room(Offset::ZERO, *size) {
                tail.open(LogPosition { segment: 0, position, offset }, request(*size), NOW);
            }
            let mark = Mark {
                base_offset: Offset::new(offset),
                start: 0,
                sequence: Sequence::new(offset as u64 + 1),
            };
            tail.append(&vec![offset as u8; *size], mark, Offset::new(offset + 1), |_| (), NOW);
            position += *size as u64;
        }
        tail
    }

    fn lengths(slices: Option<Vec<TailSlice>>) -> Vec<usize> {
        slices.unwrap().iter().map(|slice| slice.bytes.len()).collect()
    }

    #[test]
    fn reads_return_whole_batches_within_bounds() {
        let tail = filled(&[100, 200, 300]);
        assert_eq!(lengths(tail.read(Offset::new(0), Offset::new(3), 1000, false)), [600]);
        assert_eq!(lengths(tail.read(Offset::new(0), Offset::new(3), 300, false)), [300]);
        assert_eq!(lengths(tail.read(Offset::new(1), Offset::new(3), 299, false)), [200]);
        assert_eq!(lengths(tail.read(Offset::new(2), Offset::new(3), 10, false)), [] as [usize; 0]);
        assert_eq!(lengths(tail.read(Offset::new(2), Offset::new(3), 10, true)), [300]);
        assert_eq!(lengths(tail.read(Offset::new(0), Offset::new(1), 1000, true)), [100]);
        assert_eq!(lengths(tail.read(Offset::new(3), Offset::new(3), 1000, true)), [] as [usize; 0]);
    }

    #[test]
    fn a_chunk_starts_with_the_last_partial_page_of_the_previous_chunk() {
        let size = 5000;
        let tail = filled(&[size; 12]);
        assert!(tail.chunks().len() > 1);
        for pair in tail.chunks().iter().collect::<Vec<_>>().windows(2) {
            let [before, after] = pair else { unreachable!() };
            assert!(before.continued && after.file_start.get() % PAGE_BYTES as u64 == 0);
            let overlap = usize::try_from(after.file_start.get() - before.file_start.get()).unwrap();
            assert_eq!(before.view(overlap, before.filled()), after.view(0, after.carry));
        }
        let total: usize = lengths(tail.read(Offset::new(0), Offset::new(12), usize::MAX, true)).iter().sum();
        assert_eq!(total, 12 * size);
    }

    #[test]
    fn chunks_grow_when_they_fill_and_not_when_tiny_segments_end_them() {
        assert_eq!(filled(&[1000; 3000]).chunks().back().unwrap().capacity(), CHUNK_BYTES_MAX);
        let mut tail = Tail::default();
        for segment in 0..20 {
            tail.open(LogPosition::start_of(Offset::new(segment)), request(100), NOW);
            tail.append(
                &[0; 100],
                Mark { base_offset: Offset::new(segment), start: 0, sequence: Sequence::new(1) },
                Offset::new(segment + 1),
                |_| (),
                NOW,
            );
            tail.seal();
        }
        assert!(tail.chunks().iter().all(|chunk| chunk.capacity() == CHUNK_BYTES_MIN));
    }

    #[test]
    fn an_offset_maps_to_the_commit_that_holds_its_batch() {
        let tail = filled(&[10, 10, 10]);
        assert_eq!(tail.sequence_from(Offset::new(1)), Some(Sequence::new(2)));
        assert_eq!(tail.sequence_from(Offset::new(3)), None);
    }
}
