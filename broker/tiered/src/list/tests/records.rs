//! The expected bytes and partitions are the output of Kafka 4.4.0's `RemoteLogMetadataSerde` and
//! `RemoteLogMetadataTopicPartitioner`.

use bytes::Bytes;
use thalweg_engine_core::id::PartitionId;
use uuid::Uuid;

use crate::list::record::*;
use crate::list::sample::{ORDERS, Random, in_state, record, seeds, segment};
use crate::segment::RemoteSegment;
use crate::segment::SegmentState::{CopyFinished, CopyStarted, DeleteFinished};

const PARTITION: &str = "076f72646572730123456789abcdeffedcba98765432100000000700";
const UUID: &str = "11112222333344449999aaaabbbbcccc00";
const FIELDS: &str = "000000000000006400000000000000c7000000040000018bcfe568000000018bcfe56be804\
    00000002000000000000006400000000030000000000000096000000000500000000000000960000001000";

fn bytes(parts: &[&str]) -> Vec<u8> {
    let hex = parts.concat();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn written_by_kafka() -> Vec<(Record, Vec<u8>)> {
    let mut plain = segment(100..200, &[(2, 100), (3, 150), (5, 150)]);
    plain.id.uuid = Uuid::from_u128(0x11112222333344449999aaaabbbbcccc);
    (plain.max_timestamp_ms, plain.event_timestamp_ms, plain.size_bytes) =
        (1_700_000_000_000, 1_700_000_001_000, 4096);
    let custom = Some(Bytes::from_static(&[1, 2, 3]));
    let full = RemoteSegment { custom, is_transaction_index_empty: true, ..plain.clone() };
    let deletion = PartitionDeletion {
        topic: "orders".into(),
        partition: ORDERS,
        broker_id: 4,
        event_timestamp_ms: 1_700_000_001_000,
        state: DeletionState::Marked,
    };
    vec![
        (record(&plain, CopyStarted), bytes(&["010000", PARTITION, UUID, FIELDS, "000000"])),
        (record(&full, CopyStarted), bytes(&["010000", PARTITION, UUID, FIELDS, "040102030001000101"])),
        (
            record(&full, CopyFinished),
            bytes(&["010100", PARTITION, UUID, "000000040000018bcfe56be8040102030100"]),
        ),
        (
            record(&plain, DeleteFinished),
            bytes(&["010100", PARTITION, UUID, "000000040000018bcfe56be8000300"]),
        ),
        (Record::PartitionDeletion(deletion), bytes(&["010200", PARTITION, "000000040000018bcfe56be80000"])),
    ]
}

#[test]
fn records_have_kafkas_bytes() {
    for (record, value) in written_by_kafka() {
        assert_eq!(encode(&record), value, "{record:?}");
        assert_eq!(decode(&value), Ok(record));
    }
}

#[test]
fn the_partitioner_agrees_with_kafkas() {
    for (topic, index, expected) in [
        (0xbb1ad57319b89cd868fb0e6f684df992, 0, [0, 21, 780837171]),
        (0x352cccfc0946b8f0552cf1e4a8ab85dd, 37, [2, 45, 303991145]),
        (0xf7bed9d4b5f308680190e5722719b812, 148, [1, 11, 1622729161]),
        (0xf6b55bba28da1b7ef09b04b38dd7aee4, 333, [2, 15, 1973378915]),
        (0x65ad3780e9f9789858f6f13d28ca7a36, 925, [2, 46, 427907846]),
        (0x1db004fa8a0cebccc541d6e99556ad8d, 1813, [1, 12, 1018362562]),
    ] {
        let id = PartitionId { topic: Uuid::from_u128(topic), index };
        assert_eq!([3, 50, i32::MAX].map(|partitions| partition_for(id, partitions)), expected);
    }
}

#[test]
fn other_types_and_versions_are_refused() {
    for [frame, kind, version] in [[0, 0, 0], [2, 0, 0], [1, 3, 0], [1, 4, 0], [1, 0, 1]] {
        let mut value = written_by_kafka().remove(0).1;
        value[..3].copy_from_slice(&[frame, kind, version]);
        let (frame, kind, version) = (frame.into(), kind.into(), version.into());
        assert_eq!(decode(&value), Err(RecordError::Unknown { frame, kind, version }));
    }
}

#[test]
fn an_unknown_tagged_field_is_skipped() {
    let value = bytes(&["010000", PARTITION, UUID, FIELDS, "0000", "010702abcd"]);
    assert_eq!(decode(&value), Ok(written_by_kafka().remove(0).0));
}

#[test]
fn records_that_kafka_cannot_apply_are_refused() {
    let new = |offsets, epochs| encode(&record(&segment(offsets, epochs), CopyStarted));
    for value in [
        new(-1..5, &[(0, 0)]),
        new(5..5, &[(0, 5)]),
        new(0..9, &[(0, 5), (1, 0)]),
        encode(&Record::Segment(in_state(CopyFinished, segment(0..9, &[(0, 0)])))),
        bytes(&["010000", PARTITION, UUID, FIELDS, "000400"]),
        bytes(&["010000", PARTITION, UUID, FIELDS, "000000", "00"]),
    ] {
        assert!(matches!(decode(&value), Err(RecordError::Invalid(_))), "{value:?}");
    }
    assert_eq!(decode(&vec![1; 2 << 20]), Err(RecordError::TooLarge(2 << 20)));
}

/// Kafka's constructor throws for a segment without epochs, which would end its reading of the topic.
#[test]
fn a_segment_without_epochs_is_written_with_the_unknown_epoch() {
    let Ok(Record::Segment(read)) = decode(&encode(&record(&segment(5..9, &[]), CopyStarted))) else {
        panic!()
    };
    assert_eq!(read.epochs, segment(5..9, &[(-1, 5)]).epochs);
}

#[test]
fn damaged_records_are_refused_or_survive_a_round_trip() {
    let valid = written_by_kafka();
    for (_, value) in &valid {
        assert!((0..value.len()).all(|length| decode(&value[..length]).is_err()));
    }
    seeds("list::tests::records", 500).run(|seed| {
        let mut random = Random::new(seed);
        for (_, value) in &valid {
            let mut value = value.clone();
            for _ in 0..=random.below(3) {
                let at = random.below(value.len() as i64) as usize;
                value[at] = random.below(256) as u8;
            }
            if let Ok(record) = decode(&value) {
                assert_eq!(decode(&encode(&record)), Ok(record));
            }
        }
    });
}
