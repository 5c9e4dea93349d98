//! Tests of the contents and recipients of LeaderAndIsr, UpdateMetadata and StopReplica.

use super::*;

#[test]
fn leader_and_isr_has_the_epochs_the_replicas_and_the_leaders_address() {
    let mut rig = Rig::new(&[1, 2]);
    let node = &mut rig.live.get_mut(&1).unwrap().1;
    node.endpoints.push("PLAINTEXT://one:9092".to_owned());
    node.listener_security_protocol_map.insert("PLAINTEXT".to_owned(), "PLAINTEXT".to_owned());
    rig.write_move(rig.state.reassign(&name(), Some(&[1, 3])).unwrap());
    rig.fail_over();
    let Some(Message::LeaderAndIsr(request)) = rig.deliver(2).pop() else { panic!("no LeaderAndIsr") };
    assert_eq!(
        (request.controller_id, request.controller_epoch, request.broker_epoch),
        (9, 2, rig.live[&2].0)
    );
    let leaders: Vec<_> = request.live_leaders.iter().map(|at| (at.broker_id, &*at.host, at.port)).collect();
    assert_eq!((leaders, request.topics[0].id), (vec![(1, "one", 9092)], Uuid::from_u128(200)));
    let role = &request.topics[0].partitions[0];
    assert_eq!((role.leader, role.leader_epoch, role.partition_epoch, role.is_new), (1, 1, 1, false));
    assert_eq!(
        [&role.isr[..], &role.replicas, &role.adding_replicas, &role.removing_replicas],
        [&[1, 2][..], &[1, 3, 2], &[3], &[2]]
    );
}

#[test]
fn a_partition_that_never_had_a_leader_is_in_no_request_also_after_a_failover() {
    let mut rig = Rig::new(&[1]);
    rig.kill(&[2]);
    rig.create("u", &[&[2]]);
    assert_eq!((rig.settle(), rig.fail_over()), (0, 0));
    assert_eq!(lines(&rig.deliver(3)), ["metadata t-0 leader 1 offline []"]);
}

#[test]
fn a_broker_in_controlled_shutdown_is_still_updated_and_listed_but_a_dead_one_is_not() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.state.stop_broker(2, -1).unwrap();
    rig.kill(&[3]);
    let messages = rig.deliver(2);
    let Message::UpdateMetadata(request) = &messages[0] else { panic!("{messages:?}") };
    assert_eq!(request.live_brokers.iter().map(|broker| broker.id).collect::<Vec<_>>(), [1, 2, 4]);
    rig.state.delete_topic("t");
    assert_eq!(lines(&rig.deliver(2)).last().unwrap(), "delete t-0 epoch -2");
    assert_eq!(rig.deliver(3), []);
}

#[test]
fn one_stop_replica_both_stops_and_deletes_and_a_later_stop_keeps_a_deletion() {
    let mut rig = Rig::new(&[1, 2]);
    rig.create("u", &[&[1, 2]]);
    rig.run();
    rig.state.delete_topic("u");
    rig.state.stop_broker(2, -1).unwrap();
    rig.settle();
    rig.state.outboxes.get_mut(&2).unwrap().stop(&(Rc::from("u"), 0), false);
    let last = rig.deliver(2).pop().unwrap();
    assert_eq!(lines(&[last]), ["stop t-0 epoch 1", "delete u-0 epoch -2"]);
}

#[test]
fn a_stop_replica_that_fails_or_whose_broker_dies_is_sent_again() {
    for dies in [false, true] {
        let mut rig = Rig::new(&[1]);
        rig.state.delete_topic("t");
        let (_, _, metadata) = rig.state.next_message(1).unwrap();
        rig.respond(1, &metadata);
        let (epoch, about, _) = rig.state.next_message(1).unwrap();
        rig.run();
        assert_eq!(rig.deleted(), []);
        if dies {
            rig.kill(&[1]);
            rig.start(&[1]);
        } else {
            rig.state.failed(1, epoch, about);
        }
        rig.run();
        assert_eq!(rig.deleted(), [Rc::from("t")]);
    }
}

#[test]
fn a_request_for_an_earlier_incarnation_is_not_resent_to_the_next() {
    let mut rig = Rig::new(&[1]);
    rig.state.outboxes.get_mut(&2).unwrap().stop(&name(), true);
    let (epoch, about, _) = rig.state.next_message(2).unwrap();
    rig.start(&[2]);
    rig.state.failed(2, epoch, about);
    assert_eq!(lines(&rig.deliver(2)), ["metadata t-0 leader 1 offline []"]);
}

/// A share group's state went to partition 0 while the write of partition 1 was retried, and was never found again.
#[test]
fn a_topic_is_announced_with_all_partitions_although_only_the_first_is_written() {
    let mut rig = Rig::new(&[1]);
    rig.create("u", &[&[1], &[2], &[3]]);
    let first = rig.state.due().remove(0);
    rig.write(first);
    let Some(Message::UpdateMetadata(request)) = rig.deliver(4).pop() else { panic!("no UpdateMetadata") };
    let leaders = Vec::from_iter(request.topics[0].partitions.iter().map(|one| (one.index, one.leader)));
    assert_eq!(leaders, [(0, 1), (1, -1), (2, -1)]);
}
