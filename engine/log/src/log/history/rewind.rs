//! Truncation at the request of a log's owner, rather than to match a leader. `truncation` has the steps and their crash argument.
//!
//! It removes exactly the records that were named, or nothing. It reaches below the high watermark, where retention and compaction
//! work, so it pins the segments.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::record::part::part_of_batch;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_journal::bounds::BATCH_BYTES_MAX;
use thalweg_protocol::batch::BatchBuilder;

use super::boundary::position_of;
use super::restart::Predecessor;
use super::truncation::{Remainder, Truncation, append_error};
use crate::log::history::truncation::flush_all_appends;
use crate::log::producers::rebuild::rebuild_producers;
use crate::log::read::slice::joined;
use crate::log::{AppendLock, Isolation, Log, ReadRequest, SegmentPin};

pub enum RewindError {
    /// The log has these offsets.
    OutOfRange(Range<Offset>),
    /// A transaction spans the offset. Its coordinator would not end it a second time.
    InTransaction,
    Append(AppendError),
}

impl From<AppendError> for RewindError {
    fn from(error: AppendError) -> RewindError {
        RewindError::Append(error)
    }
}

/// Durably removes the records from offset `end` on. If no batch ends there, one is rewritten so that it does.
pub async fn rewind_to(log: &Rc<Log>, lock: &AppendLock, end: Offset) -> Result<(), RewindError> {
    let pin = log.pin_segments().await;
    if end == log.offsets().log_start() && end < log.offsets().end() {
        return Ok(remove_all_records(log, lock, &pin, end, Predecessor::default).await?);
    }
    match plan_rewind(log, lock, &pin, end).await? {
        Some(truncation) => Ok(truncation.run().await?),
        None => Ok(log.wait_committed(end - 1).await?),
    }
}

/// Durably removes all records. The next one gets `offset`.
pub async fn reset_to(log: &Rc<Log>, lock: &AppendLock, offset: Offset) -> Result<(), AppendError> {
    let pin = log.pin_segments().await;
    remove_all_records(log, lock, &pin, offset, Predecessor::default).await
}

/// Removes the segments of a log whose records are all deleted, even if they cannot be flushed. Unlike [`reset_to`], it keeps the
/// leader epochs and the producer state.
pub(crate) async fn discard_deleted_records(log: &Rc<Log>, lock: &AppendLock) -> Result<(), AppendError> {
    let pin = log.pin_segments().await;
    assert_eq!(log.log_start(), log.end(), "{} has records that are not deleted", log.name);
    let own = || {
        let state = log.state().producers().uncharged_copy().into_state();
        Predecessor { remote_start: None, epochs: log.epoch_history(), state, is_own: true }
    };
    remove_all_records(log, lock, &pin, log.offsets().end(), own).await
}

/// Prepares the truncation after which the log ends at `end`. None if it does so already.
pub(crate) async fn plan_rewind<'l>(
    log: &'l Rc<Log>,
    lock: &'l AppendLock,
    _: &SegmentPin,
    end: Offset,
) -> Result<Option<Truncation<'l>>, RewindError> {
    log.state().check_appendable()?;
    let start = log.offsets().log_start();
    if !(start..=log.offsets().end()).contains(&end) {
        return Err(RewindError::OutOfRange(start..log.offsets().end()));
    }
    if end == log.offsets().end() {
        return Ok(None);
    }
    flush_all_appends(log, lock).await?;
    // The log start offset may be inside a batch.
    let at = if end == start { None } else { Some(position_of(log, end).await.map_err(append_error)?) };
    let mut truncation = match at.filter(|at| at.end() >= start) {
        Some(at) => {
            let rebuilt = rebuild_producers(log, at.end()).await.map_err(append_error)?;
            if log.state().producers().splits_transaction(at.end(), &rebuilt) {
                return Err(RewindError::InTransaction);
            }
            Truncation::to(log, lock, at, Remainder::Prefix(rebuilt))
        }
        None => Truncation::of_all(log, lock, start),
    };
    truncation.prepare_to_carry().await.map_err(AppendError::from)?;
    let kept_end = truncation.offsets().end;
    if kept_end < end {
        let last = last_batch(log, kept_end..end).await?.ok_or(RewindError::InTransaction)?;
        truncation.carry(&last).map_err(AppendError::from)?;
    }
    Ok(Some(truncation))
}

/// It works on a full disk too, where the records cannot be flushed first.
async fn remove_all_records(
    log: &Rc<Log>,
    lock: &AppendLock,
    _: &SegmentPin,
    next_offset: Offset,
    predecessor: impl FnOnce() -> Predecessor,
) -> Result<(), AppendError> {
    let is_committed = || log.with_state(|state| state.offsets().committed() == state.offsets().end());
    match flush_all_appends(log, lock).await {
        Err(AppendError::Io(failure)) if failure.is_no_space() && is_committed() => log.wait_direct().await,
        flushed => flushed?,
    }
    Truncation::to(log, lock, LogPosition::start_of(next_offset), Remainder::Nothing(predecessor()))
        .run()
        .await?;
    if log.flusher.forget_failure() {
        // The next write shows whether the disk is still full.
        log.files.disk_space().set_full(false);
    }
    Ok(())
}

/// The batch that has the records with these `offsets`, and ends with the last of them. None if it would have a part of a transaction.
async fn last_batch(log: &Rc<Log>, offsets: Range<Offset>) -> Result<Option<Bytes>, AppendError> {
    if offsets.end - offsets.start > i64::from(i32::MAX) {
        return Err(Rejection::OffsetsExhausted.into());
    }
    let spanning = log
        .read_isolated(ReadRequest::scan(offsets.end, 1), Isolation::Replica)
        .await
        .map_err(append_error)?;
    let stored = if spanning.total_bytes > 0 {
        joined(spanning.bytes)
    } else {
        // Compaction has removed all later records. Any batch outside the offsets yields an empty one.
        let outside =
            BatchBuilder::new().base_offset(offsets.end.get()).leader_epoch(log.epoch_of(offsets.start));
        outside.record(0, None, None).build().into()
    };
    let part = part_of_batch(&log.io, &stored, Offset::bare(offsets)).await;
    match part.map_err(|what| Rejection::Unreadable { what })? {
        Some(batch) if batch.len() > BATCH_BYTES_MAX => {
            Err(Rejection::TooLarge { bytes: batch.len(), max: BATCH_BYTES_MAX }.into())
        }
        batch => Ok(batch.map(Bytes::from)),
    }
}
