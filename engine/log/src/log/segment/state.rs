//! The in-memory state of one segment: its base offset, size and index. Only [`LogState`](crate::log::LogState) can reach one to change it.

use std::ops::Range;

use thalweg_engine_format::format::index::OffsetIndexView;
use thalweg_engine_format::format::segment_index::{BatchSpan, IndexBytes, SegmentIndexer};
use thalweg_engine_format::format::time_index::{TimeIndexView, TimestampOffset};
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::io::Monotonic;

use crate::bounds::{EARLY_ROLL_SHARE, ROLL_DELAY_MS_MAX};
use crate::log::CleanedSegment;
use crate::log::index::search::later;
use crate::log::index::writer::entries_after;

/// How urgently a segment has to be rolled, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RollNeed {
    None,
    /// It is nearly full.
    Soon,
    /// It has just passed `segment.ms`.
    Due,
    Now,
}

/// The stage of a segment's life, from active to closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The segment receives appends, and its index is in memory.
    Active,
    /// The segment is rolled, but its last bytes are not flushed yet.
    Closing,
    /// The segment is flushed and trimmed to its data length, but its index is not written yet.
    Whole,
    /// The segment and its indexes are completely written and trimmed.
    Closed,
}

/// Where a segment's index entries are kept.
#[derive(Debug)]
pub enum Index {
    /// Memory has the entries from byte `complete_from` of the segment on. Earlier ones are in the files, or
    /// unknown after an unclean shutdown.
    Memory { indexer: Box<SegmentIndexer>, bytes: IndexBytes, complete_from: u64 },
    /// All entries are in `.index` and `.timeindex`.
    Files,
}

/// A copy of the index entries in memory.
pub struct UnwrittenIndex {
    pub entries: IndexBytes,
    /// The bytes of the segment that they cover.
    pub covers: Range<u64>,
}

/// A contiguous part of a log in one file.
#[derive(Debug)]
pub struct Segment {
    base_offset: i64,
    /// Bytes appended so far, whether on disk yet or not.
    bytes: u64,
    phase: Phase,
    index: Index,
    /// The allocated size of the file, in bytes.
    allocated: u64,
    /// Whether the file exists.
    created: bool,
    /// The timestamp of the first batch in milliseconds; -1 if it has none. None if it has not been read yet.
    first_timestamp_ms: Option<i64>,
    /// The greatest timestamp and its offset. None if it has not been read from disk yet, or no record has a timestamp.
    max_timestamp: Option<TimestampOffset>,

    /// When the first batch was appended, or when this process loaded the segment.
    started: Option<Monotonic>,
    /// A random number that selects this segment's jitter within `segment.jitter.ms`.
    jitter: u64,
}

impl Segment {
    pub fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn index(&self) -> &Index {
        &self.index
    }

    pub fn allocated(&self) -> u64 {
        self.allocated
    }

    pub fn created(&self) -> bool {
        self.created
    }

    pub fn first_timestamp_ms(&self) -> Option<i64> {
        self.first_timestamp_ms
    }

    pub fn max_timestamp(&self) -> Option<TimestampOffset> {
        self.max_timestamp
    }

    pub fn started(&self) -> Option<Monotonic> {
        self.started
    }

    pub fn base(&self) -> Offset {
        Offset::new(self.base_offset)
    }

    /// A new, empty segment at the end of a log.
    pub fn new(base_offset: i64, options: &LogOptions, jitter: u64) -> Segment {
        let mut segment = Segment { created: false, jitter, ..Segment::recovered(base_offset, 0) };
        segment.reopen(options);
        segment
    }

    /// A closed segment that was loaded from disk, whose file has no preallocated space.
    pub(super) fn recovered(base_offset: i64, bytes: u64) -> Segment {
        Segment {
            base_offset,
            bytes,
            phase: Phase::Closed,
            index: Index::Files,
            allocated: bytes,
            created: true,
            first_timestamp_ms: None,
            max_timestamp: None,

            started: None,
            jitter: 0,
        }
    }

    /// The closed segment that compaction has written.
    pub fn compacted(cleaned: &CleanedSegment) -> Segment {
        Segment {
            max_timestamp: cleaned.max_timestamp,
            ..Segment::recovered(cleaned.base_offset.get(), cleaned.bytes)
        }
    }

    /// Makes a closed segment the active one. The index in memory covers only later appends.
    pub(super) fn reopen(&mut self, options: &LogOptions) {
        let indexer = Box::new(SegmentIndexer::new(self.base_offset, options.index_limits()));
        (self.phase, self.max_timestamp) = (Phase::Active, indexer.max_timestamp());
        self.index = Index::Memory { indexer, bytes: IndexBytes::default(), complete_from: self.bytes };
    }

    /// Starts the clock of the segment that is active when its log is opened.
    pub fn resume(&mut self, jitter: u64, now: Monotonic) {
        (self.jitter, self.started) = (jitter, (self.bytes > 0).then_some(now));
    }

