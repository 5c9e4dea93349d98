//! A partition's state of idempotent producers: their next sequence numbers and their latest batches.
//!
//! The rules are those of KIP-98 and Kafka's `ProducerStateManager`: an unknown producer may begin at any
//! sequence (KIP-360), a new epoch of a known one begins at 0, and after that sequences must be consecutive.
//! An exact retry of one of the last five batches is a duplicate and gets the original's offsets. State that
//! was unused for `producer.id.expiration.ms` is dropped, and no other (see `producer_budget`).
//!
//! An unknown producer whose batch has entered verification may not begin above that batch, and with transaction version 2
//! it begins at 0 (KIP-890). Otherwise a later batch could overtake one that is being retried.

use std::collections::VecDeque;

// Clients choose their producer ids, so each map has a random seed.
use foldhash::HashMap;
use thalweg_engine_io::error::Rejection;
use thalweg_engine_io::io::prefetch::prefetch;

use crate::bounds::{PRODUCER_BATCHES_MAX, PRODUCERS_PER_PARTITION_MAX};
use crate::unit::Offset;

/// The metadata of a batch that a producer has appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducedBatch {
    pub base_sequence: i32,
    pub last_sequence: i32,
    pub base_offset: i64,
    pub last_offset: i64,
    /// Max timestamp of the batch, ms.
    pub timestamp_ms: i64,
}

/// The last marker of a producer's transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerMarker {
    pub offset: i64,
    /// The epoch of the coordinator that wrote the marker. Markers from older epochs are rejected.
    pub coordinator_epoch: i32,
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    pub producer_id: i64,
    pub epoch: i16,
    /// The producer's latest batches, oldest first; at most `PRODUCER_BATCHES_MAX`.
    pub batches: VecDeque<ProducedBatch>,
    /// Broker time of the last append, ms; expiry counts from it.
    pub used_ms: i64,
    pub marker: Option<ProducerMarker>,
}

impl ProducerEntry {
    /// The timestamp of the last batch, or the append time of the marker after it.
    pub fn last_timestamp_ms(&self) -> i64 {
        let marker = self.marker.map_or(-1, |marker| marker.offset);
        let last = self.batches.back().filter(|last| last.last_offset > marker);
        last.map_or(self.used_ms, |last| last.timestamp_ms)
    }
}

/// The producer fields of a batch to be appended.
#[derive(Clone, Copy, Debug)]
pub struct ProducerSequence {
    pub producer_id: i64,
    pub epoch: i16,
    pub base_sequence: i32,
    pub last_sequence: i32,
}

impl ProducerSequence {
    /// The metadata to remember once the batch has these offsets.
    pub fn batch(&self, base_offset: i64, last_offset: i64, timestamp_ms: i64) -> ProducedBatch {
        let (base_sequence, last_sequence) = (self.base_sequence, self.last_sequence);
        ProducedBatch { base_sequence, last_sequence, base_offset, last_offset, timestamp_ms }
    }
}

/// The result of the sequence check for a valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    New,
    Duplicate(ProducedBatch),
}

/// The sequence at which an unknown producer may begin, according to its batches that have entered verification.
#[derive(Clone, Copy, Debug)]
struct FirstSequence {
    epoch: i16,
    /// The lowest base sequence in that epoch.
    lowest: i32,
    /// Whether the producer began with transaction version 2.
    bumps_epoch: bool,
    /// Broker time of the last verification, ms.
    used_ms: i64,
}

/// The producers of a partition.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    entries: HashMap<i64, ProducerEntry>,
    /// The first sequences of producers without an entry. They are not persisted.
    first_sequences: HashMap<i64, FirstSequence>,
}

impl Producers {
    pub fn from_entries(entries: impl IntoIterator<Item = ProducerEntry>) -> Producers {
        let entries = entries.into_iter().map(|entry| (entry.producer_id, entry)).collect();
        Producers { entries, ..Producers::default() }
    }

