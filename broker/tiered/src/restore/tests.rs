use std::ops::Range;

use proptest::prelude::*;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{EpochHistory, EpochStart};
use uuid::Uuid;

use super::*;
use crate::segment::{RemoteSegment, SegmentId, SegmentState};

fn starts(epochs: &[(i32, i64)]) -> Vec<EpochStart> {
    epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }).collect()
}

fn segment(offsets: Range<i64>, epochs: &[(i32, i64)]) -> RemoteSegment {
    let uuid = Uuid::from_u128(
        format!("{offsets:?}{epochs:?}")
            .bytes()
            .fold(7_u128, |sum, byte| sum.wrapping_mul(257).wrapping_add(byte.into())),
    );
    let partition = PartitionId { topic: Uuid::from_u128(500), index: 0 };
    RemoteSegment {
        id: SegmentId { topic: "t".into(), partition, uuid },
        start_offset: offsets.start,
        end_offset: offsets.end - 1,
        max_timestamp_ms: 0,
        broker_id: 1,
        event_timestamp_ms: 10,
        epochs: starts(epochs),
        size_bytes: 100,
        custom: None,
        state: SegmentState::CopyFinished,
        is_transaction_index_empty: true,
    }
}

fn choose(segments: &[RemoteSegment], epochs: &[(i32, i64)], holes: Holes) -> Option<History> {
    let end = newest(segments)?.end_offset + 1;
    History::choose(segments, end, &EpochHistory::from_starts(starts(epochs)), holes)
}

fn chosen(history: &History) -> Vec<RemoteSegment> {
    history.segments.iter().map(|segment| (**segment).clone()).collect()
}

/// The manifests alone would favour epoch 1 at offsets 10 to 19, which the last leader never had.
#[test]
fn the_history_of_the_highest_epoch_wins_over_a_longer_one() {
    let kept = [segment(0..10, &[(0, 0)]), segment(10..20, &[(0, 10)]), segment(20..25, &[(2, 20)])];
    let all = [&[segment(10..20, &[(1, 10)]), segment(20..90, &[(1, 20)])], &kept[..]].concat();
    let history = choose(&all, &[(0, 0), (2, 20)], Holes::StartBehind).unwrap();
    assert_eq!((chosen(&history), history.offsets, history.holes), (kept.to_vec(), 0..25, vec![]));
}

#[test]
fn a_history_continues_only_segments_that_it_has_to_their_end() {
    let (last, epochs) =
        (segment(30..40, &[(2, 30)]), EpochHistory::from_starts(starts(&[(0, 10), (2, 25)])));
    for (other, expected) in [
        (segment(5..20, &[(0, 5)]), true),
        (segment(20..30, &[(0, 20), (2, 25)]), true),
        (segment(35..40, &[(2, 35)]), true),
        (segment(0..10, &[(0, 0)]), false),
        (segment(20..30, &[(0, 20)]), false),
        (segment(10..20, &[(1, 10)]), false),
    ] {
        assert_eq!(is_continued(&other, &last, &epochs), expected, "{other:?}");
    }
}

#[test]
fn a_segment_counts_only_up_to_where_the_histories_diverge() {
    let all = [segment(0..20, &[(0, 0)]), segment(15..30, &[(1, 15)])];
    let history = choose(&all, &[(0, 0), (1, 12)], Holes::Include).unwrap();
    assert_eq!((history.offsets, history.holes.as_slice()), (0..30, std::slice::from_ref(&(12..15))));
}

#[test]
fn the_log_starts_behind_the_last_hole_unless_holes_are_wanted() {
    let all = [0..10, 20..30, 40..50, 50..60].map(|offsets| segment(offsets.clone(), &[(0, offsets.start)]));
    let behind = choose(&all, &[(0, 0)], Holes::StartBehind).unwrap();
    assert_eq!((chosen(&behind), behind.offsets), (all[2..].to_vec(), 40..60));
    let with = choose(&all, &[(0, 0)], Holes::Include).unwrap();
    assert_eq!((chosen(&with), with.offsets), (all.to_vec(), 0..60));
    assert_eq!([behind.holes, with.holes], [[10..20, 30..40], [10..20, 30..40]]);
}