    /// Shortens the segment to `bytes` and makes it the active one. It forgets what it knew of the removed batches.
    pub(super) fn truncate(&mut self, bytes: u64, options: &LogOptions, now: Monotonic) {
        (self.bytes, self.allocated) = (bytes, bytes);
        self.reopen(options);
        self.max_timestamp = None;
        if bytes == 0 {
            (self.first_timestamp_ms, self.started) = (None, None);
        } else {
            self.started.get_or_insert(now);
        }
    }

    pub fn note_created(&mut self) {
        self.created = true;
    }

    pub fn note_allocated(&mut self, bytes: u64) {
        self.allocated = bytes;
    }

    pub(super) fn note_rolled(&mut self) {
        self.phase = Phase::Closing;
    }

    pub fn note_trimmed(&mut self) {
        (self.phase, self.allocated) = (Phase::Whole, self.bytes);
    }

    pub fn note_closed(&mut self) {
        self.phase = Phase::Closed;
    }

    /// Takes a timestamp from the file, unless the segment was emptied or has learned it during the read.
    pub fn note_first_timestamp(&mut self, first_ms: Option<i64>) {
        if self.bytes > 0 {
            self.first_timestamp_ms = self.first_timestamp_ms.or(first_ms);
        }
    }

    pub fn note_max_timestamp(&mut self, max: Option<TimestampOffset>) {
        self.max_timestamp = max;
    }

    pub fn begin_index_write(&mut self) -> Option<UnwrittenIndex> {
        let Index::Memory { indexer, bytes, complete_from } = &mut self.index else { return None };
        // Ignore a full index: missing entries only make a lookup scan more.
        let _ = indexer.finish(bytes);
        Some(UnwrittenIndex { entries: bytes.clone(), covers: *complete_from..self.bytes })
    }

    pub fn note_index_written(&mut self, UnwrittenIndex { entries, covers }: &UnwrittenIndex) {
        if let Index::Memory { bytes, complete_from, .. } = &mut self.index {
            bytes.offset_index = bytes.offset_index[entries.offset_index.len()..].to_vec();
            bytes.time_index = bytes.time_index[entries.time_index.len()..].to_vec();
            *complete_from = covers.end;
        }
    }

    pub fn drop_index(&mut self, max: Option<TimestampOffset>) {
        (self.index, self.max_timestamp) = (Index::Files, max);
    }

    pub fn prepend_index(&mut self, options: &LogOptions, mut front: IndexBytes) {
        let mut known = None;
        if let Index::Memory { bytes, indexer, .. } = &self.index {
            let last = TimeIndexView::new(self.base_offset, &front.time_index).last();
            front.offset_index.extend_from_slice(&bytes.offset_index);
            front.time_index.extend_from_slice(entries_after(self.base(), &bytes.time_index, last));
            known = indexer.max_timestamp();
        }
        let offsets = OffsetIndexView::new(self.base_offset, &front.offset_index);
        let times = TimeIndexView::new(self.base_offset, &front.time_index);
        let mut indexer = Box::new(SegmentIndexer::resume(&offsets, &times, options.index_limits()));
        self.max_timestamp = later(indexer.max_timestamp(), known);
        if let Some(max) = self.max_timestamp {
            indexer.note_max(max);
        }
        self.index = Index::Memory { indexer, bytes: front, complete_from: 0 };
    }

    /// Records that a batch of `total` bytes was appended.
    pub fn record_append(&mut self, total: usize, last_offset: i64, timestamp_ms: i64, now: Monotonic) {
        if self.bytes == 0 {
            self.first_timestamp_ms = Some(timestamp_ms);
        }
        self.started.get_or_insert(now);
        if let Index::Memory { indexer, bytes, .. } = &mut self.index {
            let position = u32::try_from(self.bytes).unwrap_or(u32::MAX);
            // The caller rolls before the index is full or out of range (`roll_need`). A missing entry would
            // only make a lookup scan more.
            let _ = indexer.append(BatchSpan { last_offset, max_timestamp: timestamp_ms, position }, bytes);
        }
        if timestamp_ms > self.max_timestamp.map_or(-1, |max| max.timestamp) {
            self.max_timestamp = Some(TimestampOffset { timestamp: timestamp_ms, offset: last_offset });
        }
        self.bytes += total as u64;
    }

