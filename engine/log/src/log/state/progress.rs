//! Reports of how far a log's records have come: committed, replicated, synced, checkpointed or spilled.
//!
//! They need no lock. None of them moves the log end or the written position, and [`LogOffsets`](crate::log::offsets::LogOffsets) keeps
//! each stage behind the one before it.

use std::path::PathBuf;

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_journal::journal::CommitTicket;

use super::LogState;
use crate::log::commit::{Change, Direct};
use crate::log::flush::unsynced::SyncMark;
use crate::log::{Checkpointed, Log};

/// What the storage layer and recovery report.
impl Log {
    /// Records that the segments are synced up to `position`.
    pub fn note_synced(&self, position: LogPosition) {
        let state = &mut *self.state.borrow_mut();
        if state.offsets.sync(position) {
            state.producers.transactions.forget_synced(position.offset);
            state.journal.forget_evicted(position.end());
        }
    }

    /// Records that a checkpoint with this entry is durable.
    pub fn note_checkpointed(&self, Checkpointed { log_start, synced, may_exceed_journal }: Checkpointed) {
        let state = &mut *self.state.borrow_mut();
        state.offsets.checkpoint(log_start, synced);
        state.journal.set_may_exceed(may_exceed_journal && state.is_contiguous_from(synced));
    }

    /// Clears `may_exceed_journal` while a checkpoint without that flag is written, because it supersedes the earlier one.
    pub fn clear_may_exceed_journal(&self) {
        self.state.borrow_mut().journal.set_may_exceed(false);
    }

    /// How often the log has moved to another log directory.
    pub fn moves(&self) -> u32 {
        self.state().history.moves
    }

    /// Continues the history of an earlier log with this id, whose journal entries lie below these sequences, and that has had `moves`.
    pub fn succeed(&self, sequences: [u64; 2], moves: u32) {
        let state = &mut *self.state.borrow_mut();
        (state.journal.truncated_below, state.history.moves) = (sequences.map(Sequence::new), moves);
    }
}

impl LogState {
    /// Records that everything below `end` is as durable as the topic requires.
    pub(crate) fn commit(&mut self, end: Offset) {
        self.offsets.commit(end);
        self.settle_transactions();
    }

    /// Sets whether replication controls the high watermark. Returns whether that has advanced.
    pub(crate) fn set_external_high_watermark(&mut self, is_external: bool) -> bool {
        self.offsets.set_external(is_external).then(|| self.settle_transactions()).is_some()
    }

    /// Advances the high watermark to `offset`, as far as records are committed. Returns whether it has advanced.
    pub(crate) fn advance_high_watermark(&mut self, offset: Offset) -> bool {
        self.offsets.advance_high_watermark(offset).then(|| self.settle_transactions()).is_some()
    }

    /// Sets the offset up to which commits may advance the high watermark.
    pub(crate) fn set_replicated(&mut self, offset: Offset) {
        self.offsets.set_replicated(offset);
    }

    /// The queue of direct appends. Only `commit` can call its methods, and it has no offset of the log.
    pub(crate) fn direct_appends(&mut self) -> &mut Direct {
        &mut self.journal.direct
    }

    pub(crate) fn note_segment_synced(&mut self, mark: SyncMark) {
        self.unsynced.synced(mark);
    }

    /// Records that the segment that was trimmed cannot look complete after a power loss.
    pub(crate) fn note_growth_synced(&mut self) {
        self.unsynced.trimmed_segment = None;
    }

    /// Records that a file was created, so the directory needs a sync.
    pub(crate) fn note_new_name(&mut self) {
        self.unsynced.note_name();
    }

    /// Records that the names of the first `names` created files are durable.
    pub(crate) fn note_names_synced(&mut self, names: u64) {
        self.unsynced.names_synced(names);
    }

    /// Records the commit of an amendment with a state that the log has already.
    pub(crate) fn note_amendment(&mut self, commit: CommitTicket) {
        self.journal.last_amendment = Some(commit);
    }

    /// Records that a restart finds this log start offset or a higher one.
    pub(crate) fn note_start_stored(&mut self, log_start: Offset) {
        self.offsets.store_start(log_start);
    }

    /// Keeps the durable journal from this commit on, until the [change](Self::begin_change) ends.
    pub(crate) fn note_change_submitted(&mut self, first: Sequence) {
        self.journal.change = Change::Submitted(first);
    }

    pub(crate) fn end_change(&mut self) {
        self.journal.change = Change::None;
    }

    pub(crate) fn note_tombstone(&mut self) {
        self.journal.has_tombstone = true;
    }

    /// Records a file of the current [spill](Self::begin_spill), to delete it at the end.
    pub(crate) fn note_spill_file(&mut self, path: PathBuf) {
        self.journal.spill.iter_mut().for_each(|spill| spill.files.push(path.clone()));
    }

    /// Records that the spill files durably have the unsynced records below `end`.
    pub(crate) fn note_spilled(&mut self, end: Offset) {
        self.journal.spill.iter_mut().for_each(|spill| spill.kept = end);
    }

    /// Ends the spill if none of its records is at or above `offset`, and returns its files.
    pub(crate) fn end_spill(&mut self, offset: Offset) -> Option<Vec<PathBuf>> {
        self.journal.spill.take_if(|spill| spill.until <= offset).map(|spill| spill.files)
    }
}
