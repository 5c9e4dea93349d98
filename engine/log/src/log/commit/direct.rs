//! Direct appends: large appends with `durability=disk` are written once, straight to their segment.
//!
//! Small batches share the journal's writes. A log with many bytes in flight (`load`) justifies its own
//! writes, and the journal would write those bytes twice. Such a log bypasses the journal once all of its
//! records are in synced segments and a durable checkpoint tells recovery to look for more there (`may_exceed_journal`).
//! From then on, one durable write at a time takes everything that has arrived meanwhile, and is acknowledged
//! when it returns. When the load drops, the log returns to the journal. Where disk bandwidth is the limit,
//! several logs with less load do the same together and share their syncs (`volume::sharing`).
//!
//! Invariant: while a log writes this way, everything that it has acknowledged is a durable prefix of its
//! segments.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::sync::{Notify, OwnedPermit};
use thalweg_engine_journal::disk::linger::{Ended, Linger};
use thalweg_engine_journal::journal::commit::Entry;
use thalweg_engine_journal::journal::{CommitObserver, CommitTicket, Lane};

use super::gap_between;
use super::load::Load;
use crate::bounds::CHUNK_BYTES_MAX;
use crate::log::flush::writer::write_durably;
use crate::log::{Goal, Log, LogState};

/// The state that decides whether a log's batches go to the journal or directly to its segment.
#[derive(Default)]
pub(crate) struct Direct {
    pub(super) load: Load,
    /// The offset after the last directly written batch.
    end: Offset,
    /// None while the log uses the journal.
    on: Option<Box<DirectWriter>>,
}

/// The state of a log that bypasses the journal.
struct DirectWriter {
    waiting: Option<Waiting>,
    is_running: bool,
    linger: Linger,
}

impl DirectWriter {
    fn new(now: Monotonic) -> Box<DirectWriter> {
        Box::new(DirectWriter { waiting: None, is_running: false, linger: Linger::new(now) })
    }
}

/// Batches that the next write makes durable.
#[derive(Default)]
struct Waiting {
    end: Offset,
    bytes: usize,
    ticket: CommitTicket,
    /// Each batch's arrival time, and its permit against the limit on uncommitted bytes.
    batches: Vec<(Monotonic, OwnedPermit)>,
    /// Notified when all expected batches have arrived.
    complete: Notify,
}

impl Direct {
    /// Whether the load is high enough to bypass the journal.
    fn is_wanted(&self) -> bool {
        self.load.is_large()
    }

    /// Whether no direct write is queued or in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.on.as_ref().is_none_or(|on| on.waiting.is_none() && !on.is_running)
    }

    /// Adds a batch that ends at `end` to the next write. Returns its ticket, and whether the caller has to start [`write_direct`].
    /// A log that uses the journal gets the permit back.
    pub(super) fn queue(
        &mut self,
        end: Offset,
        bytes: usize,
        now: Monotonic,
        admitted: OwnedPermit,
    ) -> Result<(CommitTicket, bool), OwnedPermit> {
        let Some(on) = &mut self.on else { return Err(admitted) };
        let waiting = on.waiting.get_or_insert_with(Waiting::default);
        waiting.end = end;
        waiting.bytes += bytes;
        waiting.batches.push((now, admitted));
        if on.linger.is_complete(waiting.batches.len()) {
            waiting.complete.notify_all();
        }
        Ok((waiting.ticket.clone(), !std::mem::replace(&mut on.is_running, true)))
    }

    /// Takes the batches for the next write. If there are none, the writer task must end, and the next append
    /// starts a new one.
    fn take_waiting(&mut self) -> Option<Waiting> {
        let on = self.on.as_mut()?;
        let waiting = on.waiting.take();
        on.is_running = waiting.is_some();
        waiting
    }

    fn note_written(&mut self, written: &Waiting, began: Monotonic, now: Monotonic) {
        self.end = written.end;
        let Some(on) = &mut self.on else { return };
        on.linger.note(&Ended {
            began,
            now,
            batches: written.batches.len(),
            waited: written.batches.iter().map(|(arrived, _)| now.since(*arrived)).sum(),
            arrived: on.waiting.as_ref().map_or(0, |next| next.batches.len()),
        });
    }

    /// As [`stop`](Self::stop), but a log that uses the journal keeps its load.
    pub(super) fn stop_if_on(&mut self) {
        if self.on.is_some() {
            self.stop();
        }
    }

    /// Returns to the journal. Recovery still has to scan the segments for the data that was written directly.
    pub(super) fn stop(&mut self) {
        debug_assert!(self.is_idle(), "a log that goes back to its journal has nothing on its way");
        self.on = None;
        self.load.forget();
    }
}