    /// How urgently a batch of `total` bytes that ends at `last_offset` needs a new segment (Kafka's `LogSegment.shouldRoll`).
    pub(crate) fn roll_need(
        &self,
        options: &LogOptions,
        total: usize,
        last_offset: i64,
        timestamp_ms: i64,
        now: Monotonic,
    ) -> RollNeed {
        if self.bytes == 0 {
            return RollNeed::None;
        }
        let (bytes, bytes_max) = (self.bytes + total as u64, u64::from(options.segment_bytes));
        let index_full = matches!(&self.index, Index::Memory { indexer, .. } if indexer.is_full());
        if bytes > bytes_max || last_offset - self.base_offset > i64::from(i32::MAX) || index_full {
            return RollNeed::Now;
        }
        let age_ms = self.age_ms(timestamp_ms, now);
        match age_ms.saturating_sub(self.age_max_ms(options)) {
            0 if bytes > bytes_max - bytes_max / EARLY_ROLL_SHARE => RollNeed::Soon,
            0 => RollNeed::None,
            _ if options.compact && age_ms > options.max_compaction_lag_ms => RollNeed::Now,
            1..=ROLL_DELAY_MS_MAX => RollNeed::Due,
            _ => RollNeed::Now,
        }
    }

    /// The age at which the segment is rolled. A compacted log rolls in time for `max.compaction.lag.ms`,
    /// because only closed segments are compacted.
    fn age_max_ms(&self, options: &LogOptions) -> u64 {
        let lag_ms = if options.compact { options.max_compaction_lag_ms } else { u64::MAX };
        let jitter_max_ms = options.segment_jitter_ms.min(options.segment_ms);
        let jitter_ms = self.jitter.checked_rem(jitter_max_ms).unwrap_or(0);
        options.segment_ms.min(lag_ms).saturating_sub(jitter_ms)
    }

    /// The segment's age, by record timestamps if there are any and by the broker's clock otherwise (Kafka's
    /// `timeWaitedForRoll`).
    fn age_ms(&self, timestamp_ms: i64, now: Monotonic) -> u64 {
        if let Some(first_ms) = self.first_timestamp_ms.filter(|first_ms| *first_ms >= 0)
            && timestamp_ms >= 0
        {
            return u64::try_from(timestamp_ms.saturating_sub(first_ms)).unwrap_or(0);
        }
        self.started.map_or(0, |started| u64::try_from(now.since(started).as_millis()).unwrap_or(u64::MAX))
    }

    /// The byte position at which a search for `offset` starts. None unless the index is in memory.
    pub fn position_hint(&self, offset: i64) -> Option<u64> {
        let Index::Memory { bytes, .. } = &self.index else { return None };
        let entry = OffsetIndexView::new(self.base_offset, &bytes.offset_index).lookup(offset);
        Some(u64::from(entry.position))
    }

    /// Heap bytes of the index.
    pub fn memory_bytes(&self) -> usize {
        match &self.index {
            Index::Memory { bytes, .. } => bytes.offset_index.capacity() + bytes.time_index.capacity(),
            Index::Files => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use thalweg_engine_format::format::names::FileKind;

    use super::*;

    fn options() -> LogOptions {
        LogOptions { segment_bytes: 1000, segment_ms: 100, ..LogOptions::default() }
    }

    #[test]
    fn a_segment_rolls_by_size_time_and_offset_range() {
        let mut segment = Segment::new(5, &options(), 0);
        let now = Monotonic(0);
        assert_eq!(
            segment.roll_need(&options(), 5000, 5, 0, now),
            RollNeed::None,
            "an empty segment takes any batch"
        );
        segment.record_append(600, 5, 1_000, now);
        assert_eq!(segment.roll_need(&options(), 400, 6, 1_100, now), RollNeed::Soon);
        assert_eq!(segment.roll_need(&options(), 401, 6, 1_100, now), RollNeed::Now, "size");
        assert_eq!(segment.roll_need(&options(), 10, 6, 1_101, now), RollNeed::Due, "time of the records");
        assert_eq!(
            segment.roll_need(&options(), 10, 6, -1, Monotonic(101_000_000)),
            RollNeed::Due,
            "time of the broker"
        );
        assert_eq!(
            segment.roll_need(&options(), 10, 5 + i64::from(i32::MAX) + 1, 1_000, now),
            RollNeed::Now,
            "offset range"
        );
    }

    #[test]
    fn a_roll_by_age_may_wait_five_minutes_but_not_beyond_the_compaction_lag() {
        let mut segment = Segment::new(5, &options(), 0);
        segment.record_append(600, 5, 0, Monotonic(0));
        let need = |options: &LogOptions, age_ms| segment.roll_need(options, 10, 6, age_ms, Monotonic(0));
        let needs = [100, 101, 300_100, 300_101].map(|age_ms| need(&options(), age_ms));
        assert_eq!(needs, [RollNeed::None, RollNeed::Due, RollNeed::Due, RollNeed::Now]);
        let compacted = LogOptions { compact: true, max_compaction_lag_ms: 200, ..options() };
        assert_eq!([200, 201].map(|age_ms| need(&compacted, age_ms)), [RollNeed::Due, RollNeed::Now]);
    }

    #[test]
    fn segment_file_names_match_kafka() {
        let path = FileKind::TimeIndex.path(Path::new("/d/t-0"), 17);
        assert_eq!(path, Path::new("/d/t-0/00000000000000000017.timeindex"));
    }
}