    /// All entries, in order of producer id.
    pub fn entries(&self) -> Vec<&ProducerEntry> {
        let mut entries: Vec<_> = self.entries.values().collect();
        entries.sort_by_key(|entry| entry.producer_id);
        entries
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The number of known producers.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The producer's current epoch, if it is known.
    pub fn epoch(&self, producer_id: i64) -> Option<i16> {
        self.entries.get(&producer_id).map(|entry| entry.epoch)
    }

    pub fn prefetch(&self, producer_id: i64) {
        if let Some(entry) = self.entries.get(&producer_id) {
            let (older, newer) = entry.batches.as_slices();
            prefetch(entry);
            prefetch(older);
            prefetch(newer);
        }
    }

    /// The offset of the producer's last marker, -1 if none is known.
    pub fn last_marker(&self, producer_id: i64) -> i64 {
        let marker = self.entries.get(&producer_id).and_then(|entry| entry.marker);
        marker.map_or(-1, |marker| marker.offset)
    }

    /// Validates the epochs of a batch that a coordinator writes for a producer. Such batches have no sequence numbers.
    ///
    /// # Errors
    /// If the producer epoch or the coordinator epoch is older than the current one.
    pub fn check_epochs(
        &self,
        producer_id: i64,
        epoch: i16,
        coordinator_epoch: Option<i32>,
    ) -> Result<(), Rejection> {
        let Some(entry) = self.entries.get(&producer_id) else { return Ok(()) };
        if epoch < entry.epoch {
            return Err(Rejection::InvalidProducerEpoch { producer_id, current: entry.epoch, got: epoch });
        }
        match (coordinator_epoch, entry.marker) {
            (Some(got), Some(ProducerMarker { coordinator_epoch: current, .. })) if got < current => {
                Err(Rejection::CoordinatorFenced { producer_id, current, got })
            }
            _ => Ok(()),
        }
    }

    /// Validates a batch's epoch and sequence numbers without changing the state.
    ///
    /// # Errors
    /// If the epoch is older than the current one, or the sequence is out of order.
    pub fn check(&self, claim: &ProducerSequence) -> Result<Verdict, Rejection> {
        let ProducerSequence { producer_id, epoch, base_sequence, .. } = *claim;
        let Some(entry) = self.entries.get(&producer_id) else { return self.check_first(claim) };
        if epoch < entry.epoch {
            return Err(Rejection::InvalidProducerEpoch { producer_id, current: entry.epoch, got: epoch });
        }
        if epoch > entry.epoch {
            return match base_sequence {
                0 => Ok(Verdict::New),
                got => Err(Rejection::OutOfOrderSequence { producer_id, expected: 0, got }),
            };
        }
        let same = |batch: &&ProducedBatch| {
            batch.base_sequence == base_sequence && batch.last_sequence == claim.last_sequence
        };
        if let Some(batch) = entry.batches.iter().find(same) {
            return Ok(Verdict::Duplicate(*batch));
        }
        let expected = entry.batches.back().map_or(0, |last| sequence_after(last.last_sequence, 1));
        if base_sequence == expected {
            Ok(Verdict::New)
        } else {
            Err(Rejection::OutOfOrderSequence { producer_id, expected, got: base_sequence })
        }
    }

    fn check_first(&self, claim: &ProducerSequence) -> Result<Verdict, Rejection> {
        let ProducerSequence { producer_id, base_sequence: got, .. } = *claim;
        let Some(first) = self.first_sequences.get(&producer_id) else { return Ok(Verdict::New) };
        let expected = if first.bumps_epoch { 0 } else { first.lowest };
        if got > expected {
            return Err(Rejection::OutOfOrderSequence { producer_id, expected, got });
        }
        Ok(Verdict::New)
    }

    /// Records that a batch has entered verification. A known producer needs no record: its entry has the next sequence.
    pub fn note_verification(&mut self, claim: &ProducerSequence, bumps_epoch: bool, now_ms: i64) {
        let ProducerSequence { producer_id, epoch, base_sequence, .. } = *claim;
        if self.entries.contains_key(&producer_id) {
            return;
        }
        let known = &mut self.first_sequences;
        if known.len() >= PRODUCERS_PER_PARTITION_MAX && !known.contains_key(&producer_id) {
            // Evict the oldest eighth at once, because finding them takes a pass over all.
            let mut ages = Vec::from_iter(known.iter().map(|(id, first)| (first.used_ms, *id)));
            let kept_from = *ages.select_nth_unstable(PRODUCERS_PER_PARTITION_MAX / 8).1;
            known.retain(|id, first| (first.used_ms, *id) >= kept_from);
        }
        let new = FirstSequence { epoch, lowest: base_sequence, bumps_epoch, used_ms: now_ms };
        let first = known.entry(producer_id).or_insert(new);
        if epoch > first.epoch || epoch == first.epoch && base_sequence <= first.lowest {
            *first = FirstSequence { bumps_epoch: first.bumps_epoch, ..new };
        }
    }

    /// Records an appended batch.
    pub fn record(&mut self, claim: &ProducerSequence, batch: ProducedBatch, now_ms: i64) {
        let entry = self.entry(claim.producer_id, claim.epoch, now_ms);
        if entry.batches.len() == PRODUCER_BATCHES_MAX {
            entry.batches.pop_front();
        } else if entry.batches.len() == entry.batches.capacity() {
            // A short-lived producer may send only one batch, and none needs the eight that doubling gives.
            let len = entry.batches.len();
            entry.batches.reserve_exact(if len == 0 { 1 } else { PRODUCER_BATCHES_MAX.saturating_sub(len) });
        }
        entry.batches.push_back(batch);
    }

    /// Records a transaction marker. A new producer epoch resets the sequence numbers.
    pub fn record_marker(&mut self, producer_id: i64, epoch: i16, marker: ProducerMarker, now_ms: i64) {
        self.entry(producer_id, epoch, now_ms).marker = Some(marker);
    }

    fn entry(&mut self, producer_id: i64, epoch: i16, now_ms: i64) -> &mut ProducerEntry {
        if !self.first_sequences.is_empty() && !self.entries.contains_key(&producer_id) {
            self.first_sequences.remove(&producer_id);
        }
        let entry = self.entries.entry(producer_id).or_insert_with(|| ProducerEntry {
            producer_id,
            epoch,
            batches: VecDeque::new(),
            used_ms: now_ms,
            marker: None,
        });
        if epoch != entry.epoch {
            entry.epoch = epoch;
            entry.batches.clear();
        }
        entry.used_ms = now_ms;
        entry
    }

    /// Removes the batches at or above `end` after a truncation, and the producers that have no batch or
    /// marker left. An unknown producer may continue at any sequence, so this causes no rejections.
    pub fn truncate_to(&mut self, end: i64) {
        self.entries.retain(|_, entry| {
            entry.batches.retain(|batch| batch.last_offset < end);
            entry.marker = entry.marker.filter(|marker| marker.offset < end);
            !entry.batches.is_empty() || entry.marker.is_some()
        });
    }

    /// Whether the state has a batch of the producer below `end`.
    pub fn has_batch_below(&self, producer_id: i64, end: Offset) -> bool {
        self.entries
            .get(&producer_id)
            .and_then(|entry| entry.batches.front())
            .is_some_and(|batch| Offset::new(batch.last_offset) < end)
    }

    pub fn forget(&mut self, is_forgotten: impl Fn(i64) -> bool) {
        self.entries.retain(|id, _| !is_forgotten(*id));
    }

    /// Adds the producers of `others` that have no entry yet.
    pub fn merge_missing(&mut self, others: Producers) {
        for (producer_id, entry) in others.entries {
            self.entries.entry(producer_id).or_insert(entry);
        }
    }

    /// Removes the producers that were idle for `expiration_ms`, unless they have an open transaction.
    pub fn expire(&mut self, now_ms: i64, expiration_ms: u64, is_open: impl Fn(i64) -> bool) {
        let expiration_ms = i64::try_from(expiration_ms).unwrap_or(i64::MAX);
        let is_fresh = |used_ms: i64| now_ms.saturating_sub(used_ms) < expiration_ms;
        self.entries.retain(|_, entry| is_fresh(entry.used_ms) || is_open(entry.producer_id));
        self.first_sequences.retain(|_, first| is_fresh(first.used_ms));
        self.entries.shrink_to(2 * self.entries.len());
        self.first_sequences.shrink_to(2 * self.first_sequences.len());
    }
}

/// The sequence number `delta` records after `sequence`. Sequence numbers wrap from `i32::MAX` to 0.
pub fn sequence_after(sequence: i32, delta: i32) -> i32 {
    let after = i64::from(sequence) + i64::from(delta);
    let wrapped = if after > i64::from(i32::MAX) { after - i64::from(i32::MAX) - 1 } else { after };
    i32::try_from(wrapped).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(sequence_after(5, 2), 7);
        assert_eq!(sequence_after(i32::MAX - 1, 2), 0);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
    }

