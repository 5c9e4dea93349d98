//! Filters one batch for compaction: decides which records are retained, and builds the remaining batch.
//!
//! The rules are Kafka's (`LogCleaner`, `MemoryRecords.filterTo`, KIP-534). Base offset, last offset, leader
//! epoch, sequence and producer id are always preserved, so consumers see only offset gaps and the producer
//! state is unchanged. The first pass that retains a tombstone sets the batch's delete horizon, in place of
//! the base timestamp. A pass after that time removes it.

use std::ops::Range;

use thalweg_engine_format::bounds::DECOMPRESSED_BYTES_MAX;
use thalweg_engine_format::record::BatchHeaderBytes;
use thalweg_engine_format::record::sliced::{Pace, SlicedBuffer};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_log::bounds::DECODE_RECORD_WORK;
use thalweg_protocol::batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTE_DELETE_HORIZON, ATTRIBUTES_AT, BASE_TIMESTAMP_AT, BatchBuilder,
    BatchView, COUNT_AT, MAX_TIMESTAMP_AT, NO_TIMESTAMP, Record, RecordError, Records, TimestampType,
};
use thalweg_protocol::varint;

use super::offset_map::OffsetMap;

/// The inputs that decide whether a record is retained.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub map: &'a OffsetMap,
    /// Tombstones and markers whose delete horizon is not after this are removed.
    pub now_ms: i64,
    /// The delete horizon that this pass sets: `delete.retention.ms` from now.
    pub horizon_ms: i64,
}

/// Finds the records of a batch that are retained. It works in steps, so that the caller can yield to other tasks.
pub(super) struct RecordFilter<'a> {
    view: BatchView<'a>,
    body: &'a [u8],
    records: Records<'a>,
    /// The retained byte ranges of the body. Adjacent ranges are merged.
    kept: Vec<Range<usize>>,
    kept_count: i32,
    count: i32,
    has_tombstone: bool,
    max_delta: i64,
}

/// The result of filtering a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Retained {
    /// The batch is retained unchanged.
    Whole,
    Nothing,
    /// Some records are retained, in a body that is not compressed yet.
    Part(Part),
}

/// A filtered batch whose body is not compressed yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub header: BatchHeaderBytes,
    pub body: Vec<u8>,
}

impl<'a> RecordFilter<'a> {
    /// `body` is the batch's decompressed records.
    pub fn new(view: BatchView<'a>, body: &'a [u8]) -> RecordFilter<'a> {
        RecordFilter {
            view,
            body,
            records: Records::without_headers(body, view.count()),
            kept: Vec::new(),
            kept_count: 0,
            count: 0,
            has_tombstone: false,
            max_delta: i64::MIN,
        }
    }

    /// Filters about `bytes_max` bytes of records, and at least one. Returns false when there are no more.
    pub async fn step(
        &mut self,
        rules: &Rules<'_>,
        bytes_max: usize,
        pace: &mut Pace<'_>,
    ) -> Result<bool, RecordError> {
        let from = self.records.position();
        while self.records.position() - from < bytes_max {
            let start = self.records.position();
            let Some(record) = self.records.next().transpose()? else { return Ok(false) };
            self.count += 1;
            if self.is_retained(&record, rules, pace).await {
                self.keep(start..self.records.position(), &record);
            }
        }
        Ok(true)
    }

    async fn is_retained(&self, record: &Record<'_>, rules: &Rules<'_>, pace: &mut Pace<'_>) -> bool {
        let offset = self.view.base_offset() + i64::from(record.offset_delta);
        if offset > rules.map.latest() {
            return true;
        }
        let Some(key) = record.key else { return false };
        let is_last =
            rules.map.get_hash(rules.map.hash_in_slices(key, pace).await).is_none_or(|last| offset >= last);
        let may_go = record.value.is_none() && horizon(&self.view).is_some_and(|at| at <= rules.now_ms);
        is_last && !may_go
    }

    fn keep(&mut self, range: Range<usize>, record: &Record<'_>) {
        self.kept_count += 1;
        self.has_tombstone |= record.value.is_none();
        self.max_delta = self.max_delta.max(record.timestamp_delta);
        match self.kept.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => self.kept.push(range),
        }
    }

    /// Returns the result, after the last step. `io` is the shard to yield to.
    pub async fn finish(self, io: Option<&Io>, rules: &Rules<'_>) -> Retained {
        let kept_bytes: usize = self.kept.iter().map(Range::len).sum();
        // A new base timestamp lengthens the deltas. A batch that might outgrow what can be decompressed keeps its tombstones.
        let rebased_bytes_max =
            kept_bytes + self.kept_count.unsigned_abs() as usize * varint::VARLONG_BYTES_MAX;
        let sets_horizon = self.has_tombstone
            && horizon(&self.view).is_none()
            && rebased_bytes_max <= DECOMPRESSED_BYTES_MAX;
        if self.kept_count == 0 {
            return Retained::Nothing;
        }
        if self.kept_count == self.count && !sets_horizon {
            return Retained::Whole;
        }
        let new_base = sets_horizon.then_some(rules.horizon_ms);
        let mut body =
            SlicedBuffer::with_capacity(io, if sets_horizon { rebased_bytes_max } else { kept_bytes });
        let mut start = Vec::new();
        for mut records in self.kept.iter().map(|range| &self.body[range.clone()]) {
            let Some(base) = new_base else {
                body.extend(&[records]).await;
                continue;
            };
            while let Some(unchanged) =
                rebase_first(&mut records, self.view.base_timestamp(), base, &mut start)
            {
                body.extend(&[&start, unchanged]).await;
                body.pace().spend(DECODE_RECORD_WORK).await;
            }
        }
        let mut header = BatchHeaderBytes::of(&self.view);
        if let Some(base) = new_base {
            header.put(BASE_TIMESTAMP_AT, &base.to_be_bytes());
            let attributes = self.view.attributes() | ATTRIBUTE_DELETE_HORIZON;
            header.put(ATTRIBUTES_AT, &attributes.to_be_bytes());
        }
        if self.view.timestamp_type() == TimestampType::CreateTime {
            let greatest = self.view.base_timestamp().saturating_add(self.max_delta);
            header.put(MAX_TIMESTAMP_AT, &greatest.to_be_bytes());
        }
        header.put(COUNT_AT, &self.kept_count.to_be_bytes());
        Retained::Part(Part { header, body: body.into_vec() })
    }
}

