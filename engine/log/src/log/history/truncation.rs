//! Log truncation: back to the offset where the log diverges from the leader's, or fully, to restart at a later offset.
//!
//! Truncated records must not reappear, although journals still have their batches and segments their bytes. So the steps are:
//!
//! 1. An [amendment](super::amend) records where the log will end, and which commits cease to apply to it. This is the commit point.
//! 2. The state is truncated, and gets the [carried](super::carry) batches.
//! 3. The files are [shortened](super::shortening), and appends resume.
//!
//! Where an amendment is not possible, a checkpoint between steps 2 and 3 is the commit point. A crash before that point leaves the
//! log unchanged, and recovery completes the truncation after it.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::checkpoint::{Amendment, PartitionCheckpoint};
use thalweg_engine_format::state::{LogIdentity, LogPosition};
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{AppendError, IoFailure, ReadError, Rejection};
use thalweg_engine_journal::bounds::{COMMIT_BYTES_MAX, COMMIT_ENTRIES_MAX};
use thalweg_engine_journal::disk::Claim;
use thalweg_engine_journal::journal::{CommitTicket, Journal, Lane};

use super::amend::{PendingChange, check_room, entry_of, may_amend};
use super::carry::Carried;
use super::restart::Predecessor;
use super::shortening::Shortening;
use crate::log::commit::sequences_after_commits;
use crate::log::history::amend::store_state;
use crate::log::producers::rebuild::RebuiltProducers;
use crate::log::{AppendLock, Log, LogState};

/// What a truncation leaves on disk.
pub(crate) enum Remainder {
    /// The records before the new log end offset, and the producer state that had to be read from them.
    Prefix(RebuiltProducers),
    Nothing(Predecessor),
}

/// Takes the append lock, and flushes and syncs all appended data.
pub(super) async fn quiesce(log: &Rc<Log>) -> Result<AppendLock, AppendError> {
    let lock = log.appender.lock().await;
    flush_all_appends(log, &lock).await.map(|()| lock)
}

pub(super) async fn flush_all_appends(log: &Rc<Log>, _: &AppendLock) -> Result<(), AppendError> {
    if let Some(relocation) = log.relocation() {
        // Cancel the move, because its copy has the records that are about to be truncated.
        relocation.stop();
    }
    log.files.wait_for_swap().await;
    loop {
        log.state().check_appendable()?;
        log.wait_committed(log.offsets().end() - 1).await?;
        log.wait_direct().await;
        let _permit = log.volume().file_users.truncation(log.id).await;
        let reached = log.flush_and_sync().await?;
        log.note_synced(reached);
        if reached.end() == log.offsets().end() {
            return Ok(());
        }
    }
}

/// Makes a log end `at` a position. Its appends are committed, and paused throughout.
pub(crate) struct Truncation<'l> {
    log: &'l Rc<Log>,
    lock: &'l AppendLock,
    at: LogPosition,
    remainder: Remainder,
    carried: Carried,
    /// The truncation sequence of each lane, once the amendment is submitted.
    amended_below: Option<[Sequence; 2]>,
}

