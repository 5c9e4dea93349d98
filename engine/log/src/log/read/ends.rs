//! Where a log's latest reads from segments ended, so that a reader that continues there needs no index lookup.
//!
//! An entry is only a hint: the search still reads the header at its position.

use std::cell::RefCell;

use super::window::BatchLocation;
use crate::bounds::READ_ENDS_MAX;
use crate::log::cold::ColdSegment;
use thalweg_engine_format::unit::Offset;

/// The log's cache key, a segment's base offset, and the base offset of a batch in it.
type Key = (u64, Offset, Offset);

/// The batches at which recent reads ended, each with its byte position, oldest first.
#[derive(Default)]
pub(super) struct ReadEnds(RefCell<Vec<(Key, u64)>>);

fn key(segment: &ColdSegment, offset: Offset) -> Key {
    (segment.content, segment.base_offset, offset)
}

impl ReadEnds {
    /// The position of the batch that begins with `offset`.
    pub fn position(&self, segment: &ColdSegment, offset: Offset) -> Option<u64> {
        let wanted = key(segment, offset);
        self.0.borrow().iter().find(|(key, _)| *key == wanted).map(|(_, position)| *position)
    }

    /// Records that a read from `offset` ended before the batch `next`.
    pub fn advance(&self, segment: &ColdSegment, offset: Offset, next: &BatchLocation) {
        let (mut ends, began) = (self.0.borrow_mut(), key(segment, offset));
        let own = ends.iter().position(|(key, _)| *key == began);
        if let Some(replaced) = own.or((ends.len() == READ_ENDS_MAX).then_some(0)) {
            ends.remove(replaced);
        }
        ends.push((key(segment, next.base_offset), next.position));
    }
}
