use std::sync::Arc;

use bytes::Bytes;

use crate::list::Catalog;
use crate::list::record::{DeletionState, PartitionDeletion, Record, SegmentUpdate};
use crate::list::sample::{Listed, ORDERS, history, segment};
use crate::segment::SegmentState::{self, CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};

const LIFE: [SegmentState; 4] = [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished];

fn state_after(states: &[SegmentState]) -> Option<SegmentState> {
    let (mut list, one) = (Listed::default(), segment(0..10, &[(0, 0)]));
    list.write(&one, states);
    let segments = list.segments();
    let state = segments.get(&one).map(|listed| listed.state);
    assert_eq!(segments.find(5, &history(&[(0, 0)])).is_some(), state == Some(CopyFinished));
    state
}

#[test]
fn invalid_changes_of_state_are_dropped() {
    let after = |steps: usize| LIFE.map(|next| state_after(&[&LIFE[..steps], &[next]].concat()));
    let [started, finished, deleting] = [CopyStarted, CopyFinished, DeleteStarted].map(Some);
    assert_eq!(after(0), [started, None, None, None]);
    assert_eq!(after(1), [started, finished, deleting, started]);
    assert_eq!(after(2), [finished, finished, deleting, finished]);
    assert_eq!(after(3), [deleting, deleting, deleting, None]);
}

#[test]
fn late_duplicates_do_not_bring_a_deleted_segment_back() {
    assert_eq!(state_after(&[&LIFE[..], &[CopyStarted, CopyFinished]].concat()), None);
}

/// A former leader finishes its copy while the new one cleans it up. It must not delete its local records.
#[test]
fn a_copy_that_finishes_after_its_deletion_has_started_is_not_confirmed() {
    let (mut list, one) = (Listed::default(), segment(0..10, &[(0, 0)]));
    list.write(&one, &[CopyStarted, DeleteStarted, CopyFinished]);
    assert_eq!(LIFE.map(|wanted| list.segments().has_reached(&one, wanted)), [false, false, true, false]);
    list.write(&one, &[DeleteFinished]);
    assert_eq!(LIFE.map(|wanted| list.segments().has_reached(&one, wanted)), [false, false, true, true]);
}

#[test]
fn an_update_replaces_the_custom_metadata_but_changes_no_earlier_snapshot() {
    let (mut list, one) = (Listed::default(), segment(0..10, &[(0, 0)]));
    list.write(&one, &[CopyStarted]);
    let (before, custom) = (list.segments(), Some(Bytes::from_static(b"key")));
    list.0.apply(Record::Update(SegmentUpdate {
        custom: custom.clone(),
        ..SegmentUpdate::of(&one, CopyFinished)
    }));
    list.write(&one, &[CopyStarted]);
    assert_eq!(list.segments().get(&one).unwrap().custom, custom);
    assert_eq!(before.get(&one).unwrap().state, CopyStarted);
}

#[test]
fn a_record_copies_the_segments_only_while_a_snapshot_is_held() {
    let (mut list, one) = (Listed::default(), segment(0..10, &[(0, 0)]));
    list.write(&one, &[CopyStarted]);
    let place = Arc::as_ptr(&list.segments());
    list.write(&one, &[CopyFinished]);
    let held = list.segments();
    assert_eq!(Arc::as_ptr(&held), place);
    list.write(&one, &[DeleteStarted, DeleteFinished]);
    assert_eq!((held.get(&one).unwrap().state, list.segments().is_empty()), (CopyFinished, true));
}

#[test]
fn segments_share_their_topics_name() {
    let mut list = Listed::default();
    [0, 10]
        .into_iter()
        .for_each(|start| list.write(&segment(start..start + 10, &[(0, start)]), &[CopyStarted]));
    let names: Vec<_> = list.segments().iter().map(|segment| Arc::clone(&segment.id.topic)).collect();
    assert!(Arc::ptr_eq(&names[0], &names[1]));
}

#[test]
fn a_partition_counts_as_deleted_from_its_mark_until_its_last_segment_is_gone() {
    let deleted = |list: &Listed| {
        let catalog = Catalog::default();
        catalog.publish(ORDERS, list.0.state());
        assert!(catalog.deleted_partitions(uuid::Uuid::nil()).is_empty());
        catalog.deleted_partitions(ORDERS.topic)
    };
    let (mut list, one) = (Listed::default(), segment(0..10, &[(0, 0)]));
    list.write(&one, &LIFE[..2]);
    assert_eq!(deleted(&list), []);
    let (topic, state) = ("orders".into(), DeletionState::Marked);
    let mark = PartitionDeletion { topic, partition: ORDERS, broker_id: 1, event_timestamp_ms: 0, state };
    list.0.apply(Record::PartitionDeletion(mark));
    list.write(&one, &[DeleteStarted]);
    assert_eq!(deleted(&list), [ORDERS]);
    list.write(&one, &[DeleteFinished]);
    assert_eq!(deleted(&list), []);
}
