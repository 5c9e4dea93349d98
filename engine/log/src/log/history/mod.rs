//! What has happened to a log apart from appends, and its entry in a checkpoint, by whose identity the next start recognizes it.
//!
//! Invariant: a truncation shortens files only while `is_truncating`, after that is durable.
//!
//! The identity comes from the content and not from an id file, because a copy would include that file and be
//! indistinguishable from the original. It is recorded when a chunk is flushed, so it costs an append
//! nothing.

pub(super) mod amend;
mod boundary;
mod carry;
pub(super) mod purge;
pub(super) mod removals;
pub(super) mod restart;
pub(super) mod rewind;
mod shortening;
pub(super) mod truncation;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{Anchor, LogIdentity, LogPosition};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::reactor::Boxed;

use self::boundary::position_of;
use self::restart::{restart_at, truncate_into_remote, validated};
use self::truncation::{Remainder, Truncation, append_error, quiesce};
use super::tail::Chunk;
use super::{Log, LogState};
use crate::log::producers::rebuild::rebuild_producers;

#[derive(Default)]
pub(crate) struct History {
    /// The first dirty offset: the log is compacted below it.
    pub(super) first_dirty_offset: Offset,
    /// How often the log was moved to another log directory.
    pub(super) moves: u32,
    /// Whether a truncation is in progress: it is not durable yet, or the segments still hold
    /// truncated data.
    is_truncating: bool,
    /// The number of truncations since the log was opened.
    truncations: u32,
    /// The last batch of each recent flush, with its segment, oldest first.
    flushed: VecDeque<(Offset, Anchor)>,
    /// Base offsets of deleted segments whose files may still exist, each with the number of truncations before its deletion.
    deleting: BTreeMap<Offset, u32>,
}

impl History {
    pub fn new(seed: &LogSeed) -> History {
        History {
            first_dirty_offset: Offset::new(seed.first_dirty_offset),
            moves: seed.moves,
            ..History::default()
        }
    }

    pub fn is_truncating(&self) -> bool {
        self.is_truncating
    }

    /// Records the last batch of a flushed chunk. `synced` is the offset up to which the log is synced.
    pub fn note_flush(&mut self, chunk: &Chunk, synced: Offset) {
        let Some((position, header)) = chunk.last_written_batch() else { return };
        if self.flushed.back().is_none_or(|(_, last)| Offset::new(last.base_offset) < header.base_offset) {
            self.flushed.push_back((chunk.segment, Anchor::of(&header, position)));
        }
        while self.flushed.get(1).is_some_and(|(_, next)| next.base_offset < synced.get()) {
            self.flushed.pop_front();
        }
    }

    pub fn end_truncation(&mut self) {
        self.is_truncating = false;
    }

    pub fn begin_truncation(&mut self, end: Offset) {
        (self.is_truncating, self.truncations) = (true, self.truncations.wrapping_add(1));
        self.first_dirty_offset = self.first_dirty_offset.min(end);
        self.flushed.clear();
    }

    pub fn begin_deletion(&mut self, base_offsets: Vec<Offset>) -> PendingDeletion {
        self.deleting.extend(base_offsets.iter().map(|base_offset| (*base_offset, self.truncations)));
        PendingDeletion { base_offsets, truncations: self.truncations }
    }

    /// Whether the files with this base offset are still those that `deletion` is to remove.
    pub fn is_left_to(&self, deletion: &PendingDeletion, base_offset: Offset) -> bool {
        self.deleting.get(&base_offset) == Some(&deletion.truncations)
    }

    /// Hands the pending deletions from `base_offset` on to a truncation, after which the log may use their names again.
    pub fn take_deletions_from(&mut self, base_offset: Offset) -> impl Iterator<Item = Offset> + use<> {
        self.deleting.split_off(&base_offset).into_keys()
    }

    /// Records that the files of these segments are durably deleted.
    pub fn end_deletion(&mut self, deletion: &PendingDeletion) {
        self.deleting.retain(|base_offset, truncations| {
            *truncations != deletion.truncations || deletion.base_offsets.binary_search(base_offset).is_err()
        });
    }
}

/// Segments that have left a log, and whose files are removed in the background.
pub(crate) struct PendingDeletion {
    pub base_offsets: Vec<Offset>,
    truncations: u32,
}

impl Log {
    /// The checkpoint entry for the log's current state.
    pub fn checkpoint_entry(&self) -> PartitionCheckpoint {
        self.with_state(|state| state.checkpoint_entry(self.id, &self.name, state.synced()))
    }

    /// Waits until the log has applied a truncation or deletion that may be durable already.
    pub async fn wait_for_pending_change(&self) {
        self.wait_until(|state| !state.journal().has_pending_change()).await;
    }

