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

use self::direct::{Direct, begin_direct, note_durable, write_direct};
use self::spill::Spill;
use super::offsets::LogOffsets;
use super::tail::Chunk;
use super::{Checkpointed, Log, LogState, Upcoming};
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
    change: Change,
    /// The commit of the latest amendment that recorded a state which the log already had.
    last_amendment: Option<CommitTicket>,
    /// Whether a tombstone says that the log has no later entries in this volume's journals.
    has_tombstone: bool,
    direct: Direct,
    /// Set while the segments cannot be written and the unflushed records are in a spill file instead of the journal.
    spill: Option<Spill>,
}

/// How far a [`PendingChange`](super::history::amend::PendingChange) has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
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

    pub fn begin_change(&mut self) {
        assert!(!self.has_pending_change(), "two changes of one log overlap");
        self.change = Change::Begun;
    }

    /// Keeps the durable journal from this commit on, until the change ends.
    pub fn keep_from(&mut self, sequence: Sequence) {
        self.change = Change::Submitted(sequence);
    }

    pub fn end_change(&mut self) {
        self.change = Change::None;
    }

    pub fn has_pending_change(&self) -> bool {
        self.change != Change::None
    }

    pub fn takes_amendments(&self) -> bool {
        !self.has_tombstone && self.spill.is_none()
    }

    pub fn note_amendment(&mut self, commit: CommitTicket) {
        self.last_amendment = Some(commit);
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
        state: &mut LogState,
        journal: &Journal,
        entry: Entry,
        admitted: OwnedPermit,
    ) -> Option<CommitTicket> {
        self.files.disk_space().appended(entry.bytes.len() as u64);
        self.volume().checkpoints.pace.note_append(entry.bytes.len());
        state.journal.direct.load.add(entry.bytes.len());
        let (end, now) = (state.offsets.end(), self.io.cached_now());
        let admitted = match state.journal.direct.queue(end, entry.bytes.len(), now, admitted) {
            Ok((ticket, must_start)) => {
                if must_start {
                    self.io.spawn("direct append", write_direct(Rc::clone(self))).detach();
                }
                // This batch bypasses the journal, so only later commits can be needed for recovery.
                state.tail.set_last_sequence(Sequence::new(journal.committed_sequence()).next());
                return Some(ticket);
            }
            Err(admitted) => admitted,
        };
        let submitted = journal.submit(entry, state.end().get(), Rc::clone(self) as Rc<_>, admitted);
        state.tail.set_last_sequence(Sequence::new(submitted.sequence));
        if state.options.effective_durability() == Durability::Memory {
            state.offsets.expose_all();
            state.settle_transactions();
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

    /// Makes the next batch go to the journal. The caller holds the append lock.
    pub(crate) async fn return_to_journal(&self) -> Result<(), AppendError> {
        self.wait_direct().await;
        self.volume().check_acknowledging()?;
        self.state.borrow_mut().journal.direct.stop_if_on();
        Ok(())
    }

    /// Waits until no direct write is queued or in flight.
    pub async fn wait_direct(&self) {
        loop {
            let progress = self.progress.next_change();
            if self.state.borrow().journal.direct.is_idle() || self.volume().failure().is_some() {
                return;
            }
            progress.await;
        }
    }
}

impl LogState {
    /// Returns the journal for the next append, and switches lanes if that is due and safe.
    pub(super) fn choose_journal(&mut self, volume: &Rc<Volume>) -> Rc<Journal> {
        let wanted = self.options.lane();
        if self.journal.lane != wanted && self.is_drained() {
            self.journal.lane = wanted;
            self.journal.direct.stop();
        }
        let journal = volume.journal(self.journal.lane);
        self.journal.lane = journal.lane();
        journal
    }

    /// Sequence of the first commit that is still needed to recover this log; None when none is.
    pub fn first_needed_sequence(&self, lane: Lane) -> Option<u64> {
        let LogState { journal, offsets, tail, .. } = self;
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

    /// Records that a checkpoint with this entry is durable.
    pub fn note_checkpointed(
        &mut self,
        Checkpointed { log_start, synced, may_exceed_journal }: Checkpointed,
    ) {
        self.offsets.checkpoint(log_start, synced);
        self.journal.may_exceed_journal = may_exceed_journal && self.is_contiguous_from(synced);
    }

    /// Clears `may_exceed_journal` while a checkpoint without that flag is written, because it supersedes the earlier one.
    pub fn clear_may_exceed_journal(&mut self) {
        self.journal.may_exceed_journal = false;
    }

    /// Marks the journal commits below these sequences, per lane, as belonging to an earlier log with this id.
    pub fn ignore_commits_below(&mut self, sequences: [u64; 2]) {
        self.journal.truncated_below = sequences.map(Sequence::new);
    }

    /// Whether unflushed records are in a spill file, in which case appends are refused until a checkpoint ends that.
    pub fn is_spilled(&self) -> bool {
        self.journal.spill.is_some()
    }

    /// Whether the cached lane must keep all of this log's entries until the next checkpoint.
    pub fn awaits_checkpoint(&self) -> bool {
        self.journal.lane == Lane::Cached
            && !self.journal.may_exceed_journal
            && self.end() > self.offsets.checkpointed().end()
    }

    /// Whether recovery, scanning from a checkpoint's `position`, finds all written data after the failures
    /// that the lane protects against.
    /// A deleted segment is never synced, so a power loss can leave a hole in it. It is complete in the page
    /// cache, though, and its file stays until a later checkpoint is durable.
    fn is_contiguous_from(&self, position: LogPosition) -> bool {
        self.journal.lane == Lane::Cached
            || self.segments.first().is_none_or(|first| first.base() <= position.base())
    }

    /// Deleted segments are never synced, so a power loss can leave a hole before the next segment.
    pub(super) fn note_deleted_segments(&mut self) {
        self.journal.may_exceed_journal &= self.is_contiguous_from(self.offsets.checkpointed());
    }
}

impl CommitObserver for Log {
    fn committed(self: Rc<Self>, end_offset: i64, bytes: usize) {
        let backlog = {
            let mut state = self.state.borrow_mut();
            note_durable(&self, &mut state, bytes);
            state.offsets.commit(Offset::new(end_offset));
            state.settle_transactions();
            !self.flusher.is_deferred() && state.tail.has_backlog()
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
