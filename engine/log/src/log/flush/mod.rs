//! Flushing: writes the tail to segment files, syncs them, and closes those that were rolled.
//! [`Flusher`] owns the lock that orders the writes.

mod caching;
mod closing;
mod flusher;
pub(super) mod segment_file;
mod segment_write;
mod shutdown;
pub(super) mod sync;
pub(super) mod unsynced;
pub(super) mod writer;

use std::rc::Rc;

pub(crate) use flusher::{FlushLock, Flusher};

use self::flusher::Queue;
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
