//! The log's interface to the log cleaner.

use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, ReadError};

use crate::log::read::slice::header_at;
use crate::log::{Log, LogState, Phase, TransactionIndexes};

/// A closed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: Offset,
    pub bytes: u64,
    /// Base offset of the segment after it.
    pub next_offset: Offset,
}

impl Log {
    /// The segments that may be compacted, in order, and the first dirty offset. Only segments before the
    /// durable checkpoint qualify, because recovery expects the checkpoint's segment at its recorded length.
    /// The list is empty while the log is copied to another log directory.
    pub fn cleanable_segments(&self) -> (Vec<SegmentInfo>, Offset) {
        let state = self.state.borrow();
        if self.files.is_swapping() || self.relocation().is_some() {
            return (Vec::new(), state.history().first_dirty_offset);
        }
        let pairs = state.segments().iter().zip(state.segments().iter().skip(1));
        // Records above the high watermark may still be truncated.
        let closed = pairs.take_while(|(segment, next)| {
            segment.phase() == Phase::Closed
                && segment.base() < state.offsets().checkpointed().base()
                && next.base() <= state.high_watermark()
        });
        let info = closed.map(|(segment, next)| SegmentInfo {
            base_offset: segment.base(),
            bytes: segment.bytes(),
            next_offset: next.base(),
        });
        (info.collect(), state.history().first_dirty_offset)
    }

    /// Records that the log is durably compacted below `end`.
    pub fn note_cleaned(&self, end: Offset) {
        self.state.borrow_mut().note_cleaned(end);
        self.volume().checkpoints.stale.set(true);
    }

    /// The timestamp of a segment's first batch.
    pub async fn first_timestamp(self: &Rc<Self>, base_offset: Offset) -> Result<Option<i64>, ReadError> {
        let known = self.state().segments().find(base_offset).and_then(|s| s.first_timestamp_ms());
        if known.is_some() {
            return Ok(known);
        }
        let first = async || match self.cold_segment(base_offset) {
            Some(segment) => header_at(self, &segment, 0).await,
            None => Ok(None),
        };
        let first = self.consistent(first).await?.map(|found| found.max_timestamp);
        self.state.borrow_mut().note_first_timestamp(base_offset, first);
        Ok(first)
    }

    /// Before a group of segments is replaced, writes the aborted transactions of the whole group to the
    /// first segment's transaction index. `gone` lists those of which compaction leaves neither records nor
    /// marker.
    ///
    /// # Errors
    /// If the transaction index cannot be written.
    pub async fn merge_transaction_indexes(
        &self,
        group: Range<Offset>,
        gone: &[Offset],
    ) -> Result<(), IoFailure> {
        if self.state().producers().transactions.markers_in(Offset::bare(group.clone())).is_empty() {
            return Ok(());
        }
        let gone: Vec<i64> = gone.iter().map(|marker| marker.get()).collect();
        self.state.borrow_mut().forget_aborted(&gone);
        TransactionIndexes::of(self).write(group).await
    }
}

impl LogState {
    /// The last offset of each known producer. Compaction keeps that batch, even if it removes all its
    /// records. For a producer that has written nothing since its epoch was bumped, this is the marker that
    /// bumped it.
    pub fn last_offsets_of_producers(&self) -> HashMap<i64, Offset> {
        let last = self.producers().table.entries().into_iter().filter_map(|entry| {
            let last = entry.batches.back().map(|batch| batch.last_offset);
            Some((entry.producer_id, Offset::new(last.or(entry.marker.map(|marker| marker.offset))?)))
        });
        last.collect()
    }

    /// The aborted transactions that have records in the log.
    pub fn aborted(&self) -> Vec<AbortedTransaction> {
        self.producers().transactions.markers_in(i64::MIN..i64::MAX)
    }
}
