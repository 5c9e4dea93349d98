//! Determines the cleanable range of a log, whether compaction is due, and which segments are merged (Kafka's
//! `LogCleanerManager`).

use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_log::log::{Log, SegmentInfo, newest_timestamp};

/// The dirty part of a log that may be compacted now.
#[derive(Clone, Debug)]
pub struct Range {
    /// All segments up to `end` in order, including the clean ones at the front.
    pub segments: Vec<SegmentInfo>,
    /// The first dirty offset, which no pass has covered yet.
    pub first_dirty: Offset,
    /// The first uncleanable offset.
    pub end: Offset,
    /// The fraction of the bytes up to `end` that are dirty, 0 to 1.
    pub dirty_ratio: f64,
    /// Whether `min.cleanable.dirty.ratio` or `max.compaction.lag.ms` is exceeded.
    pub is_due: bool,
    /// The range is valid while the log has had this many truncations.
    pub truncations: u32,
}

impl Range {
    /// The log's cleanable range. None if nothing may be compacted now.
    pub async fn of(log: &Rc<Log>) -> Result<Option<Range>, ReadError> {
        let options = log.options();
        if !options.compact
            || !log.has_topic_options()
            || log.state().is_tiered()
            || log.corruption().is_some()
            || log.state().unflushed_cause().is_some()
        {
            return Ok(None);
        }
        let now_ms = log.io().wall_clock_ms();
        let (mut segments, cleaned) = log.cleanable_segments();
        let (log_start, truncations) = (log.log_start().get(), log.state().truncations());
        let first_dirty = cleaned.max(Offset::new(log_start));
        let end = first_uncleanable(log, &segments, first_dirty, now_ms).await?;
        // Stop at the last stable offset, because the outcome of open transactions is unknown.
        let stable = log.last_stable_offset();
        segments.retain(|segment| segment.base_offset < end && segment.next_offset <= stable);
        let Some(last) = segments.last() else { return Ok(None) };
        let end = last.next_offset;
        if end <= first_dirty {
            return Ok(None);
        }
        let total: u64 = segments.iter().map(|segment| segment.bytes).sum();
        let dirty = segments.iter().filter(|segment| segment.next_offset > first_dirty);
        let dirty_bytes: u64 = dirty.map(|segment| segment.bytes).sum();
        if dirty_bytes == 0 {
            return Ok(None);
        }
        let dirty_ratio = dirty_bytes as f64 / total as f64;
        let is_due = dirty_ratio > options.min_cleanable_dirty_ratio
            || is_overdue(log, &segments, first_dirty, now_ms).await?;
        Ok(Some(Range { segments, first_dirty, end, dirty_ratio, is_due, truncations }))
    }

    /// Groups the segments below `end` into runs that become one segment each, within `segment.bytes`, the
    /// index size limit and a segment's offset range.
    pub fn groups(&self, log: &Log, end: Offset) -> Vec<Vec<SegmentInfo>> {
        let options = log.options();
        let entry_bytes = u64::from(options.index_interval_bytes.max(1)) / 12;
        let bytes_max = u64::from(options.segment_bytes)
            .min(u64::from(options.segment_index_bytes).saturating_mul(entry_bytes.max(1)));
        let mut groups: Vec<Vec<SegmentInfo>> = Vec::new();
        let mut bytes = 0;
        for segment in self.segments.iter().filter(|segment| segment.base_offset < end) {
            let fits = groups.last().and_then(|group| group.first()).is_some_and(|first| {
                bytes + segment.bytes <= bytes_max
                    && segment.next_offset - first.base_offset <= i64::from(i32::MAX)
            });
            if fits && let Some(group) = groups.last_mut() {
                group.push(*segment);
                bytes += segment.bytes;
            } else {
                groups.push(vec![*segment]);
                bytes = segment.bytes;
            }
        }
        groups
    }
}

/// Offset of the first dirty segment that holds a record younger than `min.compaction.lag.ms`.
async fn first_uncleanable(
    log: &Rc<Log>,
    segments: &[SegmentInfo],
    first_dirty: Offset,
    now_ms: i64,
) -> Result<Offset, ReadError> {
    let lag_ms = i64::try_from(log.options().min_compaction_lag_ms).unwrap_or(i64::MAX);
    if lag_ms > 0 {
        for segment in
            segments.iter().filter(|segment| segment.next_offset > first_dirty && segment.bytes > 0)
        {
            let newest = newest_timestamp(log, segment.base_offset).await?;
            if newest.is_some_and(|newest| newest > now_ms.saturating_sub(lag_ms)) {
                return Ok(segment.base_offset);
            }
        }
    }
    Ok(Offset::MAX)
}

/// Whether a dirty record is older than `max.compaction.lag.ms`.
async fn is_overdue(
    log: &Rc<Log>,
    segments: &[SegmentInfo],
    first_dirty: Offset,
    now_ms: i64,
) -> Result<bool, ReadError> {
    let lag_ms = i64::try_from(log.options().max_compaction_lag_ms).unwrap_or(i64::MAX);
    if lag_ms == i64::MAX {
        return Ok(false);
    }
    for segment in segments.iter().filter(|segment| segment.next_offset > first_dirty) {
        let first = log.first_timestamp(segment.base_offset).await?;
        if first.is_some_and(|first| first > 0 && first < now_ms.saturating_sub(lag_ms)) {
            return Ok(true);
        }
    }
    Ok(false)
}
