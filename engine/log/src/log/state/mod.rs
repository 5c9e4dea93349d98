//! The part of a log that an append, a flush or a truncation changes in one step. It is in one `RefCell`, which is never held across a yield.
//!
//! Any module may read it. Only the methods in these files change it, and each takes the proof of the locks that it needs:
//!
//! | file | changes | lock |
//! |---|---|---|
//! | `appender` | the log end, and what describes the batches up to there | append |
//! | `flusher` | what the segment files have | flush |
//! | `index` | which index entries are in memory | index |
//! | `progress` | how far records are committed, replicated, synced and checkpointed | none |
//! | `upkeep` | settings, rolls, the log start, evictions and findings | none |

mod appender;
mod flusher;
mod index;
mod progress;
mod upkeep;

use std::sync::Arc;

use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{EpochHistory, LogPosition, ProducerState};
use thalweg_engine_format::unit::{Offset, Position};
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::io::Monotonic;

use super::commit::JournalPosition;
use super::flush::unsynced::Unsynced;
use super::history::History;
use super::offsets::LogOffsets;
use super::producers::LogProducers;
use super::segment::Segments;
use super::segment::linked::if_linked;
use super::segment::state::RollNeed;
use super::status::Status;
use super::tail::Tail;
use super::tier::TieringState;
use super::{Isolation, Segment};
use crate::volume::Volume;

pub use appender::AppendLock;
pub(crate) use appender::Appender;
pub(crate) use flusher::{FlushLock, Flusher, Queue};

pub struct LogState {
    options: Arc<LogOptions>,
    status: Status,
    offsets: LogOffsets,
    segments: Segments,
    tail: Tail,
    unsynced: Unsynced,

    journal: JournalPosition,
    producers: LogProducers,
    epochs: EpochHistory,
    history: History,
    /// Compaction has left no gap between two segments; see [`Log::note_sealed`](super::Log::note_sealed).
    pub(super) is_sealed: bool,
    tier: Option<Box<TieringState>>,
    /// The round in which the log had its last turn to roll; see `TailCache::admits_roll`.
    roll_round: u64,
}

impl LogState {
    pub(super) fn recovered(
        seed: LogSeed,
        volume: &Volume,
        tail: Tail,
        options: Arc<LogOptions>,
    ) -> LogState {
        let mut segments = Segments::recovered(&seed, &options);
        let io = volume.io();
        segments.active_mut().resume(io.random(), io.now());
        let active = segments.active();
        let end =
            LogPosition { segment: active.base_offset(), position: active.bytes(), offset: seed.end_offset };
        let mut unsynced = Unsynced::default();
        if end.position > 0 {
            unsynced.note_trimmed(end.base());
        } else if active.created() {
            // The process that created the file may have been killed before it synced the directory.
            unsynced.note_name();
        }
        segments.linked_end = if_linked(io, &seed.directory, end);
        let mut offsets = LogOffsets::recovered(seed.start(), end, seed.high_watermark.map(Offset::new));
        let (history, mut transactions, mut epochs) = (History::new(&seed), seed.transactions, seed.epochs);
        if let Some(log_start) = epochs.take_remote_start().filter(|start| *start < seed.log_start) {
            offsets.recover_remote_part(Offset::new(log_start));
            epochs.truncate_from_start(log_start);
            // A transaction index that outlived its segment may be of another history than the remote part.
            transactions.trim(seed.log_start);
        }
        transactions.advance_high_watermark(offsets.high_watermark().get());
        transactions.forget_synced(seed.end_offset);
        let mut producers = LogProducers::default();
        producers.replace(ProducerState { producers: seed.producers, transactions });
        LogState {
            options: volume.options.copy_of(options),
            is_sealed: false,
            status: seed.corruption.map_or(Status::Open, Status::Corrupt),
            offsets,
            segments,
            tail,
            unsynced,

            journal: JournalPosition::new(seed.unflushed),
            producers,
            epochs,
            history,
            tier: None,
            roll_round: 0,
        }
    }

