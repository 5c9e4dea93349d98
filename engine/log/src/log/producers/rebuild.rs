//! Rebuilds the producer and transaction state at the offset that a log is about to be truncated to.
//!
//! A log keeps only each producer's last five batches, and after a restart nothing about completed
//! transactions. So the state of the producers that lose a batch or a marker is read back from the log, as
//! far back as necessary. Kafka starts from a snapshot instead (`UnifiedLog.rebuildProducerState`), but
//! Thalweg's snapshots are not exact at segment boundaries. The exception is the one that stands in for a
//! log's remote part.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::state::produced::note_stored;
use thalweg_engine_format::state::{Produced, ProducerState, Producers, Transactions};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::ReadError;
use thalweg_protocol::batch::BatchView;

use super::LogProducers;
use crate::canary::Canary;
use crate::log::tier::exact_snapshot::ExactSnapshots;
use crate::log::{Isolation, Log, ReadRequest};

/// The number of offsets that the first attempt reads back. Each further attempt reads four times as many.
const FIRST_WINDOW: i64 = 16;

/// The state of some producers at an offset.
#[derive(Clone, Default)]
pub(crate) struct RebuiltProducers {
    producer_ids: BTreeSet<i64>,
    producers: Producers,
    transactions: Transactions,
}

/// Reads the producer state at `end` that a truncation cannot derive from memory. The caller holds the append lock.
pub(crate) async fn rebuild_producers(log: &Rc<Log>, end: Offset) -> Result<RebuiltProducers, ReadError> {
    let has_none = log.with_state(|state| state.producers().is_empty());
    if has_none || Canary::ProducerStateNotRebuilt.is_active() {
        return Ok(RebuiltProducers::default());
    }
    let mut affected = BTreeMap::new();
    visit(log, end..log.offsets().end(), |batch, produced| {
        let state = log.state();
        let producers = state.producers();
        if !producers.is_empty_abort(batch, produced) {
            affected
                .entry(batch.producer_id())
                .or_insert_with(|| producers.needs_history(produced, is_first_of_epoch(log, batch), end));
        }
    })
    .await?;
    let producer_ids: BTreeSet<i64> =
        affected.into_iter().filter_map(|(id, needs)| needs.then_some(id)).collect();
    if producer_ids.is_empty() {
        return Ok(RebuiltProducers::default());
    }
    let mut window = FIRST_WINDOW;
    loop {
        let from = end.saturating_sub(window).max(log.offsets().local_start());
        let (rebuilt, is_complete) = replay_producers(log, from..end, &producer_ids).await?;
        if is_complete || from <= log.offsets().local_start() {
            return Ok(rebuilt);
        }
        window = window.saturating_mul(4);
    }
}

/// Whether the batch is the first of its producer epoch. Sequence 0 shows that, except in
/// `__consumer_offsets`, where every transactional offset commit has it.
fn is_first_of_epoch(log: &Log, batch: &BatchView<'_>) -> bool {
    batch.base_sequence() == 0 && log.name.topic != "__consumer_offsets"
}

/// Replays the batches of the producers `ids` in `offsets`. Also returns whether the result is complete:
/// each producer has a batch in the range, and the start of any transaction that it leaves open.
async fn replay_producers(
    log: &Rc<Log>,
    offsets: Range<Offset>,
    ids: &BTreeSet<i64>,
) -> Result<(RebuiltProducers, bool), ReadError> {
    let mut rebuilt = RebuiltProducers { producer_ids: ids.clone(), ..RebuiltProducers::default() };
    if log.is_remote(offsets.start - 1) {
        let ProducerState { mut producers, transactions } =
            ExactSnapshots::of(log).state_in(offsets.start, offsets.start).await?;
        producers.forget(|id| !ids.contains(&id));
        let open = transactions
            .open_at(offsets.start.get())
            .into_iter()
            .filter(|open| ids.contains(&open.producer_id));
        (rebuilt.producers, rebuilt.transactions) = (producers, Transactions::recovered(open, [], []));
    }
    let (mut with_batch, mut with_boundary) = (BTreeSet::new(), BTreeSet::new());
    let now_ms = log.io.wall_clock_ms();
    visit(log, offsets, |batch, produced| {
        let id = batch.producer_id();
        if !ids.contains(&id) {
            return;
        }
        note_stored(batch, &mut rebuilt.producers, &mut rebuilt.transactions, now_ms);
        if matches!(produced, Produced::Records { .. }) {
            with_batch.insert(id);
        }
        if batch.is_control() || !batch.is_transactional() || is_first_of_epoch(log, batch) {
            with_boundary.insert(id);
        }
    })
    .await?;
    Ok((rebuilt, with_batch == *ids && with_boundary == *ids))
}

/// Calls `show` for each batch with a producer id in a range of offsets.
async fn visit(
    log: &Rc<Log>,
    offsets: Range<Offset>,
    mut show: impl FnMut(&BatchView<'_>, &Produced),
) -> Result<(), ReadError> {
    let mut offset = offsets.start.max(log.offsets().local_start());
    while offset < offsets.end {
        let request = ReadRequest::scan(offset, 4 * COLD_CHUNK_BYTES);
        let slice = log.read_isolated(request, Isolation::Replica).await?;
        let bytes = slice.bytes.concat();
        let batches = StoredBatch::all(&bytes).filter_map(|batch| batch.view());
        for batch in batches.take_while(|batch| Offset::new(batch.base_offset()) < offsets.end) {
            Produced::of(&batch).inspect(|produced| show(&batch, produced));
        }
        if Offset::new(slice.next_offset) <= offset {
            break;
        }
        offset = Offset::new(slice.next_offset);
    }
    Ok(())
}

impl LogProducers {
    /// Whether a transaction would be open after a truncation to `end`.
    pub(crate) fn splits_transaction(&self, end: Offset, rebuilt: &RebuiltProducers) -> bool {
        !self.transactions.open_at(end.get()).is_empty()
            || !rebuilt.transactions.open_at(end.get()).is_empty()
    }

    /// Whether a producer has state before `end` that memory may lack. `produced` is from its first batch that is truncated.
    fn needs_history(&self, produced: &Produced, is_first_of_epoch: bool, end: Offset) -> bool {
        match produced {
            Produced::Records { .. } if is_first_of_epoch => false,
            Produced::Records { is_transactional: true, .. } => true,
            Produced::Records { claim, .. } => !self.table.has_batch_below(claim.producer_id, end),
            Produced::Marker(_) => true,
        }
    }

    /// Whether the batch is an abort marker without an open transaction. Such a marker is in no index and
    /// reveals nothing about earlier state, so the producer's next batch decides.
    fn is_empty_abort(&self, batch: &BatchView<'_>, produced: &Produced) -> bool {
        let offset = batch.base_offset();
        matches!(produced, Produced::Marker(marker) if !marker.commits)
            && self.transactions.markers_in(offset..offset + 1).is_empty()
    }

    /// Restores the producer and transaction state that the log had when it ended at `end`.
    pub(crate) fn truncate_to(&mut self, end: Offset, rebuilt: RebuiltProducers) {
        self.table.truncate_to(end.get());
        self.table.forget(|id| rebuilt.producer_ids.contains(&id));
        self.table.merge_missing(rebuilt.producers);
        self.recharge();
        self.transactions.truncate_to(end.get());
        for open in rebuilt.transactions.open_at(end.get()) {
            self.transactions.begin(open.producer_id, open.first_offset);
        }
    }
}
