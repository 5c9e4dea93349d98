//! Total retention over both tiers: first the new log start offset, then the remote segments that nobody needs.
//!
//! Offsets on the disk are judged by their local segments, whether they are uploaded or not. So each offset counts once, and
//! retention holds while the store is down.

use std::sync::Arc;

use thalweg_engine_core::log::LocalSegment;
use uuid::Uuid;

use super::LogView;
use crate::list::epoch_in;
use crate::segment::{RemoteSegment, SegmentState};

/// A topic's `retention.ms` and `retention.bytes`; None for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub retention_ms: Option<u64>,
    pub retention_bytes: Option<u64>,
}

impl Limits {
    fn has_expired(self, log: &LogView<'_>, timestamp_ms: i64) -> bool {
        self.retention_ms.zip(log.age_ms(timestamp_ms)).is_some_and(|(limit, age)| age >= limit)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// It is above the current log start offset, and must be durable before a segment is deleted.
    pub new_log_start: Option<i64>,
    /// By start offset. Some may be unfinished copies or unfinished deletions.
    pub delete: Vec<Arc<RemoteSegment>>,
    /// The size and number of the finished segments that stay.
    pub remote_bytes: u64,
    pub remote_segments: u64,
}

/// Plans one round of retention. `failed` has this process's own failed copies for which "copy finished" was never sent.
pub(crate) fn retention(log: &LogView<'_>, limits: Limits, failed: &[Uuid]) -> Retention {
    let by_size = limits.retention_bytes.and_then(|bytes| start_by_size(log, bytes));
    let start = skip_expired(log, by_size.unwrap_or(i64::MIN).max(log.log_start), limits);
    let start = start.min(start_max(log)).max(log.log_start);
    let mut plan =
        Retention { new_log_start: (start > log.log_start).then_some(start), ..Retention::default() };
    // An outage of the store can leave thousands of copies of one segment, and each lookup would pass them all.
    let mut last = None;
    let mut is_uploaded = |from, end| {
        last.take_if(|(range, _)| *range != (from, end));
        last.get_or_insert_with(|| ((from, end), log.is_uploaded(from, end))).1
    };
    for segment in log.remote.iter() {
        if is_unneeded(log, segment, start, limits, failed, &mut is_uploaded) {
            plan.delete.push(Arc::clone(segment));
        } else if segment.state == SegmentState::CopyFinished {
            plan.remote_bytes += u64::from(segment.size_bytes);
            plan.remote_segments += 1;
        }
    }
    plan
}

/// The start of the first local segment that retention may not touch: it is active, or not wholly below the high watermark.
fn start_max(log: &LogView<'_>) -> i64 {
    let kept = log.local.iter().find(|segment| segment.is_active || segment.next_offset > log.high_watermark);
    kept.map_or(log.local_start, |segment| segment.base_offset).min(log.high_watermark)
}

/// The highest start of a segment from which the log has at least `bytes`.
///
/// The size of a part of a segment is unknown, and an estimate that is too high would delete live records (KAFKA-20732). So a segment
/// that overlaps a counted one does not count, and the log may keep one segment more for each election.
fn start_by_size(log: &LogView<'_>, bytes: u64) -> Option<i64> {
    let (mut counted, mut counted_from) = (0, log.local_start);
    for segment in log.local.iter().rev() {
        counted += segment.bytes;
        counted_from = segment.base_offset;
        if counted >= bytes {
            return Some(counted_from);
        }
    }
    let lineage = log.lineage();
    for segment in log.remote.iter().rev().filter(|segment| segment.state == SegmentState::CopyFinished) {
        if segment.end_offset < counted_from && lineage.contains(segment) {
            counted += u64::from(segment.size_bytes);
            counted_from = segment.start_offset;
            if counted >= bytes {
                return Some(counted_from);
            }
        }
    }
    None
}

/// Moves `start` past the records that are older than `retention_ms`, and past those that an earlier leader has deleted.
fn skip_expired(log: &LogView<'_>, mut start: i64, limits: Limits) -> i64 {
    let has_expired = |timestamp_ms| limits.has_expired(log, timestamp_ms);
    let lineage = log.lineage();
    let segments =
        log.remote.finished_from(start).take_while(|segment| segment.start_offset < log.local_start);
    // The end of the segments so far that have not expired. Overlapping ones that have expired still move the start.
    let mut live_end = i64::MIN;
    for segment in segments {
        let end = lineage.valid_end(segment).min(log.local_start);
        if end <= start.max(segment.start_offset) {
            continue;
        }
        if segment.start_offset > start {
            if live_end > start {
                return start;
            }
            start = skip_deleted(log, start, segment.start_offset);
        }
        // A hole in the list goes with the expired segment behind it, since its records are older.
        if has_expired(newest_ms(segment)) { start = end } else { live_end = live_end.max(end) }
    }
    if live_end > start {
        return start;
    }
    start = skip_deleted(log, start, log.local_start);
    let local = log.local.iter().skip_while(|segment| segment.next_offset <= start);
    // A local segment seems to have the offsets of a later one whose file an operator has removed.
    let hides_live = |local: &LocalSegment| {
        let (base, next) = (local.base_offset, local.next_offset);
        let overlapping = log.remote.finished_from(base).take_while(|one| one.start_offset < next);
        overlapping
            .filter(|one| base < one.start_offset && one.end_offset < next && lineage.contains(one))
            .any(|one| one.max_timestamp_ms >= 0 && !has_expired(one.max_timestamp_ms))
    };
    let expired = local.take_while(|segment| {
        !segment.is_active
            && segment.next_offset <= log.high_watermark
            && has_expired(segment.max_timestamp_ms)
            && !hides_live(segment)
    });
    expired.last().map_or(start, |segment| segment.next_offset)
}

/// Records without timestamps are as old as their upload.
fn newest_ms(segment: &RemoteSegment) -> i64 {
    if segment.max_timestamp_ms < 0 { segment.event_timestamp_ms } else { segment.max_timestamp_ms }
}

/// Moves `start` towards `limit`, below which no segment has the offsets, as far as the list shows that they were deleted. A new
/// leader may have missed the last move of the log start offset. The mere absence of a segment proves nothing (KAFKA-15351).
fn skip_deleted(log: &LogView<'_>, mut start: i64, limit: i64) -> i64 {
    while start < limit
        && let Some(end) = log.remote.deleted_end(start, log.lineage())
    {
        start = end.min(limit);
    }
    start
}

/// Whether `segment` can be deleted once the log starts at `start`.
fn is_unneeded(
    log: &LogView<'_>,
    segment: &RemoteSegment,
    start: i64,
    limits: Limits,
    failed: &[Uuid],
    is_uploaded: &mut dyn FnMut(i64, i64) -> bool,
) -> bool {
    let (lineage, end) = (log.lineage(), segment.end_offset + 1);
    let epoch_order = || epoch_in(segment, segment.end_offset).cmp(&log.history.at(start));
    // A segment with a later epoch may be a newer leader's, of which this broker has not heard yet.
    let is_below_start = end <= start && (epoch_order().is_le() || lineage.contains(segment));
    match segment.state {
        SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
        // The log may have been lost and begun again, or replaced by an older copy. The store then has the only copy of the other
        // history, which stays until the log start passes it, or it has expired and the log has deleted its own first records.
        SegmentState::CopyFinished => {
            let is_foreign = || lineage.valid_end(segment) <= start.max(segment.start_offset);
            let has_expired = limits.has_expired(log, newest_ms(segment));
            is_below_start || (start > 0 && has_expired && epoch_order().is_lt() && is_foreign())
        }
        // Its leader may still finish it, and then delete the local records. So others must have them all.
        SegmentState::CopyStarted => {
            let is_committed = end <= log.high_watermark && lineage.contains(segment);
            is_below_start
                || failed.contains(&segment.id.uuid)
                || (is_committed && is_uploaded(segment.start_offset.max(start), end))
        }
    }
}
