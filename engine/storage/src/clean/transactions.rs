//! Tracks transactions during a compaction pass (Kafka's `CleanedTransactionMetadata`).
//!
//! Aborted records are removed at once. A marker is retained as long as the previous pass has left any batch
//! of its transaction, and then for `delete.retention.ms`, so that a consumer that has read a record also
//! reads its marker.

use std::collections::{HashMap, HashSet};

use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::unit::Offset;
use thalweg_protocol::batch::BatchView;

/// The transaction state of one pass. Batches must be passed in offset order.
pub(super) struct CleanedTransactions {
    /// The first and last offsets of each producer's aborted transactions, in order. They never overlap.
    aborted: HashMap<i64, Vec<(Offset, Offset)>>,
    /// The producers that have had transactional batches since their last marker.
    seen: HashSet<i64>,
    /// The marker offsets of the aborted transactions that this pass removes completely, in order.
    pub gone: Vec<Offset>,
}

impl CleanedTransactions {
    pub fn new(all: &[AbortedTransaction]) -> CleanedTransactions {
        let mut aborted: HashMap<i64, Vec<(Offset, Offset)>> = HashMap::new();
        for one in all {
            aborted
                .entry(one.producer_id)
                .or_default()
                .push((Offset::new(one.first_offset), Offset::new(one.last_offset)));
        }
        CleanedTransactions { aborted, seen: HashSet::new(), gone: Vec::new() }
    }

    /// Whether the batch belongs to an aborted transaction.
    pub fn is_aborted(&self, view: &BatchView<'_>) -> bool {
        let offset = Offset::new(view.base_offset());
        let Some(ranges) = self.aborted.get(&view.producer_id()).filter(|_| view.is_transactional()) else {
            return false;
        };
        let next = ranges.partition_point(|(_, last)| *last < offset);
        ranges.get(next).is_some_and(|(first, _)| *first <= offset)
    }

    /// Records that the pass has read a data batch, whether or not it is retained.
    pub fn note_batch(&mut self, view: &BatchView<'_>) {
        if view.is_transactional() {
            self.seen.insert(view.producer_id());
        }
    }

    /// Whether the pass has read any batch of the transaction that this marker ends.
    pub fn is_needed(&mut self, marker: &BatchView<'_>) -> bool {
        self.seen.remove(&marker.producer_id())
    }

    /// Records that a marker is removed.
    pub fn drop_marker(&mut self, marker: &BatchView<'_>) {
        if self.is_aborted(marker) {
            self.gone.push(Offset::new(marker.base_offset()));
        }
    }
}
