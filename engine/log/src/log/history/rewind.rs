//! Truncation at the request of a log's owner, rather than to match a leader. `truncation` has the steps and their crash argument.
//!
//! It removes exactly the records that were named, or nothing. It reaches below the high watermark, where retention and compaction
//! work, so it pins the segments.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::record::part::part_of_batch;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_journal::bounds::BATCH_BYTES_MAX;

use super::boundary::position_of;
use super::carry::Carried;
use super::restart::Predecessor;
use super::truncation::{Remainder, Truncation, append_error};
use crate::log::producers::rebuild::rebuild_producers;
use crate::log::read::slice::joined;
use crate::log::{AppendLock, Isolation, Log, ReadRequest};

pub enum RewindError {
    /// The log has these offsets.
    OutOfRange(Range<i64>),
    /// A transaction spans the offset. Its coordinator would not end it a second time.
    InTransaction,
    Append(AppendError),
}

impl From<AppendError> for RewindError {
    fn from(error: AppendError) -> RewindError {
        RewindError::Append(error)
    }
}

impl Log {
    /// Durably removes the records from offset `end` on. If no batch ends there, one is rewritten so that it does.
    pub async fn rewind_to(self: &Rc<Self>, lock: &AppendLock, end: i64) -> Result<(), RewindError> {
        let _pin = self.pin_segments().await;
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
            return Ok(self.remove_all_records(lock, end).await?);
        }
        self.flush_all_appends(lock).await?;
        let at = position_of(self, end).await.map_err(append_error)?;
        let (at, remainder) = if at.offset < start {
            (LogPosition::start_of(start), Remainder::Nothing(Predecessor::default()))
        } else {
            let rebuilt = rebuild_producers(self, at.offset).await.map_err(append_error)?;
            if self.state.borrow().producers.splits_transaction(at.offset, &rebuilt) {
                return Err(RewindError::InTransaction);
            }
            (at, Remainder::Prefix(rebuilt))
        };
        let mut carried = Carried::default();
        if at.offset < end {
            let last = last_batch(self, at, end).await?.ok_or(RewindError::InTransaction)?;
            carried = Carried::commit(self, lock, at, last).await?;
        }
        Ok(Truncation::to(self, lock, at).run(remainder, carried).await?)
    }

    /// Durably removes all records. The next one gets `offset`.
    pub async fn reset_to(self: &Rc<Self>, lock: &AppendLock, offset: i64) -> Result<(), AppendError> {
        let _pin = self.pin_segments().await;
        self.remove_all_records(lock, offset).await
    }

    /// It works on a full disk too, where the records cannot be flushed first. The caller holds the pin.
    pub(super) async fn remove_all_records(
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
        Truncation::to(self, lock, at)
            .run(Remainder::Nothing(Predecessor::default()), Carried::default())
            .await?;
        if self.flusher.forget_failure() {
            // The next write shows whether the disk is still full.
            self.disk_space().set_full(false);
        }
        Ok(())
    }
}

/// The batch with which the log continues `at`, in order to end at `end`. None if it would have a part of a transaction.
async fn last_batch(log: &Rc<Log>, at: LogPosition, end: i64) -> Result<Option<Bytes>, AppendError> {
    if end - at.segment > i64::from(i32::MAX) {
        return Err(Rejection::OffsetsExhausted.into());
    }
    let spanning =
        log.read_isolated(ReadRequest::scan(end, 1), Isolation::Replica).await.map_err(append_error)?;
    let part = part_of_batch(&log.io, &joined(spanning.bytes), at.offset..end).await;
    match part.map_err(|what| Rejection::Unreadable { what })? {
        Some(batch) if batch.len() > BATCH_BYTES_MAX => {
            Err(Rejection::TooLarge { bytes: batch.len(), max: BATCH_BYTES_MAX }.into())
        }
        batch => Ok(batch.map(Bytes::from)),
    }
}