    fn claim(epoch: i16, base: i32, count: i32) -> ProducerSequence {
        ProducerSequence { producer_id: 7, epoch, base_sequence: base, last_sequence: base + (count - 1) }
    }

    fn with(batches: &[(i32, i32)]) -> Producers {
        let mut producers = Producers::default();
        let mut offset = 0;
        for (base, count) in batches {
            let claim = claim(0, *base, *count);
            assert_eq!(producers.check(&claim), Ok(Verdict::New));
            let batch = ProducedBatch {
                base_sequence: *base,
                last_sequence: base + (count - 1),
                base_offset: offset,
                last_offset: offset + i64::from(count - 1),
                timestamp_ms: 5,
            };
            producers.record(&claim, batch, 100);
            offset += i64::from(*count);
        }
        producers
    }

    #[test]
    fn a_retried_batch_is_a_duplicate_with_the_original_offsets() {
        let producers = with(&[(0, 3), (3, 2)]);
        let Ok(Verdict::Duplicate(batch)) = producers.check(&claim(0, 0, 3)) else { panic!() };
        assert_eq!((batch.base_offset, batch.last_offset), (0, 2));
    }

    #[test]
    fn only_the_last_five_batches_are_remembered() {
        let producers = with(&[(0, 1), (1, 1), (2, 1), (3, 1), (4, 1), (5, 1)]);
        assert!(matches!(producers.check(&claim(0, 0, 1)), Err(Rejection::OutOfOrderSequence { .. })));
        assert!(matches!(producers.check(&claim(0, 1, 1)), Ok(Verdict::Duplicate(_))));
    }

