//! How a log's batches become durable: through a journal lane, by direct appends, or in a spill file.
//!
//! Invariants: each committed batch is recoverable without the journal, or is in a commit of `lane` from the first needed sequence on.
//! The lane changes only under the append lock, once a durable checkpoint covers the whole log.

mod direct;
mod load;
pub(super) mod spill;
pub(super) mod tombstone;

use std::collections::VecDeque;
use std::rc::Rc;

use thalweg_engine_format::options::Durability;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::state::seed::Unflushed;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::AppendError;
use thalweg_engine_io::io::prefetch::Depth;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_journal::disk::DelayCause;
use thalweg_engine_journal::journal::commit::Entry;
use thalweg_engine_journal::journal::{CommitObserver, CommitTicket, Journal, Lane};

pub(crate) use self::direct::Direct;
use self::direct::{begin_direct, note_durable, write_direct};
use self::spill::Spill;
use super::offsets::LogOffsets;
use super::tail::Chunk;
use super::{Log, LogState, Upcoming};
use crate::log::AppendLock;
use crate::log::append::delayed;
use crate::log::shield::shielded;
use crate::volume::Volume;

/// What a log needs of its volume's journals.
pub(crate) struct JournalPosition {
    lane: Lane,
    /// Whether a durable checkpoint tells recovery to scan the segments for data that neither checkpoint nor
    /// journals cover.
    may_exceed_journal: bool,
    /// Chunks that were evicted before their data was synced, each with its end offset and the first journal
    /// commit that it needs.
    evicted: VecDeque<EvictedChunk>,
    /// Per lane, a commit sequence: a truncation has invalidated this log's entries in all earlier commits.
    pub(super) truncated_below: [Sequence; 2],
    pub(super) change: Change,
    /// The commit of the latest amendment that recorded a state which the log already had.
    pub(super) last_amendment: Option<CommitTicket>,
    /// Whether a tombstone says that the log has no later entries in this volume's journals.
    pub(super) has_tombstone: bool,
    pub(super) direct: Direct,
    /// Set while the segments cannot be written and the unflushed records are in a spill file instead of the journal.
    pub(super) spill: Option<Spill>,
}

/// How far a [`PendingChange`](super::history::amend::PendingChange) has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    None,
    Begun,
    /// The durable journal has it from this commit on.
    Submitted(Sequence),
}

/// The bookkeeping for an evicted chunk whose data is written to its segment but not synced yet.
#[derive(Clone, Copy, Debug)]
struct EvictedChunk {
    end_offset: Offset,
    first_sequence: Sequence,
}

impl JournalPosition {
    pub fn new(unflushed: Option<Unflushed>) -> JournalPosition {
        let (lane, spill, truncated_below) = (Lane::Durable, unflushed.map(Spill::from), [Sequence::NONE; 2]);
        let (may_exceed_journal, evicted, direct) = Default::default();
        JournalPosition {
            lane,
            may_exceed_journal,
            evicted,
            truncated_below,
            change: Change::None,
            last_amendment: None,
            has_tombstone: false,
            direct,
            spill,
        }
    }

    pub fn lane(&self) -> Lane {
        self.lane
    }

    pub fn switch_lane(&mut self, lane: Lane) {
        self.lane = lane;
        self.direct.stop();
    }

    /// The journal of the log's lane. If the volume has none for it, the log takes the lane of the one that it gets.
    pub fn journal_in(&mut self, volume: &Rc<Volume>) -> Rc<Journal> {
        let journal = volume.journal(self.lane);
        self.lane = journal.lane();
        journal
    }

    pub fn set_may_exceed(&mut self, may_exceed_journal: bool) {
        self.may_exceed_journal = may_exceed_journal;
    }

    /// The offset below which records are recoverable without the journal, after the failures that the lane protects against.
    /// For the cached lane, written segment data is enough, because the page cache survives a process crash.
    fn recoverable(&self, offsets: &LogOffsets) -> Offset {
        let is_scanned = self.may_exceed_journal && self.lane == Lane::Cached;
        if is_scanned { self.kept(offsets).max(offsets.written_end()) } else { self.kept(offsets) }
    }

    pub fn note_evicted(&mut self, chunk: &Chunk, offsets: &LogOffsets) {
        let kept = self.recoverable(offsets);
        if let Some(first_sequence) = chunk.sequence_from(kept).filter(|_| chunk.end_offset > kept) {
            self.evicted.push_back(EvictedChunk { end_offset: chunk.end_offset, first_sequence });
        }
    }

    pub fn forget_evicted(&mut self, synced: Offset) {
        self.evicted.retain(|evicted| evicted.end_offset > synced);
    }

    pub fn has_pending_change(&self) -> bool {
        self.change != Change::None
    }

    pub fn takes_amendments(&self) -> bool {
        !self.has_tombstone && self.spill.is_none()
    }

    pub fn last_amendment(&self) -> Option<CommitTicket> {
        self.last_amendment.clone()
    }

    /// Gives up the log's entries in the commits `below` these sequences.
    pub fn truncate(&mut self, below: [Sequence; 2]) {
        assert!(self.has_pending_change(), "a log is truncated outside a change");
        self.truncated_below = below;
        self.evicted.clear();
        (self.direct, self.may_exceed_journal) = (Direct::default(), false);
    }

    /// Starts over in the journals of another volume. The whole log is synced.
    pub fn change_volume(&mut self) {
        self.evicted.clear();
        (self.truncated_below, self.may_exceed_journal) = ([Sequence::NONE; 2], false);
        (self.last_amendment, self.has_tombstone) = (None, false);
        self.direct.stop();
    }
}

