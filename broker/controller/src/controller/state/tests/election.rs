//! Tests of leader election: new partitions, failover, controlled shutdown, preferred and unclean elections,
//! and the resulting requests to brokers.

use super::*;

#[test]
fn a_new_partition_goes_online_with_its_live_replicas() {
    let mut rig = Rig::new(&[1]);
    rig.kill(&[2]);
    rig.run();
    rig.create("t", &[&[1], &[2, 3]]);
    assert_eq!(rig.settle(), 1, "the first partition stays as it is");
    assert_eq!(lines(&rig.deliver(3)), ["role t-1 leader 3 new", "metadata t-1 leader 3 offline [2]"]);
    assert_eq!(lines(&rig.deliver(4)), ["metadata t-1 leader 3 offline [2]"]);
}

#[test]
fn a_new_partition_without_a_live_replica_waits_for_one() {
    let mut rig = Rig::new(&[1]);
    rig.kill(&[2]);
    rig.create("u", &[&[2]]);
    assert_eq!((rig.run(), rig.start(&[2])), (0, 1));
    assert_eq!(lines(&rig.deliver(2)).last().unwrap(), "role u-0 leader 2 new");
}

#[test]
fn no_request_is_sent_until_all_topics_are_read() {
    let mut rig = Rig::new(&[1]);
    rig.fail_over();
    rig.state.is_loaded = false;
    assert_eq!(rig.deliver(2), []);
    rig.state.set_loaded();
    assert_eq!(lines(&rig.deliver(2)[..1]), ["metadata t-0 leader 1 offline []"]);
}

#[test]
fn a_new_controller_resends_all_roles_and_writes_nothing() {
    let mut rig = Rig::new(&[1, 2]);
    assert_eq!(rig.fail_over(), 0);
    // The first state does not tell whether the replicas have created their logs.
    assert_eq!(lines(&rig.deliver(2)), ["metadata t-0 leader 1 offline []", "role t-0 leader 1 new"]);
    assert_eq!(rig.run(), 0);
}

#[test]
fn a_new_controller_replaces_a_leader_that_died_meanwhile() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.live.remove(&1);
    rig.fail_over();
    rig.run();
    assert_eq!(rig.led(), (2, vec![2, 3]));
}

#[test]
fn metadata_is_sent_when_a_broker_without_replicas_joins_leaves_or_changes_its_address() {
    let live = |rig: &mut Rig| match &rig.deliver(1)[..] {
        [Message::UpdateMetadata(request)] => request.live_brokers.iter().map(|broker| broker.id).collect(),
        _ => Vec::new(),
    };
    let mut rig = Rig::new(&[1]);
    rig.kill(&[4]);
    assert_eq!(live(&mut rig), [1, 2, 3]);
    rig.start(&[4]);
    assert_eq!(live(&mut rig), [1, 2, 3, 4]);
    rig.live.get_mut(&4).unwrap().1.endpoints.push("PLAINTEXT://other:1".to_owned());
    assert_eq!((rig.notice(), live(&mut rig)), (0, vec![1, 2, 3, 4]));
}

#[test]
fn metadata_lists_offline_replicas_outside_the_isr() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.alter(&[1]);
    rig.kill(&[2]);
    rig.state.set_served(3, &name(), false);
    assert_eq!(rig.settle(), 0);
    assert_eq!(lines(&rig.deliver(4)), ["metadata t-0 leader 1 offline [2, 3]"]);
}

#[test]
fn a_topic_that_allows_it_gets_an_unclean_election_when_its_isr_is_down() {
    let mut rig = Rig::new(&[1, 2]);
    rig.alter(&[1]);
    rig.state.set_unclean_allowed("t", false);
    rig.kill(&[1]);
    assert_eq!(rig.led(), (-1, vec![1]));
    rig.state.forget_settings(Some("t"));
    assert_eq!(rig.state.unknown_unclean_settings(), [Rc::from("t")].into());
    rig.state.set_unclean_allowed("t", true);
    rig.run();
    assert_eq!((rig.led(), rig.state.altered(&name()).leader_recovery_state), ((2, vec![2]), 1));
}

#[test]
fn a_requested_election_that_changes_nothing_returns_the_reason() {
    let mut rig = Rig::new(&[1, 2]);
    assert_eq!(rig.elect(Election::Preferred), Err(ResponseError::ElectionNotNeeded));
    assert_eq!(rig.elect(Election::Unclean), Err(ResponseError::ElectionNotNeeded));
    rig.kill(&[1, 2]);
    assert_eq!(
        rig.elect(Election::Preferred),
        Err(ResponseError::PreferredLeaderNotAvailable),
        "in the ISR, down"
    );
    assert_eq!(rig.elect(Election::Unclean), Err(ResponseError::EligibleLeadersNotAvailable));
    rig.state.forget_topic("t");
    assert_eq!(rig.elect(Election::Preferred), Err(ResponseError::UnknownTopicOrPartition));
}

