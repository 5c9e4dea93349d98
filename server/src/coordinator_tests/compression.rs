//! `offsets.topic.compression.codec`, with a `message.max.bytes` of 20,000.

use thalweg_engine_core::log::{Isolation, ReadRequest};
use thalweg_protocol::batch::{BatchView, Codec};

use super::member::nobody;
use super::*;

const KEY: &str = "offsets.topic.compression.codec";

/// Joins `group` as its only member, and assigns itself `assignment`.
fn assign(rig: &Rig, group: &'static str, assignment: &Bytes) -> (Identity, Synced) {
    let joined = rig.run(async |shard| join(&shard.groups, text(group), join_request(), &Latch::new()).await);
    let member =
        Identity { member_id: joined.member_id.clone(), instance_id: None, generation: joined.generation };
    (member.clone(), sync_as(rig, group, member, vec![(joined.member_id, assignment.clone())]))
}

fn sync_as(rig: &Rig, group: &'static str, member: Identity, assignments: Vec<(StrBytes, Bytes)>) -> Synced {
    let request = Sync { member, protocol_type: None, protocol: None, assignments };
    rig.run(async |shard| sync(&shard.groups, text(group), request, &Latch::new()).await)
}

fn first_codec(rig: &Rig, group: &str) -> Option<Codec> {
    let log = testing::log_of(&rig.shard.groups, group).unwrap();
    let request = ReadRequest { offset: 0, max_bytes: 1, at_least_one: true, once: true };
    let slice = rig.run(async move |_| log.read_isolated(request, Isolation::Replica).await.unwrap());
    BatchView::parse(&slice.bytes.concat()).unwrap().codec()
}

#[test]
fn a_group_that_fits_only_when_compressed_is_stored_and_loaded_in_every_codec() {
    let assignment = Bytes::from(b"host-01 events-001;".repeat(5000));
    for (id, codec) in [("1", Codec::Gzip), ("2", Codec::Snappy), ("3", Codec::Lz4), ("4", Codec::Zstd)] {
        let world = SimWorld::new(SimOptions::new(1));
        let rig = Rig::with_topic(&world, &[(KEY, id)]);
        let (member, synced) = assign(&rig, "g", &assignment);
        assert_eq!((synced.error, first_codec(&rig, "g")), (None, Some(codec)));
        rig.stop();
        let rig = Rig::with_topic(&world, &[]);
        assert!(sync_as(&rig, "g", member, Vec::new()).assignment == assignment, "{codec:?}");
        assert_eq!(assign(&rig, "plain", &assignment).1.error, Some(GroupError::RecordTooLarge));
    }
}

#[test]
fn a_group_that_does_not_fit_when_compressed_is_refused_and_others_go_on() {
    let rig = Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &[(KEY, "1")]);
    let noise: Bytes = (0..5000).flat_map(|_| rig.runner.io(0).random().to_be_bytes()).collect();
    assert_eq!(assign(&rig, "g", &noise).1.error, Some(GroupError::RecordTooLarge));
    assert_eq!(rig.commit_as("other", nobody(), 0), Ok(()));
}

#[test]
fn a_commit_that_fits_only_when_compressed_is_stored() {
    let rig = Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &[(KEY, "3")]);
    rig.create_long_topic();
    let offsets = (0..500).map(|index| (long_topic(), index, committed(""))).collect();
    assert_eq!(rig.run(async |shard| commit(&shard.groups, text("g"), nobody(), offsets, 9).await), Ok(()));
    assert_eq!(rig.fetch("g").unwrap().len(), 500);
}
