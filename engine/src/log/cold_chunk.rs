//! A chunk of a segment in memory, and which of its batches have passed their CRC check.
//!
//! Invariant: that knowledge belongs to one read. A chunk that is read again starts with only what is known of the page cache
//! (`trusted`), because a disk can return different bytes the second time.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use super::trusted::ReadOrigin;
use crate::bounds::VALIDATED_BATCH_BYTES_MIN;
use crate::io::Monotonic;

/// A batch's position in its segment, and its size.
type Extent = (u32, u32);

/// See the module. Clones share the memory and what is known of it.
#[derive(Clone)]
pub(super) struct ColdChunk {
    pub bytes: Bytes,
    known: Rc<Known>,
}

struct Known {
    /// Sorted. Includes batches that lie only partly in this chunk.
    validated: RefCell<Vec<Extent>>,
    /// The bytes of the segment that needed no validation when the chunk was read.
    trusted: Range<u64>,
    /// When it was read. None once the page cache may have read the same part of the file again.
    copied: Cell<Option<Monotonic>>,
    /// Bytes that came from the disk, and that no reader has got yet.
    unserved_disk_bytes: Cell<usize>,
}

impl ColdChunk {
    pub fn new(bytes: Bytes, origin: ReadOrigin, copied: Monotonic) -> ColdChunk {
        let known = Known {
            validated: RefCell::default(),
            trusted: origin.trusted,
            copied: Cell::new(Some(copied)),
            unserved_disk_bytes: Cell::new(if origin.is_disk { bytes.len() } else { 0 }),
        };
        ColdChunk { bytes, known: Rc::new(known) }
    }

    /// Whether this chunk's part of a batch came from pages that needed no validation.
    pub fn is_trusted(&self, batch: &Range<u64>) -> bool {
        self.known.trusted.start <= batch.start && batch.end <= self.known.trusted.end
    }

    /// When it was copied from the page cache, if a check of it still says something about that.
    pub fn copied(&self) -> Option<Monotonic> {
        self.known.copied.get()
    }

    pub fn detach_from_page_cache(&self) {
        self.known.copied.set(None);
    }

    /// How many of `bytes` for a reader count as read from the disk. Each byte does once.
    pub fn take_disk_bytes(&self, bytes: usize) -> usize {
        let unserved = self.known.unserved_disk_bytes.get();
        self.known.unserved_disk_bytes.set(unserved.saturating_sub(bytes));
        unserved.min(bytes)
    }

    /// Whether this chunk's part of the batch has been through a check that passed.
    pub fn is_validated(&self, position: u64, batch_bytes: usize) -> bool {
        extent(position, batch_bytes)
            .is_some_and(|extent| self.known.validated.borrow().binary_search(&extent).is_ok())
    }

    pub fn mark_validated(&self, position: u64, batch_bytes: usize) {
        let Some(extent) = extent(position, batch_bytes) else { return };
        let mut validated = self.known.validated.borrow_mut();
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
