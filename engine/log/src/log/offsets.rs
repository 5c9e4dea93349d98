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

use super::LogPosition;
use crate::canary::Canary;

/// A log's offsets; the module documentation gives their order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogOffsets {
    log_start: i64,
    /// The lowest offset on disk. The records between the two starts are only in remote storage.
    local_start: i64,
    /// The durable log start offset: a restart finds this one or a higher one.
    durable_start: i64,
    /// The log end offset, which the next batch gets.
    end: i64,
    /// The offset after the last batch that is as durable as the topic requires.
    committed: i64,
    /// Offset after the last batch that followers may fetch.
    fetchable: i64,
    /// On the leader: the offset below which every in-sync follower has all records.
    replicated: i64,
    /// The offset below which consumers may read.
    high_watermark: i64,
    is_external: bool,
    /// The position up to which the log is written to segment files.
    written: LogPosition,
    /// The position up to which the log survives a power loss without the journal.
    synced: LogPosition,
    /// The synced position that the last durable checkpoint records.
    checkpointed: LogPosition,
}

impl LogOffsets {
    /// The offsets of a log whose segments are synced up to `end`. `external` is the last known high watermark,
    /// if the log is replicated.
    pub fn recovered(log_start: i64, end: LogPosition, external: Option<i64>) -> LogOffsets {
        LogOffsets {
            log_start,
            local_start: log_start,
            durable_start: log_start,
            end: end.offset,
            committed: end.offset,
            fetchable: end.offset,
            // The last known high watermark may be far beyond the synced records. The journal's replay returns to it.
            replicated: external.unwrap_or(-1),
            high_watermark: external
                .map_or(end.offset, |external| external.clamp(log_start, end.offset.max(log_start))),
            is_external: external.is_some(),
            written: end,
            synced: end,
            checkpointed: end,
        }
    }

    pub fn log_start(&self) -> i64 {
        self.log_start
    }

    pub fn local_start(&self) -> i64 {
        self.local_start
    }

    /// The log start offset, if it is below the local start.
    pub fn remote_start(&self) -> Option<i64> {
        (self.log_start < self.local_start).then_some(self.log_start)
    }

    /// Lowers the log start offset of a recovered log to the start of its remote part.
    pub fn recover_remote_part(&mut self, log_start: i64) {
        (self.log_start, self.durable_start) = (log_start, log_start);
    }

    pub fn durable_start(&self) -> i64 {
        self.durable_start
    }

    pub fn end(&self) -> i64 {
        self.end
    }

    pub fn committed(&self) -> i64 {
        self.committed
    }

    pub fn fetchable(&self) -> i64 {
        self.fetchable
    }

    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The high watermark, if replication controls it.
    pub fn external_high_watermark(&self) -> Option<i64> {
        self.is_external.then_some(self.high_watermark)
    }

    pub fn written(&self) -> LogPosition {
        self.written
    }

    pub fn synced(&self) -> LogPosition {
        self.synced
    }

    pub fn checkpointed(&self) -> LogPosition {
        self.checkpointed
    }

    /// Advances the log end offset after an append.
    pub fn append(&mut self, end: i64) {
        debug_assert!(end > self.end, "an append that adds nothing");
        self.end = end;
    }

    /// Records that everything below `end` is as durable as the topic requires.
    pub fn commit(&mut self, end: i64) {
        self.committed = self.committed.max(end.min(self.end));
        self.fetchable = self.fetchable.max(self.committed);
        let visible = if self.is_external { self.committed.min(self.replicated) } else { self.committed };
        self.high_watermark = self.high_watermark.max(visible);
    }

    /// Lets followers fetch up to the log end offset.
    pub fn make_fetchable(&mut self) {
        self.fetchable = self.end;
    }

    /// Sets the offset up to which commits may advance the high watermark.
    pub fn set_replicated(&mut self, offset: i64) {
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
    pub fn advance_high_watermark(&mut self, offset: i64) -> bool {
        let before = self.high_watermark;
        if self.is_external {
            let own = if Canary::HighWatermarkPassesLeader.is_active() { self.end } else { self.committed };
            self.high_watermark = before.max(offset.min(own));
        }
        self.high_watermark > before
    }

    pub fn write(&mut self, position: LogPosition) {
        if position.offset > self.written.offset {
            self.written = position;
        }
    }

    /// Advances the synced position, and returns whether it moved.
    pub fn sync(&mut self, position: LogPosition) -> bool {
        let is_more = position.offset > self.synced.offset;
        if is_more {
            self.synced = position;
        }
        is_more
    }

    /// Records a durable checkpoint with this log start offset and synced position.
    pub fn checkpoint(&mut self, log_start: i64, position: LogPosition) {
        self.durable_start = log_start;
        self.checkpointed = self.checkpointed.max(position);
    }

    /// Records that all written data is synced and covered by a durable checkpoint.
    pub fn settle(&mut self) {
        (self.synced, self.checkpointed) = (self.written, self.written);
    }

    /// Advances the log start offset to `offset`.
    pub fn start_at(&mut self, offset: i64) {
        self.log_start = self.log_start.max(offset);
        self.start_locally_at(offset);
    }

    /// Advances the local start to `offset`.
    pub fn start_locally_at(&mut self, offset: i64) {
        self.local_start = self.local_start.max(offset);
    }

    /// Moves the written and synced positions out of the deleted segments below `floor`.
    pub fn drop_below(&mut self, floor: LogPosition) {
        let raised = |at: LogPosition| LogPosition { offset: at.offset.max(floor.offset), ..floor };
        if self.written.segment < floor.segment {
            self.written = raised(self.written);
        }
        if self.synced.segment < floor.segment {
            self.synced = raised(self.synced);
        }
    }

    /// Resets the offsets for a log that starts at `log_start`, ends at `at` and has nothing on disk.
    pub fn restart(&mut self, log_start: i64, at: LogPosition) {
        let durable_start = self.durable_start.min(log_start);
        *self = LogOffsets {
            log_start,
            durable_start,
            ..LogOffsets::recovered(at.offset, at, self.external_high_watermark().map(|_| at.offset))
        };
    }

    /// Resets the offsets after a truncation to `end`, which is a position in a segment.
    pub fn truncate_to(&mut self, end: LogPosition) {
        self.end = end.offset;
        (self.committed, self.fetchable, self.replicated) = (end.offset, end.offset, -1);
        self.log_start = self.log_start.min(end.offset);
        self.local_start = self.local_start.min(end.offset);
        self.durable_start = self.durable_start.min(end.offset);
        self.high_watermark = self.high_watermark.min(end.offset);
        (self.written, self.synced, self.checkpointed) = (end, end, end);
    }
}
