//! A log's entry in a checkpoint, with the identity by which the next start recognizes its directory.
//!
//! The identity comes from the content and not from an id file, because a copy would include that file and be
//! indistinguishable from the original. It is recorded when a chunk is flushed, so it costs an append
//! nothing.

use std::collections::{BTreeSet, VecDeque};

use super::tail::Chunk;
use super::{Log, LogPosition};
use crate::checkpoint::PartitionCheckpoint;
use crate::state::{Anchor, LogIdentity};

/// What a log remembers for its [`LogIdentity`].
#[derive(Default)]
pub(super) struct IdentityState {
    /// The last batch of each recent flush, with its segment, oldest first.
    flushed: VecDeque<(i64, Anchor)>,
    /// Base offsets of deleted segments whose files may still exist.
    deleting: BTreeSet<i64>,
}

impl IdentityState {
    /// Records the last batch of a flushed chunk. `synced` is the offset up to which the log is synced.
    pub fn note_flush(&mut self, chunk: &Chunk, synced: i64) {
        let Some((position, header)) = chunk.last_written_batch() else { return };
        if self.flushed.back().is_none_or(|(_, last)| last.base_offset < header.base_offset) {
            self.flushed.push_back((chunk.segment, Anchor::of(&header, position)));
        }
        while self.flushed.get(1).is_some_and(|(_, next)| next.base_offset < synced) {
            self.flushed.pop_front();
        }
    }

    /// Discards the recorded batches after a truncation.
    pub fn forget_batches(&mut self) {
        self.flushed.clear();
    }

    pub fn begin_deletion(&mut self, base_offsets: &[i64]) {
        self.deleting.extend(base_offsets);
    }

    /// Records that the files of these segments are durably deleted.
    pub fn end_deletion(&mut self, base_offsets: &[i64]) {
        self.deleting.retain(|base_offset| base_offsets.binary_search(base_offset).is_err());
    }
}

impl Log {
    /// The checkpoint entry for the log's current state.
    pub fn checkpoint_entry(&self) -> PartitionCheckpoint {
        self.checkpoint_entry_up_to(self.with_state(|state| state.synced()))
    }

    /// The checkpoint entry for a log whose records before `synced` are in synced segments.
    pub(crate) fn checkpoint_entry_up_to(&self, synced: LogPosition) -> PartitionCheckpoint {
        self.with_state(|state| PartitionCheckpoint {
            id: self.id(),
            name: self.name().clone(),
            // Below `Disk` durability, a crash may keep a new log start offset but lose the records before it.
            log_start: state.local_start().min(state.end()),
            synced,
            cleaned: state.cleaned(),
            moves: state.moves(),
            leads: state.needs_segment_scan(),
            epochs: state.stored_epochs(),
            producers: state.producers().entries().into_iter().cloned().collect(),
            open: state.transactions().open_at(synced.offset),
            aborted: state.transactions().unindexed(synced.offset),
            told: state.external_high_watermark(),
            cut_below: state.truncated_below(),
        })
    }

    /// The identity for a checkpoint with this synced position.
    pub fn identity(&self, synced: LogPosition) -> LogIdentity {
        let state = self.state.borrow();
        let last = state.identity.flushed.iter().rev().find(|(_, anchor)| anchor.base_offset < synced.offset);
        let anchor = last.filter(|(segment, _)| *segment == synced.segment).map(|(_, anchor)| *anchor);
        let first_kept = state.segments.first().map(|segment| segment.base_offset);
        let first_file = first_kept.into_iter().chain(state.identity.deleting.first().copied()).min();
        let first_file = first_file.filter(|_| !state.is_truncating).unwrap_or(i64::MIN);
        let aborted_checksum = Some(state.transactions.aborted_checksum(state.local_start()..synced.offset));
        LogIdentity { anchor, first_file, is_truncating: state.is_truncating, aborted_checksum }
    }
}
