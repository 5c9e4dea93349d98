//! The owner of a log's flush lock, every change that needs that lock, and the state of the log's background writes.
//!
//! The lock guards the segment files: which exist, their length, and the written position, up to which they have the log. Each write
//! begins and is recorded under it, so what is written is always a prefix of the log. [`LogState`]'s fields are private, and the methods
//! that change these take a [`FlushLock`], as do those of `SegmentFile` and `Files::begin_swap`. Their callers are all who may do that. A
//! task that only deletes or renames files takes the lock to keep writes out.
//!
//! The methods are in this file, except for the three that also need the append lock: `skip_to`, `truncate` and `note_moved`. Without the
//! lock, completely written segments can leave the front of the list in memory, which may advance the written position. Their files are
//! renamed under the lock, and unlinked without it.
//!
//! The sync lock guards no data: it only makes calls of `Log::sync` take turns. The synced position is recorded without a lock (`progress`).
//! The flags need no lock. See the [lock order](crate::lock_order).

use std::cell::Cell;
use std::ops::Range;

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::PartitionId;

use super::LogState;
use crate::lock_order::{Held, Lock, OrderedLock};
use crate::log::commit::spill::Spill;
use crate::log::index::IndexLock;
use crate::log::tail::Chunk;
use crate::log::{CleanedSegment, Log, Segment};

pub(crate) struct Flusher {
    lock: OrderedLock,
    sync_lock: OrderedLock,
    /// Whether the log waits in its volume's backlog.
    is_in_backlog: Cell<bool>,
    /// Whether the log waits in its volume's queue of deferred flushes.
    is_deferred: Cell<bool>,
    is_failing: Cell<bool>,
    /// Whether a background task is writing the indexes and snapshots of rolled segments, which closes them.
    is_closing_segments: Cell<bool>,
}

/// The proof that nobody else writes to the log's segments, or renames them. Its type does not say which log's lock it is.
pub(crate) struct FlushLock {
    _permit: Held,
}

/// One of the volume's queues of logs that have chunks to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    /// Full chunks that are written as soon as a writer is free.
    Backlog,
    /// Small chunks wait here, so that one write takes several.
    Deferred,
}

