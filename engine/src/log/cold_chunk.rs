//! A chunk of a segment in memory, and which of its batches have passed their CRC check.
//!
//! Invariant: that knowledge belongs to one read from the disk. A chunk that is read again starts without any, because a
//! disk can return different bytes the second time.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use crate::bounds::VALIDATED_BATCH_BYTES_MIN;

/// A batch's position in its segment, and its size.
type Extent = (u32, u32);

/// See the module. Clones share the memory and what is known of it.
#[derive(Clone)]
pub(super) struct ColdChunk {
    pub bytes: Bytes,
    /// Sorted. Includes batches that lie only partly in this chunk.
    validated: Rc<RefCell<Vec<Extent>>>,
}

impl ColdChunk {
    pub fn new(bytes: Bytes) -> ColdChunk {
        ColdChunk { bytes, validated: Rc::default() }
    }

    /// Whether this chunk's part of the batch has been through a check that passed.
    pub fn is_validated(&self, position: u64, batch_bytes: usize) -> bool {
        extent(position, batch_bytes)
            .is_some_and(|extent| self.validated.borrow().binary_search(&extent).is_ok())
    }

    pub fn mark_validated(&self, position: u64, batch_bytes: usize) {
        let Some(extent) = extent(position, batch_bytes) else { return };
        let mut validated = self.validated.borrow_mut();
        if let Err(at) = validated.binary_search(&extent) {
            validated.insert(at, extent);
        }
    }
}

/// None for a batch that is checked on every read.
fn extent(position: u64, batch_bytes: usize) -> Option<Extent> {
    if batch_bytes < VALIDATED_BATCH_BYTES_MIN {
        return None;
    }
    u32::try_from(position).ok().zip(u32::try_from(batch_bytes).ok())
}
