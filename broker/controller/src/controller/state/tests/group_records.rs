//! Tests of leader election for `__consumer_offsets` when some of its replicas are on Kafka 3.2.0, before and
//! after it has records of consumer groups (KIP-848) or share groups.

use super::*;

fn offsets() -> Name {
    (Rc::from(OFFSETS_TOPIC), 0)
}

/// `t-0` and `__consumer_offsets-0` have these replicas, all in sync. Broker 2 is Kafka.
fn mixed(replicas: &[i32], has_records: bool) -> Rig {
    let mut rig = Rig::new(replicas);
    rig.live.get_mut(&2).unwrap().1.features.clear();
    rig.notice();
    rig.state.set_group_records(has_records);
    rig.create(OFFSETS_TOPIC, &[replicas]);
    rig.run();
    rig
}

/// The leaders of `t-0` and `__consumer_offsets-0`.
fn leaders(rig: &mut Rig) -> [i32; 2] {
    rig.run();
    [name(), offsets()].map(|name| rig.state.leader(&name).unwrap())
}

#[test]
fn kafka_may_lead_the_offsets_topic_as_long_as_the_new_group_types_were_never_used() {
    let mut rig = mixed(&[1, 2, 3], false);
    rig.kill(&[1]);
    assert_eq!(leaders(&mut rig), [2, 2]);
}

#[test]
fn a_failover_skips_kafka_only_for_the_offsets_topic_and_keeps_it_in_the_isr() {
    let mut rig = mixed(&[1, 2, 3], true);
    rig.kill(&[1]);
    assert_eq!(leaders(&mut rig), [2, 3]);
    assert_eq!(rig.state.altered(&offsets()).isr, [2, 3]);
}

#[test]
fn the_offsets_topic_stays_offline_rather_than_led_by_kafka_until_a_thalweg_replica_returns() {
    let mut rig = mixed(&[1, 2], true);
    rig.kill(&[1]);
    assert_eq!(leaders(&mut rig), [2, -1]);
    rig.start(&[1]);
    assert_eq!(leaders(&mut rig), [2, 1]);
}

#[test]
fn kafka_may_lead_again_once_the_operator_has_removed_the_group_records_marker() {
    let mut rig = mixed(&[1, 2], true);
    rig.kill(&[1]);
    rig.run();
    rig.state.set_group_records(false);
    assert_eq!(leaders(&mut rig), [2, 2]);
}

#[test]
fn kafka_loses_the_leadership_when_the_group_records_marker_appears() {
    let mut rig = mixed(&[2, 1], false);
    assert_eq!(leaders(&mut rig), [2, 2]);
    rig.state.set_group_records(true);
    assert_eq!(leaders(&mut rig), [2, 1]);
}

#[test]
fn neither_a_preferred_nor_an_unclean_election_chooses_kafka() {
    let mut rig = mixed(&[2, 1], true);
    let elect =
        |rig: &Rig, election| rig.state.elect(election, Some(&[(OFFSETS_TOPIC.to_owned(), 0)])).remove(0).1;
    assert_eq!(elect(&rig, Election::Preferred), Err(ResponseError::PreferredLeaderNotAvailable));
    assert_eq!(rig.state.rebalance(0), []);
    let kafka = rig.live[&2].1.clone();
    for id in [2, 1] {
        rig.kill(&[id]);
        rig.run();
    }
    rig.register(&[2]);
    rig.live.get_mut(&2).unwrap().1 = kafka;
    rig.notice();
    assert_eq!(elect(&rig, Election::Unclean), Err(ResponseError::EligibleLeadersNotAvailable));
    rig.start(&[2]);
    assert_eq!(elect(&rig, Election::Unclean).map(|change| change.new.leader), Ok(2));
}

#[test]
fn a_reassignment_does_not_make_kafka_the_leader_of_the_offsets_topic() {
    let rig = mixed(&[1, 2, 3], true);
    let step = |target: &[i32]| rig.state.reassign(&offsets(), Some(target)).unwrap();
    assert_eq!(step(&[2, 3]).new.leader, 3);
    let stalled = step(&[2]);
    assert!(stalled.new.leader == 1 && stalled.assigned.is_reassigning());
}