    /// The offset after the last record that is visible at this isolation level.
    pub(super) fn visible_end(&self, isolation: Isolation) -> Offset {
        let unstable = match isolation {
            Isolation::Replica => return self.offsets.fetchable(),
            Isolation::Uncommitted => None,
            Isolation::Committed => self.producers.transactions.first_unstable(),
        };
        let (log_start, high_watermark) = (self.log_start(), self.high_watermark());
        unstable.map_or(high_watermark, |first| Offset::new(first).max(log_start).min(high_watermark))
    }

    /// Does nothing if the segment at `base` has left the log.
    fn change_segment(&mut self, base: Offset, change: impl FnOnce(&mut Segment)) {
        if let Some(segment) = self.segments.find_mut(base) {
            change(segment);
        }
    }

    /// Updates the transaction state after the high watermark may have advanced.
    fn settle_transactions(&mut self) {
        self.producers.transactions.advance_high_watermark(self.high_watermark().get());
    }

    pub(super) fn options(&self) -> &Arc<LogOptions> {
        &self.options
    }

    pub(super) fn status(&self) -> &Status {
        &self.status
    }

    pub(super) fn offsets(&self) -> &LogOffsets {
        &self.offsets
    }

    pub(super) fn segments(&self) -> &Segments {
        &self.segments
    }

    pub(super) fn tail(&self) -> &Tail {
        &self.tail
    }

    pub(super) fn unsynced(&self) -> &Unsynced {
        &self.unsynced
    }

    pub(super) fn journal(&self) -> &JournalPosition {
        &self.journal
    }

    pub(super) fn producers(&self) -> &LogProducers {
        &self.producers
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    pub(super) fn tier(&self) -> Option<&TieringState> {
        self.tier.as_deref()
    }

    /// The number of producers whose state is kept.
    pub fn producer_count(&self) -> usize {
        self.producers.table.count()
    }

    pub fn has_producers(&self) -> bool {
        !self.producers.table.is_empty()
    }

    pub fn epochs(&self) -> &EpochHistory {
        &self.epochs
    }

    pub fn local_start(&self) -> Offset {
        self.offsets.local_start()
    }

    pub(super) fn log_start(&self) -> Offset {
        self.offsets.log_start()
    }

    pub(super) fn high_watermark(&self) -> Offset {
        self.offsets.high_watermark()
    }

    pub(super) fn out_of_range(&self) -> ReadError {
        ReadError::OutOfRange {
            log_start: self.log_start().get(),
            high_watermark: self.high_watermark().get(),
        }
    }

    pub(super) fn active(&self) -> &Segment {
        self.segments.active()
    }

    pub(super) fn end_position(&self) -> LogPosition {
        LogPosition::new(self.active().base(), Position::new(self.active().bytes()), self.offsets.end())
    }

    /// The first dirty offset: the log is compacted below it.
    pub fn cleaned(&self) -> Offset {
        self.history.first_dirty_offset
    }

    /// The offset that the next batch gets.
    pub fn end(&self) -> Offset {
        self.offsets.end()
    }

    /// The position up to which the segments are synced, so that the data survives without the journal.
    pub fn synced(&self) -> LogPosition {
        self.offsets.synced()
    }

    /// The number of bytes that are not written to a segment file yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.tail.unwritten_bytes()
    }

    /// How urgently a batch of `bytes` needs a new segment.
    pub(super) fn roll_need(
        &self,
        bytes: usize,
        last_offset: Offset,
        timestamp_ms: i64,
        now: Monotonic,
    ) -> RollNeed {
        if self.history.is_truncating() {
            // A truncation shortens the file of the active segment.
            RollNeed::None
        } else if self.segments.must_leave_linked_segment() {
            RollNeed::Now
        } else {
            self.active().roll_need(&self.options, bytes, last_offset.get(), timestamp_ms, now)
        }
    }
}
