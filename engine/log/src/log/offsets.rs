//! A log's offsets: its start, its end, and the progress of each stage after an append.
//!
//! ```text
//! synced <= written <= committed <= fetchable <= end        log start <= local start <= high watermark <= end
//! ```
//!
//! Only a large append that goes straight to its segment is written before it is committed (`direct`). If
//! this broker has the only replica, consumers see what is committed, or everything with `durability=memory`.
//! With other replicas, the partition's leader determines the high watermark (`is_external`). Followers read up to
//! `fetchable`, which is above `committed` only with early replication (`early`).

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;

use crate::canary::Canary;

/// A log's offsets; the module documentation gives their order.
#[derive(Clone, Copy, Debug)]
pub struct LogOffsets {
    log_start: Offset,
    /// The lowest offset on disk. The records between the two starts are only in remote storage.
    local_start: Offset,
    /// The durable log start offset: a restart finds this one or a higher one.
    durable_start: Offset,
    /// The log end offset, which the next batch gets.
    end: Offset,
    /// The offset after the last batch that is as durable as the topic requires.
    committed: Offset,
    /// Offset after the last batch that followers may fetch.
    fetchable: Offset,
    /// On the leader: the offset below which every in-sync follower has all records.
    replicated: Offset,
    /// The offset below which consumers may read.
    high_watermark: Offset,
    is_external: bool,
    /// The position up to which the log is written to segment files.
    written: LogPosition,
    /// The position up to which the log survives a power loss without the journal.
    synced: LogPosition,
    /// The synced position that the last durable checkpoint records.
    checkpointed: LogPosition,
}

impl LogOffsets {
    /// The offsets of a log whose segments are synced up to `at`. `external` is the last known high watermark,
    /// if the log is replicated.
    pub fn recovered(log_start: Offset, at: LogPosition, external: Option<Offset>) -> LogOffsets {
        let end = at.end();
        LogOffsets {
            log_start,
            local_start: log_start,
            durable_start: log_start,
            end,
            committed: end,
            fetchable: end,
            // The last known high watermark may be far beyond the synced records. The journal's replay returns to it.
            replicated: external.unwrap_or(Offset::UNKNOWN),
            high_watermark: external.map_or(end, |external| external.clamp(log_start, end.max(log_start))),
            is_external: external.is_some(),
            written: at,
            synced: at,
            checkpointed: at,
        }
    }

    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    pub fn local_start(&self) -> Offset {
        self.local_start
    }

    /// The log start offset, if it is below the local start.
    pub fn remote_start(&self) -> Option<Offset> {
        (self.log_start < self.local_start).then_some(self.log_start)
    }

    /// Lowers the log start offset of a recovered log to the start of its remote part.
    pub fn recover_remote_part(&mut self, log_start: Offset) {
        (self.log_start, self.durable_start) = (log_start, log_start);
    }

    pub fn durable_start(&self) -> Offset {
        self.durable_start
    }

    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn committed(&self) -> Offset {
        self.committed
    }

