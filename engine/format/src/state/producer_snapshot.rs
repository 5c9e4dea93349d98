//! The producer and transaction state at one offset, and its conversion from and to Kafka's producer snapshot.

use std::collections::{HashMap, HashSet};

use super::{OpenTransaction, ProducedBatch, ProducerEntry, ProducerMarker, Producers, Transactions};
use crate::format::snapshot::{self, ABSENT};
use crate::unit::Offset;

/// The producers of a log at one offset, and the transactions that are open there.
#[derive(Clone, Default)]
pub struct ProducerState {
    pub producers: Producers,
    pub transactions: Transactions,
}

impl ProducerState {
    /// The state in the snapshot at offset `end`.
    pub fn of(entries: &[snapshot::ProducerEntry], end: Offset) -> ProducerState {
        let open = entries.iter().filter(|entry| entry.current_txn_first_offset >= 0);
        let open = open.map(|entry| OpenTransaction {
            producer_id: entry.producer_id,
            first_offset: entry.current_txn_first_offset,
        });
        ProducerState {
            producers: Producers::from_entries(entries.iter().map(|entry| producer(entry, end))),
            transactions: Transactions::recovered(open, [], []),
        }
    }

    /// As much of the state at offset `end` as a later snapshot shows. A producer that has written since is
    /// unknown, so that it may continue with any sequence, unless it has a transaction open.
    pub fn before(mut entries: Vec<snapshot::ProducerEntry>, end: Offset) -> ProducerState {
        entries.retain_mut(|entry| {
            if Offset::new(entry.current_txn_first_offset) >= end {
                entry.current_txn_first_offset = ABSENT;
            }
            if Offset::new(entry.last_offset) < end {
                return true;
            }
            entry.last_offset = ABSENT;
            entry.current_txn_first_offset >= 0
        });
        ProducerState::of(&entries, end)
    }

    /// Decodes and validates the snapshot at offset `end` that another broker has written. No bytes mean no
    /// producers. Their expiry counts from `now_ms`.
    ///
    /// # Errors
    /// What is wrong with the snapshot.
    pub fn received(bytes: &[u8], end: Offset, now_ms: i64) -> Result<ProducerState, String> {
        if bytes.is_empty() {
            return Ok(ProducerState::default());
        }
        let entries = snapshot::decode(bytes).map_err(|fault| fault.to_string())?;
        let mut seen = HashSet::new();
        for entry in &entries {
            let has_batch = (0..end.get()).contains(&entry.last_offset)
                && (0..=entry.last_offset).contains(&i64::from(entry.offset_delta));
            let is_possible = entry.producer_id >= 0
                && (has_batch || entry.last_offset == ABSENT)
                && (ABSENT..end.get()).contains(&entry.current_txn_first_offset);
            if !is_possible || !seen.insert(entry.producer_id) {
                let id = entry.producer_id;
                return Err(format!("the snapshot's entry of producer {id} is impossible at offset {end}"));
            }
        }
        let used_now = |entry| ProducerEntry { used_ms: now_ms, ..producer(entry, end) };
        let producers = Producers::from_entries(entries.iter().map(used_now));
        Ok(ProducerState { producers, ..ProducerState::of(&entries, end) })
    }

    pub fn encode(&self, end: Offset) -> Vec<u8> {
        encode(&self.producers, &self.transactions, end)
    }
}

/// Encodes the snapshot at offset `end`. It is exact only if `producers` has nothing from there on.
pub fn encode(producers: &Producers, transactions: &Transactions, end: Offset) -> Vec<u8> {
    let open = transactions.open_at(end.get()).into_iter();
    let open: HashMap<i64, i64> = open.map(|open| (open.producer_id, open.first_offset)).collect();
    let entries = producers.entries().into_iter();
    let entries = entries.map(|entry| snapshot_entry(entry, open.get(&entry.producer_id).copied()));
    snapshot::encode(&entries.collect::<Vec<_>>())
}

fn snapshot_entry(entry: &ProducerEntry, open: Option<i64>) -> snapshot::ProducerEntry {
    let last = entry.batches.back();
    snapshot::ProducerEntry {
        producer_id: entry.producer_id,
        producer_epoch: entry.epoch,
        last_sequence: last.map_or(-1, |last| last.last_sequence),
        last_offset: last.map_or(-1, |last| last.last_offset),
        offset_delta: last.map_or(0, |l| i32::try_from(l.last_offset - l.base_offset).unwrap_or(0)),
        timestamp: entry.last_timestamp_ms(),
        coordinator_epoch: entry.marker.map_or(-1, |marker| marker.coordinator_epoch),
        current_txn_first_offset: open.unwrap_or(ABSENT),
    }
}

/// Converts an entry of the snapshot at offset `end`.
/// A snapshot lacks the offset of the last marker, so `end - 1` is assumed.
fn producer(stored: &snapshot::ProducerEntry, end: Offset) -> ProducerEntry {
    let marker = (stored.coordinator_epoch >= 0 || stored.last_offset < 0)
        .then_some(ProducerMarker { offset: (end - 1).get(), coordinator_epoch: stored.coordinator_epoch });
    let batch = (stored.last_offset >= 0).then(|| ProducedBatch {
        base_sequence: stored.last_sequence.wrapping_sub(stored.offset_delta) & i32::MAX,
        last_sequence: stored.last_sequence,
        base_offset: stored.last_offset - i64::from(stored.offset_delta),
        last_offset: stored.last_offset,
        timestamp_ms: stored.timestamp,
    });
    let (producer_id, epoch) = (stored.producer_id, stored.producer_epoch);
    ProducerEntry {
        producer_id,
        epoch,
        batches: batch.into_iter().collect(),
        used_ms: stored.timestamp,
        marker,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_engine_sim::Prng;

    /// The fields are drawn before the checksum is computed, which would reject nearly every damaged snapshot.
    #[test]
    fn a_received_snapshot_is_refused_or_has_only_offsets_below_its_own() {
        const END: i64 = 100;
        let (mut prng, mut accepted) = (Prng::new(1), 0);
        for _ in 0..20_000 {
            let count = prng.between(1, 2);
            let mut number = || prng.pick(&[i64::MIN, -2, -1, -1, 0, 0, 1, 7, END - 1, END, i64::MAX]);
            let mut entry = || snapshot::ProducerEntry {
                producer_id: number(),
                producer_epoch: number() as i16,
                last_sequence: number() as i32,
                last_offset: number(),
                offset_delta: number() as i32,
                timestamp: number(),
                coordinator_epoch: number() as i32,
                current_txn_first_offset: number(),
            };
            let entries: Vec<_> = (0..count).map(|_| entry()).collect();
            let Ok(state) = ProducerState::received(&snapshot::encode(&entries), Offset::new(END), 5) else {
                continue;
            };
            accepted += 1;
            let producers = state.producers.entries();
            assert_eq!(producers.len(), entries.len());
            for batch in producers.iter().flat_map(|producer| &producer.batches) {
                assert!(0 <= batch.base_offset && batch.base_offset <= batch.last_offset, "{entries:?}");
                assert!(batch.last_offset < END, "{entries:?}");
            }
            assert!(state.transactions.first_unstable().is_none_or(|first| (0..END).contains(&first)));
        }
        assert!(accepted > 500, "{accepted}");
    }
}
