//! Replays batches that already have their offsets, from a journal or an unchecked segment, into a log.

use std::rc::Rc;

use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{AppendError, IoFailure};

use crate::log::tail::eviction::drop_oldest_chunk;
use crate::log::{Goal, Log, Written};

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
    // Nobody else appends during recovery, so this does not wait.
    let lock = log.appender.lock().await;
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
    if state.active().bytes() > 0 && found.binary_search_by_key(&end, SegmentSeed::base).is_ok() {
        state.roll(log.io.random());
    }
    let sealed = state.append_committed(&lock, log, batch, Sequence::new(1));
    Ok(Replayed::Appended { sealed: sealed.is_some() })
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
    if state.offsets().written().end() < state.end() {
        return Ok(());
    }
    state.evict_written_tail(log, state.end_position());
    Ok(())
}
