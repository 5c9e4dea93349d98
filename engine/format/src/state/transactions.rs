//! The transactions of one partition: which are open, and which were aborted.
//!
//! A transaction begins in a partition with its producer's first transactional batch, and ends with a marker,
//! which is a control batch. `read_committed` consumers see nothing from the first open transaction on (the
//! last stable offset), and skip the records of aborted ones. A transaction counts as open until its marker
//! is below the high watermark.
//!
//! A completed transaction is remembered until its marker is in a synced segment. A checkpoint must list the
//! transactions that are open at the synced position, because a power loss may lose a marker after it.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;

use crate::format::transaction_index::AbortedTransaction;

/// A transaction without a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenTransaction {
    /// The offset of the transaction's first batch in this partition.
    pub first_offset: i64,
    pub producer_id: i64,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    transaction: OpenTransaction,
    marker_offset: i64,
}

/// An entry of a transaction index.
#[derive(Clone, Copy, Debug)]
struct Aborted {
    transaction: AbortedTransaction,
    /// Whether the entry is written to its segment's `.txnindex`.
    is_stored: bool,
}

/// The open and aborted transactions of one partition.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The first offset of each producer's open transaction.
    open: HashMap<i64, i64>,
    /// The first offsets of the transactions that are open, or whose marker is not below the high watermark yet.
    unstable: BTreeSet<i64>,
    /// Recently completed transactions, in the order of their markers.
    ended: VecDeque<Ended>,
    /// How many entries of `ended` have their marker below the high watermark.
    settled: usize,
    /// The aborted transactions, in the order of their markers.
    aborted: Vec<Aborted>,
}

impl Transactions {
    /// Builds the recovered state. `stored` are the aborted transactions from index files, and `noted` those
    /// from a checkpoint.
    pub fn recovered(
        open: impl IntoIterator<Item = OpenTransaction>,
        stored: impl IntoIterator<Item = AbortedTransaction>,
        noted: impl IntoIterator<Item = AbortedTransaction>,
    ) -> Transactions {
        let mut transactions = Transactions::default();
        open.into_iter().for_each(|open| transactions.begin(open.producer_id, open.first_offset));
        let stored = stored.into_iter().map(|transaction| Aborted { transaction, is_stored: true });
        let noted = noted.into_iter().map(|transaction| Aborted { transaction, is_stored: false });
        transactions.aborted = stored.chain(noted).collect();
        // The sort is stable, so of two duplicates the stored one is kept.
        transactions.aborted.sort_by_key(|aborted| aborted.transaction.last_offset);
        transactions.aborted.dedup_by_key(|aborted| aborted.transaction.last_offset);
        transactions
    }

    /// Records a transactional batch at `first_offset`. It opens a transaction unless the producer has one.
    pub fn begin(&mut self, producer_id: i64, first_offset: i64) {
        if let Entry::Vacant(free) = self.open.entry(producer_id) {
            free.insert(first_offset);
            self.unstable.insert(first_offset);
        }
    }

    /// Ends a producer's transaction with the marker at `marker_offset`. It has no effect if none is open.
    pub fn end(&mut self, producer_id: i64, marker_offset: i64, commits: bool) {
        let Some(first_offset) = self.open.remove(&producer_id) else { return };
        let transaction = OpenTransaction { first_offset, producer_id };
        self.ended.push_back(Ended { transaction, marker_offset });
        if !commits {
            let last_stable_offset = self.open.values().copied().min().unwrap_or(marker_offset + 1);
            let transaction = AbortedTransaction {
                producer_id,
                first_offset,
                last_offset: marker_offset,
                last_stable_offset,
            };
            self.aborted.push(Aborted { transaction, is_stored: false });
        }
    }

    /// Makes the transactions stable whose markers are below `high_watermark`.
    pub fn advance_high_watermark(&mut self, high_watermark: i64) {
        while let Some(ended) = self.ended.get(self.settled).filter(|e| e.marker_offset < high_watermark) {
            self.unstable.remove(&ended.transaction.first_offset);
            self.settled += 1;
        }
    }

