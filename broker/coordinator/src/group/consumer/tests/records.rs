//! Tests of the record format, and of loading a group from its records.

use thalweg_messages::record::consumer_group_current_member_assignment_value::TopicPartitions;
use thalweg_messages::record::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupPartitionMetadataKey, ConsumerGroupPartitionMetadataValue,
};

use super::*;

impl Fixture {
    /// Loads the group after appending a current assignment as Kafka 4.0 wrote it, without assignment epochs.
    fn load_with_current(&mut self, id: &str, state: i8, partitions: &[i32]) {
        let key = ConsumerGroupCurrentMemberAssignmentKey { group_id: own("g"), member_id: own(id) };
        let topic =
            TopicPartitions { topic_id: self.t, partitions: partitions.to_vec(), ..Default::default() };
        let value = ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: 2,
            state,
            assigned_partitions: vec![topic],
            ..Default::default()
        };
        self.event(|_, _, out| out.put(&key, &value));
        self.group = self.log.consumer_group(&self.env.cx()).unwrap();
    }
}

#[test]
fn keys_and_values_have_kafkas_layout() {
    let f = Fixture::with_a();
    let (key, value) = &f.log.0[0];
    assert_eq!(key, b"\0\x05\0\x01g\0\x01a");
    let profile = b"\0\0\0\0\x07client\x0b/127.0.0.1\x02\x02t\x01\0\0\x17\x70\0\x01\0\x01\0";
    assert_eq!(value.as_deref(), Some(&profile[..]));
}

#[test]
fn tombstones_are_in_the_order_that_kafka_checks_and_leave_nothing() {
    let mut f = Fixture::with_regex();
    f.ok(join("b", &["t"]));
    f.event(|group, cx, out| group.tombstones(cx.name, out));
    assert_eq!(f.written, [-8, -8, -7, -7, -6, -5, -5, -16, -4, -3]);
    assert!(f.log.consumer_group(&f.env.cx()).is_none());
    f.log.compact(usize::MAX, || true);
    assert_eq!(f.log.0, []);
}

#[test]
fn after_compaction_any_record_may_come_first() {
    let (mut f, _) = Fixture::revoking();
    f.log.compact(usize::MAX, || true);
    for _ in 0..f.log.0.len() {
        f.log.0.rotate_left(1);
        f.reload();
    }
}

#[test]
fn sessions_and_rebalance_timeouts_restart_after_a_load() {
    let (mut f, _) = Fixture::revoking();
    f.pass_ms(5_000);
    f.reload();
    f.pass_ms(5_999);
    assert_eq!(f.members(), ["a", "b"]);
    f.pass_ms(1);
    assert_eq!(f.members(), ["b"]);
    f.pass_ms(4_000);
    assert_eq!(f.group.state_name(), "Empty");
}

/// With such a log, Kafka fails to load the whole partition of the offsets topic.
#[test]
fn a_log_with_two_owners_of_a_partition_loads_and_a_third_waits_for_both() {
    let mut f = Fixture::with_a();
    f.load_with_current("b", 0, &[0]);
    f.ok(beat("a", -1));
    assert_eq!(f.ok(join("c", &["t"])), (4, Some(vec![1, 2, 3])));
    f.ok(f.owning("b", 2, &[]));
    assert_eq!(f.ok(beat("c", 4)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_log_that_ends_within_a_removal_leaves_no_partition_unassigned() {
    let (mut f, kept) = Fixture::revoking();
    f.ok(f.owning("a", 2, &kept));
    f.ok(beat("b", -1));
    f.log.0.pop();
    f.group = f.log.consumer_group(&f.env.cx()).unwrap();
    assert_eq!(f.ok(beat("a", 3)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn partitions_without_assignment_epochs_count_as_assigned_in_the_members_epoch() {
    let mut f = Fixture::with_a();
    f.load_with_current("a", 0, &[3, 1, 0, 2]);
    assert!(f.group.members[&own("a")].current.assigned.iter().map(|(_, epoch)| epoch).eq([2; 4]));
}

#[test]
fn a_member_in_an_unknown_state_has_to_rejoin() {
    let mut f = Fixture::with_a();
    f.load_with_current("a", 9, &[0, 1]);
    assert_eq!(f.refused(beat("a", 2)).0, GroupError::FencedMemberEpoch);
    assert_eq!(f.ok(join("a", &["t"])), (2, Some(vec![0, 1, 2, 3])));
}

#[test]
fn the_topics_record_of_kafka_4_0_is_deleted_once() {
    let mut f = Fixture::with_a();
    let key = ConsumerGroupPartitionMetadataKey { group_id: own("g") };
    f.event(|_, _, out| out.put(&key, &ConsumerGroupPartitionMetadataValue::default()));
    f.reload();
    f.ok(beat("a", 2));
    assert_eq!(f.written, [-4]);
    f.ok(beat("a", 2));
    assert_eq!(f.written, NOTHING);
}

#[test]
fn a_truncated_value_a_newer_version_and_another_type_are_refused() {
    for (key, value) in Fixture::with_regex().log.0 {
        let mut value = value.unwrap();
        assert!((0..value.len()).all(|end| Replay::default().apply(&key, Some(&value[..end])).is_err()));
        value[1] = 1;
        assert!(Replay::default().apply(&key, Some(&value)).is_err());
    }
    assert!(Replay::default().apply(b"\0\x0b\0\x01g", None).is_err());
}