    #[test]
    fn a_sequence_gap_and_an_old_epoch_are_rejected() {
        let mut producers = with(&[(0, 3)]);
        let gap = producers.check(&claim(0, 4, 1));
        assert_eq!(gap, Err(Rejection::OutOfOrderSequence { producer_id: 7, expected: 3, got: 4 }));
        assert!(producers.check(&claim(1, 3, 1)).is_err(), "a new epoch starts at 0");
        assert_eq!(producers.check(&claim(1, 0, 1)), Ok(Verdict::New));
        let batch = ProducedBatch {
            base_sequence: 0,
            last_sequence: 0,
            base_offset: 3,
            last_offset: 3,
            timestamp_ms: 5,
        };
        producers.record(&claim(1, 0, 1), batch, 100);
        assert!(matches!(producers.check(&claim(0, 3, 1)), Err(Rejection::InvalidProducerEpoch { .. })));
    }

    #[test]
    fn a_marker_with_a_newer_epoch_fences_the_producer_and_resets_sequences() {
        let mut producers = with(&[(0, 3)]);
        let marker = ProducerMarker { offset: 3, coordinator_epoch: 2 };
        assert_eq!(producers.entries[&7].last_timestamp_ms(), 5);
        producers.record_marker(7, 0, marker, 100);
        assert_eq!(producers.entries[&7].last_timestamp_ms(), 100);
        assert_eq!(producers.check(&claim(0, 3, 1)), Ok(Verdict::New), "of the same epoch they go on");
        producers.record_marker(7, 1, ProducerMarker { offset: 4, ..marker }, 100);
        assert!(matches!(producers.check(&claim(0, 3, 1)), Err(Rejection::InvalidProducerEpoch { .. })));
        assert_eq!(producers.check(&claim(1, 0, 1)), Ok(Verdict::New));
        assert_eq!(producers.check_epochs(7, 1, Some(2)), Ok(()));
        assert!(matches!(producers.check_epochs(7, 1, Some(1)), Err(Rejection::CoordinatorFenced { .. })));
        producers.truncate_to(5);
        assert_eq!(producers.last_marker(7), 4, "it is kept without a batch");
        producers.truncate_to(4);
        assert!(producers.is_empty());
    }

