//! Truncation at the request of a log's owner, rather than to match a leader. `truncation` has the steps and their crash argument.
//!
//! It removes exactly the records that were named, or nothing. It reaches below the high watermark, where retention and compaction
//! work, so it pins the segments.

use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_io::error::AppendError;

use super::restart::Predecessor;
use super::truncation::{Remainder, append_error};
use crate::log::{AppendLock, Log};

pub enum RewindError {
    /// The log has these offsets.
    OutOfRange(Range<i64>),
    /// No batch ends at the offset, or a transaction spans it. This lower offset is the next to try.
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
    pub async fn rewind_to(self: &Rc<Self>, end: i64) -> Result<(), RewindError> {
        let (lock, _pin) = (self.appender.lock().await, self.pin_segments().await);
        self.check_appendable()?;
        let start = self.log_start();
        if !(start..=self.end()).contains(&end) {
            return Err(RewindError::OutOfRange(start..self.end()));
        }
        if end == self.end() {
            return Ok(self.wait_committed(end - 1).await?);
        }
        if end == start {
            // The log start offset may be inside a batch.
            return Ok(self.remove_all_records(&lock, end).await?);
        }
        self.flush_all_appends(&lock).await?;
        let at = self.position_of(end).await.map_err(append_error)?;
        if at.offset != end {
            return Err(RewindError::NoBoundary(at.offset.max(start)));
        }
        let rebuilt = self.rebuild_producers(end).await.map_err(append_error)?;
        if let Some(first_offset) = self.transaction_open_at(end, &rebuilt) {
            // Its coordinator would not end it a second time.
            return Err(RewindError::NoBoundary(first_offset.max(start)));
        }
        Ok(self.truncate_durably(&lock, at, Remainder::Prefix(rebuilt)).await?)
    }

    /// Durably removes all records. The next one gets `offset`.
    pub async fn reset_to(self: &Rc<Self>, offset: i64) -> Result<(), AppendError> {
        let (lock, _pin) = (self.appender.lock().await, self.pin_segments().await);
        self.remove_all_records(&lock, offset).await
    }

    /// It works on a full disk too, where the records cannot be flushed first. The caller holds the pin.
    pub(crate) async fn remove_all_records(
        self: &Rc<Self>,
        lock: &AppendLock,
        next_offset: i64,
    ) -> Result<(), AppendError> {
        let is_committed = || self.with_state(|state| state.offsets.committed() == state.offsets.end());
        match self.flush_all_appends(lock).await {
            Err(AppendError::Io(failure)) if failure.is_no_space() && is_committed() => {
                self.wait_direct().await
            }
            flushed => flushed?,
        }
        let at = LogPosition::start_of(next_offset);
        self.truncate_durably(lock, at, Remainder::Nothing(Predecessor::default())).await?;
        if self.flusher.forget_failure() {
            // The next write shows whether the disk is still full.
            self.disk_space().set_full(false);
        }
        Ok(())
    }
}
