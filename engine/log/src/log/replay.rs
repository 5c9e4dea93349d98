//! Replays batches that already have their offsets, from a journal or an unchecked segment, into a log.

use std::rc::Rc;

use super::tail::Mark;
use super::{Goal, Log, LogPosition, LogState, Written};
use crate::batch::{BatchHeader, StoredBatch};
use crate::error::{AppendError, IoFailure};
use crate::io::PAGE_BYTES;
use crate::state::produced::note_stored;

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
    Gap { end: i64 },
}

impl Log {
    /// Appends a stored batch unchanged, after `gap` unused offsets. It is idempotent: a batch that the log
    /// already has is skipped.
    ///
    /// # Errors
    /// If the segment's last partial page cannot be read.
    pub async fn replay(self: &Rc<Self>, batch: &StoredBatch<'_>, gap: u32) -> Result<Replayed, AppendError> {
        let end = self.end();
        let BatchHeader { base_offset, last_offset, total_bytes, max_timestamp, .. } = batch.header;
        if last_offset < end {
            return Ok(Replayed::Known);
        }
        if base_offset != end + i64::from(gap) {
            return Ok(Replayed::Gap { end });
        }
        self.prepare_tail().await?;
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let sealed = self.make_room(state, total_bytes, last_offset, max_timestamp);
        let mark = Mark { base_offset: end, start: 0, sequence: 1 };
        let now = self.io.now();
        state.tail.append(batch.bytes, mark, last_offset + 1, |_| (), now);
        state.active_mut().record_append(total_bytes, last_offset, max_timestamp, now);
        state.offsets.append(last_offset + 1);
        state.offsets.commit(last_offset + 1);
        self.disk_space().appended(total_bytes as u64);
        state.remember(batch, self.io.wall_clock_ms());
        Ok(Replayed::Appended { sealed: sealed.is_some() })
    }

    /// Flushes the sealed chunks and evicts them.
    ///
    /// # Errors
    /// The first failed step.
    pub async fn write_full_chunks(self: &Rc<Self>) -> Result<(), IoFailure> {
        while self.flush(Goal::Sealed).await? == Written::Yielded {}
        while self.drop_oldest_chunk() {}
        Ok(())
    }

    /// Flushes the whole tail and evicts it, except for the last partial page, which the next chunk needs.
    ///
    /// # Errors
    /// The first failed step.
    pub async fn write_tail(self: &Rc<Self>) -> Result<(), IoFailure> {
        let _ = self.flush(Goal::Committed).await?;
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        if state.offsets.written().offset < state.offsets.end() {
            return Ok(());
        }
        let active = state.active();
        let at =
            LogPosition { segment: active.base_offset, position: active.bytes, offset: state.offsets.end() };
        if let Some(open) = state.tail.chunks().back().filter(|last| !last.sealed) {
            let page = open.filled() / PAGE_BYTES * PAGE_BYTES;
            state.carry = Some((at, open.view(page, open.filled()).to_vec()));
        }
        while self.drop_front(state) {}
        Ok(())
    }
}

impl LogState {
    /// Applies a batch to the leader epoch cache and the producer state.
    fn remember(&mut self, batch: &StoredBatch<'_>, now_ms: i64) {
        self.epochs.note_batch(batch.header.format, batch.header.leader_epoch, batch.header.base_offset);
        if let Some(view) = batch.view() {
            note_stored(&view, &mut self.producers, &mut self.transactions, now_ms);
        }
        self.settle_transactions();
    }
}