    pub fn fetchable(&self) -> Offset {
        self.fetchable
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The high watermark, if replication controls it.
    pub fn external_high_watermark(&self) -> Option<Offset> {
        self.is_external.then_some(self.high_watermark)
    }

    pub fn written(&self) -> LogPosition {
        self.written
    }

    pub fn synced(&self) -> LogPosition {
        self.synced
    }

    pub fn written_end(&self) -> Offset {
        self.written.end()
    }

    pub fn synced_end(&self) -> Offset {
        self.synced.end()
    }

    /// The offset below which all records are committed and written.
    pub fn flushed_end(&self) -> Offset {
        self.written_end().min(self.committed)
    }

    pub fn is_flushed(&self) -> bool {
        self.flushed_end() >= self.end
    }

    pub fn checkpointed(&self) -> LogPosition {
        self.checkpointed
    }

    /// Advances the log end offset after an append.
    pub fn append(&mut self, end: Offset) {
        assert!(end > self.end, "an append that adds nothing");
        self.end = end;
    }

    /// Records that everything below `end` is as durable as the topic requires.
    pub fn commit(&mut self, end: Offset) {
        self.committed = self.committed.max(end.min(self.end));
        self.fetchable = self.fetchable.max(self.committed);
        debug_assert!(self.fetchable <= self.end, "offsets are out of order: {self:?}");
        let visible = if self.is_external { self.committed.min(self.replicated) } else { self.committed };
        self.high_watermark = self.high_watermark.max(visible);
    }

    /// Lets followers fetch up to the log end offset.
    pub fn make_fetchable(&mut self) {
        self.fetchable = self.end;
    }

    /// Sets the offset up to which commits may advance the high watermark.
    pub fn set_replicated(&mut self, offset: Offset) {
        self.replicated = offset;
    }

    /// Advances the high watermark to the log end offset, durable or not, unless replication controls it.
    pub fn expose_all(&mut self) {
        if !self.is_external {
            self.high_watermark = self.end;
        }
    }

    /// Sets whether replication controls the high watermark. If it does not, the high watermark advances to
    /// the committed offset. Returns whether it advanced.
    pub fn set_external(&mut self, is_external: bool) -> bool {
        let before = self.high_watermark;
        self.is_external = is_external;
        self.commit(self.committed);
        self.high_watermark > before
    }

    /// Advances the high watermark to `offset`, but not beyond the committed offset. Returns whether it advanced.
    pub fn advance_high_watermark(&mut self, offset: Offset) -> bool {
        let before = self.high_watermark;
        if self.is_external {
            let own = if Canary::HighWatermarkPassesLeader.is_active() { self.end } else { self.committed };
            self.high_watermark = before.max(offset.min(own));
        }
        self.high_watermark > before
    }

    pub fn write(&mut self, position: LogPosition) {
        if position.end() > self.written.end() {
            assert!(position.end() <= self.end, "a write beyond the log end");
            self.written = position;
        }
    }

    /// Advances the synced position, and returns whether it moved.
    pub fn sync(&mut self, position: LogPosition) -> bool {
        let is_more = position.end() > self.synced.end();
        if is_more {
            assert!(position.end() <= self.written.end(), "unwritten records count as synced");
            self.synced = position;
        }
        is_more
    }

    /// Records a durable checkpoint with this log start offset and synced position.
    pub fn checkpoint(&mut self, log_start: Offset, position: LogPosition) {
        self.store_start(log_start);
        self.checkpointed = self.checkpointed.max(position);
    }

    /// Records that a restart finds this log start offset or a higher one.
    pub fn store_start(&mut self, log_start: Offset) {
        self.durable_start = self.durable_start.max(log_start);
    }

    /// Records that all written data is synced and covered by a durable checkpoint.
    pub fn settle(&mut self) {
        assert!(self.is_flushed(), "a log leaves its journal before it is flushed");
        (self.synced, self.checkpointed) = (self.written, self.written);
    }

    /// Advances the log start offset to `offset`.
    pub fn start_at(&mut self, offset: Offset) {
        assert!(offset <= self.end.max(self.local_start), "a log starts beyond its end");
        self.log_start = self.log_start.max(offset);
        self.start_locally_at(offset);
    }

    /// Advances the local start to `offset`.
    pub fn start_locally_at(&mut self, offset: Offset) {
        self.local_start = self.local_start.max(offset);
    }

    /// Moves the written and synced positions out of the deleted segments below `floor`.
    pub fn drop_below(&mut self, floor: LogPosition) {
        let raised = |at: LogPosition| LogPosition { offset: at.end().max(floor.end()).get(), ..floor };
        if self.written.base() < floor.base() {
            self.written = raised(self.written);
        }
        if self.synced.base() < floor.base() {
            self.synced = raised(self.synced);
        }
    }

    /// Resets the offsets for a log that starts at `log_start`, ends at `at` and has nothing on disk.
    pub fn restart(&mut self, log_start: Offset, at: LogPosition) {
        let (end, durable_start) = (at.end(), self.durable_start.min(log_start));
        let empty = LogOffsets::recovered(end, at, self.is_external.then_some(end));
        *self = LogOffsets { log_start, durable_start, ..empty };
    }

    /// Resets the offsets after a truncation to `at`, which is a position in a segment.
    pub fn truncate_to(&mut self, at: LogPosition) {
        let end = at.end();
        assert!(end <= self.end, "a truncation extends the log");
        self.end = end;
        (self.committed, self.fetchable, self.replicated) = (end, end, Offset::UNKNOWN);
        self.log_start = self.log_start.min(end);
        self.local_start = self.local_start.min(end);
        self.durable_start = self.durable_start.min(end);
        self.high_watermark = self.high_watermark.min(end);
        (self.written, self.synced, self.checkpointed) = (at, at, at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A checkpoint with this position would free the only durable copy of the records.
    #[test]
    #[should_panic(expected = "unwritten records count as synced")]
    fn a_sync_cannot_pass_the_written_position() {
        let mut offsets = LogOffsets::recovered(Offset::new(0), LogPosition::default(), None);
        offsets.append(Offset::new(1));
        offsets.sync(LogPosition { segment: 0, position: 70, offset: 1 });
    }
}