/// Takes the first of the valid `records`, and makes its timestamp delta relative to a new base timestamp. Sets `start` to the
/// record up to that delta, and returns its unchanged rest. None if there are no more records.
fn rebase_first<'a>(
    records: &mut &'a [u8],
    old_base: i64,
    new_base: i64,
    start: &mut Vec<u8>,
) -> Option<&'a [u8]> {
    let (length, prefix) = varint::read_zigzag(records).ok()?;
    let record = &records.split_off(..prefix + length.unsigned_abs() as usize)?[prefix..];
    let (delta, delta_bytes) = varint::read_zigzag_long(&record[1..]).ok()?;
    let unchanged = &record[1 + delta_bytes..];
    start.clear();
    start.push(record[0]);
    varint::put_zigzag_long(start, old_base.wrapping_add(delta).wrapping_sub(new_base));
    // The record's length comes first, but is known last.
    let length_at = start.len();
    varint::put_zigzag(start, i32::try_from(length_at + unchanged.len()).unwrap_or(i32::MAX));
    start.rotate_left(length_at);
    Some(unchanged)
}

/// An empty batch to replace `view`. It preserves the batch's offsets and its producer's last sequence.
pub(super) fn emptied(view: &BatchView<'_>) -> Vec<u8> {
    let mut header = BatchHeaderBytes::of(view);
    let attributes = view.attributes() & !(ATTRIBUTE_CODEC_MASK | ATTRIBUTE_DELETE_HORIZON);
    header.put(ATTRIBUTES_AT, &attributes.to_be_bytes());
    header.put(BASE_TIMESTAMP_AT, &NO_TIMESTAMP.to_be_bytes());
    header.put(COUNT_AT, &0_i32.to_be_bytes());
    header.seal(&[])
}

/// An empty batch of no producer, which only occupies `offset`.
pub(super) fn placeholder(offset: Offset, leader_epoch: i32) -> Vec<u8> {
    let batch = BatchBuilder::new()
        .base_offset(offset.get())
        .leader_epoch(leader_epoch)
        .record(0, None, None)
        .build();
    let Ok(view) = BatchView::parse(&batch) else { panic!("a batch that was just made") };
    emptied(&view)
}

/// Sets the delete horizon of a transaction marker that is no longer needed.
pub(super) fn with_horizon(view: BatchView<'_>, at_ms: i64) -> Vec<u8> {
    let (mut records, mut body, mut start) = (view.body(), Vec::new(), Vec::new());
    while let Some(unchanged) = rebase_first(&mut records, view.base_timestamp(), at_ms, &mut start) {
        body.extend(start.iter().chain(unchanged));
    }
    let mut header = BatchHeaderBytes::of(&view);
    header.put(BASE_TIMESTAMP_AT, &at_ms.to_be_bytes());
    header.put(ATTRIBUTES_AT, &(view.attributes() | ATTRIBUTE_DELETE_HORIZON).to_be_bytes());
    header.seal(&body)
}