impl<'l> Truncation<'l> {
    pub(super) fn to(
        log: &'l Rc<Log>,
        lock: &'l AppendLock,
        at: LogPosition,
        remainder: Remainder,
    ) -> Truncation<'l> {
        Truncation { log, lock, at, remainder, carried: Carried::none(at), amended_below: None }
    }

    /// Removes all records. The next one gets `offset`.
    pub fn of_all(log: &'l Rc<Log>, lock: &'l AppendLock, offset: Offset) -> Truncation<'l> {
        Truncation::to(log, lock, LogPosition::start_of(offset), Remainder::Nothing(Predecessor::default()))
    }

    /// Must precede [`carry`](Self::carry), unless the log is truncated fully.
    pub async fn prepare_to_carry(&mut self) -> Result<(), IoFailure> {
        self.carried.prepare(self.log).await
    }

    /// Makes the log continue with valid `batches` that have their offsets.
    pub fn carry(&mut self, batches: &Bytes) -> Result<(), Rejection> {
        self.carried.push(self.log, batches)
    }

    /// The offsets that the log will have.
    pub fn offsets(&self) -> std::ops::Range<Offset> {
        let start = if matches!(self.remainder, Remainder::Prefix(_)) {
            self.log.log_start().get()
        } else {
            self.at.offset
        };
        Offset::new(start)..self.carried.end()
    }

    /// Performs all steps.
    pub async fn run(mut self) -> Result<(), AppendError> {
        let (log, volume, is_carrying) = (self.log, self.log.volume(), self.carried.count() > 0);
        if is_carrying {
            // The batches may take several commits. Until the last one, recovery must skip them as records that the segments have.
            store_state(log).await?;
        }
        let _admitted =
            if is_carrying { Some(volume.admit(Claim::All, self.carried.bytes()).await?) } else { None };
        let mut change = PendingChange::begin(log, self.lock);
        let has_remote_part = matches!(&self.remainder, Remainder::Nothing(it) if it.remote_start.is_some());
        if is_carrying || may_amend(log) && !has_remote_part {
            log.state().check_appendable()?;
            let (journal, (entries, bytes)) = (volume.journal(Lane::Durable), self.journal_size());
            if is_carrying {
                // Several commits need room only one at a time.
                check_room(&volume, (entries.min(COMMIT_ENTRIES_MAX), bytes.min(COMMIT_BYTES_MAX)))?;
            }
            let first = journal.open_commit_after(self.floor(), entries, bytes);
            change.note_submitted(first);
            // Without a timeout: the truncation takes effect whenever this commit succeeds.
            if let Err(failure) = self.submit(&journal, first, None).outcome().await {
                change.end();
                return Err(failure.into());
            }
        } else if let Some(earlier) = log.with_state(|state| state.journal().last_amendment()) {
            // The truncation sequence must lie above its commit.
            earlier.done().await?;
        }
        let shortening = self.truncate_state().await?;
        change.end();
        shortening.run().await
    }

    /// The number of journal entries that [`submit`](Self::submit) adds, and their bytes.
    pub fn journal_size(&self) -> (usize, usize) {
        let amendment = self.amendment([Sequence::NONE; 2]).encode();
        (self.carried.count() + 1, self.carried.bytes() + amendment.len())
    }

    /// The truncation's first commit must lie above this, so that recovery can tell it from the previous truncation.
    pub fn floor(&self) -> Sequence {
        self.log.with_state(|state| state.journal().truncated_below[Lane::Durable.index()])
    }

    /// Step 1, from the commit `first` on. The amendment also raises the log start offset to `start`.
    pub fn submit(&mut self, journal: &Journal, first: Sequence, start: Option<Offset>) -> CommitTicket {
        assert!(first > self.floor(), "two truncations of {} have the same sequence", self.log.name);
        let mut below = sequences_after_commits(&self.log.volume());
        below[Lane::Durable.index()] = first;
        self.amended_below = Some(below);
        let mut amendment = self.amendment(below);
        start.into_iter().for_each(|start| amendment.start_at(start));
        self.carried.submit(journal);
        journal.submit_ahead(entry_of(&amendment)).ticket
    }

    /// The entry that a checkpoint would have after step 2, but without the carried batches.
    fn amendment(&self, below: [Sequence; 2]) -> Amendment {
        let (at, before, state) = (self.at, self.log.checkpoint_entry(), self.log.state.borrow());
        let (log_start, epochs, producers) = match &self.remainder {
            Remainder::Prefix(rebuilt) => {
                let (mut epochs, mut producers) = (before.epochs.clone(), state.producers().uncharged_copy());
                epochs.truncate_from_end(at.offset);
                producers.truncate_to(at.end(), rebuilt.clone());
                (before.log_start.min(at.offset), epochs, producers.into_state())
            }
            Remainder::Nothing(predecessor) => {
                (at.offset, predecessor.epochs.clone(), predecessor.state.clone())
            }
        };
        let partition = PartitionCheckpoint {
            log_start,
            synced: at,
            first_dirty_offset: before.first_dirty_offset.min(at.offset),
            may_exceed_journal: false,
            epochs,
            producers: producers.producers.entries().into_iter().cloned().collect(),
            open: producers.transactions.open_at(at.offset),
            aborted: producers.transactions.unindexed(at.offset),
            high_watermark: before.high_watermark.map(|offset| offset.clamp(log_start, at.offset)),
            truncated_below: below.map(|sequence| sequence.get()),
            ..before
        };
        let aborted_checksum = Some(producers.transactions.aborted_checksum(log_start..at.offset));
        let identity =
            LogIdentity { anchor: None, first_file: i64::MIN, is_truncating: true, aborted_checksum };
        Amendment { partition, identity }
    }

    /// Step 2. It fails only if the log is no longer open.
    pub async fn truncate_state(self) -> Result<Shortening<'l>, AppendError> {
        let Truncation { log, lock, at, remainder, carried, amended_below } = self;
        // Wait for a checkpoint in progress, which would record the state before the truncation.
        let volume = log.volume();
        let _departure = volume.checkpoints.exclude_for(log.id).await;
        let files = log.flusher.lock().await;
        // The lock keeps the segment that becomes active again from being closed meanwhile.
        let index = log.indexer.lock().await;
        if amended_below.is_none() || !log.is_open() {
            log.state().check_appendable()?;
        }
        // Make reads in progress retry.
        log.files.invalidate(&log.cold);
        let mut guard = log.state.borrow_mut();
        let state = &mut *guard;
        log.files.disk_space().discarded(state.tail().unwritten_bytes());
        let below = amended_below.unwrap_or_else(|| sequences_after_commits(&volume));
        let is_full = matches!(remainder, Remainder::Nothing(_));
        let gone = state.truncate((lock, &files, &index), log, at, remainder, below);
        if amended_below.is_some() && is_full {
            state.note_start_stored(Offset::new(at.offset));
        }
        carried.append_to((lock, &files), log, state);
        drop(guard);
        log.indexer.note_truncation(at.base(), log.state().segments());
        log.announce_progress(&log.state.borrow());
        Ok(Shortening { log, at, gone, is_amended: amended_below.is_some() })
    }
}

impl LogState {
    pub fn is_truncating(&self) -> bool {
        self.history().is_truncating || self.journal().has_pending_change()
    }

    /// Changes with each truncation, after which an offset may have another record.
    pub fn truncations(&self) -> u32 {
        self.history().truncations
    }
}

pub(crate) fn append_error(error: ReadError) -> AppendError {
    match error {
        ReadError::Io(failure) => failure.into(),
        ReadError::Corrupt(corruption) => corruption.into(),
        ReadError::Removed | ReadError::OutOfRange { .. } | ReadError::NoMemory { .. } => {
            AppendError::Removed
        }
    }
}
