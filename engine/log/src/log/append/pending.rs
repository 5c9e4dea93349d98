//! The second half of an append: the wait for the commit of a batch that has its offsets.
//!
//! A request to many partitions begins all of its appends before it waits for any. They then share a commit, and usually only
//! the first wait suspends.

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::AppendError;
use thalweg_engine_journal::journal::CommitTicket;

use crate::log::Appended;

/// A batch that has its offsets and must not be acknowledged yet. Dropping it does not undo the append.
#[must_use]
pub struct PendingAppend {
    pub(super) appended: Appended,
    pub(super) wait: Wait,
}

/// What the acknowledgement waits for.
pub(super) enum Wait {
    /// The topic is acknowledged from memory, or the batch repeats a committed one.
    Nothing,
    Commit(CommitTicket),
    /// The commit, without a timeout: a metadata change must not be reported as failed and then take effect.
    FinalOutcome(CommitTicket),
}

impl PendingAppend {
    pub fn base_offset(&self) -> Offset {
        Offset::new(self.appended.base_offset)
    }

    /// Resolves when the batch is as durable as the topic's `durability` requires.
    ///
    /// # Errors
    /// If the commit fails or times out. The batch may have been appended nevertheless.
    pub async fn committed(self) -> Result<Appended, AppendError> {
        match self.wait {
            Wait::Nothing => (),
            Wait::Commit(ticket) => ticket.done().await?,
            Wait::FinalOutcome(ticket) => ticket.outcome().await?,
        }
        Ok(self.appended)
    }
}
