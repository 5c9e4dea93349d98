//! Where a log's latest reads from segments ended, so that a reader that continues there needs no index lookup.
//!
//! An entry is only a hint: a read that returns the batch still reads its header.

use std::cell::RefCell;

use super::window::BatchLocation;
use crate::bounds::READ_ENDS_MAX;
use crate::log::cold::ColdSegment;
use thalweg_engine_format::unit::Offset;

/// The log's cache key, a segment's base offset, and the base offset of a batch in it.
type Key = (u64, Offset, Offset);

/// The batches at which recent reads ended, each with its byte position and size, oldest first.
#[derive(Default)]
pub(super) struct ReadEnds(RefCell<Vec<(Key, (u64, usize))>>);

fn key(segment: &ColdSegment, offset: Offset) -> Key {
    (segment.content, segment.base_offset, offset)
}

impl ReadEnds {
    /// The position and size of the batch that begins with `offset`.
    pub fn batch_at(&self, segment: &ColdSegment, offset: Offset) -> Option<(u64, usize)> {
        let wanted = key(segment, offset);
        self.0.borrow().iter().find(|(key, _)| *key == wanted).map(|(_, batch)| *batch)
    }

    /// Records that a read from `offset` ended before the batch `next`.
    pub fn advance(&self, segment: &ColdSegment, offset: Offset, next: &BatchLocation) {
        let (mut ends, began) = (self.0.borrow_mut(), key(segment, offset));
        let own = ends.iter().position(|(key, _)| *key == began);
        if let Some(replaced) = own.or((ends.len() == READ_ENDS_MAX).then_some(0)) {
            ends.remove(replaced);
        }
        ends.push((key(segment, next.base_offset), (next.position, next.total)));
    }
}
