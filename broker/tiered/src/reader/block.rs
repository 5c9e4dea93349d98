//! A downloaded part of a segment, and how it is lent to responses.
//!
//! A slice in an unsent response keeps its whole block in memory, also after the cache has evicted it. So only a bounded
//! number of blocks is lent at a time. Beyond that, responses get copies, which the server's response budget counts in full.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::layout::{Counted, Tally};

#[derive(Default)]
pub(super) struct Block {
    /// The position of the first byte in the segment.
    pub start: usize,
    pub bytes: Bytes,
    /// The start and end of a run of batches whose CRCs are right.
    validated: Cell<(usize, usize)>,
    /// Whether a second download has returned the same bytes.
    pub is_confirmed: Cell<bool>,
    /// It lives as long as a response has a slice of the block.
    loan: Cell<Weak<Counted>>,
}

impl Block {
    pub(super) fn new(start: usize, bytes: Bytes) -> Block {
        Block { start, bytes, ..Block::default() }
    }

    pub(super) fn end(&self) -> usize {
        self.start + self.bytes.len()
    }

    pub(super) fn is_validated(&self, batch: &Range<usize>) -> bool {
        let (start, end) = self.validated.get();
        start <= batch.start && batch.end <= end
    }

    /// Notes a batch with a valid CRC, if it lies within this block.
    pub(super) fn mark_validated(&self, batch: &Range<usize>) {
        if self.start <= batch.start && batch.end <= self.end() {
            let (start, end) = self.validated.get();
            self.validated.set((if end == batch.start { start } else { batch.start }, batch.end));
        }
    }
}

/// The blocks that overlap these positions of the segment, each with the overlapping part of its bytes.
pub(super) fn parts(
    blocks: &[Rc<Block>],
    range: Range<usize>,
) -> impl Iterator<Item = (&Rc<Block>, Range<usize>)> {
    blocks.iter().filter_map(move |block| {
        let (from, to) = (range.start.max(block.start), range.end.min(block.end()));
        (from < to).then(|| (block, from - block.start..to - block.start))
    })
}

/// A block in a response. Any thread may drop it.
struct Lent {
    bytes: Bytes,
    _loan: Arc<Counted>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts the blocks that responses refer to.
pub(super) struct Lender {
    pub lent: Tally,
    pub bytes_max: usize,
}

impl Lender {
    /// Whether another block may be lent. The last one may exceed the limit.
    pub(super) fn has_room(&self) -> bool {
        self.lent.bytes() < self.bytes_max
    }

    /// A part of a block for a response: a slice if possible, otherwise a copy.
    pub(super) fn lend(&self, block: &Block, part: Range<usize>) -> Bytes {
        let new = || self.has_room().then(|| Arc::new(self.lent.add(block.bytes.len())));
        let Some(loan) = block.loan.take().upgrade().or_else(new) else {
            return Bytes::copy_from_slice(&block.bytes[part]);
        };
        block.loan.set(Arc::downgrade(&loan));
        Bytes::from_owner(Lent { bytes: block.bytes.clone(), _loan: loan }).slice(part)
    }
}