    fn out_of_order(expected: i32, got: i32) -> Result<Verdict, Rejection> {
        Err(Rejection::OutOfOrderSequence { producer_id: 7, expected, got })
    }

    #[test]
    fn an_unknown_producer_of_transaction_version_2_begins_at_sequence_0() {
        let mut producers = Producers::default();
        producers.note_verification(&claim(0, 1, 1), true, 100);
        assert_eq!(producers.check(&claim(0, 1, 1)), out_of_order(0, 1));
        assert_eq!(producers.check(&claim(0, 0, 1)), Ok(Verdict::New));
    }

    #[test]
    fn an_unknown_producer_does_not_begin_above_a_batch_that_entered_verification() {
        let mut producers = Producers::default();
        for (epoch, sequence) in [(1, 6), (1, 5), (1, 7), (0, 2)] {
            producers.note_verification(&claim(epoch, sequence, 1), false, 100);
        }
        assert_eq!(producers.check(&claim(1, 6, 1)), out_of_order(5, 6));
        assert_eq!(producers.check(&claim(1, 5, 1)), Ok(Verdict::New));
        producers.note_verification(&claim(2, 8, 1), false, 100);
        assert_eq!(producers.check(&claim(2, 9, 1)), out_of_order(8, 9), "a new epoch starts again");
        producers.expire(150, 50, |_| false);
        assert_eq!(producers.check(&claim(2, 9, 1)), Ok(Verdict::New));
    }

    /// In this case, Kafka rejects every further batch of the epoch.
    #[test]
    fn a_late_duplicate_does_not_block_a_known_producer() {
        let mut producers = with(&[(0, 3)]);
        producers.note_verification(&claim(0, 0, 3), false, 100);
        assert_eq!(producers.check(&claim(0, 3, 1)), Ok(Verdict::New));
    }

    #[test]
    fn producers_that_never_pass_verification_take_bounded_memory() {
        let mut producers = Producers::default();
        for producer_id in (0..).take(PRODUCERS_PER_PARTITION_MAX + 2) {
            producers.note_verification(
                &ProducerSequence { producer_id, ..claim(0, 0, 1) },
                true,
                producer_id,
            );
        }
        let evicted = PRODUCERS_PER_PARTITION_MAX / 8;
        assert_eq!(producers.first_sequences.len(), PRODUCERS_PER_PARTITION_MAX + 2 - evicted);
        assert_eq!(producers.first_sequences.keys().min(), Some(&(evicted as i64)));
    }

    #[test]
    fn sequences_wrap() {
        let producers = with(&[(i32::MAX - 1, 2)]);
        assert_eq!(producers.check(&claim(0, 0, 1)), Ok(Verdict::New));
    }

    #[test]
    fn unused_state_expires() {
        let mut producers = with(&[(0, 1)]);
        producers.expire(150, 51, |_| false);
        assert!(!producers.is_empty());
        producers.expire(150, 50, |id| id == 7);
        assert!(!producers.is_empty(), "it is in a transaction");
        producers.expire(150, 50, |_| false);
        assert!(producers.is_empty());
    }
}
