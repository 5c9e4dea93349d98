use std::collections::BTreeMap;
use std::ops::Range;

use crate::list::PartitionSegments;
use crate::list::sample::{Listed, Random, history, seeds, segment};
use crate::segment::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};

type Epochs<'a> = &'a [(i32, i64)];

fn list(segments: &[(Range<i64>, Epochs<'_>)]) -> PartitionSegments {
    PartitionSegments::from_segments(
        segments.iter().map(|(offsets, epochs)| segment(offsets.clone(), epochs)).collect(),
    )
}

/// The start and the valid end of the segment that serves `offset`.
fn found(list: &PartitionSegments, offset: i64, epochs: Epochs<'_>) -> Option<Range<i64>> {
    let history = history(epochs);
    list.find(offset, &history).map(|segment| segment.start_offset..list.valid_end(segment, &history))
}

#[test]
fn of_overlapping_segments_the_one_that_reaches_furthest_is_served() {
    let list = list(&[(10..91, &[(0, 10)]), (5..101, &[(0, 5)]), (101..200, &[(0, 101)])]);
    let served = [4, 5, 50, 95, 101, 200].map(|offset| found(&list, offset, &[(0, 0)]));
    assert_eq!(served, [None, Some(5..101), Some(5..101), Some(5..101), Some(101..200), None]);
}

#[test]
fn segments_of_another_history_are_never_served() {
    let list =
        list(&[(0..100, &[(0, 0)]), (100..200, &[(0, 100), (1, 150)]), (40..120, &[(0, 40), (2, 50)])]);
    let served = [0, 45, 50, 119, 120, 160].map(|offset| found(&list, offset, &[(0, 0), (2, 50)]));
    assert_eq!(served, [Some(0..50), Some(40..120), Some(40..120), Some(40..120), None, None]);
    assert_eq!(found(&list, 60, &[(0, 0), (1, 50), (3, 70)]), None);
}

#[test]
fn epochs_without_records_do_not_matter() {
    let list = list(&[(0..100, &[(0, 0), (1, 0), (2, 50), (3, 50), (4, 100)])]);
    assert_eq!(found(&list, 70, &[(1, 0), (3, 50), (5, 100)]), Some(0..100));
    assert_eq!(found(&list, 70, &[(1, 0), (2, 50)]), None);
}

/// A replica that copied a compacted log dates an epoch from the first batch that was left.
#[test]
fn a_segment_is_served_although_compaction_has_shifted_the_start_of_an_epoch() {
    assert_eq!(found(&list(&[(0..100, &[(0, 0), (1, 50)])]), 55, &[(0, 0), (1, 60)]), Some(0..100));
}

#[test]
fn a_segment_that_starts_below_the_log_start_is_served() {
    let list = list(&[(14..150, &[(5, 14), (7, 15), (9, 100)]), (20..200, &[(6, 20)])]);
    assert_eq!(found(&list, 51, &[(7, 51), (9, 100)]), Some(14..150));
    assert_eq!(found(&list, 160, &[(7, 51), (9, 100)]), None);
}

#[test]
fn without_a_known_epoch_a_segment_is_served_only_if_no_other_contradicts_it() {
    let list = list(&[(0..100, &[(3, 0)]), (80..120, &[(4, 80)]), (120..130, &[])]);
    assert_eq!([10, 90, 125].map(|offset| found(&list, offset, &[])), [Some(0..100), None, Some(120..130)]);
    assert_eq!([90, 110].map(|offset| found(&list, offset, &[(3, 500)])), [Some(0..100), None]);
}

#[test]
fn local_records_never_count_as_uploaded_on_a_guess() {
    assert_eq!(list(&[(0..100, &[(3, 0)])]).uploaded_end(0, 0, &history(&[])), None);
    assert_eq!(list(&[(0..100, &[(3, 0)])]).uploaded_end(0, 40, &history(&[])), Some(40));
    assert_eq!(list(&[(0..100, &[])]).uploaded_end(0, 0, &history(&[(3, 0)])), None);
    assert_eq!(list(&[(0..100, &[])]).uploaded_end(0, 0, &history(&[])), Some(100));
}

#[test]
fn the_uploaded_end_stops_at_a_gap_and_where_the_histories_part() {
    let list = list(&[(0..10, &[(0, 0)]), (20..30, &[(0, 20)]), (25..40, &[(0, 25)]), (50..60, &[(0, 50)])]);
    let ends = [0, 10, 15, 20, 40].map(|local_start| list.uploaded_end(0, local_start, &history(&[(0, 0)])));
    assert_eq!(ends, [Some(10), Some(10), None, Some(40), Some(40)]);
    assert_eq!(list.uploaded_end(0, 20, &history(&[(0, 0), (1, 33)])), Some(33));
    assert_eq!(list.uploaded_end(40, 40, &history(&[(0, 40)])), None);
}

#[test]
fn the_next_segment_is_found_across_a_hole() {
    let list = list(&[(0..10, &[(0, 0)]), (12..18, &[(1, 12)]), (20..30, &[(0, 20)])]);
    let next = [5, 10, 30].map(|offset| list.find_next(offset, &history(&[(0, 0)])).map(|(first, _)| first));
    assert_eq!(next, [Some(5), Some(20), None]);
}

#[test]
fn overlapping_segments_that_come_and_go_in_any_order_agree_with_a_sorted_map() {
    seeds("list::tests::lookups", 10).run(|seed| {
        let (mut random, mut list, mut model) = (Random::new(seed), Listed::default(), BTreeMap::new());
        for step in 0..1500 {
            let start = if random.below(2) == 0 { step * 4 } else { random.below(6000) };
            let length = if random.below(100) == 0 { 2000 } else { 10 };
            let added = segment(start..start + 1 + random.below(length), &[(0, start)]);
            list.write(&added, &[CopyStarted, CopyFinished]);
            model.insert((start, added.id.uuid), added);
            if step % 4 == 0 {
                let key = *model.keys().nth(random.below(model.len().min(200) as i64) as usize).unwrap();
                list.write(&model.remove(&key).unwrap(), &[DeleteStarted, DeleteFinished]);
            }
        }
        let segments = list.segments();
        assert!(segments.iter().map(|one| &**one).eq(model.values()));
        for offset in (0..8000).step_by(97) {
            let expected = model.values().filter(|one| one.end_offset >= offset);
            assert!(segments.finished_from(offset).map(|one| &**one).eq(expected), "at {offset}");
        }
    });
}
