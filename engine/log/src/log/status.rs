//! Whether a log accepts appends and reads.
//!
//! Invariant: a log that has left [`Status::Open`] never returns to it, and a shutdown hides neither a removal nor corruption.

use thalweg_engine_io::error::{AppendError, Corruption, ReadError};

use super::LogState;

#[derive(Clone, Debug)]
pub(crate) enum Status {
    Open,
    Closing,
    Removed,
    Corrupt(Corruption),
}

impl Status {
    pub fn corruption(&self) -> Option<Corruption> {
        let Status::Corrupt(corruption) = self else { return None };
        Some(corruption.clone())
    }

    pub fn begin_closing(&mut self) {
        if matches!(self, Status::Open) {
            *self = Status::Closing;
        }
    }

    fn check_appendable(&self) -> Result<(), AppendError> {
        match self {
            Status::Open => Ok(()),
            Status::Closing => Err(AppendError::Closing),
            Status::Removed => Err(AppendError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }

    fn check_readable(&self) -> Result<(), ReadError> {
        match self {
            Status::Open | Status::Closing => Ok(()),
            Status::Removed => Err(ReadError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }
}

impl LogState {
    /// Whether a shutdown has begun.
    pub(super) fn is_closing(&self) -> bool {
        matches!(self.status(), Status::Closing)
    }

    pub(super) fn check_appendable(&self) -> Result<(), AppendError> {
        self.status().check_appendable()?;
        Ok(self.journal().check_not_spilled()?)
    }

    pub(super) fn check_readable(&self) -> Result<(), ReadError> {
        self.status().check_readable()?;
        self.unflushed_cause().map_or(Ok(()), |cause| Err(cause.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shutdown_stops_appends_but_not_reads_and_does_not_revive_a_removed_log() {
        let (mut open, mut removed) = (Status::Open, Status::Removed);
        open.begin_closing();
        removed.begin_closing();
        assert!(matches!(
            (open.check_appendable(), open.check_readable()),
            (Err(AppendError::Closing), Ok(()))
        ));
        assert!(matches!(removed.check_readable(), Err(ReadError::Removed)));
    }
}
