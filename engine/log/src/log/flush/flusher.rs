//! The owner of a log's flush lock, and of the state of its background writes.
//!
//! It guards the segment files: only the holder of the [`FlushLock`] writes batches to them, so what is written is always a prefix of
//! the log. A flush of the tail's chunks (its blocks of batches in memory) takes that lock, and so does an append that bypasses the journal.
//! Truncation, retention, compaction, a move to another log directory and the log's removal take it to keep writes out while they rename or
//! shorten files. The flags need no lock.
//!
//! The order of all of a log's locks: append, pin, deletion, sync, flush, index.

use std::cell::Cell;

use thalweg_engine_io::reactor::sync::{OwnedPermit, Semaphore};

pub(crate) struct Flusher {
    lock: Semaphore,
    sync_lock: Semaphore,
    /// Whether the log waits in its volume's backlog.
    is_in_backlog: Cell<bool>,
    /// Whether the log waits in its volume's queue of deferred flushes.
    is_deferred: Cell<bool>,
    is_failing: Cell<bool>,
    /// Whether a background task is writing the indexes and snapshots of rolled segments, which closes them.
    is_closing_segments: Cell<bool>,
}

/// The proof that nobody else writes to the log's segments, or renames them.
pub(crate) struct FlushLock {
    _permit: OwnedPermit,
}

/// One of the volume's queues of logs that have chunks to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    /// Full chunks that are written as soon as a writer is free.
    Backlog,
    /// Small chunks wait here, so that one write takes several.
    Deferred,
}

impl Flusher {
    pub fn new() -> Flusher {
        let (is_in_backlog, is_deferred, is_failing, is_closing_segments) = Default::default();
        Flusher {
            lock: Semaphore::new(1),
            sync_lock: Semaphore::new(1),
            is_in_backlog,
            is_deferred,
            is_failing,
            is_closing_segments,
        }
    }

    pub async fn lock(&self) -> FlushLock {
        FlushLock { _permit: self.lock.acquire(1).await }
    }

    /// Serializes syncs of the log. Each takes several fsyncs, and releases the flush lock between them.
    pub(super) async fn lock_syncs(&self) -> OwnedPermit {
        self.sync_lock.acquire(1).await
    }

    /// Whether another task waits for the lock, so that a long flush should give way.
    pub(super) fn is_contended(&self, _: &FlushLock) -> bool {
        self.lock.has_waiters()
    }

    /// Returns whether the caller has to add the log to the queue, because it is not there yet.
    pub(super) fn enter(&self, queue: Queue) -> bool {
        !self.membership(queue).replace(true)
    }

    pub(super) fn leave(&self, queue: Queue) {
        self.membership(queue).set(false);
    }

    pub fn is_deferred(&self) -> bool {
        self.is_deferred.get()
    }

    fn membership(&self, queue: Queue) -> &Cell<bool> {
        match queue {
            Queue::Backlog => &self.is_in_backlog,
            Queue::Deferred => &self.is_deferred,
        }
    }

    /// Whether a write, a trim or the closing of a segment has failed, and neither a successful write nor
    /// [`forget_failure`](Self::forget_failure) has followed.
    pub fn is_failing(&self) -> bool {
        self.is_failing.get()
    }

    pub(super) fn note_write<T, E>(&self, outcome: &Result<T, E>) {
        self.is_failing.set(outcome.is_err());
    }

    /// Records a failure of another step than a write. Its success would say nothing about writes.
    pub(super) fn note_failure(&self) {
        self.is_failing.set(true);
    }

    /// Ends the failure once the records that could not be written are gone. Returns whether there was one.
    pub fn forget_failure(&self) -> bool {
        self.is_failing.replace(false)
    }

    /// Returns whether the caller has to start the task that closes segments, because none is running.
    pub(super) fn begin_closing(&self) -> bool {
        !self.is_closing_segments.replace(true)
    }

    pub(super) fn end_closing(&self) {
        assert!(self.is_closing_segments.replace(false), "no task was closing segments");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_waits_in_each_queue_at_most_once() {
        let flusher = Flusher::new();
        assert!(flusher.enter(Queue::Deferred) && !flusher.enter(Queue::Deferred));
        assert!(flusher.enter(Queue::Backlog), "a deferred log can become urgent");
        flusher.leave(Queue::Backlog);
        assert!(flusher.is_deferred() && flusher.enter(Queue::Backlog));
    }

    #[test]
    fn a_successful_write_ends_a_failure() {
        let flusher = Flusher::new();
        flusher.note_failure();
        assert!(flusher.is_failing());
        flusher.note_write(&Ok::<(), ()>(()));
        assert!(!flusher.forget_failure());
    }
}