#[test]
fn records_that_were_deleted_before_the_last_upload_stay_deleted() {
    let all = [segment(0..10, &[(0, 0)]), segment(10..20, &[(0, 10)])];
    let history = choose(&all, &[(0, 13)], Holes::Include).unwrap();
    assert_eq!((chosen(&history), history.offsets), (all[1..].to_vec(), 13..20));
}

#[test]
fn segments_that_retention_has_deleted_are_no_hole() {
    let history = choose(&[segment(10..20, &[(0, 10)])], &[(0, 0)], Holes::StartBehind).unwrap();
    assert_eq!((history.offsets, history.holes), (10..20, vec![]));
}

#[test]
fn epochs_that_contradict_the_newest_segment_are_refused() {
    let all = [segment(0..10, &[(0, 0)]), segment(10..20, &[(3, 10)])];
    for epochs in [&[][..], &[(0, 0)], &[(0, 0), (3, 10), (4, 15)], &[(3, 20)]] {
        assert_eq!(choose(&all, epochs, Holes::Include), None, "{epochs:?}");
    }
}

#[test]
fn of_several_topic_ids_the_one_with_the_latest_upload_comes_first() {
    let upload = |id, event_timestamp_ms| {
        let mut segment = RemoteSegment { event_timestamp_ms, ..segment(0..10, &[(0, 0)]) };
        segment.id.partition.topic = Uuid::from_u128(id);
        segment
    };
    let topics =
        by_topic(vec![upload(500, 5), upload(600, 9), upload(600, 1), upload(700, 7)], &mut Vec::new());
    assert_eq!(topics["t"].iter().map(|uploads| uploads.id.as_u128()).collect::<Vec<_>>(), [600, 700, 500]);
}

#[test]
fn a_manifest_that_no_broker_can_have_written_is_a_problem() {
    let changes: [fn(&mut RemoteSegment); 8] = [
        |segment| segment.id.topic = "../t".into(),
        |segment| segment.id.topic = "__consumer_offsets".into(),
        |segment| segment.id.topic = "__remote_log_metadata".into(),
        |segment| segment.id.partition.index = i32::MAX,
        |segment| segment.id.partition.topic = Uuid::nil(),
        |segment| segment.end_offset = i64::MAX,
        |segment| segment.epochs[0].epoch = i32::MAX,
        |segment| segment.start_offset = 10,
    ];
    for change in changes {
        let (mut segment, mut problems) = (segment(0..10, &[(0, 0)]), Vec::new());
        change(&mut segment);
        assert!(by_topic(vec![segment], &mut problems).is_empty() && problems.len() == 1);
    }
}

proptest! {
    #[test]
    fn each_offset_is_in_a_chosen_segment_or_in_a_hole(ranges in prop::collection::btree_set((0..60_i64, 1..15_i64), 1..12)) {
        let all: Vec<_> = ranges.into_iter().map(|(start, count)| segment(start..start + count, &[(0, start)])).collect();
        let history = choose(&all, &[(0, 0)], Holes::Include).unwrap();
        prop_assert_eq!(Some(history.offsets.start), all.iter().map(|segment| segment.start_offset).min());
        for offset in history.offsets.clone() {
            let has = |segment: &RemoteSegment| (segment.start_offset..=segment.end_offset).contains(&offset);
            prop_assert_eq!(chosen(&history).iter().any(has), all.iter().any(has));
            prop_assert_eq!(history.holes.iter().any(|hole| hole.contains(&offset)), !all.iter().any(has));
        }
    }
}

#[test]
fn a_hole_among_the_last_uploads_ends_the_log_if_that_keeps_more() {
    let interrupted_at = |count: i64, lost: &[i64]| {
        let kept = (0..count).filter(|offset| !lost.contains(offset));
        let segments: Vec<_> = kept.map(|offset| segment(offset..offset + 1, &[(0, offset)])).collect();
        choose(&segments, &[(0, 0)], Holes::Include).unwrap().interrupted_at()
    };
    assert_eq!(interrupted_at(100, &[]), None);
    assert_eq!(interrupted_at(100, &[10, 92, 97]), Some(92));
    assert_eq!(interrupted_at(100, &[60]), None);
    assert_eq!(interrupted_at(4, &[1]), None);
}
