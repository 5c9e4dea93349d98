//! Decides what a partition's leader uploads and deletes. It is pure.
//!
//! Invariants: uploads leave no gap; the log start offset never goes down; a finished segment is deleted only if it has no offset of
//! the leader's history at or above the log start offset.

#[cfg(test)]
mod model;
mod retention;
#[cfg(test)]
mod tests;
mod uploads;

pub(crate) use retention::{Limits, retention};
use thalweg_engine_core::log::{EpochHistory, LocalSegment};
pub(crate) use uploads::uploads;

use crate::list::{Lineage, PartitionSegments};

/// Both tiers of a partition at one moment.
#[derive(Clone, Copy)]
pub(crate) struct LogView<'a> {
    /// The wall clock.
    pub now_ms: i64,
    pub log_start: i64,
    pub local_start: i64,
    pub high_watermark: i64,
    pub history: &'a EpochHistory,
    /// The segments on the disk, in order. The last is the active one.
    pub local: &'a [LocalSegment],
    pub remote: &'a PartitionSegments,
}

impl<'a> LogView<'a> {
    fn lineage(&self) -> Lineage<'a> {
        Lineage::with_local(self.history, self.local_start)
    }

    /// Whether finished segments of this history have all offsets from `start` to before `end`.
    fn is_uploaded(&self, start: i64, end: i64) -> bool {
        self.remote.covered_end(start, end, self.lineage()) >= end
    }

    /// The age of a timestamp; None if it is in the future.
    fn age_ms(&self, timestamp_ms: i64) -> Option<u64> {
        u64::try_from(self.now_ms.saturating_sub(timestamp_ms)).ok()
    }
}
