//! Replays batches that already have their offsets, from a journal or an unchecked segment, into a log.

use std::rc::Rc;

use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::state::produced::note_stored;
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{AppendError, IoFailure};

use crate::log::tail::Mark;
use crate::log::tail::eviction::{drop_front, drop_oldest_chunk, make_room};
use crate::log::{Goal, Log, LogState, Written};

/// The outcome of replaying a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replayed {
    Appended {
        /// Whether a chunk was sealed and can be flushed.
        sealed: bool,
    },
    /// The log already has the batch.
    Known,
    /// The batch starts after the log end offset, so records are missing in between.
    Gap { end: Offset },
}

/// Appends a stored batch unchanged, after `gap` unused offsets. It is idempotent: a batch that the log
/// already has is skipped.
///
/// It rolls where one of the files `found` begins. Those show where the log had rolled by its topic's settings,
/// which a recovery does not know.
///
/// # Errors
/// If the segment's last partial page cannot be read.
pub async fn replay_into_segments(
    log: &Rc<Log>,
    batch: &StoredBatch<'_>,
    gap: u32,
    found: &[SegmentSeed],
) -> Result<Replayed, AppendError> {
    let end = log.offsets().end();
    let BatchHeader { base_offset, last_offset, .. } = batch.header;
    if last_offset < end {
        return Ok(Replayed::Known);
    }
    if base_offset != end + i64::from(gap) {
        return Ok(Replayed::Gap { end });
    }
    if !log.state().is_tail_ready() {
        log.prepare_tail().await?;
    }
    let state = &mut *log.state.borrow_mut();
    if state.active().bytes > 0 && found.binary_search_by_key(&end, SegmentSeed::base).is_ok() {
        state.roll(log.io.random());
    }
    let sealed = append_committed(log, state, batch, Sequence::new(1));
    Ok(Replayed::Appended { sealed: sealed.is_some() })
}

/// Appends a batch that the commit `sequence` has made durable. Returns the first offset of the chunk that was sealed, if any.
pub(crate) fn append_committed(
    log: &Log,
    state: &mut LogState,
    batch: &StoredBatch<'_>,
    sequence: Sequence,
) -> Option<Offset> {
    let BatchHeader { last_offset, total_bytes, max_timestamp, .. } = batch.header;
    assert!(
        state.offsets.committed() == state.offsets.end(),
        "a committed batch follows one that is in flight"
    );
    let sealed = make_room(log, state, total_bytes, last_offset, max_timestamp);
    let mark = Mark { base_offset: state.offsets.end(), start: 0, sequence };
    let now = log.io.now();
    state.tail.append(batch.bytes, mark, last_offset.next(), |_| (), now);
    state.segments.active_mut().record_append(total_bytes, last_offset.get(), max_timestamp, now);
    state.offsets.append(last_offset.next());
    state.offsets.commit(last_offset.next());
    log.files.disk_space().appended(total_bytes as u64);
    state.remember(batch, log.io.wall_clock_ms());
    sealed
}

/// Flushes the sealed chunks and evicts them.
///
/// # Errors
/// The first failed step.
pub async fn write_full_chunks(log: &Rc<Log>) -> Result<(), IoFailure> {
    while log.flush(Goal::Sealed).await? == Written::Yielded {}
    while drop_oldest_chunk(log) {}
    Ok(())
}

/// Flushes the whole tail and evicts it, except for the last partial page, which the next chunk needs.
///
/// # Errors
/// The first failed step.
pub async fn write_tail(log: &Rc<Log>) -> Result<(), IoFailure> {
    let _ = log.flush(Goal::Committed).await?;
    let state = &mut *log.state.borrow_mut();
    if state.offsets.written().end() < state.end() {
        return Ok(());
    }
    state.tail.keep_last_page(state.end_position());
    while drop_front(log, state) {}
    Ok(())
}

impl LogState {
    /// Applies a batch to the leader epoch cache and the producer state.
    fn remember(&mut self, batch: &StoredBatch<'_>, now_ms: i64) {
        self.epochs.note_batch(batch.header.format, batch.header.leader_epoch, batch.header.base_offset);
        if let Some(view) = batch.view() {
            note_stored(&view, &mut self.producers.table, &mut self.producers.transactions, now_ms);
        }
        self.settle_transactions();
    }
}
