//! The leader epoch cache: which epoch wrote which offsets, as stored in `leader-epoch-checkpoint` (KIP-101,
//! KIP-279).
//!
//! Epochs increase unless their counter was reset, because ZooKeeper's data was lost or the directory moved
//! to another cluster. Then the newest entry wins, as in Kafka's `LeaderEpochFileCache`: entries that it
//! contradicts are dropped, and their records keep their epochs. So the list matches the batches of the log's
//! later part; for the earlier part it only determines what is reported to consumers.

use thalweg_protocol::batch::MAGIC;

use crate::format::{Malformed, epoch_checkpoint};
use crate::unit::Offset;

/// Offsets from `start_offset` on were written in `epoch`, until the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub epoch: i32,
    pub start_offset: i64,
}

/// The result of an OffsetForLeaderEpoch lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest known epoch at or below the requested one. If the cache has none, the requested epoch
    /// itself. -1 if the requested epoch is above the current one.
    pub epoch: i32,
    /// Offset after the last record of that epoch; -1 with epoch -1.
    pub end_offset: i64,
}

/// The leader epoch cache. Both the epochs and their start offsets increase from entry to entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochHistory {
    starts: Vec<EpochStart>,
    exact_from: i64,
    /// In a checkpoint entry or a seed, whose own log start offset is the local start: the lower offset to which the cache
    /// reaches back, because the records from there on are in remote storage.
    remote_start: Option<i64>,
}

impl EpochHistory {
    /// Builds the cache from stored entries, applied in order.
    pub fn from_starts(starts: impl IntoIterator<Item = EpochStart>) -> EpochHistory {
        let mut history = EpochHistory::default();
        starts.into_iter().for_each(|start| history.assign(start.epoch, start.start_offset));
        history
    }

    /// The offset from which the batches' epochs are known to match the cache.
    pub fn exact_from(&self) -> i64 {
        self.exact_from
    }

    /// Declares that batches below `offset` may have other epochs than the cache has.
    pub fn with_exact_from(self, offset: i64) -> EpochHistory {
        EpochHistory { exact_from: self.exact_from.max(offset), ..self }
    }

    pub fn remote_start(&self) -> Option<i64> {
        self.remote_start
    }

    pub fn with_remote_start(self, remote_start: Option<i64>) -> EpochHistory {
        EpochHistory { remote_start, ..self }
    }

    pub fn take_remote_start(&mut self) -> Option<i64> {
        self.remote_start.take()
    }

    /// Decodes the content of `leader-epoch-checkpoint`.
    pub fn decode(bytes: &[u8]) -> Result<EpochHistory, Malformed> {
        let start =
            |s: epoch_checkpoint::EpochStart| EpochStart { epoch: s.epoch, start_offset: s.start_offset };
        Ok(EpochHistory::from_starts(epoch_checkpoint::decode(bytes)?.into_iter().map(start)))
    }

    /// The content of `leader-epoch-checkpoint`.
    pub fn encode(&self) -> Vec<u8> {
        let stored =
            |s: &EpochStart| epoch_checkpoint::EpochStart { epoch: s.epoch, start_offset: s.start_offset };
        epoch_checkpoint::encode(&self.starts.iter().map(stored).collect::<Vec<_>>())
    }

    pub fn starts(&self) -> &[EpochStart] {
        &self.starts
    }

    pub fn latest(&self) -> Option<i32> {
        self.starts.last().map(|start| start.epoch)
    }

    /// Records that the newest batch, at `offset`, has this leader epoch. An epoch of -1 is ignored.
    pub fn assign(&mut self, epoch: i32, offset: i64) {
        let is_known = |last: &EpochStart| last.epoch == epoch && last.start_offset <= offset;
        if epoch < 0 || self.starts.last().is_some_and(is_known) {
            return;
        }
        while let Some(last) = self.starts.pop_if(|last| last.epoch >= epoch || last.start_offset >= offset) {
            // If the dropped epoch wrote batches, they stay in the log, so the cache is not exact below this offset.
            if last.start_offset < offset {
                self.exact_from = offset;
            }
        }
        self.starts.push(EpochStart { epoch, start_offset: offset });
    }

    /// As [`assign`](Self::assign), for a batch of this record `format`. A message of the formats 0 and 1 clears the history, as in
    /// Kafka: any leader may have written it, so the epoch before it no longer shows where two logs agree.
    #[inline]
    pub fn note_batch(&mut self, format: i8, epoch: i32, offset: Offset) {
        if format < MAGIC { self.starts.clear() } else { self.assign(epoch, offset.get()) }
    }

    /// The leader epoch in which `offset` was written; -1 if unknown.
    pub fn at(&self, offset: i64) -> i32 {
        let after = self.starts.partition_point(|start| start.start_offset <= offset);
        after.checked_sub(1).map_or(-1, |index| self.starts[index].epoch)
    }

