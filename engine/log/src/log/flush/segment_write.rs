//! One write to a segment file: which pages of the tail it takes, and how they reach the device.

use bytes::Bytes;
use thalweg_engine_format::unit::{Offset, Position};
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_io::reactor::File;

use crate::bounds::MERGED_WRITE_BYTES_MAX;
use crate::log::Goal;
use crate::log::tail::Chunk;

/// Whether a write used direct I/O or the page cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    PageCache,
}

/// A write of one chunk, or of several adjacent ones.
pub(super) struct Write {
    pub segment: Offset,
    /// The position in the segment file, on a page boundary.
    pub position: Position,
    /// The last partial page, padded with zeros. Empty if the write ends on a page boundary.
    pub last_page: Bytes,
    /// Whether the write itself is durable. Otherwise a sync must follow.
    pub is_durable: bool,
    first: Part,
    merged: Vec<Part>,
}

/// The range of a chunk that a write takes.
pub(crate) struct Part {
    /// Identifies the chunk within the tail: two may start at the same page.
    pub first_offset: Offset,
    /// The position in the chunk's memory at which the range starts, on a page boundary.
    pub from: usize,
    /// The position in the chunk's memory at which the range ends.
    pub to: usize,
    /// The bytes that are written for the first time, for the accounting of disk space.
    pub fresh_bytes: u64,
    /// The whole pages of the range.
    pages: Bytes,
}

impl Write {
    /// The write of the chunk's unwritten batches below the offset `committed`, if `goal` calls for one.
    pub fn plan(chunk: &Chunk, committed: Offset, goal: Goal) -> Option<Write> {
        if committed < chunk.first_offset() {
            // The batch that spans from the previous chunk into this one is not committed yet.
            return None;
        }
        let commits = chunk.end_below(committed);
        let whole = chunk.sealed && commits == chunk.filled();
        let to = match (goal, whole) {
            (_, true) => chunk.flush_end(),
            (Goal::Committed | Goal::Appended, false) => commits,
            (Goal::Sealed, false) if chunk.sealed => commits / PAGE_BYTES * PAGE_BYTES,
            (Goal::Sealed, false) => return None,
        };
        if to <= chunk.written {
            return None;
        }
        let from = chunk.written / PAGE_BYTES * PAGE_BYTES;
        let whole_pages = to / PAGE_BYTES * PAGE_BYTES;
        let last_page = if to > whole_pages { chunk.padded_page(whole_pages, to) } else { Bytes::new() };
        let fresh_bytes = to.saturating_sub(chunk.written.max(chunk.counted_from)) as u64;
        let pages = chunk.view(from, whole_pages.max(from));
        let position = chunk.file_start + from;
        assert!(position.is_page_aligned(), "a segment write starts inside a page");
        Some(Write {
            segment: chunk.segment,
            position,
            last_page,
            is_durable: false,
            first: Part { first_offset: chunk.first_offset(), from, to, fresh_bytes, pages },
            merged: Vec::new(),
        })
    }

    /// Adds the `following` writes for as long as each continues the last, and the result is small.
    pub fn merge(mut self, following: impl Iterator<Item = Write>) -> Write {
        let mut bytes = self.first.pages.len();
        for next in following {
            let continues = self.last_page.is_empty()
                && (next.segment, next.position) == (self.segment, self.position + bytes);
            if !continues || bytes + next.bytes() > MERGED_WRITE_BYTES_MAX {
                break;
            }
            bytes += next.first.pages.len();
            self.last_page = next.last_page;
            self.merged.push(next.first);
        }
        self
    }

    /// The whole pages. Those of several chunks are copied, so the caller must hold a write slot, which limits that memory.
    pub fn pages(&self) -> Bytes {
        let bytes = self.bytes() - self.last_page.len();
        if bytes == self.first.pages.len() {
            return self.first.pages.clone();
        }
        let (mut joined, mut filled) = (AlignedBuf::recycled(bytes), 0);
        for Part { pages, .. } in self.parts() {
            joined[filled..filled + pages.len()].copy_from_slice(pages);
            filled += pages.len();
        }
        joined.freeze().slice(..bytes)
    }

    pub fn bytes(&self) -> usize {
        self.parts().map(|part| part.pages.len()).sum::<usize>() + self.last_page.len()
    }

    /// The parts, in the order of the log.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.first).chain(&self.merged)
    }

    /// Writes in pieces. On either route, each piece reaches the device before the next starts, so no dirty
    /// pages pile up.
    pub async fn perform(&self, file: &File, route: Route, piece_bytes: usize) -> std::io::Result<()> {
        let (mut rest, mut position) = (self.pages(), self.position.get());
        loop {
            let piece = rest.split_to(piece_bytes.min(rest.len()));
            let last_page = if rest.is_empty() { self.last_page.clone() } else { Bytes::new() };
            let len = (piece.len() + last_page.len()) as u64;
            file.write_both(piece, last_page, position, self.is_durable).await?;
            if route == Route::PageCache && !self.is_durable {
                file.write_back(position, len).await?;
            }
            if rest.is_empty() {
                return Ok(());
            }
            position += len;
        }
    }
}
