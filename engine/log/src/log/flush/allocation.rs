//! Preallocates a segment's blocks, because an allocation runs on a kernel worker thread and a write past the
//! end of the file would take the inode lock.
//!
//! A write waits for its allocation, and with direct appends so do the producers. So steps double with the segment, and a segment
//! that follows one that filled quickly starts with a large step.

use std::path::Path;

use thalweg_engine_format::unit::Position;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::reactor::File;

use crate::bounds::{
    ALLOCATE_BYTES_MAX, ALLOCATE_BYTES_MIN, ALLOCATE_FREE_SPACE_DIVISOR, SEGMENT_FILLED_QUICKLY,
};
use crate::log::{Log, LogState};

const PAGE: u64 = PAGE_BYTES as u64;

impl Log {
    /// Allocates the segment file up to byte `end`, and usually further.
    pub(super) async fn allocate(
        &self,
        file: &File,
        path: &Path,
        base_offset: i64,
        Position(end): Position,
    ) -> Result<(), IoFailure> {
        let allocated = self.state.borrow().segments.find(base_offset).map(|segment| segment.allocated);
        let Some(allocated) = allocated.filter(|allocated| *allocated < end) else { return Ok(()) };
        let (wanted, needed) =
            (self.allocation_target(base_offset, allocated, end), end.next_multiple_of(PAGE));
        // The appends have already reserved the space that they need, so only the excess is reserved here.
        let ahead = (wanted > needed).then(|| self.disk_space().claim_spare(wanted - needed)).flatten();
        let mut target = if ahead.is_some() { wanted } else { needed };
        let from = allocated / PAGE * PAGE;
        let mut outcome = file.allocate(from, target - from, true).await.context("allocate", path);
        if needed < target && outcome.as_ref().is_err_and(IoFailure::is_no_space) {
            // The acknowledged data may fit even if the preallocation does not.
            target = needed;
            outcome = file.allocate(from, target - from, true).await.context("allocate", path);
        }
        outcome?;
        if let Some(segment) = self.state.borrow_mut().segments.find_mut(base_offset) {
            segment.allocated = target;
        }
        Ok(())
    }

    /// The next size of a file that has `allocated` bytes and needs `end`.
    fn allocation_target(&self, base_offset: i64, allocated: u64, end: u64) -> u64 {
        let spare = self.disk_space().spare_bytes();
        let state = self.state.borrow();
        let full = u64::from(state.options.segment_bytes);
        // A free-space sample taken during the allocation counts it twice, which must not cause appends to be rejected.
        let ahead = if state.options.preallocate && 2 * full.saturating_sub(allocated) <= spare {
            full
        } else {
            let expected = state.expected_bytes(base_offset);
            // If all busy logs take a step, half of the space is left. What they do not fill is lost to appends.
            let divisor = ALLOCATE_FREE_SPACE_DIVISOR.max(2 * self.tails.busy_logs());
            let step_max = (spare / divisor).clamp(ALLOCATE_BYTES_MIN, ALLOCATE_BYTES_MAX);
            let step = allocated.max(expected).clamp(ALLOCATE_BYTES_MIN, step_max);
            (allocated + step).min(expected.max(2 * end)).min(full)
        };
        ahead.max(end).next_multiple_of(PAGE)
    }
}

impl LogState {
    /// The size that a segment is likely to reach soon: that of the previous segment if it filled quickly, otherwise 0.
    fn expected_bytes(&self, base_offset: i64) -> u64 {
        let pair = self.segments.windows(2).rfind(|pair| pair[1].base_offset == base_offset);
        let Some([before, segment]) = pair else { return 0 };
        let took = before.started.zip(segment.started).map(|(from, to)| to.since(from));
        if took.is_some_and(|took| took < SEGMENT_FILLED_QUICKLY) { before.bytes } else { 0 }
    }
}
