//! Tests of which replicas are told that they are new, and may therefore start with an empty log.

use super::*;

/// The first state of `u-0` is stored, and no broker has heard of it.
fn unannounced() -> Rig {
    let mut rig = Rig::new(&[4]);
    rig.create("u", &[&[1, 2, 3]]);
    rig.settle();
    rig
}

fn role(rig: &mut Rig, id: i32) -> String {
    lines(&rig.deliver(id)).into_iter().rfind(|line| line.starts_with("role")).unwrap()
}

#[test]
fn a_partition_is_still_new_after_controllers_have_failed_before_announcing_it() {
    let mut rig = unannounced();
    rig.live.remove(&1);
    assert_eq!(rig.fail_over(), 1, "an election");
    rig.fail_over();
    assert_eq!([role(&mut rig, 2), role(&mut rig, 3)], ["role u-0 leader 2 new"; 2]);
}

/// The broker may have had its role, acknowledged records, and lost its disk.
#[test]
fn a_replica_is_not_new_after_its_broker_has_restarted() {
    let mut rig = unannounced();
    rig.register(&[1, 2, 3]);
    for _ in 0..2 {
        rig.fail_over();
        assert_eq!(role(&mut rig, 1), "role u-0 leader 1");
    }
}

#[test]
fn a_replica_is_not_new_after_its_broker_was_down_during_an_election() {
    let mut rig = unannounced();
    rig.kill(&[1, 2, 3]);
    rig.start(&[2]);
    rig.fail_over();
    assert_eq!(role(&mut rig, 2), "role u-0 leader 2");
}

#[test]
fn the_next_state_leaves_out_the_replicas_that_have_confirmed_their_logs() {
    let mut rig = unannounced();
    rig.deliver(1);
    rig.kill(&[3]);
    let stored = rig.state.partition(&(Rc::from("u"), 0)).unwrap().leadership.as_ref().unwrap().node();
    assert_eq!(stored.thalweg_new_replicas, [2]);
}

/// Otherwise a broker with an offline log directory would never create the log.
#[test]
fn a_replica_that_a_reassignment_adds_is_still_new_after_a_failover() {
    let mut rig = Rig::new(&[1]);
    rig.write_move(rig.state.reassign(&name(), Some(&[2])).unwrap());
    rig.fail_over();
    assert_eq!([role(&mut rig, 1), role(&mut rig, 2)], ["role t-0 leader 1", "role t-0 leader 1 new"]);
}

#[test]
fn a_first_state_that_kafka_or_a_migration_has_written_has_no_new_replicas() {
    let node = crate::node::read(
        "",
        br#"{"version":1,"leader":1,"leader_epoch":0,"controller_epoch":1,"isr":[1,2]}"#,
    );
    assert!(Leadership::read(&node.unwrap(), 0, 9).new_replicas.is_empty());
}
