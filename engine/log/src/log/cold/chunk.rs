//! A chunk of a segment in memory, and which of its batches have passed their CRC check.
//!
//! Invariant: a validation applies to one read only, because a disk can return different bytes the second
//! time. A chunk that is read again inherits only the page cache's trusted spans (`trusted`).

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_io::io::Monotonic;

use super::trusted::{ReadOrigin, contains};
use crate::bounds::VALIDATED_BATCH_BYTES_MIN;

/// A batch's position in its segment, and its size.
type Extent = (u32, u32);

/// A cached chunk of a segment. Clones share the memory and the validation state.
#[derive(Clone)]
pub(crate) struct ColdChunk {
    pub bytes: Bytes,
    known: Rc<Known>,
}

struct Known {
    /// The validated batches, sorted. Includes batches that lie only partly in this chunk.
    validated: RefCell<Vec<Extent>>,
    /// The bytes of the segment that needed no validation when the chunk was read.
    trusted: Range<u64>,
    /// When the chunk was read. None once the kernel may have read that part of the file from disk again.
    copied: Cell<Option<Monotonic>>,
    /// Bytes that came from the disk and have not been served to a reader yet.
    unserved_disk_bytes: Cell<usize>,
}

impl ColdChunk {
    pub(super) fn new(bytes: Bytes, origin: ReadOrigin, copied: Monotonic) -> ColdChunk {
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
        contains(&self.known.trusted, batch)
    }

    /// When the chunk was copied from the page cache. None if validating the chunk proves nothing about the
    /// cached pages.
    pub fn copied(&self) -> Option<Monotonic> {
        self.known.copied.get()
    }

    pub fn detach_from_page_cache(&self) {
        self.known.copied.set(None);
    }

    /// How many of the `bytes` served to a reader count as read from disk. Each byte counts only once.
    pub fn take_disk_bytes(&self, bytes: usize) -> usize {
        let unserved = self.known.unserved_disk_bytes.get();
        self.known.unserved_disk_bytes.set(unserved.saturating_sub(bytes));
        unserved.min(bytes)
    }

    /// Whether this chunk's part of the batch has passed validation.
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

/// The key under which a batch's validation is cached. None for a small batch, which is validated on every read.
fn extent(position: u64, batch_bytes: usize) -> Option<Extent> {
    if batch_bytes < VALIDATED_BATCH_BYTES_MIN {
        return None;
    }
    u32::try_from(position).ok().zip(u32::try_from(batch_bytes).ok())
}
