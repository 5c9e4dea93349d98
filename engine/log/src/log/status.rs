//! Whether a log accepts appends and reads. A log that has left [`Status::Open`] never returns to it.

use thalweg_engine_io::error::{AppendError, Corruption, ReadError};

use super::Log;

#[derive(Clone, Debug)]
pub(super) enum Status {
    Open,
    Closing,
    Removed,
    Corrupt(Corruption),
}

impl Log {
    /// Why the partition is not served, if it is corrupt.
    pub fn corruption(&self) -> Option<Corruption> {
        match &self.state.borrow().status {
            Status::Corrupt(corruption) => Some(corruption.clone()),
            _ => None,
        }
    }

    /// Whether the log is neither closing, removed nor corrupt.
    pub fn is_open(&self) -> bool {
        matches!(self.state.borrow().status, Status::Open)
    }

    /// Whether the log was removed. Its path may then belong to another log, so no file may be accessed by path.
    pub fn is_removed(&self) -> bool {
        matches!(self.state.borrow().status, Status::Removed)
    }

    /// Whether a shutdown has begun.
    pub(super) fn is_closing(&self) -> bool {
        matches!(self.state.borrow().status, Status::Closing)
    }

    pub(super) fn check_appendable(&self) -> Result<(), AppendError> {
        let state = self.state.borrow();
        match &state.status {
            Status::Open => Ok(state.journal.check_not_spilled()?),
            Status::Closing => Err(AppendError::Closing),
            Status::Removed => Err(AppendError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }

    pub(super) fn check_readable(&self) -> Result<(), ReadError> {
        match &self.state.borrow().status {
            Status::Open | Status::Closing => {
                self.state().unflushed_cause().map_or(Ok(()), |cause| Err(cause.into()))
            }
            Status::Removed => Err(ReadError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }

    /// Rejects all further appends. Reads still work.
    pub fn close_to_appends(&self) {
        let mut state = self.state.borrow_mut();
        if matches!(state.status, Status::Open) {
            state.status = Status::Closing;
        }
        self.announce_progress(&state);
    }
}
