//! The owner of a log's append lock, and every change that needs that lock.
//!
//! The lock guards the log end: the end offset, the batches that enter the tail (the newest batches, in memory) and the active segment's
//! size, their producers and leader epochs, and the lane (the synced or the cached journal) that takes the next one. [`LogState`]'s fields
//! are private, and only the methods in this file move the end.
//! Each takes an [`AppendLock`], so its callers are all who may do that, recovery included.
//!
//! What adds or removes no record at the end needs no lock, and is in `upkeep`: the active segment can be rolled, an epoch without records
//! can begin or go, and what describes idle producers or deleted records can be forgotten. Written batches leave the tail without it too.
//! Nor is it needed to note a producer's first sequence for a verification, to settle transactions as the high watermark advances
//! (`progress`), or to begin and end direct appends, which bypass both lanes.
//!
//! The lock is granted in the order of the first polls, which is therefore the order of the offsets. It is the first in the
//! [lock order](crate::lock_order).

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::state::produced::{BatchOffsets, note_stored};
use thalweg_engine_format::state::producer::ProducerSequence;
use thalweg_engine_format::state::{EpochHistory, LogPosition, ProducerState};
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::Journal;
use thalweg_protocol::batch::MAGIC_AT;

use super::{FlushLock, LogState};
use crate::lock_order::{Held, Lock, OrderedLock};
use crate::log::append::produce::NewBatch;
use crate::log::commit::Change;
use crate::log::flush::unsynced::Unsynced;
use crate::log::history::restart::Predecessor;
use crate::log::history::truncation::Remainder;
use crate::log::index::IndexLock;
use crate::log::tail::{Chunk, ChunkRequest, Mark};
use crate::log::{Log, Segment};
use crate::volume::Volume;

pub(crate) struct Appender {
    lock: OrderedLock,
    /// Whether the options are only the broker's defaults, which the topic may override.
    awaits_options: Cell<bool>,
    /// Whether the options require a more durable lane than the one that has the log's latest batches.
    must_switch_lane: Cell<bool>,
}

/// The proof that nobody else appends to the log that it was taken from, or truncates it. The type does not say which log that is,
/// so a caller must hold the lock of each log that it changes.
pub struct AppendLock {
    _permit: Held,
}

impl Appender {
    pub fn new(log: PartitionId) -> Appender {
        let (awaits_options, must_switch_lane) = Default::default();
        Appender { lock: OrderedLock::new(Lock::Append, Some(log), 1), awaits_options, must_switch_lane }
    }

    pub async fn lock(&self) -> AppendLock {
        AppendLock { _permit: self.lock.acquire(1).await }
    }

    /// For a task that may hold later locks. None after `timeout`, which ends a deadlock.
    pub async fn lock_within(&self, io: &Io, timeout: Duration) -> Option<AppendLock> {
        io.timeout(timeout, self.lock.acquire_out_of_order()).await.ok().map(|_permit| AppendLock { _permit })
    }

    pub fn try_lock(&self) -> Option<AppendLock> {
        self.lock.try_acquire().map(|_permit| AppendLock { _permit })
    }

    /// Joins the queues of all locks in one poll. So all logs agree on the order of two calls, which rules out a deadlock. The
    /// appenders must be distinct, and the locks come in any order.
    pub async fn lock_all(appenders: impl ExactSizeIterator<Item = &Appender>) -> Vec<AppendLock> {
        let (mut held, mut queued) = (Vec::with_capacity(appenders.len()), Vec::new());
        for appender in appenders {
            let mut lock = appender.lock.acquire(1);
            match poll_fn(|context| Poll::Ready(Pin::new(&mut lock).poll(context))).await {
                Poll::Ready(_permit) => held.push(AppendLock { _permit }),
                Poll::Pending => queued.push(lock),
            }
        }
        for lock in queued {
            held.push(AppendLock { _permit: lock.await });
        }
        held
    }

    pub fn is_locked(&self) -> bool {
        self.lock.is_exhausted()
    }

    /// Loads the lock into the CPU cache.
    pub fn prefetch(&self) {
        self.lock.prefetch();
    }

    /// Records that the log has only the broker's defaults. Retention and compaction are off until [`note_options`](Self::note_options).
    pub fn await_options(&self) {
        self.awaits_options.set(true);
    }

    /// True unless [`await_options`](Self::await_options) has been called: a new log is created with its topic's.
    pub fn has_topic_options(&self) -> bool {
        !self.awaits_options.get()
    }

    /// Records that the log has its topic's options, and whether they require a more durable lane than its latest batches took.
    pub fn note_options(&self, must_switch_lane: bool) {
        self.awaits_options.set(false);
        self.must_switch_lane.set(must_switch_lane);
    }

    /// Whether the holder of the lock has to switch lanes before it appends.
    pub fn must_switch_lane(&self, _: &AppendLock) -> bool {
        self.must_switch_lane.get()
    }

    /// Call it without a yield after comparing lane and options, because the options may change at any other time.
    pub fn note_lane_switched(&self, _: &AppendLock) {
        self.must_switch_lane.set(false);
    }
}

