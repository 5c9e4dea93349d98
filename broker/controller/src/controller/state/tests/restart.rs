//! Tests of brokers that restart, with or without their logs.

use super::*;

#[test]
fn a_restarted_broker_rejoins_the_isr_without_a_second_epoch_bump() {
    let mut rig = Rig::new(&[1, 2]);
    assert_eq!((rig.start(&[2]), rig.run(), rig.led()), (1, 0, (1, vec![1])));
    assert_eq!(rig.alter(&[1, 2]), [1, 2]);
    assert_eq!((rig.run(), rig.leader_epoch()), (0, 1));
}

/// The leader saw broker 2 catch up, and its request arrives after broker 2 has come back with an empty disk (KAFKA-14139).
#[test]
fn a_restart_outside_the_isr_fences_requests_about_the_earlier_incarnation() {
    let mut rig = Rig::new(&[1, 2]);
    rig.alter(&[1]);
    let late = rig.alteration(&[1, 2]);
    rig.register(&[2]);
    rig.state.set_brokers(rig.live.clone());
    assert_eq!(rig.send(&late).isr, [1], "before the new epoch is written");
    assert_eq!((rig.run(), rig.leader_epoch()), (1, 1));
    assert_eq!(rig.send(&late).error_code, ResponseError::FencedLeaderEpoch.code());
    assert_eq!(rig.start(&[4]), 0, "no replica");
}

#[test]
fn a_restart_is_noticed_although_a_later_one_was_seen_first() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.register(&[2]);
    let unseen =
        rig.live.insert(2, rig.state.brokers().get(&2).map(|old| (old.epoch, old.node.clone())).unwrap());
    rig.start(&[3]);
    rig.live.insert(2, unseen.unwrap());
    rig.notice();
    assert_eq!(rig.led(), (1, vec![1]));
}

#[test]
fn a_restarted_leader_is_not_sent_its_old_epoch() {
    let mut rig = Rig::new(&[1]);
    rig.register(&[1]);
    rig.state.set_brokers(rig.live.clone());
    assert_eq!(lines(&rig.deliver(1)), ["metadata t-0 leader 1 offline []"]);
    rig.settle();
    assert_eq!((&*lines(&rig.deliver(1))[0], rig.leader_epoch()), ("role t-0 leader 1", 1));
}

#[test]
fn the_isr_stays_whole_until_a_restarted_leader_has_confirmed_its_log() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.kill(&[1, 2, 3]);
    rig.start(&[3]);
    assert_eq!(rig.led(), (3, vec![1, 2, 3]));
    assert_eq!((rig.fail_over(), rig.led()), (0, (3, vec![1, 2, 3])));
    assert_eq!((rig.run(), rig.led()), (1, (3, vec![3])));
}

#[test]
fn a_broker_that_returns_first_with_an_empty_disk_leaves_leadership_to_the_next_isr_member() {
    for fails_over in [false, true] {
        let mut rig = Rig::new(&[1, 2, 3]);
        rig.kill(&[1, 2, 3]);
        rig.wiped.insert(3);
        rig.start(&[3]);
        rig.run();
        if fails_over {
            rig.fail_over();
            rig.run();
        }
        assert_eq!(rig.led(), (-1, vec![1, 2, 3]));
        rig.start(&[2]);
        rig.run();
        assert_eq!(rig.led(), (2, vec![2]));
        assert_eq!(rig.alter(&[2, 3]), [2, 3], "outside the ISR it is online again");
    }
}

#[test]
fn a_follower_that_has_not_confirmed_its_log_does_not_become_the_only_member() {
    let mut rig = Rig::new(&[1, 2]);
    rig.wiped.insert(2);
    rig.start(&[1, 2]);
    rig.deliver(1);
    rig.kill(&[1]);
    assert_eq!(rig.led(), (2, vec![1, 2]));
    rig.run();
    assert_eq!(rig.led(), (-1, vec![1, 2]));
}

#[test]
fn a_new_controller_drops_a_restarted_leader_once_its_successor_has_responded() {
    let mut rig = Rig::new(&[1, 2]);
    rig.register(&[1]);
    assert_eq!(rig.fail_over(), 0);
    assert_eq!((rig.run(), rig.led()), (1, (2, vec![2])));
}

#[test]
fn a_leader_without_a_log_hands_over_to_a_replica_that_it_adds() {
    let mut rig = Rig::new(&[1, 2]);
    rig.alter(&[1]);
    rig.wiped.insert(1);
    rig.start(&[1, 2]);
    rig.run();
    assert_eq!(rig.alter(&[1, 2]), [1, 2]);
    rig.state.queue_all_roles(1);
    rig.run();
    assert_eq!(rig.led(), (2, vec![2]));
    assert_eq!(rig.alter(&[2, 1]), [2, 1]);
}

#[test]
fn a_failed_replica_gets_its_role_again_after_a_log_dir_event() {
    let mut rig = Rig::new(&[1]);
    rig.state.set_served(1, &name(), false);
    rig.settle();
    while rig.state.next_message(1).is_some() {}
    assert_eq!((rig.run(), rig.led()), (0, (-1, vec![1])));
    rig.state.queue_all_roles(1);
    assert_eq!((rig.run(), rig.led()), (1, (1, vec![1])));
}

#[test]
fn an_unclean_election_revives_a_partition_whose_logs_are_all_lost() {
    let mut rig = Rig::new(&[1, 2]);
    rig.wiped.extend([1, 2]);
    rig.start(&[1, 2]);
    rig.run();
    assert_eq!(rig.led(), (-1, vec![1, 2]));
    assert_eq!(rig.elect(Election::Unclean), Ok(()));
    assert_eq!((rig.run(), rig.led()), (0, (1, vec![1])));
}

#[test]
fn a_reassignment_does_not_delete_the_last_logs_in_favor_of_an_empty_disk() {
    let mut rig = Rig::new(&[1, 2]);
    rig.kill(&[1, 2]);
    rig.write_move(rig.state.reassign(&name(), Some(&[2])).unwrap());
    rig.wiped.insert(2);
    rig.start(&[2]);
    rig.run();
    assert_eq!(rig.state.assigned(&name()).unwrap().removing, [1]);
    rig.start(&[1]);
    rig.run();
    rig.alter(&[1, 2]);
    rig.run();
    assert_eq!((rig.led(), rig.state.reassignments(None).len()), ((2, vec![2]), 0));
}

#[test]
fn a_replica_without_a_log_recovers_when_the_leader_takes_it_out_of_the_isr() {
    for is_in_flight in [false, true] {
        let mut rig = Rig::new(&[1, 2]);
        rig.wiped.insert(2);
        rig.state.queue_all_roles(2);
        let (_, _, role) = rig.state.next_message(2).unwrap();
        if !is_in_flight {
            rig.respond(2, &role);
        }
        rig.alter(&[1]);
        if is_in_flight {
            rig.respond(2, &role);
        }
        rig.run();
        assert_eq!(rig.alter(&[1, 2]), [1, 2]);
    }
}
