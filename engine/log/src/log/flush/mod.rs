//! Flushing: writes the tail to segment files, syncs them, and closes those that were rolled.
//! [`Flusher`](super::state::Flusher) owns the lock that orders the writes.

mod caching;
mod closing;

pub(super) mod segment_file;
mod segment_write;
pub(super) mod shutdown;
pub(super) mod sync;
pub(super) mod unsynced;
pub(super) mod writer;

use std::rc::Rc;

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::Boxed;

use self::closing::{
    close_in_background, close_segments, concurrently, permits_for_group, trim_rolled_segments,
};
use self::sync::Syncer;
use self::unsynced::SyncMark;
use self::writer::{Goal, Written, write_chunks};

use super::state::Queue;
use super::{Log, LogState};
use crate::bounds::DEFERRED_FLUSH_BYTES_MAX;
use crate::volume::Volume;

impl Log {
    /// Queues the log for a flush of its sealed chunks.
    pub fn enqueue(self: &Rc<Self>) {
        if self.flusher.enter(Queue::Backlog) {
            self.volume().enqueue(Rc::clone(self));
        }
    }

    /// As [`enqueue`](Self::enqueue), but defers a small flush while many logs are busy.
    pub(super) fn schedule_flush(self: &Rc<Self>) {
        let is_small =
            |state: &LogState| state.unwritten_bytes() < DEFERRED_FLUSH_BYTES_MAX && !state.has_closing();
        if !self.tails.has_many_logs() || !self.with_state(is_small) {
            self.enqueue();
        } else if self.flusher.enter(Queue::Deferred) {
            self.volume().deferred.push(self);
        }
    }

    /// Records that the log has left the queue of deferred flushes.
    pub fn end_deferral(&self) {
        self.flusher.leave(Queue::Deferred);
    }

    /// Whether the last segment write failed.
    pub fn is_failing(&self) -> bool {
        self.flusher.is_failing()
    }

    /// Writes the tail as far as `goal` says, and closes segments that were rolled.
    ///
    /// # Errors
    /// The first failed step. A full disk is also noted on the volume; the data stays in
    /// memory and in the journal.
    pub async fn flush(self: &Rc<Self>, goal: Goal) -> Result<Written, IoFailure> {
        let written = write_chunks(self, goal).await?;
        close_segments(self).await?;
        Ok(written)
    }

    /// As [`flush`](Self::flush), but closes rolled segments in the background.
    ///
    /// # Errors
    /// The first failed write.
    pub async fn write_out(self: &Rc<Self>, goal: Goal) -> Result<Written, IoFailure> {
        let written = write_chunks(self, goal).await.inspect_err(|failure| {
            // Retention can make room only by deleting closed segments.
            if self.files.disk_space().is_hidden_shortage(failure) {
                close_in_background(self);
            }
        })?;
        self.tails.reclaim(&self.volume().tails);
        close_in_background(self);
        Ok(written)
    }

    /// Flushes the sealed chunks. Under memory pressure it also flushes the open chunk, because the last
    /// sealed chunk cannot be evicted until the page that the two share is written.
    ///
    /// # Errors
    /// The first failed write.
    pub async fn write_backlog(self: &Rc<Self>) -> Result<Written, IoFailure> {
        let written = self.write_out(Goal::Sealed).await?;
        if written == Written::Yielded || !self.tails.is_full() {
            return Ok(written);
        }
        let before = self.tails.memory_bytes();
        let written = self.write_out(Goal::Committed).await;
        if self.tails.memory_bytes() < before {
            self.tails.write_oldest(&self.volume().tails);
        }
        written
    }

    /// Flushes and syncs all committed data. Returns the synced position.
    ///
    /// # Errors
    /// The first failed step. If the flush fails, nothing is synced: a rolled segment may not be trimmed yet,
    /// and recovery takes its length from the file size.
    pub fn flush_and_sync(self: &Rc<Self>) -> Boxed<'_, Result<LogPosition, IoFailure>> {
        Box::pin(async move {
            let _ = self.flush(Goal::Committed).await?;
            self.sync().await
        })
    }

    /// Syncs the written data, and returns the synced position. Writes wait only for the sync of the last
    /// segment, because closing and syncing many small earlier ones can take seconds. The caller excludes
    /// truncations and moves, for example with the append lock.
    ///
    /// # Errors
    /// A failed sync fences the volume, because the data that it covered may be lost.
    pub fn sync(self: &Rc<Self>) -> Boxed<'_, Result<LogPosition, IoFailure>> {
        Box::pin(async move {
            let _sync = self.flusher.lock_syncs().await;
            let (written, mut rolled) = {
                let lock = self.flusher.lock().await;
                // Another segment may have been rolled and flushed since the last trim.
                trim_rolled_segments(self, &lock).await?;
                let state = self.state.borrow();
                (state.offsets().written(), state.unsynced().marks())
            };
            close_segments(self).await?;
            let last = rolled.split_off(rolled.partition_point(|mark| mark.segment < written.base()));
            while !rolled.is_empty() {
                let permits = permits_for_group(self, rolled.len());
                let group: Vec<SyncMark> = rolled.drain(..=permits.len()).collect();
                concurrently(self, group, async |log, mark| Syncer::of(&log).unless_gone(mark).await).await?;
            }
            // The lock excludes direct appends during this sync.
            let _lock = self.flusher.lock().await;
            for mark in last {
                Syncer::of(self).unless_gone(mark).await?;
            }
            Syncer::of(self).new_names().await?;
            Ok(written)
        })
    }

    /// As [`sync`](Self::sync), but without blocking writes, because the kernel may have many dirty pages to
    /// write back. It stops at the first segment that has too many of them or is not closed yet.
    ///
    /// # Errors
    /// After a failed sync the volume is fenced.
    pub async fn sync_in_background(self: &Rc<Self>) -> Result<LogPosition, IoFailure> {
        let content = self.files.content();
        let reached = Syncer::of(self).written().await?;
        // After a truncation the position may be of records that are gone.
        Ok(if content == self.files.content() { reached } else { self.state().synced() })
    }
}

impl Volume {
    /// Queues a log for the flush of its full chunks.
    pub fn enqueue(&self, log: Rc<Log>) {
        self.backlog.push(&log);
    }

    /// The next log with full chunks; waits for one.
    pub async fn next_backlog(&self) -> Rc<Log> {
        self.backlog.pop().await
    }
}
