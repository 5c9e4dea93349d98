//! The producer data of a batch: its sequence numbers, or a transaction marker.

use thalweg_protocol::batch::{BatchBuilder, BatchView};

use super::producer::{ProducerMarker, ProducerSequence, Producers, sequence_after};
use super::transactions::Transactions;
use crate::unit::Offset;

/// A commit or abort marker, which the coordinator writes to end a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    pub producer_id: i64,
    /// The producer epoch. After this marker, older epochs are rejected.
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub commits: bool,
}

/// The control record types, which follow the version in the record's key.
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

impl TransactionMarker {
    /// Encodes the marker as a control batch of one record. The key is version and type (int16 each); the
    /// value is version (int16) and coordinator epoch (int32).
    pub fn batch(&self, now_ms: i64) -> Vec<u8> {
        let kind = if self.commits { COMMIT } else { ABORT };
        let key = [[0, 0], kind.to_be_bytes()].concat();
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()].concat();
        let batch = BatchBuilder::new().producer(self.producer_id, self.epoch, -1).transactional().control();
        batch.record(now_ms, Some(&key), Some(&value)).build()
    }

    /// Decodes a marker. None for other control batches, and for one that compaction has emptied.
    fn of(view: &BatchView<'_>) -> Option<TransactionMarker> {
        let record = view.records().ok()?.next()?.ok()?;
        let kind = i16::from_be_bytes(*record.key?.get(2..)?.first_chunk()?);
        let coordinator_epoch = i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);
        let marker = TransactionMarker {
            producer_id: view.producer_id(),
            epoch: view.producer_epoch(),
            coordinator_epoch,
            commits: kind == COMMIT,
        };
        matches!(kind, ABORT | COMMIT).then_some(marker)
    }
}

/// The effect of a batch on its producer's state.
#[derive(Clone, Copy, Debug)]
pub enum Produced {
    Records { claim: ProducerSequence, is_transactional: bool },
    Marker(TransactionMarker),
}

/// A batch's offsets and maximum timestamp.
#[derive(Clone, Copy, Debug)]
pub struct BatchOffsets {
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub timestamp_ms: i64,
}

impl Produced {
    /// Extracts the producer data. None for a batch without a producer id.
    pub fn of(view: &BatchView<'_>) -> Option<Produced> {
        if !view.has_producer_id() {
            return None;
        }
        if view.is_control() {
            return TransactionMarker::of(view).map(Produced::Marker);
        }
        let claim = ProducerSequence {
            producer_id: view.producer_id(),
            epoch: view.producer_epoch(),
            base_sequence: view.base_sequence(),
            last_sequence: sequence_after(view.base_sequence(), view.last_offset_delta()),
        };
        Some(Produced::Records { claim, is_transactional: view.is_transactional() })
    }

    /// Applies an appended batch to the producer and transaction state.
    pub fn note(
        &self,
        producers: &mut Producers,
        transactions: &mut Transactions,
        BatchOffsets { base_offset, last_offset, timestamp_ms }: BatchOffsets,
        now_ms: i64,
    ) {
        match self {
            Produced::Records { claim, is_transactional } => {
                producers.record(
                    claim,
                    claim.batch(base_offset.get(), last_offset.get(), timestamp_ms),
                    now_ms,
                );
                if *is_transactional {
                    transactions.begin(claim.producer_id, base_offset.get());
                }
            }
            Produced::Marker(marker) => {
                let noted =
                    ProducerMarker { offset: base_offset.get(), coordinator_epoch: marker.coordinator_epoch };
                producers.record_marker(marker.producer_id, marker.epoch, noted, now_ms);
                transactions.end(marker.producer_id, base_offset.get(), marker.commits);
            }
        }
    }
}

/// Applies a batch that is already in the log to the producer and transaction state.
pub fn note_stored(
    view: &BatchView<'_>,
    producers: &mut Producers,
    transactions: &mut Transactions,
    now_ms: i64,
) {
    let Some(produced) = Produced::of(view) else { return };
    let (base_offset, last_offset) = (view.base_offset(), view.last_offset());
    let place = BatchOffsets {
        base_offset: Offset::new(base_offset),
        last_offset: Offset::new(last_offset),
        timestamp_ms: view.max_timestamp(),
    };
    produced.note(producers, transactions, place, now_ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Key and value of the abort marker are those that Kafka 3.2.0 wrote.
    #[test]
    fn a_marker_round_trips() {
        for commits in [true, false] {
            let marker = TransactionMarker { producer_id: 7, epoch: 3, coordinator_epoch: 12, commits };
            let batch = marker.batch(1_700_000_000_000);
            let view = BatchView::parse(&batch).unwrap();
            assert!(view.is_control() && view.is_transactional() && view.crc_ok());
            let Some(Produced::Marker(read)) = Produced::of(&view) else { panic!() };
            assert_eq!(read, marker);
            let record = view.records().unwrap().next().unwrap().unwrap();
            assert_eq!(record.key.unwrap(), [0, 0, 0, u8::from(commits)]);
            assert_eq!(record.value.unwrap(), [0, 0, 0, 0, 0, 12]);
        }
    }
}
