//! A log's offsets: its start, its end, and the progress of each stage after an append.
//!
//! ```text
//! synced <= written <= committed <= fetchable <= end        log start <= high watermark <= end
//! ```
//!
//! Only a large append that goes straight to its segment is written before it is committed (`direct`). If
//! this broker has the only replica, consumers see what is committed, or everything with `durability=memory`.
//! With other replicas, the partition's leader determines the high watermark (`told`). Followers read up to
//! `fetchable`, which is above `committed` only with early replication (`early`).

use super::LogPosition;
use crate::canary::Canary;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reach {
    log_start: i64,
    /// A restart finds this log start offset, or a higher one.
    durable_start: i64,
    /// Offset that the next batch gets.
    end: i64,
    /// Offset after the last batch that is as durable as asked for.
    committed: i64,
    /// Offset after the last batch that followers may fetch.
    fetchable: i64,
    /// On the leader: every in-sync follower has the records below it.
    replicated: i64,
    /// What consumers may see.
    high_watermark: i64,
    is_told: bool,
    /// Up to here everything was written to segment files.
    written: LogPosition,
    /// Up to here everything survives power loss without the journal.
    synced: LogPosition,
    /// Up to here a durable checkpoint says so.
    checkpointed: LogPosition,
}

impl Reach {
    /// Of a log that lies in synced segments up to `end`. `told`: what consumers were last allowed to see, if that is told.
    pub fn found(log_start: i64, end: LogPosition, told: Option<i64>) -> Reach {
        Reach {
            log_start,
            durable_start: log_start,
            end: end.offset,
            committed: end.offset,
            fetchable: end.offset,
            replicated: -1,
            high_watermark: told.map_or(end.offset, |told| told.clamp(log_start, end.offset.max(log_start))),
            is_told: told.is_some(),
            written: end,
            synced: end,
            checkpointed: end,
        }
    }

    pub fn log_start(&self) -> i64 {
        self.log_start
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

    /// The high watermark, where somebody else decides about it.
    pub fn told(&self) -> Option<i64> {
        self.is_told.then_some(self.high_watermark)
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

    /// A batch was added.
    pub fn append(&mut self, end: i64) {
        debug_assert!(end > self.end, "an append that adds nothing");
        self.end = end;
    }

    /// Everything below `end` is as durable as asked for.
    pub fn commit(&mut self, end: i64) {
        self.committed = self.committed.max(end.min(self.end));
        self.fetchable = self.fetchable.max(self.committed);
        let visible = if self.is_told { self.committed.min(self.replicated) } else { self.committed };
        self.high_watermark = self.high_watermark.max(visible);
    }

    /// Followers may fetch all of the log.
    pub fn make_fetchable(&mut self) {
        self.fetchable = self.end;
    }

    /// Commits raise the high watermark up to `offset`.
    pub fn set_replicated(&mut self, offset: i64) {
        self.replicated = offset;
    }

    /// Consumers see all of it, durable or not, unless somebody else decides.
    pub fn show_all(&mut self) {
        if !self.is_told {
            self.high_watermark = self.end;
        }
    }

    /// Whether somebody else decides about the high watermark from now on. It stays where it is until then, or rises to what is
    /// committed. Returns whether it did.
    pub fn let_tell(&mut self, is_told: bool) -> bool {
        let before = self.high_watermark;
        self.is_told = is_told;
        self.commit(self.committed);
        self.high_watermark > before
    }

    /// Consumers may see what lies below `offset`, as far as it is committed here. Returns whether that is more than before.
    pub fn tell(&mut self, offset: i64) -> bool {
        let before = self.high_watermark;
        if self.is_told {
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

    /// Returns whether that is more than before.
    pub fn sync(&mut self, position: LogPosition) -> bool {
        let is_more = position.offset > self.synced.offset;
        if is_more {
            self.synced = position;
        }
        is_more
    }

    /// A durable checkpoint has this log start offset, and says that the log is synced up to `position`.
    pub fn checkpoint(&mut self, log_start: i64, position: LogPosition) {
        self.durable_start = log_start;
        self.checkpointed = self.checkpointed.max(position);
    }

    /// All that was written is synced, and a durable checkpoint says so.
    pub fn settle(&mut self) {
        (self.synced, self.checkpointed) = (self.written, self.written);
    }

    /// Nothing below `offset` is read any more.
    pub fn start_at(&mut self, offset: i64) {
        self.log_start = self.log_start.max(offset);
    }

    /// Segments below `floor` are gone: nothing may name them as written or synced any more.
    pub fn drop_below(&mut self, floor: LogPosition) {
        let raised = |at: LogPosition| LogPosition { offset: at.offset.max(floor.offset), ..floor };
        if self.written.segment < floor.segment {
            self.written = raised(self.written);
        }
        if self.synced.segment < floor.segment {
            self.synced = raised(self.synced);
        }
    }

    /// The log is empty, and starts and ends at `at`.
    pub fn restart(&mut self, at: LogPosition) {
        let durable_start = self.durable_start.min(at.offset);
        *self = Reach { durable_start, ..Reach::found(at.offset, at, self.told().map(|_| at.offset)) };
    }

    /// The log ends at `end`, which is in a segment, whatever it had behind that.
    pub fn cut(&mut self, end: LogPosition) {
        self.end = end.offset;
        (self.committed, self.fetchable, self.replicated) = (end.offset, end.offset, -1);
        self.log_start = self.log_start.min(end.offset);
        self.durable_start = self.durable_start.min(end.offset);
        self.high_watermark = self.high_watermark.min(end.offset);
        (self.written, self.synced, self.checkpointed) = (end, end, end);
    }
}
