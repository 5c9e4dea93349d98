//! One write to a segment file: which pages of the tail it takes, and how they reach the device.

use bytes::Bytes;

use super::flush::Goal;
use super::tail::Chunk;
use crate::bounds::MERGED_WRITE_BYTES_MAX;
use crate::io::{AlignedBuf, PAGE_BYTES};
use crate::reactor::File;

/// Whether a write used direct I/O or the page cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    PageCache,
}

/// A write of one chunk, or of several adjacent ones.
pub(super) struct Write {
    pub segment: i64,
    /// The position in the segment file, on a page boundary.
    pub position: u64,
    pub pages: Bytes,
    /// The last partial page, padded with zeros. Empty if the write ends on a page boundary.
    pub last_page: Bytes,
    /// Whether the write itself is durable. Otherwise a sync must follow.
    pub is_durable: bool,
    first: Part,
    merged: Vec<Part>,
}

/// The range of a chunk that a write takes.
pub(super) struct Part {
    /// Identifies the chunk within the tail: two may start at the same page.
    pub first_offset: i64,
    /// The position in the chunk's memory at which the range starts, on a page boundary.
    pub from: usize,
    /// The position in the chunk's memory at which the range ends.
    pub to: usize,
    /// The bytes that are written for the first time, for the accounting of disk space.
    pub fresh_bytes: u64,
}

impl Write {
    /// The write of the chunk's unwritten batches below the offset `committed`, if `goal` calls for one.
    pub fn plan(chunk: &Chunk, committed: i64, goal: Goal) -> Option<Write> {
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
        Some(Write {
            segment: chunk.segment,
            position: chunk.file_start + from as u64,
            pages: chunk.view(from, whole_pages.max(from)),
            last_page,
            is_durable: false,
            first: Part { first_offset: chunk.first_offset(), from, to, fresh_bytes },
            merged: Vec::new(),
        })
    }

    /// Adds the `following` writes for as long as each continues the last, and the result is small. That copies their pages.
    pub fn merge(mut self, following: impl Iterator<Item = Write>) -> Write {
        let (mut pieces, mut bytes) = (Vec::new(), self.pages.len());
        for next in following {
            let continues = self.last_page.is_empty()
                && (next.segment, next.position) == (self.segment, self.position + bytes as u64);
            if !continues || bytes + next.bytes() > MERGED_WRITE_BYTES_MAX {
                break;
            }
            bytes += next.pages.len();
            pieces.push(next.pages);
            self.last_page = next.last_page;
            self.merged.push(next.first);
        }
        if bytes > self.pages.len() {
            let (mut pages, mut filled) = (AlignedBuf::recycled(bytes), 0);
            for piece in std::iter::once(&self.pages).chain(&pieces) {
                pages[filled..filled + piece.len()].copy_from_slice(piece);
                filled += piece.len();
            }
            self.pages = pages.freeze().slice(..bytes);
        }
        self
    }

    pub fn bytes(&self) -> usize {
        self.pages.len() + self.last_page.len()
    }

    /// The parts, in the order of the log.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.first).chain(&self.merged)
    }

    /// Writes in pieces. On either route, each piece reaches the device before the next starts, so no dirty
    /// pages pile up.
    pub async fn perform(&self, file: &File, route: Route, piece_bytes: usize) -> std::io::Result<()> {
        let (mut rest, mut position) = (self.pages.clone(), self.position);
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
