//! Frees the space of deleted records in the active segment. A broker leaves that to retention, which waits until the log is empty.
//! A library's log may never fill its segment, and thousands of them would keep a disk full.
//!
//! An empty log rolls, and deletes the segment. Otherwise the remaining records are [carried](super::carry) to a new one, which
//! needs no free space before the old one is gone.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::record::part::part_of_batch;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, Rejection};

use super::truncation::{Truncation, append_error};
use crate::bounds::{
    CARRIED_BYTES_MAX, DRAINED_SEGMENT_BYTES_MIN, PURGED_BYTES_MIN, PURGED_PER_CARRIED_BYTE,
};
use crate::log::files::deletion::drop_deleted_segments;
use crate::log::history::rewind::reset_to;
use crate::log::history::truncation::flush_all_appends;
use crate::log::index::search::SegmentIndex;
use crate::log::read::slice::joined;
use crate::log::{AppendLock, Isolation, Log, ReadRequest};

/// The bytes of the segments that are not closed.
#[derive(Clone, Copy)]
struct Usage {
    deleted: u64,
    remaining: u64,
}

impl Usage {
    /// Carrying records pauses appends for several syncs, so it has to gain more than a roll, unless the disk is full.
    fn is_worth_freeing(self, is_disk_full: bool) -> bool {
        let least =
            if self.remaining == 0 || is_disk_full { DRAINED_SEGMENT_BYTES_MIN } else { PURGED_BYTES_MIN };
        self.remaining <= CARRIED_BYTES_MAX
            && self.deleted >= least.max(self.remaining * PURGED_PER_CARRIED_BYTE)
    }

    /// None unless the log starts in its active segment. Deleted records may count as remaining, up to one index entry's worth.
    async fn of(log: &Rc<Log>) -> Result<Option<Usage>, AppendError> {
        let (start, open_bytes) = log.with_state(|state| {
            (state.log_start(), state.segments().open().iter().map(|it| it.bytes()).sum())
        });
        if start == log.offsets().end() {
            return Ok(Some(Usage { deleted: open_bytes, remaining: 0 }));
        }
        // The state of a broker's producers could not be rebuilt from the remaining records.
        let is_candidate =
            log.with_state(|state| state.active().base() < start && state.producers().is_empty());
        let may_be_worth_it =
            Usage { deleted: open_bytes, remaining: 1 }.is_worth_freeing(!log.has_disk_space());
        let Some(segment) = log.cold_segment(start).filter(|_| is_candidate && may_be_worth_it) else {
            return Ok(None);
        };
        let skipped = log
            .consistent(async || SegmentIndex::of(log, &segment).position_hint(start).await)
            .await
            .map_err(append_error)?;
        let remaining = log.with_state(|state| state.active().bytes()).saturating_sub(skipped);
        Ok(Some(Usage { deleted: open_bytes.saturating_sub(remaining), remaining }))
    }
}

/// Whether [`free_deleted_records`] has something to do.
pub async fn has_deleted_records(log: &Rc<Log>) -> Result<bool, AppendError> {
    let usage = if log.is_open() { Usage::of(log).await? } else { None };
    Ok(usage.is_some_and(|usage| usage.is_worth_freeing(!log.has_disk_space())))
}

/// Frees the segments that are not closed, if their deleted records are worth it.
pub async fn free_deleted_records(log: &Rc<Log>, lock: &AppendLock) -> Result<(), AppendError> {
    if !has_deleted_records(log).await? {
        return Ok(());
    }
    if log.log_start() == log.end() {
        return free_drained(log, lock).await;
    }
    let _pin = log.pin_segments().await;
    flush_all_appends(log, lock).await?;
    let mut truncation = Truncation::of_all(log, lock, log.offsets().log_start());
    truncation.carry(&remaining_batches(log).await?)?;
    truncation.run().await
}

async fn free_drained(log: &Rc<Log>, lock: &AppendLock) -> Result<(), AppendError> {
    if log.with_state(|state| state.active().bytes() > 0) {
        log.state.borrow_mut().roll(log.io.random());
    }
    match log.flush_and_sync().await.inspect_err(|_| log.enqueue()) {
        // A truncation needs no flush, but holds up appends for a checkpoint.
        Err(failure) if failure.is_no_space() => return reset_to(log, lock, log.offsets().end()).await,
        flushed => flushed?,
    };
    drop_deleted_segments(log);
    Ok(())
}

/// The batches of a log that is not empty. The first one begins at the log start offset.
async fn remaining_batches(log: &Rc<Log>) -> Result<Bytes, AppendError> {
    let (start, mut batches) = (log.log_start().get(), Vec::new());
    let mut offset = Offset::new(start);
    while offset < log.offsets().end() {
        let request = ReadRequest::scan(offset, CARRIED_BYTES_MAX as usize);
        let stored =
            joined(log.read_isolated(request, Isolation::Replica).await.map_err(append_error)?.bytes);
        assert!(!stored.is_empty(), "{} has no batch below its end", log.name);
        for StoredBatch { header, bytes, .. } in StoredBatch::all(&stored) {
            offset = header.last_offset.next();
            if batches.is_empty() && header.base_offset != Offset::new(start) {
                let part = part_of_batch(&log.io, bytes, start..offset.get()).await;
                let part = part
                    .and_then(|part| part.ok_or_else(|| "the log starts inside a transaction".to_owned()));
                batches = part.map_err(|what| Rejection::Unreadable { what })?;
            } else {
                batches.extend_from_slice(bytes);
            }
        }
    }
    Ok(batches.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_lowers_the_gain_that_is_worth_a_pause_but_not_the_proportion() {
        let is_freed = |deleted, remaining| {
            [false, true].map(|is_full| Usage { deleted, remaining }.is_worth_freeing(is_full))
        };
        assert_eq!(is_freed(1 << 20, 0), [true, true]);
        assert_eq!(is_freed(1 << 20, 1 << 10), [false, true]);
        assert_eq!(is_freed(20 << 20, 1 << 20), [true, true]);
        assert_eq!(is_freed(1 << 20, 1 << 20), [false, false]);
        assert_eq!(is_freed(100 << 20, 20 << 20), [false, false]);
        assert_eq!(is_freed(1 << 10, 0), [false, false]);
    }
}
