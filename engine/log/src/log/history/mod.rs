//! What has happened to a log apart from appends, and its entry in a checkpoint, by whose identity the next start recognizes it.
//!
//! Invariant: a truncation shortens files only while `is_truncating`, after that is durable. Its lock order: the append
//! lock, the volume's checkpoint lock, the flush lock, the index lock.
//!
//! The identity comes from the content and not from an id file, because a copy would include that file and be
//! indistinguishable from the original. It is recorded when a chunk is flushed, so it costs an append
//! nothing.

pub(super) mod amend;
mod boundary;
mod carry;
pub(super) mod purge;
pub(super) mod removals;
mod restart;
pub(super) mod rewind;
mod shortening;
pub(super) mod truncation;

use std::collections::{BTreeSet, VecDeque};

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{Anchor, LogIdentity, LogPosition};
use thalweg_engine_format::unit::Offset;

use super::tail::Chunk;
use super::{Log, LogState};

#[derive(Default)]
pub(crate) struct History {
    /// The first dirty offset: the log is compacted below it.
    pub(super) cleaned: i64,
    /// How often the log was moved to another log directory.
    pub(super) moves: u32,
    /// Whether a truncation is in progress: it is not durable yet, or the segments still hold
    /// truncated data.
    is_truncating: bool,
    /// The number of truncations since the log was opened.
    truncations: u32,
    /// The last batch of each recent flush, with its segment, oldest first.
    flushed: VecDeque<(i64, Anchor)>,
    /// Base offsets of deleted segments whose files may still exist.
    deleting: BTreeSet<i64>,
}

impl History {
    pub fn new(seed: &LogSeed) -> History {
        History { cleaned: seed.first_dirty_offset(), moves: seed.moves, ..History::default() }
    }

    pub fn is_truncating(&self) -> bool {
        self.is_truncating
    }

    /// Records the last batch of a flushed chunk. `synced` is the offset up to which the log is synced.
    pub fn note_flush(&mut self, chunk: &Chunk, synced: Offset) {
        let Some((position, header)) = chunk.last_written_batch() else { return };
        if self.flushed.back().is_none_or(|(_, last)| last.base_offset < header.base_offset) {
            self.flushed.push_back((chunk.segment, Anchor::of(&header, position)));
        }
        while self.flushed.get(1).is_some_and(|(_, next)| next.base_offset < synced.get()) {
            self.flushed.pop_front();
        }
    }

    fn begin_truncation(&mut self, end: i64) {
        (self.is_truncating, self.truncations) = (true, self.truncations.wrapping_add(1));
        self.cleaned = self.cleaned.min(end);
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
            moves: state.history.moves,
            leads: state.needs_segment_scan(),
            epochs: state.stored_epochs(),
            producers: state.producers().entries().into_iter().cloned().collect(),
            open: state.producers.transactions.open_at(synced.offset),
            aborted: state.producers.transactions.unindexed(synced.offset),
            told: state.offsets.external_high_watermark(),
            cut_below: state.journal.truncated_below.map(|sequence| sequence.get()),
        })
    }
}

impl LogState {
    /// The identity for a checkpoint with this synced position.
    pub fn identity(&self, synced: LogPosition) -> LogIdentity {
        let last = self.history.flushed.iter().rev().find(|(_, anchor)| anchor.base_offset < synced.offset);
        let anchor = last.filter(|(segment, _)| *segment == synced.segment).map(|(_, anchor)| *anchor);
        let first_kept = self.segments.first().map(|segment| segment.base_offset);
        let first_file = first_kept.into_iter().chain(self.history.deleting.first().copied()).min();
        let first_file = first_file.filter(|_| !self.history.is_truncating).unwrap_or(i64::MIN);
        let aborted_checksum =
            Some(self.producers.transactions.aborted_checksum(self.local_start()..synced.offset));
        LogIdentity { anchor, first_file, is_truncating: self.history.is_truncating, aborted_checksum }
    }
}
