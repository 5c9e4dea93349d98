//! Decides which part of a remote segment belongs to a log's history of leader epochs.
//!
//! Two logs that have one offset in the same epoch are equal up to that offset (KIP-101). So a segment belongs to the history up to
//! the last offset at which their epochs agree. Comparing offsets, not entries, makes epochs without records irrelevant on both sides.

use thalweg_engine_core::log::EpochHistory;

use crate::segment::RemoteSegment;

/// The epoch of records that have none, or whose epoch the cache has lost.
pub(super) const NO_EPOCH: i32 = -1;

/// The offsets from `start` to before `end`, all of one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EpochRun {
    pub epoch: i32,
    pub start: i64,
    pub end: i64,
}

/// A log's history, as remote segments are matched against it.
#[derive(Clone, Copy)]
pub(crate) struct Lineage<'a> {
    history: &'a EpochHistory,
    /// Below this offset, an unknown epoch on either side matches, because a lost epoch cache must not make the only copy of records
    /// unreadable. From here on it matches only another unknown one: a guess must not let records be deleted from the disk.
    assumed_below: i64,
}

impl<'a> Lineage<'a> {
    /// For offsets that are not on the disk.
    pub(crate) fn remote(history: &'a EpochHistory) -> Lineage<'a> {
        Lineage { history, assumed_below: i64::MAX }
    }

    /// For a log whose records from `local_start` on are on the disk.
    pub(crate) fn with_local(history: &'a EpochHistory, local_start: i64) -> Lineage<'a> {
        Lineage { history, assumed_below: local_start }
    }

    /// The exclusive end of the part of `segment` that belongs to this history; its start offset if no part does.
    pub(crate) fn valid_end(self, segment: &RemoteSegment) -> i64 {
        runs(segment).rev().find_map(|run| self.matched_end(run)).unwrap_or(segment.start_offset)
    }

    /// Whether all of `segment` belongs to this history.
    pub(crate) fn contains(self, segment: &RemoteSegment) -> bool {
        self.valid_end(segment) > segment.end_offset
    }

    pub(super) fn epoch_at(self, offset: i64) -> i32 {
        self.history.at(offset)
    }

    /// The offsets that the history has in `epoch`.
    pub(super) fn run_of(self, epoch: i32) -> Option<EpochRun> {
        let starts = self.history.starts();
        let after = starts.partition_point(|start| start.epoch <= epoch);
        let start = match epoch {
            NO_EPOCH => i64::MIN,
            _ => starts.get(after.checked_sub(1)?).filter(|start| start.epoch == epoch)?.start_offset,
        };
        Some(EpochRun { epoch, start, end: starts.get(after).map_or(i64::MAX, |next| next.start_offset) })
    }

    /// The offset after the last one of `run` that matches.
    fn matched_end(self, run: EpochRun) -> Option<i64> {
        let exact = self.run_of(run.epoch).filter(|own| own.start < run.end).map(|own| own.end);
        let assumed = match self.history.starts().first() {
            // Epochs ascend, so a later one than the first known cannot come before it.
            Some(first) if run.epoch > first.epoch => i64::MIN,
            Some(first) if run.epoch != NO_EPOCH => first.start_offset.min(self.assumed_below),
            _ => self.assumed_below,
        };
        Some(exact.unwrap_or(i64::MIN).max(assumed).min(run.end)).filter(|end| *end > run.start)
    }
}

/// The leader epoch that `segment` gives `offset`.
pub(crate) fn epoch_in(segment: &RemoteSegment, offset: i64) -> i32 {
    segment.epochs.iter().rfind(|start| start.start_offset <= offset).map_or(NO_EPOCH, |start| start.epoch)
}

/// The epochs of `segment` that have offsets in it, in order.
pub(super) fn runs(segment: &RemoteSegment) -> impl DoubleEndedIterator<Item = EpochRun> {
    let (epochs, start, end) = (&segment.epochs, segment.start_offset, segment.end_offset.saturating_add(1));
    // The first run is what lies before the first entry.
    let run = move |next: usize| {
        let entry = next.checked_sub(1).map(|index| epochs[index]);
        EpochRun {
            epoch: entry.map_or(NO_EPOCH, |entry| entry.epoch),
            start: entry.map_or(start, |entry| entry.start_offset.max(start)),
            end: epochs.get(next).map_or(end, |entry| entry.start_offset.min(end)),
        }
    };
    (0..epochs.len() + 1).map(run).filter(|run| run.start < run.end)
}