impl Log {
    /// Hands the stored batch to the journal. None when the topic is acknowledged from memory.
    pub(super) fn submit(
        self: &Rc<Self>,
        lock: &AppendLock,
        state: &mut LogState,
        journal: &Journal,
        entry: Entry,
        admitted: OwnedPermit,
    ) -> Option<CommitTicket> {
        self.files.disk_space().appended(entry.bytes.len() as u64);
        self.volume().checkpoints.pace.note_append(entry.bytes.len());
        state.direct_appends().load.add(entry.bytes.len());
        let (end, now) = (state.offsets().end(), self.io.cached_now());
        let admitted = match state.direct_appends().queue(end, entry.bytes.len(), now, admitted) {
            Ok((ticket, must_start)) => {
                if must_start {
                    self.io.spawn("direct append", write_direct(Rc::clone(self))).detach();
                }
                // This batch bypasses the journal, so only later commits can be needed for recovery.
                state.note_submitted(lock, Sequence::new(journal.committed_sequence()).next());
                return Some(ticket);
            }
            Err(admitted) => admitted,
        };
        let submitted = journal.submit(entry, state.end().get(), Rc::clone(self) as Rc<_>, admitted);
        state.note_submitted(lock, Sequence::new(submitted.sequence));
        if state.options().effective_durability() == Durability::Memory {
            state.expose_all(lock);
            self.announce_progress(state);
            return None;
        }
        Some(submitted.ticket)
    }

    /// Switches to direct appends, and gives the append lock back.
    pub(crate) fn leave_journal(self: &Rc<Self>, append_lock: AppendLock) -> Boxed<'_, AppendLock> {
        delayed(
            self,
            DelayCause::LogSetup,
            shielded(self, "switch to direct appends", async move |log| {
                begin_direct(&log).await;
                append_lock
            }),
        )
    }

    /// Makes the next batch go to the journal.
    pub(crate) async fn return_to_journal(&self, _: &AppendLock) -> Result<(), AppendError> {
        self.wait_direct().await;
        self.volume().check_acknowledging()?;
        self.state.borrow_mut().direct_appends().stop_if_on();
        Ok(())
    }

    /// Waits until no direct write is queued or in flight.
    pub async fn wait_direct(&self) {
        loop {
            let progress = self.progress.next_change();
            if self.state().journal().direct.is_idle() || self.volume().failure().is_some() {
                return;
            }
            progress.await;
        }
    }
}

impl LogState {
    /// Sequence of the first commit that is still needed to recover this log; None when none is.
    pub fn first_needed_sequence(&self, lane: Lane) -> Option<u64> {
        let (journal, offsets, tail) = (self.journal(), self.offsets(), self.tail());
        let kept = journal.recoverable(offsets);
        let of_batches = || {
            let evicted = journal.evicted.iter().find(|evicted| evicted.end_offset > kept);
            evicted.map(|it| it.first_sequence).or_else(|| tail.sequence_from(kept))
        };
        let of_change = match journal.change {
            Change::Submitted(first) if lane == Lane::Durable => Some(first),
            _ => None,
        };
        (journal.lane == lane)
            .then(of_batches)
            .flatten()
            .into_iter()
            .chain(of_change)
            .min()
            .map(|first| first.get())
    }

    /// Whether unflushed records are in a spill file, in which case appends are refused until a checkpoint ends that.
    pub fn is_spilled(&self) -> bool {
        self.journal().spill.is_some()
    }

    /// Whether the cached lane must keep all of this log's entries until the next checkpoint.
    pub fn awaits_checkpoint(&self) -> bool {
        self.journal().lane == Lane::Cached
            && !self.journal().may_exceed_journal
            && self.end() > self.offsets().checkpointed().end()
    }

    /// Whether recovery, scanning from a checkpoint's `position`, finds all written data after the failures
    /// that the lane protects against.
    /// A deleted segment is never synced, so a power loss can leave a hole in it. It is complete in the page
    /// cache, though, and its file stays until a later checkpoint is durable.
    pub(super) fn is_contiguous_from(&self, position: LogPosition) -> bool {
        self.journal().lane == Lane::Cached
            || self.segments().first().is_none_or(|first| first.base() <= position.base())
    }
}

impl CommitObserver for Log {
    fn committed(self: Rc<Self>, end_offset: i64, bytes: usize) {
        let backlog = {
            let mut state = self.state.borrow_mut();
            note_durable(&self, &mut state, bytes);
            state.commit(Offset::new(end_offset));
            !self.flusher.is_deferred() && state.tail().has_backlog()
        };
        if backlog {
            self.schedule_flush();
        }
        self.announce_progress(&self.state.borrow());
    }

    fn prefetch_commit(&self, depth: Depth) {
        self.prefetch(depth, Upcoming::Commit);
    }

    fn delayed(self: Rc<Self>) {
        self.progress.wake_tasks();
    }

    fn failed(self: Rc<Self>) {
        self.progress.wake_tasks();
    }
}

/// For each lane, the sequence after the last commit that has ended.
pub(super) fn sequences_after_commits(volume: &Volume) -> [Sequence; 2] {
    let mut after = [Sequence::NONE; 2];
    for journal in volume.journals() {
        after[journal.lane().index()] = Sequence::new(journal.committed_sequence()).next();
    }
    after
}

/// The number of unused offsets between the log end offset and the next batch. A gap within one segment fits
/// in a `u32`.
pub(super) fn gap_between(end: Offset, base_offset: Offset) -> u32 {
    u32::try_from(base_offset - end).unwrap_or(u32::MAX)
}