/// Appends. A batch takes the first four steps in this order, without a yield.
impl LogState {
    /// Checks that the producer is known, or that there is memory for it.
    pub(crate) fn admit_producer(
        &mut self,
        _: &AppendLock,
        claim: &ProducerSequence,
        now: Monotonic,
    ) -> std::io::Result<()> {
        self.producers.admit(claim, now)
    }

    /// Returns the journal for the next batch, and switches lanes if that is due and safe.
    pub(crate) fn choose_journal(&mut self, _: &AppendLock, volume: &Rc<Volume>) -> Rc<Journal> {
        let wanted = self.options.lane();
        if self.journal.lane() != wanted && self.is_drained() {
            self.journal.switch_lane(wanted);
        }
        self.journal.journal_in(volume)
    }

    /// Makes room for the batch in the open chunk, and rolls the segment if that is due. Returns the first
    /// offset of the chunk that was sealed, if any.
    pub(crate) fn make_room(
        &mut self,
        _: &AppendLock,
        log: &Log,
        bytes: usize,
        last_offset: Offset,
        timestamp_ms: i64,
    ) -> Option<Offset> {
        let now = log.io.cached_now();
        let need = self.roll_need(bytes, last_offset, timestamp_ms, now);
        if log.tails.admits_roll(need, &mut self.roll_round, now) {
            self.roll(log.io.random());
        }
        if self.tail.has_room(self.active().base(), bytes) {
            if let grown @ 1.. = self.tail.reserve_mark() {
                log.tails.grown(&log.volume().tails, grown);
            }
            return None;
        }
        let sealed = self.tail.chunks().back().map(Chunk::first_offset);
        let bytes = ChunkRequest {
            bytes,
            chunk_bytes_min: log.tails.chunk_bytes_min(),
            chunk_bytes_max: log.tails.chunk_bytes_max(),
        };
        self.tail.open(self.end_position(), bytes, now);
        let opened = self.tail.chunks().back().map_or(0, Chunk::capacity) + self.tail.reserve_mark();
        let is_first = self.tail.chunks().len() == 1;
        log.tails.opened(&log.volume().tails, opened, is_first);
        if is_first {
            log.tails.track(log.id());
        }
        sealed
    }

    /// Copies a batch to the end of the log, where `patch` may stamp it. Returns the copy.
    pub(crate) fn append(
        &mut self,
        _: &AppendLock,
        new: NewBatch<'_>,
        patch: impl FnOnce(&mut [u8]),
        now: Monotonic,
    ) -> Bytes {
        let NewBatch { batch, place, epoch, produced, now_ms } = new;
        assert!(place.base_offset >= self.end(), "another batch has taken the offsets of this one");
        let stored = self.push(batch, place, Sequence::NONE, patch, now);
        self.epochs.note_batch(batch[MAGIC_AT].cast_signed(), epoch, place.base_offset);
        if let Some(produced) = produced {
            self.producers.note(produced, place, now_ms);
        }
        stored
    }

    /// Records the first journal commit that recovery may need for the last batch.
    pub(crate) fn note_submitted(&mut self, _: &AppendLock, sequence: Sequence) {
        self.tail.set_last_sequence(sequence);
    }

    /// Lets consumers read up to the end before it is committed, unless replication controls the high watermark.
    pub(crate) fn expose_all(&mut self, _: &AppendLock) {
        self.offsets.expose_all();
        self.settle_transactions();
    }

    /// Lets followers fetch up to the end before it is committed.
    pub(crate) fn make_fetchable(&mut self, _: &AppendLock) {
        self.offsets.make_fetchable();
    }

    /// Appends a batch that the commit `sequence` has made durable. Returns the first offset of the chunk that was sealed, if any.
    pub(crate) fn append_committed(
        &mut self,
        lock: &AppendLock,
        log: &Log,
        batch: &StoredBatch<'_>,
        sequence: Sequence,
    ) -> Option<Offset> {
        let BatchHeader { base_offset, last_offset, total_bytes, max_timestamp: timestamp_ms, .. } =
            batch.header;
        assert!(self.offsets.committed() == self.end(), "a committed batch follows one that is in flight");
        let sealed = self.make_room(lock, log, total_bytes, last_offset, timestamp_ms);
        let place = BatchOffsets { base_offset, last_offset, timestamp_ms };
        self.push(batch.bytes, place, sequence, |_| (), log.io.now());
        log.files.disk_space().appended(total_bytes as u64);
        self.epochs.note_batch(batch.header.format, batch.header.leader_epoch, base_offset);
        if let Some(view) = batch.view() {
            let now_ms = log.io.wall_clock_ms();
            note_stored(&view, &mut self.producers.table, &mut self.producers.transactions, now_ms);
        }
        self.commit(last_offset.next());
        sealed
    }

    /// Takes the leader epochs that recovery has read from the segments.
    pub(crate) fn restore_epochs(&mut self, _: &AppendLock, epochs: EpochHistory) {
        self.epochs = epochs;
    }

