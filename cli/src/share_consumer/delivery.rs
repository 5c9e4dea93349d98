//! The records that one fetch acquired in one partition, and the consumer's acknowledgement of each.
//!
//! A response has whole batches, and ranges that say which offsets this member holds. Records outside the
//! ranges are skipped. Offsets inside them without a record, as after compaction, are acknowledged as gaps.

use std::ops::ControlFlow;

use thalweg_engine_core::log::is_legacy_format;
use thalweg_messages::share_fetch_response::{AcquiredRecords, PartitionData};
use thalweg_protocol::batch::{BatchHeaderWalker, BatchView, Records, TimestampType, WalkStop};
use uuid::Uuid;

use super::Partition;
use crate::client::Address;
use crate::console_consumer::formatter::{Incoming, RecordTimestamp};
use crate::dump_log::legacy;
use crate::dump_log::record::{body, timestamp};

/// The acknowledge types of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// Consecutive offsets with one acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    pub first: i64,
    pub last: i64,
    pub kind: Acknowledgement,
}

/// Handles one record. `Break` leaves it and all later records unacknowledged.
pub type Visitor<'a> = dyn FnMut(&Incoming<'_>) -> ControlFlow<(), Acknowledgement> + 'a;

pub struct Delivery {
    pub(super) leader: Address,
    pub(super) partition: Partition,
    data: PartitionData,
    checks_crcs: bool,
    acknowledged: Ranges,
}

/// Ascending ranges of acknowledgements.
#[derive(Default)]
struct Ranges(Vec<Range>);

impl Delivery {
    pub(super) fn new(
        leader: Address,
        topic_id: Uuid,
        mut data: PartitionData,
        checks_crcs: bool,
    ) -> Delivery {
        data.acquired_records.sort_by_key(|range| range.first_offset);
        let partition = (topic_id, data.partition_index);
        Delivery { leader, partition, data, checks_crcs, acknowledged: Ranges::default() }
    }

    /// Passes the acquired records to `visitor` in offset order, and notes its acknowledgements.
    ///
    /// # Errors
    /// A description of the first corrupt batch. Its remaining offsets are not acknowledged.
    pub fn visit(&mut self, visitor: &mut Visitor<'_>) -> Result<(), String> {
        let index = self.partition.1;
        let corrupt = |why: String| format!("Failed to read the records of partition {index}: {why}");
        let records = self.data.records.clone();
        let walker = if self.checks_crcs { BatchHeaderWalker::checked } else { BatchHeaderWalker::headers };
        let mut rest = &records[..];
        while !rest.is_empty() {
            let converted;
            let view = if is_legacy_format(rest) {
                // A size limit can truncate the last batch.
                let Some((message, after)) = legacy::split_message(rest) else { return Ok(()) };
                (converted, rest) = (legacy::convert(message, self.checks_crcs).map_err(corrupt)?, after);
                BatchView::parse(&converted).map_err(|error| corrupt(error.to_string()))?
            } else {
                match walker(rest).next_view() {
                    Some(Ok((info, view))) => {
                        rest = &rest[info.end()..];
                        view
                    }
                    Some(Err(WalkStop::Corrupt { reason, .. })) => {
                        let position = records.len() - rest.len();
                        return Err(corrupt(WalkStop::Corrupt { position, reason }.to_string()));
                    }
                    Some(Err(WalkStop::Incomplete { .. })) | None => return Ok(()),
                }
            };
            if !view.is_control() && self.visit_batch(&view, visitor).map_err(corrupt)?.is_break() {
                return Ok(());
            }
        }
        self.acknowledged.fill_gaps(&self.data.acquired_records, i64::MAX);
        Ok(())
    }

