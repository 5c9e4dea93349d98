//! The changes of a log's state that need the [`IndexLock`]: those that move index entries between memory and files.

use thalweg_engine_format::format::segment_index::IndexBytes;
use thalweg_engine_format::format::time_index::TimestampOffset;
use thalweg_engine_format::unit::Offset;

use super::LogState;
use crate::log::index::IndexLock;
use crate::log::segment::state::UnwrittenIndex;

/// Each method does nothing if the segment at `base` has left the log.
impl LogState {
    /// Completes the entries in memory for a write, and returns a copy. None if the files have all entries.
    pub(crate) fn begin_index_write(&mut self, _: &IndexLock, base: Offset) -> Option<UnwrittenIndex> {
        self.segments.find_mut(base)?.begin_index_write()
    }

    /// Frees the entries that were `written`. Those of later appends stay.
    pub(crate) fn note_index_written(&mut self, _: &IndexLock, base: Offset, written: &UnwrittenIndex) {
        self.change_segment(base, |segment| segment.note_index_written(written));
    }

    /// Frees the index of a segment that gets no more entries. `max` is its greatest timestamp, if that is verified.
    pub(crate) fn drop_index(&mut self, _: &IndexLock, base: Offset, max: Option<TimestampOffset>) {
        self.change_segment(base, |segment| segment.drop_index(max));
    }

    /// Puts rebuilt entries before those in memory, which then has all.
    pub(crate) fn prepend_index(&mut self, _: &IndexLock, base: Offset, front: IndexBytes) {
        if let Some(segment) = self.segments.find_mut(base) {
            segment.prepend_index(&self.options, front);
        }
    }

    /// Records that a trimmed segment has its indexes and its producer snapshot.
    pub(crate) fn note_closed(&mut self, _: &IndexLock, base: Offset) {
        self.change_segment(base, |segment| segment.note_closed());
    }

    /// Frees the producer snapshots of the rolls up to `end`, which are written and listed.
    pub(crate) fn forget_rolled_snapshots(&mut self, _: &IndexLock, end: Offset) {
        self.tier.iter_mut().for_each(|tier| tier.rolled.retain(|(offset, _)| *offset > end));
    }
}