    /// The epoch that the batch at `offset` must have. None where the cache is not exact.
    pub fn exactly_at(&self, offset: i64) -> Option<i32> {
        Some(self.at(offset)).filter(|epoch| *epoch >= 0 && offset >= self.exact_from)
    }

    /// The end offset of `epoch` in a log that ends at `log_end` and whose current epoch is `current`. It
    /// matches Kafka's `LeaderEpochFileCache.endOffsetFor`, where a new leader adds its epoch at the log end
    /// offset.
    pub fn end_of(&self, epoch: i32, current: i32, log_end: i64) -> EpochEnd {
        if !(0..=current).contains(&epoch) {
            return EpochEnd { epoch: -1, end_offset: -1 };
        }
        if epoch == current {
            return EpochEnd { epoch, end_offset: log_end };
        }
        let after = self.starts.partition_point(|start| start.epoch <= epoch);
        let known = after.checked_sub(1).map_or(epoch, |index| self.starts[index].epoch);
        let end_offset = self.starts.get(after).map_or(log_end, |next| next.start_offset);
        EpochEnd { epoch: known, end_offset }
    }

    /// Removes the epochs that start at or above `end`, after the log was truncated there.
    pub fn truncate_from_end(&mut self, end: i64) {
        self.starts.retain(|start| start.start_offset < end);
    }

    /// Removes the epochs that end at or before the new log start offset, and keeps the one that covers it.
    pub fn truncate_from_start(&mut self, log_start: i64) {
        let covering = self.starts.partition_point(|start| start.start_offset <= log_start).saturating_sub(1);
        self.starts.drain(..covering);
        if let Some(first) = self.starts.first_mut() {
            first.start_offset = first.start_offset.max(log_start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history() -> EpochHistory {
        let mut history = EpochHistory::default();
        for (epoch, offset) in [(0, 0), (2, 10), (2, 12), (5, 20)] {
            history.assign(epoch, offset);
        }
        history
    }

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let history = history();
        assert_eq!(history.end_of(0, 5, 30), EpochEnd { epoch: 0, end_offset: 10 });
        assert_eq!(history.end_of(3, 5, 30), EpochEnd { epoch: 2, end_offset: 20 });
        assert_eq!(history.end_of(5, 5, 30), EpochEnd { epoch: 5, end_offset: 30 });
        assert_eq!(history.end_of(6, 5, 30), EpochEnd { epoch: -1, end_offset: -1 });
        assert_eq!(history.end_of(-1, 5, 30), EpochEnd { epoch: -1, end_offset: -1 });
    }

    /// A consumer whose last epoch has no records left must not conclude that the log was truncated.
    #[test]
    fn an_epoch_without_records_ends_where_the_next_begins() {
        assert_eq!(EpochHistory::default().end_of(0, 5, 7), EpochEnd { epoch: 0, end_offset: 7 });
        let mut history = history();
        history.truncate_from_start(20);
        assert_eq!(history.end_of(0, 5, 30), EpochEnd { epoch: 0, end_offset: 20 });
        assert_eq!(history.end_of(2, 5, 30), EpochEnd { epoch: 2, end_offset: 20 });
    }

    #[test]
    fn an_offset_maps_to_the_epoch_that_wrote_it() {
        let history = history();
        assert_eq!([0, 9, 10, 19, 20, 99].map(|offset| history.at(offset)), [0, 0, 2, 2, 5, 5]);
    }

    #[test]
    fn an_epoch_that_wrote_nothing_leaves_no_entry() {
        let mut history = history();
        history.assign(6, 25);
        history.assign(7, 25);
        assert_eq!(history.starts().last(), Some(&EpochStart { epoch: 7, start_offset: 25 }));
        assert_eq!(history.at(24), 5);
    }

    /// The cache equals Kafka's after epochs 0, 3, 57 and 5. The batches of epoch 57 keep their epoch.
    #[test]
    fn a_lower_epoch_removes_the_conflicting_entries() {
        let mut history = EpochHistory::default();
        for (epoch, offset) in [(0, 0), (3, 100), (57, 200), (5, 300)] {
            history.assign(epoch, offset);
        }
        let starts = [(0, 0), (3, 100), (5, 300)];
        assert_eq!(history.starts(), starts.map(|(epoch, start_offset)| EpochStart { epoch, start_offset }));
        assert_eq!([250, 300].map(|offset| history.exactly_at(offset)), [None, Some(5)]);
        assert_eq!(history.end_of(3, 5, 400), EpochEnd { epoch: 3, end_offset: 300 });
        history.assign(0, 350);
        assert_eq!(history.starts(), [EpochStart { epoch: 0, start_offset: 350 }]);
    }

    #[test]
    fn trimming_keeps_the_epoch_that_covers_the_start() {
        let mut history = history();
        history.truncate_from_start(15);
        assert_eq!(history.starts()[0], EpochStart { epoch: 2, start_offset: 15 });
    }
}
