//! Makes one log's checkpoint entry durable through the journal, as an [`Amendment`]. A checkpoint of all logs takes its place where the
//! journal may have no room, and for the few logs whose entries are read without the journal.
//!
//! Invariant: an amendment's commit stays needed until a checkpoint has the same state. That holds by itself if the log had the state
//! first. If the commit comes first, a [`PendingChange`] keeps it.

use std::rc::Rc;

use thalweg_engine_format::checkpoint::Amendment;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{AppendError, IoFailure};
use thalweg_engine_journal::journal::commit::Entry;
use thalweg_engine_journal::journal::{Journal, Lane};

use crate::log::{AppendLock, Log};
use crate::volume::Volume;

/// Waits until the log's start offset and synced position are durable.
///
/// # Errors
/// If the commit fails or times out, or the checkpoint that takes its place fails.
pub async fn store_state(log: &Rc<Log>) -> Result<(), IoFailure> {
    log.wait_for_pending_change().await;
    let volume = log.volume();
    if !may_amend(log) {
        match volume.try_state_stored().await {
            // An amendment needs no new file or block.
            Err(failure) if volume.disk_space.is_hidden_shortage(&failure) => {
                log.wait_for_pending_change().await;
                if !Rc::ptr_eq(&volume, &log.volume()) || !fits_journal(log) {
                    return Err(failure);
                }
            }
            stored => return stored,
        }
    }
    let (amendment, truncations) = (current(log), log.state().truncations());
    let ticket = volume.journal(Lane::Durable).submit_ahead(entry_of(&amendment)).ticket;
    log.state.borrow_mut().note_amendment(ticket.clone());
    ticket.done().await?;
    if truncations == log.state().truncations() {
        log.state.borrow_mut().note_start_stored(Offset::new(amendment.partition.log_start));
    }
    Ok(())
}

/// Whether an amendment is preferred to a checkpoint now.
pub(super) fn may_amend(log: &Log) -> bool {
    !log.volume().disk_space.is_full() && fits_journal(log)
}

/// Whether the log can be amended, and the journal has room for that.
fn fits_journal(log: &Log) -> bool {
    let volume = log.volume();
    let has_room = |journal: &Journal| journal.has_files() && !journal.is_nearly_full();
    log.is_open()
        // Two truncations through checkpoints may have the same sequence, which would not tell their states apart.
        && log.with_state(|state| !state.history().is_truncating() && state.journal().takes_amendments())
        // Startup checks read the metadata log, and look for remote parts, without the journal.
        && !log.id.is_metadata()
        && !log.state().is_tiered()
        && check_room(&volume, (1, 0)).is_ok()
        && volume.journals().next().is_some_and(|durable| has_room(durable))
}

/// Checks that a commit of this many entries and bytes will not wait for disk space. Its change could not be withdrawn then.
pub(super) fn check_room(volume: &Volume, (entries, bytes): (usize, usize)) -> Result<(), AppendError> {
    volume.check_committing()?;
    if volume.journals().next().is_some_and(|durable| durable.has_room_for(entries, bytes)) {
        return Ok(());
    }
    // A checkpoint may free a journal file for the next attempt.
    volume.disk_space.check().inspect_err(|_| volume.request_checkpoint())
}

/// The log's entry as a checkpoint would have it now.
pub(crate) fn current(log: &Log) -> Amendment {
    let partition = log.checkpoint_entry();
    Amendment { identity: log.state().identity(partition.synced), partition }
}

pub(crate) fn entry_of(amendment: &Amendment) -> Entry {
    Entry { partition: amendment.partition.id, bytes: amendment.encode().into(), gap: 0 }
}

/// A change that becomes durable before the log has it. The holder has the append lock, and no other amendment of the log begins.
pub(crate) struct PendingChange {
    log: Rc<Log>,
    is_submitted: bool,
}

impl PendingChange {
    pub fn begin(log: &Rc<Log>, lock: &AppendLock) -> PendingChange {
        assert!(log.appender.is_locked(), "{} is changed with the lock of another log", log.name);
        log.state.borrow_mut().begin_change(lock);
        PendingChange { log: Rc::clone(log), is_submitted: false }
    }

    /// Records that the change is in the durable journal from this commit on.
    pub fn note_submitted(&mut self, first: Sequence) {
        self.is_submitted = true;
        self.log.state.borrow_mut().note_change_submitted(first);
    }

    /// Ends the change, because the log has it, or because its commit has failed and fenced the volume.
    pub fn end(mut self) {
        self.is_submitted = false;
    }
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        if self.is_submitted {
            // The change was abandoned, but recovery will apply it. Later appends would not continue that log.
            return self.log.close_to_appends();
        }
        self.log.state.borrow_mut().end_change();
        self.log.progress.wake_tasks();
    }
}