#[test]
fn the_preferred_leader_takes_over_each_time_it_is_back_in_the_isr() {
    let mut rig = Rig::new(&[1, 2]);
    for _ in 0..2 {
        rig.start(&[1]);
        rig.run();
        assert_eq!(rig.elect(Election::Preferred), Err(ResponseError::PreferredLeaderNotAvailable));
        assert_eq!(rig.state.rebalance(10), []);
        rig.alter(&[2, 1]);
        assert_eq!(rig.state.rebalance(10).len(), 1);
        assert_eq!((rig.elect(Election::Preferred), rig.led()), (Ok(()), (1, vec![2, 1])));
    }
}

#[test]
fn leaders_are_rebalanced_only_above_the_imbalance_ratio_and_beside_kafka_only_without_reassignments() {
    let mut rig = Rig::new(&[1, 2]);
    rig.start(&[1]);
    rig.alter(&[2, 1]);
    rig.create("u", &[&[1][..]; 8]);
    rig.run();
    assert_eq!(rig.state.rebalance(10).len(), 1, "1 of 9");
    let other = (Rc::from("u"), 0);
    rig.write_move(rig.state.reassign(&other, Some(&[1, 3])).unwrap());
    assert_eq!(rig.state.rebalance(10).len(), 1);
    let mut beside_kafka = rig.state.clone();
    beside_kafka.brokers.get_mut(&4).unwrap().node.features.clear();
    assert_eq!(beside_kafka.rebalance(10), []);
    rig.write_move(rig.state.reassign(&other, None).unwrap());
    rig.create("v", &[&[1]]);
    rig.run();
    assert_eq!(rig.state.rebalance(10), [], "1 of 10");
}

#[test]
fn controlled_shutdown_moves_leaders_and_stops_followers() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.state.stop_broker(3, -1).unwrap();
    rig.settle();
    assert_eq!(lines(&rig.deliver(3)).last().unwrap(), "stop t-0 epoch 1");
    rig.state.stop_broker(1, rig.live[&1].0).unwrap();
    rig.settle();
    assert_eq!((rig.led(), rig.state.remaining(1)), ((2, vec![2]), vec![]));
    assert_eq!(lines(&rig.deliver(1))[0], "role t-0 leader 2");
    rig.state.stop_broker(2, -1).unwrap();
    assert_eq!((rig.settle(), rig.state.remaining(2)), (0, vec![name()]), "the last member of the ISR");
}

#[test]
fn a_leader_stays_if_its_whole_isr_shuts_down() {
    let mut rig = Rig::new(&[1, 2]);
    [1, 2].into_iter().for_each(|id| rig.state.stop_broker(id, -1).unwrap());
    assert_eq!((rig.settle(), rig.led()), (0, (1, vec![1, 2])));
}

#[test]
fn controlled_shutdown_is_only_for_the_registered_incarnation() {
    let mut rig = Rig::new(&[1, 2]);
    assert_eq!(rig.state.stop_broker(2, rig.live[&2].0 - 1), Err(ResponseError::StaleBrokerEpoch));
    assert_eq!(rig.state.stop_broker(7, -1), Err(ResponseError::BrokerNotAvailable));
    rig.state.stop_broker(2, -1).unwrap();
    rig.start(&[2]);
    assert_eq!(rig.alter(&[1, 2]), [1, 2], "the next incarnation is not shutting down");
}

#[test]
fn a_failed_write_is_recomputed_from_the_state_in_zookeeper() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.live.remove(&1);
    rig.state.set_brokers(rig.live.clone());
    let lost = rig.state.due().remove(0).new;
    rig.state.reread(&name(), Some(Leadership { leader: 1, isr: vec![1, 3], version: 5, ..lost }));
    rig.settle();
    assert_eq!((rig.led(), rig.state.altered(&name()).partition_epoch), ((3, vec![3]), 6));
}

#[test]
fn elections_follow_the_assignment_order_and_not_the_isr_order() {
    for is_controlled in [false, true] {
        let mut rig = Rig::new(&[1, 2, 3]);
        rig.alter(&[1, 3, 2]);
        match is_controlled {
            true => rig.state.stop_broker(1, -1).unwrap(),
            false => drop(rig.kill(&[1])),
        }
        rig.run();
        assert_eq!(rig.led(), (2, vec![3, 2]));
    }
}

#[test]
fn a_leader_that_shrinks_the_isr_to_itself_and_dies_is_waited_for_also_by_the_next_controller() {
    let mut rig = Rig::new(&[1, 2]);
    rig.alter(&[1]);
    rig.live.remove(&1);
    rig.fail_over();
    rig.run();
    assert_eq!(rig.led(), (-1, vec![1]));
    rig.start(&[1]);
    assert_eq!(rig.led(), (1, vec![1]));
}
