//! The changes of a log's state that move neither its end nor the content of a segment file, and so need no lock: settings, status and
//! epochs, rolls, deletions at the front, evictions, and what lookups have found.

use std::ops::Range;
use std::sync::Arc;

use thalweg_engine_format::format::time_index::TimestampOffset;
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::state::producer::ProducerSequence;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::Rejection;

use super::LogState;
use crate::canary::Canary;
use crate::log::files::DeletionLock;
use crate::log::history::PendingDeletion;
use crate::log::status::Status;
use crate::log::tail::Chunk;
use crate::log::{Log, ProducerBudget, Segment, Tiering, VerificationGuard};

impl Log {
    /// Counts the log's producer state against `budget`.
    pub fn charge_producers_to(&self, budget: &Arc<ProducerBudget>) {
        self.state.borrow_mut().producers.charge_to(budget);
    }
}

impl LogState {
    pub(crate) fn set_options(&mut self, options: Arc<LogOptions>) {
        self.options = options;
    }

    pub(crate) fn set_tiering(&mut self, tiering: Option<Tiering>) {
        match tiering {
            Some(_) => self.tier.get_or_insert_default().tiering = tiering,
            None => self.tier = None,
        }
    }

    pub(crate) fn set_uploaded_end(&mut self, end: Offset) {
        self.tier.get_or_insert_default().uploaded_end = Some(end);
    }

    pub(crate) fn begin_closing(&mut self) {
        self.status.begin_closing();
    }

    pub(crate) fn note_removed(&mut self) {
        self.status = Status::Removed;
    }

    /// Starts a leader epoch at the log end offset.
    pub(crate) fn begin_epoch(&mut self, epoch: i32) {
        self.epochs.assign(epoch, self.end().get());
    }

    /// Drops an epoch in which this broker led and wrote nothing. No other log has it, so every leader would answer a fetch in
    /// it with a divergence that no truncation removes.
    pub(crate) fn forget_empty_epoch(&mut self) {
        if !Canary::EmptyEpochKept.is_active() {
            self.epochs.truncate_from_end(self.end().get());
        }
    }

    /// Ends the active segment and starts the next at the end of the log. `random` picks its jitter.
    pub(crate) fn roll(&mut self, random: u64) {
        let end = self.end();
        self.tail.seal();
        if let Some(tier) = &mut self.tier {
            tier.rolled.push((end, self.producers.snapshot(end)));
        }
        self.segments.roll(Segment::new(end.get(), &self.options, random));
    }

    /// Advances the log start offset, and forgets the epochs and aborted transactions below it.
    pub(crate) fn start_at(&mut self, offset: Offset) {
        self.offsets.start_at(offset);
        self.forget_below_start();
    }

    /// Removes the segments up to the one at `last`, which ends at `next`. If their records are `kept_remotely`, only the local start moves.
    pub(crate) fn remove_segments(&mut self, log: &Log, last: Offset, next: Offset, kept_remotely: bool) {
        assert!(next <= self.high_watermark().max(self.local_start()), "deletion of unreplicated records");
        self.segments.remove_through(last);
        // Segments that were already below the local start say nothing about the remote part.
        if !kept_remotely && next > self.local_start() {
            self.offsets.start_at(next);
        }
        self.offsets.start_locally_at(next);
        self.forget_below_start();
        self.offsets.drop_below(LogPosition::start_of(next));
        self.unsynced.forget(|base| base < next);
        self.journal.forget_evicted(self.offsets.synced_end());
        // Deleted segments are never synced, so a power loss can leave a hole before the next segment.
        if !self.is_contiguous_from(self.offsets.checkpointed()) {
            self.journal.set_may_exceed(false);
        }
        while self.tail.chunks().front().is_some_and(|chunk| chunk.segment <= last) {
            self.evict_front(log);
        }
    }

    fn forget_below_start(&mut self) {
        self.epochs.truncate_from_start(self.log_start().get());
        self.producers.transactions.trim(self.local_start().get());
    }

    /// Records that the files of these removed segments are still to be deleted.
    pub(crate) fn begin_deletion(&mut self, base_offsets: Vec<Offset>) -> PendingDeletion {
        self.history.begin_deletion(base_offsets)
    }

    pub(crate) fn end_deletion(&mut self, _: &DeletionLock, deletion: &PendingDeletion) {
        self.history.end_deletion(deletion);
    }

    /// Evicts the oldest chunk, which is written. Returns whether there was one.
    pub(crate) fn evict_written_front(&mut self, log: &Log) -> bool {
        let is_written = |chunk: &Chunk| chunk.end_offset <= self.offsets.written_end();
        assert!(self.tail.chunks().front().is_none_or(is_written), "eviction of unwritten records");
        self.evict_front(log)
    }

    /// Evicts the oldest chunk, written or not. Returns whether there was one.
    pub(super) fn evict_front(&mut self, log: &Log) -> bool {
        let Some(chunk) = self.tail.chunks_mut().pop_front() else { return false };
        log.tails.dropped(&log.volume().tails, chunk.memory_bytes(), self.tail.chunks().is_empty());
        self.journal.note_evicted(&chunk, &self.offsets);
        true
    }

    /// Evicts a tail that is written up to its end `at`. The last partial page stays, so the next append does not wait for a read.
    pub(crate) fn evict_written_tail(&mut self, log: &Log, at: LogPosition) {
        assert!(self.offsets.written_end() >= self.end(), "eviction of unwritten records");
        self.tail.keep_last_page(at);
        while self.evict_front(log) {}
    }

    /// Records the timestamp of a segment's first batch, as read from its file.
    pub(crate) fn note_first_timestamp(&mut self, base: Offset, first_ms: Option<i64>) {
        self.change_segment(base, |segment| segment.note_first_timestamp(first_ms));
    }

    /// Records the greatest timestamp that a lookup has found in a whole segment. None if no record has one.
    pub(crate) fn note_max_timestamp(&mut self, base: Offset, max: Option<TimestampOffset>) {
        self.change_segment(base, |segment| segment.note_max_timestamp(max));
    }

    /// Records that the log is durably compacted below `end`.
    pub(crate) fn note_cleaned(&mut self, end: Offset) {
        self.history.first_dirty_offset = self.history.first_dirty_offset.max(end);
    }

    /// Forgets the aborted transactions with these markers, of which compaction leaves nothing.
    pub(crate) fn forget_aborted(&mut self, markers: &[i64]) {
        self.producers.transactions.forget_aborted(markers);
    }

    /// Records that a transaction index has the aborted transactions of the segment with these offsets.
    pub(crate) fn note_aborted_indexed(&mut self, segment: Range<Offset>) {
        self.producers.transactions.mark_indexed(&Offset::bare(segment));
    }

    pub(crate) fn expire_producers(&mut self, now_ms: i64) {
        self.producers.expire(now_ms, self.options.producer_id_expiration_ms);
    }

    pub(crate) fn begin_verification(
        &mut self,
        claim: &ProducerSequence,
        bumps_epoch: bool,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, Rejection> {
        self.producers.begin_verification(claim, bumps_epoch, now_ms)
    }
}