impl Flusher {
    pub fn new(log: PartitionId) -> Flusher {
        let (is_in_backlog, is_deferred, is_failing, is_closing_segments) = Default::default();
        Flusher {
            lock: OrderedLock::new(Lock::Flush, Some(log), 1),
            sync_lock: OrderedLock::new(Lock::Sync, Some(log), 1),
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
    pub async fn lock_syncs(&self) -> Held {
        self.sync_lock.acquire(1).await
    }

    /// Whether another task waits for the lock, so that a long flush should give way.
    pub fn is_contended(&self, _: &FlushLock) -> bool {
        self.lock.has_waiters()
    }

    /// Returns whether the caller has to add the log to the queue, because it is not there yet.
    pub fn enter(&self, queue: Queue) -> bool {
        !self.membership(queue).replace(true)
    }

    pub fn leave(&self, queue: Queue) {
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

    pub fn note_write<T, E>(&self, outcome: &Result<T, E>) {
        self.is_failing.set(outcome.is_err());
    }

    /// Records a failure of another step than a write. Its success would say nothing about writes.
    pub fn note_failure(&self) {
        self.is_failing.set(true);
    }

    /// Ends the failure once the records that could not be written are gone. Returns whether there was one.
    pub fn forget_failure(&self) -> bool {
        self.is_failing.replace(false)
    }

    /// Returns whether the caller has to start the task that closes segments, because none is running.
    pub fn begin_closing(&self) -> bool {
        !self.is_closing_segments.replace(true)
    }

    pub fn end_closing(&self) {
        assert!(self.is_closing_segments.replace(false), "no task was closing segments");
    }
}

/// The life of a segment file, in order. A segment that has left the log is ignored.
impl LogState {
    pub(crate) fn note_created(&mut self, _: &FlushLock, base: Offset) {
        self.unsynced.note_name();
        self.change_segment(base, Segment::note_created);
    }

    /// Records where the last segment's file ends if it is a link, which is never changed in place. None if it is no link.
    pub(crate) fn note_linked(&mut self, _: &FlushLock, end: Option<LogPosition>) {
        self.segments.linked_end = end;
    }

    pub(crate) fn note_allocated(&mut self, _: &FlushLock, base: Offset, bytes: u64) {
        self.change_segment(base, |segment| segment.note_allocated(bytes));
    }

    /// Keeps the file's partial `page` before the log end `at`, which the next write repeats.
    pub(crate) fn set_carry(&mut self, _: &FlushLock, at: LogPosition, page: Vec<u8>) {
        self.tail.set_carry(at, page);
    }

    /// Records a change of the file that is not durable by itself.
    pub(crate) fn note_unsynced(&mut self, _: &FlushLock, base: Offset) {
        self.unsynced.note(base);
    }

    /// Advances the written position to byte `to` of the chunk that begins with `first_offset`. Returns that chunk.
    pub(crate) fn note_written(&mut self, _: &FlushLock, first_offset: Offset, to: usize) -> Option<&Chunk> {
        let chunk = self.tail.chunks_mut().iter_mut().find(|chunk| chunk.first_offset() == first_offset)?;
        chunk.written = chunk.written.max(to);
        let (byte, offset) = chunk.boundary_at(chunk.written);
        self.history.note_flush(chunk, self.offsets.synced_end());
        self.offsets.write(LogPosition::new(chunk.segment, chunk.file_start + byte, offset));
        Some(chunk)
    }

    /// Records that the file of a rolled segment is written, and truncated to its data length.
    pub(crate) fn note_trimmed(&mut self, _: &FlushLock, base: Offset) {
        self.unsynced.note(base);
        self.change_segment(base, Segment::note_trimmed);
    }

    /// Puts a compacted segment in the place of the closed ones with the base offsets `group`.
    pub(crate) fn replace_segments(
        &mut self,
        _: (&FlushLock, &IndexLock),
        group: &[Offset],
        cleaned: &CleanedSegment,
    ) {
        self.segments.replace(group.len(), Segment::compacted(cleaned));
        self.unsynced.forget(|base| group.contains(&base));
    }
}

/// What stops and resumes the writes.
impl LogState {
    /// Records that the files have no truncated records left, so that writes can go on.
    pub(crate) fn end_truncation(&mut self, _: &FlushLock) {
        self.history.end_truncation();
    }

    /// Rejects appends with `cause`, because the segments cannot be written. Returns the offsets that only the journal has.
    pub(crate) fn begin_spill(&mut self, _: &FlushLock, cause: &IoFailure) -> Range<Offset> {
        let missing = self.journal.kept(&self.offsets)..self.offsets.committed();
        let new =
            || Spill { cause: cause.clone(), until: missing.end, kept: missing.start, files: Vec::new() };
        self.journal.spill.get_or_insert_with(new).until = missing.end;
        missing
    }

    /// Frees the memory of a removed log. Returns the bytes that will never be written.
    pub(crate) fn discard(&mut self, _: &FlushLock, log: &Log) -> u64 {
        let unwritten = self.tail.unwritten_bytes();
        while self.evict_front(log) {}
        self.journal.forget_evicted(Offset::MAX);
        self.producers.release_charge();
        unwritten
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_waits_in_each_queue_at_most_once() {
        let flusher = Flusher::new(PartitionId { topic: uuid::Uuid::nil(), index: 0 });
        assert!(flusher.enter(Queue::Deferred) && !flusher.enter(Queue::Deferred));
        assert!(flusher.enter(Queue::Backlog), "a deferred log can become urgent");
        flusher.leave(Queue::Backlog);
        assert!(flusher.is_deferred() && flusher.enter(Queue::Backlog));
    }

    #[test]
    fn a_successful_write_ends_a_failure() {
        let flusher = Flusher::new(PartitionId { topic: uuid::Uuid::nil(), index: 0 });
        flusher.note_failure();
        assert!(flusher.is_failing());
        flusher.note_write(&Ok::<(), ()>(()));
        assert!(!flusher.forget_failure());
    }
}