/// Records that `bytes` became durable. The peak of bytes in flight decides between the journal and direct appends.
pub(super) fn note_durable(log: &Log, state: &mut LogState, bytes: usize) {
    let most = state.direct_appends().load.remove(bytes);
    if !state.waits_for_disk() || log.id.is_metadata() {
        return;
    }
    let volume = log.volume();
    volume.sharing.note_durable(bytes as u64, log.io.cached_now());
    let Some(most) = most else { return };
    volume.sharing.note_load(most, &mut state.direct_appends().load.counted);
    if state.direct_appends().load.note(most, volume.direct_bytes_min()) {
        volume.request_checkpoint();
    }
}

pub(super) async fn begin_direct(log: &Rc<Log>) {
    // First flush and sync all of the log's data that is in the journal.
    if log.wait_committed(log.offsets().end() - 1).await.is_err() {
        return;
    }
    let Ok(reached) = log.flush_and_sync().await else {
        log.state.borrow_mut().direct_appends().stop();
        return;
    };
    log.note_synced(reached);
    let mut state = log.state.borrow_mut();
    if reached.end() != state.end()
        || !state.journal().may_exceed_journal
        || !state.journal().direct.is_wanted()
    {
        return;
    }
    state.direct_appends().on = Some(DirectWriter::new(log.io.now()));
    tracing::debug!(
        "Writing large appends to {} directly to its segments from offset {}",
        log.name,
        state.end()
    );
}

pub(super) async fn write_direct(log: Rc<Log>) {
    loop {
        wait_for_more_batches(&log).await;
        let Some(waiting) = log.state.borrow_mut().direct_appends().take_waiting() else { break };
        let (room, began) = (Rc::clone(&log.volume().disk_space), log.io.now());
        if let Err(failure) = room.timed_write(write_durably(&log, waiting.end)).await {
            tracing::warn!(
                "Direct write to a segment of {} failed: {failure}. Falling back to the journal",
                log.name
            );
            fall_back(&log, waiting);
            break;
        }
        assert!(
            log.is_removed() || log.state().offsets().written_end() >= waiting.end,
            "unwritten records are acknowledged"
        );
        let now = log.io.now();
        log.volume().duty.note_write(began, now);
        log.state.borrow_mut().direct_appends().note_written(&waiting, began, now);
        Rc::clone(&log).committed(waiting.end.get(), waiting.bytes);
        drop(waiting.batches);
        waiting.ticket.finish(Ok(()));
    }
    log.progress.wake_tasks();
    // The flush trims and indexes any segment that was rolled meanwhile.
    log.enqueue();
}

/// Lingers briefly for more batches, if that has improved throughput and latency.
async fn wait_for_more_batches(log: &Log) {
    let (complete, delay) = {
        let state = log.state.borrow();
        let Some(on) = &state.journal().direct.on else { return };
        // A write takes one chunk, so another batch of this size would need a write of its own.
        let Some(waiting) = on.waiting.as_ref().filter(|it| it.bytes <= CHUNK_BYTES_MAX / 2) else { return };
        (waiting.complete.notified(), on.linger.delay(waiting.batches.len(), log.io.now()))
    };
    if !delay.is_zero() {
        let _ = log.io.timeout(delay, complete).await;
    }
}