/// The delete horizon: the time from which the batch's tombstones, or its transaction marker, may be removed.
pub(super) fn horizon(view: &BatchView<'_>) -> Option<i64> {
    view.has_delete_horizon().then(|| view.base_timestamp())
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::batch::{HEADER_BYTES, stamp};

    use super::*;
    use crate::clean::at_once;

    const NOW: i64 = 1_700_000_000_000;

    fn map(entries: &[(&[u8], i64)]) -> OffsetMap {
        let mut map = OffsetMap::new(100, 1 << 16, 0.9, (3, 4));
        entries.iter().for_each(|(key, offset)| assert!(map.put(key, *offset)));
        map
    }

    fn batch() -> Vec<u8> {
        let mut batch = BatchBuilder::new()
            .producer(9, 1, 40)
            .record(NOW, Some(b"a"), Some(b"1"))
            .record(NOW + 50, Some(b"b"), None)
            .record(NOW + 20, Some(b"c"), Some(b"3"))
            .record(NOW + 30, None, Some(b"no key"))
            .build();
        stamp(&mut batch, 100, 7);
        batch
    }

    fn filter_batch(batch: &[u8], map: &OffsetMap, now_ms: i64) -> Retained {
        let view = BatchView::parse(batch).unwrap();
        let rules = Rules { map, now_ms, horizon_ms: now_ms + 1_000 };
        let mut filter = RecordFilter::new(view, view.body());
        while at_once(filter.step(&rules, 1, &mut Pace::new(None))).unwrap() {}
        at_once(filter.finish(None, &rules))
    }

    fn sealed(kept: Retained) -> Vec<u8> {
        let Retained::Part(part) = kept else { panic!("{kept:?}") };
        let body = part.body.clone();
        part.header.seal(&body)
    }

    fn records(batch: &[u8]) -> Vec<(i64, i64, Option<Vec<u8>>)> {
        let view = BatchView::parse(batch).unwrap();
        assert!(view.crc_ok());
        let record = |record: Result<Record<'_>, RecordError>| {
            let record = record.unwrap();
            let offset = view.base_offset() + i64::from(record.offset_delta);
            (offset, view.base_timestamp() + record.timestamp_delta, record.key.map(<[u8]>::to_vec))
        };
        view.records().unwrap().map(record).collect()
    }

    #[test]
    fn superseded_and_keyless_records_are_removed_and_offsets_are_preserved() {
        let batch = batch();
        let left = sealed(filter_batch(&batch, &map(&[(b"a", 500), (b"b", 101), (b"c", 102)]), NOW));
        let view = BatchView::parse(&left).unwrap();
        assert_eq!((view.base_offset(), view.last_offset(), view.count()), (100, 103, 2));
        assert_eq!((view.producer_id(), view.base_sequence(), view.leader_epoch()), (9, 40, 7));
        assert_eq!(view.max_timestamp(), NOW + 50);
        assert_eq!(
            records(&left),
            [(101, NOW + 50, Some(b"b".to_vec())), (102, NOW + 20, Some(b"c".to_vec()))]
        );
    }

    #[test]
    fn a_tombstone_gets_one_delete_horizon_and_is_removed_after_it() {
        let map = map(&[(b"a", 500), (b"b", 101), (b"c", 102)]);
        let first = sealed(filter_batch(&batch(), &map, NOW));
        let view = BatchView::parse(&first).unwrap();
        assert!(view.has_delete_horizon());
        assert_eq!(view.base_timestamp(), NOW + 1_000);
        assert_eq!(filter_batch(&first, &map, NOW + 999), Retained::Whole, "the horizon is not moved");
        let later = sealed(filter_batch(&first, &map, NOW + 1_000));
        assert_eq!(records(&later), [(102, NOW + 20, Some(b"c".to_vec()))]);
        assert!(BatchView::parse(&later).unwrap().has_delete_horizon());
    }

    /// Otherwise the next pass could not decompress the batch.
    #[test]
    fn a_delete_horizon_never_grows_a_batch_past_the_decompression_limit() {
        let with_value = |bytes: usize| {
            BatchBuilder::new()
                .record(NOW, Some(b"a"), None)
                .record(NOW, Some(b"b"), Some(&vec![0; bytes]))
                .build()
        };
        let map = map(&[(b"a", 0), (b"b", 1)]);
        let full = with_value(DECOMPRESSED_BYTES_MAX - 22);
        assert_eq!(full.len(), HEADER_BYTES + DECOMPRESSED_BYTES_MAX);
        assert!(filter_batch(&full, &map, NOW) == Retained::Whole);
        assert!(filter_batch(&with_value(1), &map, NOW) != Retained::Whole);
    }

    #[test]
    fn records_beyond_the_offset_map_are_retained() {
        let one = BatchBuilder::new().base_offset(100).record(5, None, Some(b"v")).build();
        assert_eq!(filter_batch(&one, &map(&[(b"x", 99)]), NOW), Retained::Whole);
        assert_eq!(filter_batch(&one, &map(&[(b"x", 100)]), NOW), Retained::Nothing);
    }

    #[test]
    fn an_emptied_batch_keeps_offsets_and_producer() {
        let empty = emptied(&BatchView::parse(&batch()).unwrap());
        let view = BatchView::parse(&empty).unwrap();
        assert!(view.crc_ok());
        assert_eq!((view.base_offset(), view.last_offset(), view.count()), (100, 103, 0));
        assert_eq!((view.producer_id(), view.producer_epoch(), view.base_sequence()), (9, 1, 40));
        assert_eq!((view.total_bytes(), view.max_timestamp()), (HEADER_BYTES, NOW + 50));
    }
}
