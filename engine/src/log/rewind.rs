//! Truncation at the request of a log's owner, rather than to match a leader. `truncation` has the steps and their crash argument.
//!
//! It removes exactly the records that were named, or nothing. It reaches below the high watermark, where retention and compaction
//! work, so it pins the segments.

use std::ops::Range;
use std::rc::Rc;

use super::restart::Predecessor;
use super::truncation::{Remainder, append_error};
use super::{Log, LogPosition};
use crate::error::AppendError;

pub(crate) enum RewindError {
    /// The log has these offsets.
    OutOfRange(Range<i64>),
    /// No batch ends at the offset. This is the nearest one below it at which the log can end.
    NoBoundary(i64),
    Append(AppendError),
}

impl From<AppendError> for RewindError {
    fn from(error: AppendError) -> RewindError {
        RewindError::Append(error)
    }
}

impl Log {
    /// Durably removes the records from offset `end` on.
    pub(crate) async fn rewind_to(self: &Rc<Self>, end: i64) -> Result<(), RewindError> {
        let _locks = (self.quiesce().await?, self.pin_segments().await);
        let start = self.log_start();
        if !(start..=self.end()).contains(&end) {
            return Err(RewindError::OutOfRange(start..self.end()));
        }
        if end == self.end() {
            return Ok(());
        }
        if end == start {
            // The log start offset may be inside a batch.
            return Ok(self.remove_all_records(end).await?);
        }
        let at = self.position_of(end).await.map_err(append_error)?;
        if at.offset != end {
            return Err(RewindError::NoBoundary(at.offset.max(start)));
        }
        let rebuilt = self.rebuild_producers(end).await.map_err(append_error)?;
        let gone = self.truncate_state(at, Remainder::Prefix(rebuilt)).await?;
        Ok(self.checkpoint_and_truncate(at, gone).await?)
    }

    /// Durably removes all records. The next one gets `offset`.
    pub(crate) async fn reset_to(self: &Rc<Self>, offset: i64) -> Result<(), AppendError> {
        let _locks = (self.quiesce().await?, self.pin_segments().await);
        self.remove_all_records(offset).await
    }

    /// Removes the segments of a drained log without flushing them, which a full disk prevents. The caller holds the append lock.
    pub(super) async fn discard_drained(self: &Rc<Self>) -> Result<(), AppendError> {
        self.return_to_journal().await?;
        let _pin = self.pin_segments().await;
        assert_eq!(self.log_start(), self.end(), "{} still has records", self.name);
        self.remove_all_records(self.end()).await?;
        // The next write shows whether the disk is still full.
        self.failing.set(false);
        self.disk_space().set_full(false);
        Ok(())
    }

    async fn remove_all_records(self: &Rc<Self>, next_offset: i64) -> Result<(), AppendError> {
        let at = LogPosition::start_of(next_offset);
        let gone = self.truncate_state(at, Remainder::Nothing(Predecessor::default())).await?;
        self.checkpoint_and_truncate(at, gone).await
    }
}