/// Submits all uncommitted batches to the journal after a failed direct write.
fn fall_back(log: &Rc<Log>, failed: Waiting) {
    let journal = log.volume().journal(Lane::Durable);
    let mut state = log.state.borrow_mut();
    let next = state.direct_appends().on.take().and_then(|on| on.waiting);
    let groups: Vec<Waiting> = [Some(failed), next].into_iter().flatten().collect();
    state.direct_appends().stop();
    let (from, end) = (state.offsets().committed(), state.offsets().end());
    let slices = state.tail().read(from, end, usize::MAX, true).unwrap_or_default();
    drop(state);
    let mut last = None;
    let (mut tickets, mut permits) = (Vec::new(), Vec::new());
    for group in groups {
        tickets.push(group.ticket);
        permits.extend(group.batches.into_iter().map(|(_, admitted)| admitted));
    }
    let batches = slices.iter().flat_map(|slice| batches_of(&slice.bytes));
    let mut follows = from;
    for ((bytes, offsets), admitted) in batches.zip(permits) {
        let entry = Entry { partition: log.id, bytes, gap: gap_between(follows, offsets.start) };
        follows = offsets.end;
        last = Some(journal.submit(entry, follows.get(), Rc::clone(log) as Rc<_>, admitted).ticket);
    }
    let completion = async move {
        let outcome = match last {
            Some(last) => last.done().await,
            None => Ok(()),
        };
        tickets.iter().for_each(|ticket| ticket.finish(outcome.clone()));
    };
    log.io.spawn("direct append", completion).detach();
}

/// The batches of a slice, each with its offsets.
fn batches_of(slice: &Bytes) -> impl Iterator<Item = (Bytes, Range<Offset>)> {
    StoredBatch::all(slice).map(|batch| {
        let BatchHeader { base_offset, last_offset, .. } = batch.header;
        (slice.slice_ref(batch.bytes), base_offset..last_offset + 1)
    })
}

impl LogState {
    fn waits_for_disk(&self) -> bool {
        self.journal().lane == Lane::Durable && self.options().lane() == Lane::Durable
    }

    /// Whether to switch to direct appends before the next batch. Also switches back to the journal if the load has dropped.
    pub(crate) fn should_leave_journal(&mut self) -> bool {
        if !self.waits_for_disk() {
            return false;
        }
        let direct = self.direct_appends();
        if !direct.is_wanted() && direct.is_idle() {
            direct.on = None;
        }
        direct.is_wanted() && direct.on.is_none() && self.journal().may_exceed_journal
    }

    /// Whether the segments may be ahead of the journal, so that recovery has to scan them.
    pub(crate) fn needs_segment_scan(&self) -> bool {
        let direct = &self.journal().direct;
        let is_direct = direct.is_wanted() || direct.on.is_some() || direct.end > self.offsets().synced_end();
        // During a truncation, the segments may still hold truncated batches, which recovery must not pick up.
        !self.history().is_truncating() && (self.journal().lane == Lane::Cached || is_direct)
    }

    /// Whether a rolled segment is not closed yet.
    pub(crate) fn has_closing(&self) -> bool {
        self.segments().open().len() > 1
    }

    /// The offset up to which a flush with this goal may write.
    pub(crate) fn writable_end(&self, goal: Goal) -> Offset {
        debug_assert!(
            goal != Goal::Appended || self.journal().direct.on.is_some(),
            "a write before its commit"
        );
        if goal == Goal::Appended { self.offsets().end() } else { self.offsets().committed() }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_io::reactor::sync::Semaphore;

    use super::*;

    #[test]
    fn one_writer_takes_all_batches_that_have_arrived_and_ends_without_any() {
        let (mut direct, now, room) = (Direct::default(), Monotonic(0), Semaphore::new(4));
        let starts_writer = |direct: &mut Direct, end| {
            direct.queue(Offset::new(end), 10, now, room.try_acquire(1).unwrap()).ok().map(|queued| queued.1)
        };
        assert_eq!(starts_writer(&mut direct, 1), None);
        direct.on = Some(DirectWriter::new(now));
        assert_eq!([1, 2].map(|end| starts_writer(&mut direct, end)), [Some(true), Some(false)]);
        assert_eq!(direct.take_waiting().map(|it| (it.end.get(), it.bytes)), Some((2, 20)));
        assert!(!direct.is_idle());
        assert!(direct.take_waiting().is_none() && direct.is_idle());
        assert_eq!(starts_writer(&mut direct, 3), Some(true));
    }
}
