//! The list's topic under a controller: on another broker, after an election, and with added partitions.

use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_messages::metadata::{PartitionChangeRecord, PartitionRecord};
use thalweg_metadata::{REMOTE_LOG_METADATA_TOPIC as LIST, directory};
use thalweg_tiered::list::ListError;
use thalweg_tiered::list::record::partition_for;
use thalweg_tiered::segment::{RemoteSegment, SegmentState};
use uuid::Uuid;

use super::rig::Rig;

/// Broker 1 has a topic "t", and leads a list of one partition that needs broker 2 in sync.
fn with_replicated_list() -> Rig {
    let mut rig = Rig::cluster(&[]);
    rig.add_broker();
    rig.create(LIST, &[1, 2], &[("min.insync.replicas", "2")]);
    rig.create_with_history("t", 3);
    rig
}

/// Applies `change` to the first partition of the list.
fn change_list(rig: &Rig, change: PartitionChangeRecord) {
    let change = PartitionChangeRecord { topic_id: rig.id(LIST).topic, partition_id: 0, ..change };
    rig.quorum.as_ref().unwrap().write(vec![change.into()]);
    rig.pause(1);
}

/// Lists one more segment of "t" through `broker`.
fn add(rig: &Rig, broker: usize, mut segment: RemoteSegment) -> Result<(), ListError> {
    (segment.id.uuid, segment.start_offset, segment.end_offset) = (Uuid::from_u128(broker as u128), 90, 99);
    let list = Rc::clone(rig.tiered(broker).list());
    rig.on(broker, async move { list.record(&segment, SegmentState::CopyStarted).await })
}

/// The start offsets of the segments of `id` that `broker` finds after a refresh.
fn refreshed(rig: &Rig, broker: usize, id: PartitionId, state: SegmentState) -> Vec<i64> {
    let list = Rc::clone(rig.tiered(broker).list());
    rig.on(broker, async move {
        list.refresh(id).await.unwrap();
        let segments = list.segments(id).unwrap();
        segments.iter().filter(|one| one.state == state).map(|one| one.start_offset).collect()
    })
}

#[test]
fn the_list_is_read_and_written_on_another_broker_and_follows_an_election() {
    let rig = with_replicated_list();
    let id = rig.id("t");
    assert_eq!(refreshed(&rig, 2, id, SegmentState::CopyFinished), [0, 1]);
    assert_eq!(add(&rig, 2, rig.listed(id).remove(0)), Ok(()));
    assert_eq!(refreshed(&rig, 1, id, SegmentState::CopyStarted), [90]);
    change_list(&rig, PartitionChangeRecord { leader: 2, ..Default::default() });
    rig.produce(1, "t", 2);
    rig.until_starts(1, "t", (0, 4));
    for broker in [1, 2] {
        assert_eq!(refreshed(&rig, broker, id, SegmentState::CopyFinished), [0, 1, 2, 3]);
    }
}

#[test]
fn nothing_is_listed_while_the_list_has_too_few_in_sync_replicas() {
    let rig = with_replicated_list();
    let (segment, end) = (rig.listed(rig.id("t")).remove(0), rig.log(1, LIST).end().get());
    // Broker 3 does not exist, so it never joins the ISR.
    let (replicas, directories) = (Some(vec![1, 3]), Some(vec![directory::UNASSIGNED; 2]));
    change_list(
        &rig,
        PartitionChangeRecord { replicas, isr: Some(vec![1]), directories, ..Default::default() },
    );
    rig.produce(1, "t", 1);
    for broker in [1, 2] {
        assert!(matches!(add(&rig, broker, segment.clone()), Err(ListError::Unavailable { .. })));
    }
    assert_eq!((rig.log(1, LIST).end().get(), rig.starts(1, "t")), (end, Some((0, 2))));
    assert_eq!(rig.fetch(1, "t", 0), Ok(0));
}

#[test]
fn remote_segments_are_still_found_after_partitions_were_added_to_the_list() {
    let mut rig = Rig::cluster(&[]);
    rig.create_with_history("t", 3);
    let id = rig.id("t");
    let count = (3..).find(|count| partition_for(id, *count) != partition_for(id, 2)).unwrap();
    let added = (2..count).map(|partition_id| {
        let (replicas, directories) = (vec![1], vec![directory::UNASSIGNED]);
        let (topic_id, isr, leader, leader_epoch, partition_epoch) = (rig.id(LIST).topic, vec![1], 1, 0, 0);
        PartitionRecord {
            topic_id,
            partition_id,
            replicas,
            isr,
            leader,
            leader_epoch,
            partition_epoch,
            directories,
            ..Default::default()
        }
        .into()
    });
    rig.quorum.as_ref().unwrap().write(added.collect());
    rig.pause(2);
    assert_eq!(rig.broker(1).metadata.image().topic(LIST).unwrap().partitions.len(), count as usize);
    rig.produce(1, "t", 1);
    rig.until_starts(1, "t", (0, 3));
    assert_eq!((rig.fetch(1, "t", 0), rig.store.keys().len()), (Ok(0), 3 * 3));
    rig.add_broker();
    assert_eq!(refreshed(&rig, 2, id, SegmentState::CopyFinished), [0, 1, 2]);
}