    /// Durably truncates the log to offset `end`, and returns the new log end offset. A batch that spans
    /// `end` is removed whole.
    /// If `end` is below the log start offset, the log is truncated fully and starts at `end`, because the
    /// leader may have other records there. If it is in the remote part, the log keeps that part up to `end`.
    ///
    /// # Errors
    /// If the log is offline or its directory fails. It then rejects appends until a restart.
    pub fn truncate_to(self: &Rc<Self>, end: Offset) -> Boxed<'_, Result<Offset, AppendError>> {
        Box::pin(async move {
            let lock = quiesce(self).await?;
            if end >= self.end() {
                self.state.borrow_mut().forget_empty_epoch();
                return Ok(self.end());
            }
            if end < self.log_start() {
                drop(lock);
                self.truncate_fully_and_start_at(end).await?;
                return Ok(end);
            }
            if end < self.local_start() {
                truncate_into_remote(self, &lock, end).await?;
                return Ok(end);
            }
            let at = position_of(self, end).await.map_err(append_error)?;
            let rebuilt = rebuild_producers(self, at.end()).await.map_err(append_error)?;
            tracing::info!(
                "Truncating {} from offset {} to {} to match the leader's log",
                self.name,
                self.end(),
                at.end()
            );
            Truncation::to(self, &lock, at, Remainder::Prefix(rebuilt)).run().await?;
            drop(lock);
            Ok(at.end())
        })
    }

    /// Truncates the log fully and starts it at `offset`, because the leader has none of its records.
    ///
    /// # Errors
    /// As [`truncate_to`](Self::truncate_to).
    pub fn truncate_fully_and_start_at(
        self: &Rc<Self>,
        offset: Offset,
    ) -> Boxed<'_, Result<(), AppendError>> {
        Box::pin(async move {
            let lock = quiesce(self).await?;
            tracing::info!(
                "Truncating {} fully and starting at offset {offset}: the leader has none of its records",
                self.name
            );
            Truncation::of_all(self, &lock, offset).run().await?;
            drop(lock);
            Ok(())
        })
    }

    /// Durably replaces the log with one whose records from `log_start` up to `next_offset` are in remote storage,
    /// and that has none on disk. `leader_epochs` and `producer_snapshot` are the files that were uploaded with the
    /// segment that ends at `next_offset`; the snapshot may be empty. A crash leaves the old log or the new one.
    ///
    /// # Errors
    /// [`Rejection::Unreadable`] if the offsets or the files are invalid; the log is then unchanged. Otherwise as
    /// [`truncate_to`](Self::truncate_to).
    pub fn restart_after_remote<'a>(
        self: &'a Rc<Self>,
        log_start: Offset,
        next_offset: Offset,
        leader_epochs: &'a [u8],
        producer_snapshot: &'a [u8],
    ) -> Boxed<'a, Result<(), AppendError>> {
        Box::pin(async move {
            let now_ms = self.io.wall_clock_ms();
            let predecessor = validated(log_start, next_offset, leader_epochs, producer_snapshot, now_ms)
                .map_err(|what| Rejection::Unreadable { what })?;
            let lock = quiesce(self).await?;
            restart_at(self, &lock, next_offset, predecessor).await
        })
    }
}

impl LogState {
    /// The checkpoint entry for a log whose records before `synced` are in synced segments.
    pub(crate) fn checkpoint_entry(
        &self,
        id: PartitionId,
        name: &TopicPartition,
        synced: LogPosition,
    ) -> PartitionCheckpoint {
        PartitionCheckpoint {
            id,
            name: name.clone(),
            // Below `Disk` durability, a crash may keep a new log start offset but lose the records before it.
            log_start: self.local_start().min(self.end()).get(),
            synced,
            first_dirty_offset: self.cleaned().get(),
            moves: self.history().moves,
            may_exceed_journal: self.needs_segment_scan(),
            epochs: self.stored_epochs(),
            producers: self.producers().table.entries().into_iter().cloned().collect(),
            open: self.producers().transactions.open_at(synced.offset),
            aborted: self.producers().transactions.unindexed(synced.offset),
            high_watermark: self.offsets().external_high_watermark().map(Offset::get),
            truncated_below: self.journal().truncated_below.map(|sequence| sequence.get()),
        }
    }

    /// The identity for a checkpoint with this synced position.
    pub fn identity(&self, synced: LogPosition) -> LogIdentity {
        let last = self
            .history()
            .flushed
            .iter()
            .rev()
            .find(|(_, anchor)| Offset::new(anchor.base_offset) < synced.end());
        let anchor = last.filter(|(segment, _)| *segment == synced.base()).map(|(_, anchor)| *anchor);
        let first_kept = self.segments().first().map(|segment| segment.base());
        let first_file = first_kept.into_iter().chain(self.history().deleting.keys().next().copied()).min();
        let first_file = first_file.filter(|_| !self.history().is_truncating).unwrap_or(Offset::MIN);
        let aborted_checksum =
            Some(self.producers().transactions.aborted_checksum(self.local_start().get()..synced.offset));
        LogIdentity {
            anchor,
            first_file: first_file.get(),
            is_truncating: self.history().is_truncating,
            aborted_checksum,
        }
    }
}