    /// Takes the aborted transactions that recovery has read from the segments, and the producers if it has `found` them too.
    pub(crate) fn restore_producers(
        &mut self,
        _: &AppendLock,
        found: Option<ProducerState>,
        aborted: impl Iterator<Item = AbortedTransaction>,
    ) {
        if let Some(mut found) = found {
            found.producers.merge_missing(std::mem::take(&mut self.producers.table));
            (self.producers.table, self.producers.transactions) = (found.producers, found.transactions);
        }
        self.producers.transactions.replace_aborted(aborted);
        self.producers.transactions.trim(self.local_start().get());
    }

    fn push(
        &mut self,
        batch: &[u8],
        place: BatchOffsets,
        sequence: Sequence,
        patch: impl FnOnce(&mut [u8]),
        now: Monotonic,
    ) -> Bytes {
        // The batch covers any offset gap before it, so a fetch from within the gap returns this batch.
        let mark = Mark { base_offset: self.end(), start: 0, sequence };
        let end = place.last_offset.next();
        let stored = self.tail.append(batch, mark, end, patch, now);
        self.segments.active_mut().record_append(
            batch.len(),
            place.last_offset.get(),
            place.timestamp_ms,
            now,
        );
        self.offsets.append(end);
        stored
    }
}

/// The other changes of the end. They concern the files too, so they need the flush lock as well.
impl LogState {
    /// Continues a log that is synced up to its end with a new segment at `base_offset`, after a gap.
    pub(crate) fn skip_to(&mut self, _: (&AppendLock, &FlushLock), log: &Log, base_offset: Offset) {
        while self.evict_front(log) {}
        self.tail.forget_carry();
        self.segments.roll(Segment::new(base_offset.get(), &self.options, log.io.random()));
        self.offsets.append(base_offset);
        self.offsets.commit(base_offset);
        self.offsets.write(LogPosition::start_of(base_offset));
    }

    /// Announces a truncation or deletion that becomes durable before the log has it. The flush lock comes later.
    pub(crate) fn begin_change(&mut self, _: &AppendLock) {
        assert!(!self.journal.has_pending_change(), "two changes of one log overlap");
        self.journal.change = Change::Begun;
    }

    /// Makes the log end `at` a position, and gives up its entries in the commits `below` these sequences. Returns the base offsets of
    /// the segment files that have to go. Nothing is flushed until [`end_truncation`](Self::end_truncation).
    pub(crate) fn truncate(
        &mut self,
        _: (&AppendLock, &FlushLock, &IndexLock),
        log: &Log,
        at: LogPosition,
        remainder: Remainder,
        below: [Sequence; 2],
    ) -> Vec<Offset> {
        while self.evict_front(log) {}
        self.journal.truncate(below);
        let gone = match remainder {
            Remainder::Prefix(rebuilt) => {
                self.offsets.truncate_to(at);
                self.epochs.truncate_from_end(at.offset);
                self.producers.truncate_to(at.end(), rebuilt);
                self.segments.truncate_to(at, &self.options, log.io.now())
            }
            Remainder::Nothing(Predecessor { remote_start, epochs, state, is_own }) => {
                self.offsets.restart(remote_start.unwrap_or(at.end()), at);
                if !is_own {
                    self.epochs = epochs;
                }
                self.producers.replace(state);
                self.segments.restart(Segment::new(at.segment, &self.options, 0))
            }
        };
        self.unsynced.forget(|segment| segment == at.base() || self.segments.find(segment).is_none());
        self.unsynced.note_trimmed(at.base());
        self.tail.forget_carry();
        self.history.begin_truncation(at.end());
        if let Some(tier) = &mut self.tier {
            tier.uploaded_end = None;
            tier.rolled.clear();
        }
        self.settle_transactions();
        // A segment that was never written may have a file too: the mark of a topic without an id.
        let has_file = |segment: &&Segment| segment.created() || segment.base() < at.base();
        let pending = self.history.take_deletions_from(at.base());
        pending.chain(gone.iter().filter(has_file).map(Segment::base)).collect()
    }

    /// Continues in a synced copy in another log directory, with that volume's journals.
    pub(crate) fn note_moved(&mut self, _: (&AppendLock, &FlushLock)) {
        // The copy's own checkpoint file records its position until the target directory's checkpoint does.
        self.offsets.settle();
        self.unsynced = Unsynced::default();
        self.unsynced.note_trimmed(self.active().base());
        self.journal.change_volume();
        self.history.moves += 1;
        self.tier.iter_mut().for_each(|tier| tier.uploaded_end = None);
        self.segments.note_copied();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_switch_stays_due_until_it_is_done_or_the_options_no_longer_need_it() {
        let appender = Appender::new(PartitionId { topic: uuid::Uuid::nil(), index: 0 });
        appender.note_options(true);
        let lock = appender.try_lock().unwrap();
        assert!(appender.must_switch_lane(&lock) && appender.try_lock().is_none());
        appender.note_lane_switched(&lock);
        assert!(!appender.must_switch_lane(&lock));
        appender.note_options(true);
        appender.note_options(false);
        assert!(!appender.must_switch_lane(&lock));
    }
}
