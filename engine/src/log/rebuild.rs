//! Producer and transaction state at the offset that a log is about to be truncated to.
//!
//! A log remembers only each producer's last five batches, and after a restart nothing of transactions that have ended. So
//! the state of the producers that lose a batch or a marker is read back from the log, as far back as it takes. Kafka starts
//! from a snapshot instead (`UnifiedLog.rebuildProducerState`); ours are not exact at segment boundaries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use thalweg_protocol::batch::BatchView;

use super::produced::{Produced, note_stored};
use super::{Isolation, Log, LogState, Producers, ReadRequest, Transactions};
use crate::batch::StoredBatch;
use crate::bounds::COLD_CHUNK_BYTES;
use crate::canary::Canary;
use crate::error::ReadError;

/// Offsets that are read back at first; each further attempt reads four times as many.
const FIRST_WINDOW: i64 = 16;

/// The state of some producers at an offset.
#[derive(Default)]
pub(super) struct Rebuilt {
    producer_ids: BTreeSet<i64>,
    producers: Producers,
    transactions: Transactions,
}

impl Log {
    /// What truncating to `end` does not leave in memory. The caller keeps appends out.
    pub(super) async fn rebuild_producers(self: &Rc<Self>, end: i64) -> Result<Rebuilt, ReadError> {
        let has_none = self.with_state(|state| state.producers.is_empty() && state.transactions.is_empty());
        if has_none || Canary::ProducerStateNotRebuilt.is_active() {
            return Ok(Rebuilt::default());
        }
        let mut affected = BTreeMap::new();
        self.visit(end..self.end(), |batch, produced| {
            if !self.is_empty_abort(batch, produced) {
                affected
                    .entry(batch.producer_id())
                    .or_insert_with(|| self.needs_history(batch, produced, end));
            }
        })
        .await?;
        let producer_ids: BTreeSet<i64> =
            affected.into_iter().filter_map(|(id, needs)| needs.then_some(id)).collect();
        if producer_ids.is_empty() {
            return Ok(Rebuilt::default());
        }
        let mut window = FIRST_WINDOW;
        loop {
            let from = end.saturating_sub(window).max(self.log_start());
            let (rebuilt, is_complete) = self.replay_producers(from..end, &producer_ids).await?;
            if is_complete || from <= self.log_start() {
                return Ok(rebuilt);
            }
            window = window.saturating_mul(4);
        }
    }

    /// Whether a producer has state before `end` that memory may lack; `batch` is the first that it loses.
    fn needs_history(&self, batch: &BatchView<'_>, produced: &Produced, end: i64) -> bool {
        let state = self.state.borrow();
        match produced {
            Produced::Records { .. } if self.is_first_of_epoch(batch) => false,
            Produced::Records { is_transactional: true, .. } => true,
            Produced::Records { claim, .. } => !state.producers.has_batch_below(claim.producer_id, end),
            Produced::Marker(_) => true,
        }
    }

    /// An abort that ended nothing is in no index. It says nothing of what came before, so the producer's next batch decides.
    fn is_empty_abort(&self, batch: &BatchView<'_>, produced: &Produced) -> bool {
        let offset = batch.base_offset();
        matches!(produced, Produced::Marker(marker) if !marker.commits)
            && self.state.borrow().transactions.markers_in(offset..offset + 1).is_empty()
    }

    /// A group coordinator writes every transactional offset commit with sequence 0.
    fn is_first_of_epoch(&self, batch: &BatchView<'_>) -> bool {
        batch.base_sequence() == 0 && self.name.topic != "__consumer_offsets"
    }

    /// Also returns whether nothing before `offsets` can change the result: each producer has a batch there, and the
    /// start of any transaction that it leaves open.
    async fn replay_producers(
        self: &Rc<Self>,
        offsets: Range<i64>,
        ids: &BTreeSet<i64>,
    ) -> Result<(Rebuilt, bool), ReadError> {
        let mut rebuilt = Rebuilt { producer_ids: ids.clone(), ..Rebuilt::default() };
        let (mut with_batch, mut with_boundary) = (BTreeSet::new(), BTreeSet::new());
        let now_ms = self.io.wall_clock_ms();
        self.visit(offsets, |batch, produced| {
            let id = batch.producer_id();
            if !ids.contains(&id) {
                return;
            }
            note_stored(batch, &mut rebuilt.producers, &mut rebuilt.transactions, now_ms);
            if matches!(produced, Produced::Records { .. }) {
                with_batch.insert(id);
            }
            if batch.is_control() || !batch.is_transactional() || self.is_first_of_epoch(batch) {
                with_boundary.insert(id);
            }
        })
        .await?;
        Ok((rebuilt, with_batch == *ids && with_boundary == *ids))
    }

    /// Shows the batches with a producer that have offsets in a range.
    async fn visit(
        self: &Rc<Self>,
        offsets: Range<i64>,
        mut show: impl FnMut(&BatchView<'_>, &Produced),
    ) -> Result<(), ReadError> {
        let mut offset = offsets.start.max(self.log_start());
        while offset < offsets.end {
            let request =
                ReadRequest { offset, max_bytes: 4 * COLD_CHUNK_BYTES, at_least_one: true, once: true };
            let slice = self.read_isolated(request, Isolation::Replica).await?;
            let bytes = slice.bytes.concat();
            let batches = StoredBatch::all(&bytes).filter_map(|batch| batch.view());
            for batch in batches.take_while(|batch| batch.base_offset() < offsets.end) {
                Produced::of(&batch).inspect(|produced| show(&batch, produced));
            }
            if slice.next_offset <= offset {
                break;
            }
            offset = slice.next_offset;
        }
        Ok(())
    }
}

impl LogState {
    /// Makes producer and transaction state what they were when the log ended at `end`.
    pub(super) fn truncate_producers(&mut self, end: i64, rebuilt: Rebuilt) {
        self.producers.trim_above(end);
        self.producers.forget(|id| rebuilt.producer_ids.contains(&id));
        self.producers.learn(rebuilt.producers);
        self.transactions.cut(end);
        for open in rebuilt.transactions.open_at(end) {
            self.transactions.begin(open.producer_id, open.first_offset);
        }
    }
}
