//! A log's files as a whole: where they are, and their deletion, replacement and move to another log directory.
//! [`Files`] owns the locks.

mod access;
pub(super) mod backup;
pub(super) mod compact;
pub(super) mod cutover;
pub(super) mod deletion;
pub mod relocation;
pub(super) mod remove;
pub(super) mod replace;
pub(super) mod retention;
pub(super) mod throttle;

use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::Boxed;

use self::deletion::advance_start;
use self::relocation::Relocation;
use super::Log;
use crate::log::AppendLock;
use crate::log::history::amend::store_state;
use crate::volume::Volume;

pub(crate) use access::DeletionLock;
pub use access::{Files, PinExclusion, SegmentPin};

impl Log {
    /// `topic-N` in one of the log directories.
    pub fn directory(&self) -> PathBuf {
        self.files.directory()
    }

    pub fn volume(&self) -> Rc<Volume> {
        self.files.volume()
    }

    /// The move to another log directory, if one is in progress.
    pub fn relocation(&self) -> Option<Rc<Relocation>> {
        self.files.relocation()
    }

    /// Advances the log start offset to `before`, where -1 means the high watermark. Earlier records become
    /// unreadable at once, and segments entirely below it are deleted. The next checkpoint makes the change
    /// durable. `before` may be in the remote part, which ends once it reaches the local start.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] when `before` is above the high watermark.
    pub fn delete_records(self: &Rc<Self>, before: Offset) -> Boxed<'_, Result<Offset, ReadError>> {
        Box::pin(async move {
            let start = advance_start(self, before).await?;
            self.volume().checkpoints.stale.set(true);
            Ok(start)
        })
    }

    /// As [`delete_records`](Self::delete_records), and waits until that is durable. It releases `turn`, which orders the call among
    /// the log's other changes, as soon as the records are unreadable.
    ///
    /// # Errors
    /// As `delete_records`, and [`ReadError::Io`] if the new log start offset may not be durable.
    pub async fn delete_records_durably(
        self: &Rc<Self>,
        before: Offset,
        turn: Option<AppendLock>,
    ) -> Result<Offset, ReadError> {
        if turn.is_some() && before <= self.offsets().end() {
            // No reader or backup may see the deletion without the earlier appends. If those fail, `before` may be out of range.
            let _ = self.wait_committed(self.offsets().end() - 1).await;
        }
        let start = advance_start(self, before).await?;
        drop(turn);
        if self.offsets().durable_start() < start {
            store_state(self).await.inspect_err(|_| self.volume().checkpoints.stale.set(true))?;
        }
        Ok(start)
    }
}
