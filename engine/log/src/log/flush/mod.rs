//! Flushing: writes the tail to segment files, syncs them, and closes those that were rolled.
//!
//! Invariant: only the holder of the flush lock writes batches to a segment, so `written` is a prefix of the log.
//! Lock order: `syncing`, the flush lock, the index lock.

mod allocation;
mod caching;
mod closing;
mod segment_write;
mod shutdown;
pub(super) mod sync;
pub(super) mod unsynced;
pub(super) mod writer;

use std::cell::Cell;
use std::rc::Rc;

use thalweg_engine_io::reactor::sync::Semaphore;

use super::{Log, LogState};
use crate::bounds::DEFERRED_FLUSH_BYTES_MAX;
use crate::volume::Volume;

pub(crate) struct Flusher {
    /// Serializes flushes and everything else that moves the written position.
    pub(super) lock: Semaphore,
    /// Serializes calls of `Log::sync`.
    syncing: Semaphore,
    /// Whether the log waits in its volume's backlog.
    queued: Cell<bool>,
    /// Whether the log waits in its volume's queue of deferred flushes.
    pub(super) is_deferred: Cell<bool>,
    /// Whether the last segment write failed.
    pub(super) failing: Cell<bool>,
    /// Whether a background task is closing segments.
    is_closing_segments: Cell<bool>,
}

impl Flusher {
    pub fn new() -> Flusher {
        Flusher {
            lock: Semaphore::new(1),
            syncing: Semaphore::new(1),
            queued: Cell::new(false),
            is_deferred: Cell::new(false),
            failing: Cell::new(false),
            is_closing_segments: Cell::new(false),
        }
    }
}

impl Log {
    /// Queues the log for a flush of its sealed chunks.
    pub fn enqueue(self: &Rc<Self>) {
        if !self.flusher.queued.replace(true) {
            self.volume().enqueue(Rc::clone(self));
        }
    }

    /// As [`enqueue`](Self::enqueue), but defers a small flush while many logs are busy.
    pub(super) fn schedule_flush(self: &Rc<Self>) {
        let is_small =
            |state: &LogState| state.unwritten_bytes() < DEFERRED_FLUSH_BYTES_MAX && !state.has_closing();
        if !self.tails.has_many_logs() || !self.with_state(is_small) {
            self.enqueue();
        } else if !self.flusher.is_deferred.replace(true) {
            self.volume().deferred.push(self);
        }
    }

    /// Records that the log has left the queue of deferred flushes.
    pub fn end_deferral(&self) {
        self.flusher.is_deferred.set(false);
    }

    /// Whether the last segment write failed.
    pub fn is_failing(&self) -> bool {
        self.flusher.failing.get()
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
