//! Tests of topic deletion.

use super::*;

fn deleting(replicas: &[i32]) -> Rig {
    let mut rig = Rig::new(replicas);
    rig.state.delete_topic("t");
    rig
}

#[test]
fn the_nodes_are_removed_once_all_logs_are_deleted_and_all_brokers_are_notified() {
    let mut rig = deleting(&[1, 2]);
    assert_eq!(lines(&rig.deliver(1)), ["metadata t-0 leader -2 offline []", "delete t-0 epoch -2"]);
    for id in 2..=4 {
        assert_eq!(rig.deleted(), []);
        rig.deliver(id);
    }
    assert_eq!(rig.deleted(), [Rc::from("t")]);
}

#[test]
fn a_deletion_ends_without_a_broker_that_is_down_once_all_live_brokers_reconcile_their_logs() {
    let mut rig = deleting(&[1, 2]);
    rig.kill(&[1]);
    for id in 2..=4 {
        rig.run();
        assert_eq!(rig.deleted(), [], "broker {id} runs an older version");
        rig.live.get_mut(&id).unwrap().1.thalweg_reconciles_logs = true;
        rig.notice();
    }
    assert_eq!(
        (rig.deleted(), rig.state.undeleted_by_broker("t")),
        (vec![Rc::from("t")], [(1, vec![0])].into())
    );
}

#[test]
fn a_deletion_ends_only_after_a_new_group_coordinator_has_taken_its_role() {
    let mut rig = Rig::new(&[1]);
    rig.create(OFFSETS_TOPIC, &[&[2, 3]]);
    rig.state.delete_topic("t");
    rig.run();
    rig.kill(&[2]);
    let (_, _, live_brokers) = rig.state.next_message(3).unwrap();
    rig.respond(3, &live_brokers);
    assert_eq!(rig.deleted(), []);
    let (_, _, role) = rig.state.next_message(3).unwrap();
    assert_eq!(rig.deleted(), []);
    rig.respond(3, &role);
    assert_eq!(rig.deleted(), [Rc::from("t")]);
}

#[test]
fn beside_kafka_a_deletion_waits_for_a_broker_that_is_down_also_across_a_failover() {
    let mut rig = deleting(&[1, 2]);
    assert_eq!(rig.kill(&[1]), 0, "no election");
    rig.run();
    rig.fail_over();
    rig.run();
    assert_eq!(rig.deleted(), []);
    rig.start(&[1]);
    assert_eq!(lines(&rig.deliver(1)), ["metadata t-0 leader -2 offline []", "delete t-0 epoch -2"]);
    rig.run();
    assert_eq!(rig.deleted(), [Rc::from("t")]);
}

#[test]
fn a_deletion_includes_the_replicas_of_a_reassignment() {
    let mut rig = Rig::new(&[1]);
    rig.write_move(rig.state.reassign(&name(), Some(&[2])).unwrap());
    rig.state.delete_topic("t");
    assert_eq!(lines(&rig.deliver(2)).last().unwrap(), "delete t-0 epoch -2");
}

#[test]
fn a_topic_that_is_being_deleted_accepts_no_other_change() {
    let mut rig = deleting(&[1, 2]);
    assert_eq!(rig.elect(Election::Preferred), Err(ResponseError::InvalidTopicException));
    assert_eq!(rig.state.reassign(&name(), Some(&[2])), Err(ReassignmentError::Unknown));
    assert_eq!(rig.send(&rig.alteration(&[1])).error_code, ResponseError::UnknownTopicOrPartition.code());
    rig.create("t", &[&[1, 2], &[3]]);
    assert_eq!(rig.settle(), 0, "a partition that a tool adds");
}

#[test]
fn a_topic_that_is_being_deleted_does_not_hold_up_a_controlled_shutdown() {
    let mut rig = deleting(&[1, 2]);
    rig.state.stop_broker(1, -1).unwrap();
    assert_eq!((rig.settle(), rig.state.remaining(1)), (0, vec![]));
}

#[test]
fn a_topic_with_another_id_inherits_nothing() {
    let mut rig = deleting(&[1]);
    let partition = Partition { assigned: Assignment::of(vec![2]), ..Partition::default() };
    rig.state.set_topic("t", Uuid::from_u128(201), [(0, partition)].into());
    assert_eq!((rig.settle(), rig.led(), rig.leader_epoch()), (1, (2, vec![2]), 0));
}

/// Regression: a resent role replaced the pending StopReplica, and was then dropped because its topic was
/// being deleted.
#[test]
fn resending_a_role_never_cancels_a_deletion() {
    let causes: [fn(&mut Rig); 4] = [
        |rig| rig.state.queue_all_roles(2),
        |rig| rig.state.retry_failed_replicas(),
        |rig| rig.create("t", &[&[2, 1]]),
        |rig| {
            let known = rig.state.partition(&name()).unwrap().leadership.clone().unwrap();
            rig.state.reread(&name(), Some(Leadership { version: 7, ..known }));
        },
    ];
    for (row, cause) in causes.into_iter().enumerate() {
        let mut rig = deleting(&[1, 2]);
        rig.state.set_served(2, &name(), false);
        cause(&mut rig);
        rig.run();
        assert_eq!(rig.deleted(), [Rc::from("t")], "row {row}");
    }
}