    fn visit_batch(
        &mut self,
        view: &BatchView<'_>,
        visitor: &mut Visitor<'_>,
    ) -> Result<ControlFlow<()>, String> {
        let body = body(view).map_err(|error| error.to_string())?;
        for record in Records::new(&body, view.count()) {
            let record = record.map_err(|error| error.to_string())?;
            let offset = view.base_offset().saturating_add(record.offset_delta.into());
            let Some(delivery_count) = self.delivery_count(offset) else { continue };
            self.acknowledged.fill_gaps(&self.data.acquired_records, offset);
            let names: Vec<_> = record.headers.map(|header| String::from_utf8_lossy(header.key)).collect();
            let headers: Vec<_> =
                names.iter().zip(record.headers).map(|(name, header)| (&**name, header.value)).collect();
            let incoming = Incoming {
                partition: self.partition.1,
                offset,
                delivery_count: Some(delivery_count),
                timestamp: match view.timestamp_type() {
                    TimestampType::CreateTime => RecordTimestamp::Create(timestamp(view, &record)),
                    TimestampType::LogAppendTime => RecordTimestamp::LogAppend(timestamp(view, &record)),
                },
                key: record.key,
                value: record.value,
                headers: &headers,
            };
            let ControlFlow::Continue(kind) = visitor(&incoming) else { return Ok(ControlFlow::Break(())) };
            self.acknowledged.push(Range { first: offset, last: offset, kind });
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The delivery count of an offset; `None` if this member has not acquired it, or has already handled it.
    fn delivery_count(&self, offset: i64) -> Option<i16> {
        let acquired = &self.data.acquired_records;
        let range = acquired.get(acquired.partition_point(|range| range.last_offset < offset))?;
        (range.first_offset.max(self.acknowledged.end()) <= offset).then_some(range.delivery_count)
    }

    pub(super) fn into_acknowledgements(self) -> Vec<Range> {
        self.acknowledged.0
    }
}

impl Ranges {
    /// The offset after the last range.
    fn end(&self) -> i64 {
        self.0.last().map_or(0, |range| range.last.saturating_add(1))
    }

    fn push(&mut self, range: Range) {
        let is_adjacent = self.end() == range.first;
        match self.0.last_mut() {
            Some(last) if is_adjacent && last.kind == range.kind => last.last = range.last,
            _ => self.0.push(range),
        }
    }

    /// Marks the acquired offsets between the last range and `before` as gaps.
    fn fill_gaps(&mut self, acquired: &[AcquiredRecords], before: i64) {
        let pending = &acquired[acquired.partition_point(|range| range.last_offset < self.end())..];
        for range in pending.iter().take_while(|range| range.first_offset < before) {
            let (first, last) = (range.first_offset.max(self.end()), range.last_offset.min(before - 1));
            if first <= last {
                self.push(Range { first, last, kind: Acknowledgement::Gap });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use thalweg_protocol::batch::{BatchBuilder, Codec};
    use thalweg_protocol::message_set::{Message, push_message};

    use super::Acknowledgement::{Accept, Gap};
    use super::*;

    fn batch(base_offset: i64, count: usize) -> BatchBuilder {
        (0..count)
            .fold(BatchBuilder::new().base_offset(base_offset), |batch, _| batch.record(1, None, Some(b"v")))
    }

    struct Outcome {
        seen: Vec<(i64, i16)>,
        acknowledged: Vec<(i64, i64, Acknowledgement)>,
        result: Result<(), String>,
    }

    /// Accepts up to `limit` records.
    fn deliver(records: Vec<u8>, acquired: &[(i64, i64, i16)], limit: usize, checks_crcs: bool) -> Outcome {
        let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        let data = PartitionData {
            records: records.into(),
            acquired_records: acquired.iter().map(range).collect(),
            ..PartitionData::default()
        };
        let mut delivery =
            Delivery::new(Address { host: "broker".into(), port: 1 }, Uuid::nil(), data, checks_crcs);
        let mut seen = Vec::new();
        let result = delivery.visit(&mut |record| {
            if seen.len() == limit {
                return ControlFlow::Break(());
            }
            seen.push((record.offset, record.delivery_count.unwrap()));
            ControlFlow::Continue(Accept)
        });
        let ranges = delivery.into_acknowledgements().into_iter();
        Outcome {
            seen,
            acknowledged: ranges.map(|range| (range.first, range.last, range.kind)).collect(),
            result,
        }
    }

    #[test]
    fn records_that_other_members_hold_are_skipped() {
        let outcome = deliver(batch(0, 6).build(), &[(1, 2, 1), (4, 4, 3)], 9, true);
        assert_eq!(outcome.seen, [(1, 1), (2, 1), (4, 3)]);
        assert_eq!(outcome.acknowledged, [(1, 2, Accept), (4, 4, Accept)]);
    }

    #[test]
    fn compacted_offsets_and_control_records_are_gaps() {
        let records = [batch(2, 2).build(), batch(4, 1).control().build(), batch(7, 1).build()].concat();
        let outcome = deliver(records, &[(0, 9, 1)], 9, true);
        assert_eq!(
            outcome.acknowledged,
            [(0, 1, Gap), (2, 3, Accept), (4, 6, Gap), (7, 7, Accept), (8, 9, Gap)]
        );
    }

    #[test]
    fn records_that_were_not_handled_are_never_acknowledged() {
        let records = [batch(0, 2).build(), batch(2, 2).build()].concat();
        assert_eq!(deliver(records.clone(), &[(0, 3, 1)], 1, true).acknowledged, [(0, 0, Accept)]);
        let truncated = records[..records.len() - 1].to_vec();
        assert_eq!(deliver(truncated, &[(0, 3, 1)], 9, true).acknowledged, [(0, 1, Accept)]);
        let mut corrupt = records;
        *corrupt.last_mut().unwrap() ^= 1;
        let outcome = deliver(corrupt, &[(0, 3, 1)], 9, true);
        assert!(outcome.result.unwrap_err().contains("corrupt batch"));
        assert_eq!(outcome.acknowledged, [(0, 1, Accept)]);
    }

    /// A message of an old format. If `inside` is not empty, it is a compressed wrapper of messages at those offsets.
    fn message(format: i8, offset: i64, inside: &[i64]) -> Vec<u8> {
        let set: Vec<u8> = inside.iter().flat_map(|offset| message(format, *offset, &[])).collect();
        let value = snap::raw::Encoder::new().compress_vec(&set).unwrap();
        let message = Message {
            offset,
            format,
            codec: Some(if inside.is_empty() { Codec::None } else { Codec::Snappy }),
            timestamp_type: TimestampType::CreateTime,
            timestamp: 1,
            key: None,
            value: Some(&value),
        };
        let mut stored = Vec::new();
        push_message(&mut stored, &message);
        stored
    }

    fn old_formats() -> Vec<u8> {
        [message(0, 0, &[]), message(0, 2, &[1, 2]), message(1, 5, &[0, 2]), message(1, 6, &[])].concat()
    }

    #[test]
    fn records_of_old_formats_are_delivered_and_checked() {
        let outcome = deliver([old_formats(), batch(7, 1).build()].concat(), &[(0, 7, 1)], 9, true);
        assert_eq!(outcome.acknowledged, [(0, 3, Accept), (4, 4, Gap), (5, 7, Accept)]);
        let mut corrupt = old_formats();
        *corrupt.last_mut().unwrap() ^= 1;
        assert!(deliver(corrupt, &[(0, 6, 1)], 9, true).result.unwrap_err().contains("wrong CRC"));
    }

    proptest! {
        #[test]
        fn any_response_gives_ascending_acknowledgements(
            acquired in prop::collection::vec((-2..12i64, -2..12i64, Just(1i16)), 0..4),
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
        ) {
            let mut records = [batch(0, 4).build(), old_formats(), batch(6, 4).build()].concat();
            for (position, byte) in damage {
                *position.get_mut(&mut records) = byte;
            }
            let acknowledged = deliver(records, &acquired, 99, false).acknowledged;
            prop_assert!(acknowledged.windows(2).all(|pair| pair[0].1 < pair[1].0));
        }
    }
}