    /// Discards the completed transactions whose markers are below the synced `offset`.
    pub fn forget_synced(&mut self, offset: i64) {
        while self.settled > 0 && self.ended.front().is_some_and(|ended| ended.marker_offset < offset) {
            self.ended.pop_front();
            self.settled -= 1;
        }
    }

    /// The first offset of the earliest unstable transaction, if any.
    pub fn first_unstable(&self) -> Option<i64> {
        self.unstable.first().copied()
    }

    /// The first offset of the producer's open transaction.
    pub fn of_producer(&self, producer_id: i64) -> Option<i64> {
        self.open.get(&producer_id).copied()
    }

    /// Whether there are no open, recently completed or aborted transactions.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ended.is_empty() && self.aborted.is_empty()
    }

    /// The transactions that were open when the log ended at `end`, ordered by first offset.
    pub fn open_at(&self, end: i64) -> Vec<OpenTransaction> {
        let open = self.open.iter().map(|(producer_id, first_offset)| OpenTransaction {
            first_offset: *first_offset,
            producer_id: *producer_id,
        });
        let reopened = self.ended.iter().filter(|ended| ended.marker_offset >= end);
        let mut found: Vec<_> =
            open.chain(reopened.map(|e| e.transaction)).filter(|open| open.first_offset < end).collect();
        found.sort_unstable();
        found
    }

    /// Rolls the state back to when the log ended at `end`, for a truncation or a replay.
    pub fn truncate_to(&mut self, end: i64) {
        let open = self.open_at(end);
        self.aborted.retain(|aborted| aborted.transaction.last_offset < end);
        let aborted = std::mem::take(&mut self.aborted);
        *self = Transactions { aborted, ..Transactions::recovered(open, [], []) };
    }

    /// Discards the aborted transactions that ended below `log_start`.
    pub fn trim(&mut self, log_start: i64) {
        self.aborted.retain(|aborted| aborted.transaction.last_offset >= log_start);
    }

    /// The aborted transactions that have records in a range of offsets.
    pub fn aborted_in(&self, offsets: Range<i64>) -> Vec<AbortedTransaction> {
        let from = self.aborted.partition_point(|aborted| aborted.transaction.last_offset < offsets.start);
        let mut found = Vec::new();
        for Aborted { transaction, .. } in &self.aborted[from..] {
            if transaction.first_offset < offsets.end {
                found.push(*transaction);
            }
            if transaction.last_stable_offset >= offsets.end {
                // Every transaction that ended later began after the range.
                break;
            }
        }
        found
    }

    /// The aborted transactions whose markers lie in a range of offsets, for a segment's transaction index.
    pub fn markers_in(&self, offsets: Range<i64>) -> Vec<AbortedTransaction> {
        let all = self.aborted.iter().map(|aborted| aborted.transaction);
        all.filter(|aborted| offsets.contains(&aborted.last_offset)).collect()
    }

    /// Records that the aborted transactions with markers in `offsets` are written to a transaction index.
    pub fn mark_indexed(&mut self, offsets: &Range<i64>) {
        for aborted in &mut self.aborted {
            aborted.is_stored |= offsets.contains(&aborted.transaction.last_offset);
        }
    }

    /// The aborted transactions below `end` that are in no transaction index, so that a checkpoint must store them.
    pub fn unindexed(&self, end: i64) -> Vec<AbortedTransaction> {
        let unstored = self.aborted.iter().filter(|aborted| !aborted.is_stored);
        unstored.map(|aborted| aborted.transaction).filter(|aborted| aborted.last_offset < end).collect()
    }

    /// A checksum of the aborted transactions whose markers lie in `offsets`; 0 if there are none.
    /// Checkpoints store it.
    pub fn aborted_checksum(&self, offsets: Range<i64>) -> u64 {
        // FNV-1a's prime, over whole fields. Each step is reversible, so any change of one field changes the result.
        let mix = |sum: u64, field: i64| {
            (sum ^ field.cast_unsigned()).wrapping_mul(0x100_0000_01b3).rotate_left(29)
        };
        let all = self.aborted.iter().map(|aborted| aborted.transaction);
        all.filter(|one| offsets.contains(&one.last_offset)).fold(0, |sum, one| {
            [one.producer_id, one.first_offset, one.last_offset, one.last_stable_offset]
                .into_iter()
                .fold(sum, mix)
        })
    }

    /// Replaces the aborted transactions, and marks them as not written to an index. Of two with the same
    /// marker, the first is kept.
    pub fn replace_aborted(&mut self, aborted: impl IntoIterator<Item = AbortedTransaction>) {
        self.aborted = Transactions::recovered([], [], aborted).aborted;
    }

    /// Discards aborted transactions whose records and markers compaction has removed. `markers` are their
    /// sorted marker offsets.
    pub fn forget_aborted(&mut self, markers: &[i64]) {
        self.aborted.retain(|aborted| markers.binary_search(&aborted.transaction.last_offset).is_err());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(producer_id: i64, first_offset: i64) -> OpenTransaction {
        OpenTransaction { first_offset, producer_id }
    }

    #[test]
    fn a_transaction_is_unstable_until_its_marker_is_below_the_high_watermark() {
        let mut log = Transactions::default();
        log.begin(1, 10);
        log.begin(2, 20);
        log.begin(1, 30);
        assert_eq!(log.first_unstable(), Some(10));
        log.end(1, 40, true);
        log.advance_high_watermark(40);
        assert_eq!(log.first_unstable(), Some(10), "its marker is not committed");
        log.advance_high_watermark(41);
        assert_eq!(log.first_unstable(), Some(20));
        log.end(3, 50, false);
        assert_eq!(log.aborted_in(0..100), [], "a marker without records");
    }

    /// The figures are those that Kafka 3.2.0 wrote for two producers whose transactions overlap.
    #[test]
    fn aborted_transactions_are_looked_up_by_offset_range() {
        let mut log = Transactions::default();
        log.begin(1, 0);
        log.begin(2, 5);
        log.end(1, 10, false);
        log.begin(1, 11);
        log.end(2, 20, false);
        log.end(1, 30, true);
        let aborted = |producer_id, first_offset, last_offset, last_stable_offset| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset,
        };
        let (first, second) = (aborted(1, 0, 10, 5), aborted(2, 5, 20, 11));
        assert_eq!(log.aborted_in(0..100), [first, second]);
        assert_eq!(log.aborted_in(0..5), [first]);
        assert_eq!(log.aborted_in(11..100), [second]);
        assert_eq!(log.aborted_in(21..100), []);
        log.trim(11);
        assert_eq!(log.aborted_in(0..100), [second]);
    }

    #[test]
    fn a_completed_transaction_is_remembered_until_its_marker_is_synced() {
        let mut log = Transactions::default();
        log.begin(1, 10);
        log.begin(2, 15);
        log.end(1, 20, false);
        log.advance_high_watermark(100);
        assert_eq!(log.open_at(12), [open(1, 10)]);
        assert_eq!(log.open_at(20), [open(1, 10), open(2, 15)]);
        assert_eq!(log.open_at(21), [open(2, 15)]);
        assert_eq!((log.unindexed(20), log.unindexed(21).len()), (vec![], 1));
        let mut cut = log.clone();
        cut.truncate_to(20);
        assert_eq!((cut.open_at(20), cut.aborted_in(0..100)), (log.open_at(20), vec![]));
        cut.end(1, 20, false);
        assert_eq!(cut.aborted_in(0..100), log.aborted_in(0..100), "told again it is the same");
        log.forget_synced(21);
        assert_eq!(log.open_at(12), []);
        log.mark_indexed(&(0..21));
        assert_eq!(log.unindexed(21), []);
    }
}
