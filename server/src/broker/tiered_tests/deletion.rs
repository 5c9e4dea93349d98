//! Retention over both tiers, the end of tiering, and the deletion of topics.

use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::unit::Offset;
use thalweg_tiered::segment::SegmentState;
use thalweg_tiered::store::Operation;
use uuid::Uuid;

use super::rig::{Pairs, Rig};

/// Two segments have more than this.
const TWO_SEGMENTS: Pairs = &[("retention.bytes", "1000")];
pub(super) const OFF: Pairs = &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// KAFKA-15352.
#[test]
fn the_log_start_is_durable_before_the_first_object_is_deleted() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 6);
    rig.alter("t", TWO_SEGMENTS);
    rig.until(|| rig.listed(rig.id("t")).iter().any(|segment| segment.state == SegmentState::DeleteStarted));
    assert_eq!(rig.log(1, "t").durable_log_start().get(), 4);
    let rig = rig.restart();
    rig.until(|| rig.store.keys().len() == 3 && rig.listed(rig.id("t")).len() == 1);
    assert_eq!((rig.starts(1, "t"), rig.fetch(1, "t", 4)), (Some((4, 5)), Ok(4)));
}

/// KAFKA-19952.
#[test]
fn total_retention_holds_while_the_store_hangs() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 3);
    rig.store.set_paused(true);
    rig.alter("t", TWO_SEGMENTS);
    for start in [6, 11] {
        rig.produce(1, "t", 5);
        rig.until_starts(1, "t", (start, start));
    }
    assert!(rig.statistics(1, "t").delete_lag_segments >= 2);
    rig.store.set_paused(false);
    rig.until_starts(1, "t", (11, 12));
    rig.until(|| rig.store.keys().len() == 3 && rig.listed(rig.id("t")).len() == 1);
}

#[test]
fn an_upload_that_the_log_start_overtakes_is_deleted_only_after_it_has_ended() {
    let rig = Rig::standalone(&[]);
    rig.create_tiered("t", &[1]);
    rig.store.set_paused(true);
    rig.produce(1, "t", 2);
    rig.until(|| rig.store.requests(Operation::Put) > 0);
    let log = rig.log(1, "t");
    rig.on(1, async move { log.delete_records(Offset::new(1)).await.unwrap().get() });
    rig.pause(5);
    assert_eq!(rig.listed(rig.id("t"))[0].state, SegmentState::CopyStarted);
    rig.store.set_paused(false);
    rig.pause(5);
    assert_eq!((rig.store.keys().len(), rig.listed(rig.id("t")).len()), (0, 0));
}

#[test]
fn turning_tiering_off_deletes_all_objects_also_across_a_restart_and_it_can_be_turned_on_again() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 3);
    rig.alter("t", &[("local.retention.bytes", "-2")]);
    rig.pause(1);
    rig.produce(1, "t", 2);
    rig.until(|| rig.finished("t").len() == 4);
    rig.alter("t", OFF);
    let rig = rig.restart();
    rig.until(|| rig.store.keys().is_empty());
    assert_eq!((rig.starts(1, "t"), rig.fetch(1, "t", 2)), (Some((2, 2)), Ok(2)));
    rig.alter("t", &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    rig.until_starts(1, "t", (2, 4));
    assert_eq!((rig.finished("t"), rig.fetch(1, "t", 2)), (vec![2, 3], Ok(2)));
}

#[test]
fn a_segment_whose_deletion_has_started_is_uploaded_again_before_it_leaves_the_disk() {
    let rig = Rig::standalone(&[]);
    rig.create_tiered("t", &[1]);
    rig.alter("t", &[("local.retention.bytes", "-2")]);
    rig.pause(1);
    rig.produce(1, "t", 3);
    rig.until(|| rig.finished("t").len() == 2);
    rig.store.set_down(true);
    rig.alter("t", OFF);
    rig.until(|| rig.finished("t").is_empty());
    rig.alter("t", &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    rig.pause(10);
    assert_eq!(rig.starts(1, "t"), Some((0, 0)));
    rig.store.set_down(false);
    rig.until_starts(1, "t", (0, 2));
    rig.until(|| rig.store.keys().len() == 2 * 3);
    assert_eq!(rig.fetch(1, "t", 0), Ok(0));
}

#[test]
fn delete_on_disable_deletes_nothing_while_tiering_is_on() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 3);
    rig.alter("t", &[("remote.log.delete.on.disable", "true")]);
    rig.pause(10);
    assert_eq!((rig.starts(1, "t"), rig.store.requests(Operation::Delete)), (Some((0, 2)), 0));
}

/// Redpanda 7460.
#[test]
fn topic_deletion_does_not_wait_for_the_store_and_is_finished_after_a_restart() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 3);
    rig.store.set_paused(true);
    rig.delete("t");
    let rig = rig.restart();
    assert_eq!(rig.store.keys().len(), 2 * 3);
    rig.store.set_paused(false);
    rig.until(|| rig.store.keys().is_empty() && rig.tiered(1).list().deleted_partitions().is_empty());
    assert_eq!(rig.tiered(1).retired_statistics().delete_requests, 2);
}

#[test]
fn the_segments_of_a_topic_that_is_merely_absent_are_kept() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 2);
    let (mut foreign, list) = (rig.listed(rig.id("t")).remove(0), Rc::clone(rig.tiered(1).list()));
    let absent = PartitionId { topic: Uuid::from_u128(77), index: 0 };
    foreign.id.partition = absent;
    rig.on(1, async move {
        list.record(&foreign, SegmentState::CopyStarted).await.unwrap();
        list.record(&foreign, SegmentState::CopyFinished).await.unwrap();
    });
    let rig = rig.restart();
    rig.pause(10);
    assert_eq!((rig.listed(absent).len(), rig.store.requests(Operation::Delete)), (1, 0));
}

#[test]
fn the_loss_of_the_list_neither_moves_the_log_start_nor_deletes_an_object() {
    let rig = Rig::cluster(&[]);
    rig.create_with_history("t", 3);
    rig.lose_list();
    rig.produce(1, "t", 1);
    rig.until_starts(1, "t", (0, 3));
    rig.pause(10);
    assert_eq!((rig.starts(1, "t"), rig.store.keys().len()), (Some((0, 3)), 3 * 3));
    assert_eq!((rig.fetch(1, "t", 0), rig.fetch(1, "t", 2)), (Err(-1), Ok(2)));
}
