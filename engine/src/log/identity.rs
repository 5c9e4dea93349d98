//! What a checkpoint stores to recognize a log's directory at the next start.
//!
//! The identity comes from the content and not from an id file, because a copy would include that file and be
//! indistinguishable from the original. It is recorded when a chunk is flushed, so it costs an append
//! nothing.

use std::collections::{BTreeSet, VecDeque};

use super::tail::Chunk;
use super::{Log, LogPosition};
use crate::batch::BatchHeader;

/// A batch in the segment of a checkpoint's synced position, usually the last one before that position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Anchor {
    /// The byte of the segment at which the batch starts.
    pub position: u64,
    pub base_offset: i64,
    /// The batch's own checksum.
    pub crc: u32,
}

impl Anchor {
    pub(crate) fn of(header: &BatchHeader, position: u64) -> Anchor {
        Anchor { position, base_offset: header.base_offset, crc: header.crc }
    }
}

/// The part of a partition's checkpoint that recovery compares with its directory. Since checkpoint version 8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogIdentity {
    /// None if the segment is empty, or no batch of it has been seen since a truncation or an upgrade.
    pub anchor: Option<Anchor>,
    /// A lower bound on the base offsets of the segment files, even after a crash. A file below it was
    /// restored from elsewhere.
    pub first_file: i64,
    /// The segments may still have batches that a truncation has removed from the log.
    pub is_truncating: bool,
    /// A checksum of the aborted transactions with markers between the log start and the synced position. It
    /// detects lost transaction indexes.
    pub aborted_checksum: Option<u64>,
}

impl Default for LogIdentity {
    /// An identity that matches any directory.
    fn default() -> LogIdentity {
        LogIdentity { anchor: None, first_file: i64::MIN, is_truncating: false, aborted_checksum: None }
    }
}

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
    /// The identity for a checkpoint with this synced position.
    pub(crate) fn identity(&self, synced: LogPosition) -> LogIdentity {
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
