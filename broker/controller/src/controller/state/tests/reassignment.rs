//! Tests of partition reassignment.

use super::*;

impl Rig {
    fn reassign(&mut self, target: Option<&[i32]>) -> Result<(), ReassignmentError> {
        self.write_move(self.state.reassign(&name(), target)?);
        self.run();
        Ok(())
    }

    fn replicas(&self) -> Vec<i32> {
        self.state.assigned(&name()).unwrap().replicas.clone()
    }
}

#[test]
fn the_old_replica_deletes_its_log_once_the_new_one_is_in_sync() {
    let mut rig = Rig::new(&[1]);
    rig.write_move(rig.state.reassign(&name(), Some(&[2])).unwrap());
    assert_eq!(lines(&rig.deliver(2))[0], "role t-0 leader 1 new");
    assert_eq!((rig.run(), rig.replicas()), (0, vec![2, 1]));
    rig.alter(&[1, 2]);
    rig.settle();
    assert_eq!((rig.led(), rig.replicas()), ((2, vec![2]), vec![2]));
    assert_eq!(lines(&rig.deliver(1)), ["metadata t-0 leader 2 offline []", "delete t-0 epoch 2"]);
}

#[test]
fn a_planned_reassignment_waits_for_a_broker_that_is_down_and_survives_a_failover() {
    let mut rig = Rig::new(&[1]);
    rig.kill(&[2]);
    assert!(matches!(rig.reassign(Some(&[2])), Err(ReassignmentError::NotAlive { .. })));
    rig.write_move(rig.state.planned(&name(), &[2]).unwrap().unwrap());
    rig.fail_over();
    assert_eq!((rig.run(), rig.state.planned(&name(), &[2])), (0, Ok(None)));
    rig.start(&[2]);
    rig.run();
    rig.alter(&[1, 2]);
    rig.run();
    assert_eq!((rig.led(), rig.replicas()), ((2, vec![2]), vec![2]));
}

#[test]
fn a_reassignment_to_a_failed_disk_does_not_complete() {
    let mut rig = Rig::new(&[1]);
    rig.reassign(Some(&[2])).unwrap();
    rig.state.set_served(2, &name(), false);
    assert_eq!((rig.alter(&[1, 2]), rig.settle(), rig.replicas()), (vec![1], 0, vec![2, 1]));
}

/// The ISR must not keep replicas that are no longer assigned (KAFKA-9672).
#[test]
fn cancelling_or_redirecting_takes_the_added_replicas_out_of_the_isr() {
    for (target, replicas) in [(None, vec![1]), (Some(&[4][..]), vec![4, 1])] {
        let mut rig = Rig::new(&[1]);
        rig.reassign(Some(&[2, 3])).unwrap();
        rig.alter(&[1, 2]);
        rig.reassign(target).unwrap();
        assert_eq!((rig.led(), rig.replicas()), ((1, vec![1]), replicas));
    }
}

#[test]
fn a_cancellation_that_would_drop_the_only_member_of_the_isr_is_refused() {
    let mut rig = Rig::new(&[1]);
    assert_eq!(rig.reassign(None), Err(ReassignmentError::NotInProgress));
    rig.reassign(Some(&[2, 3])).unwrap();
    rig.alter(&[1, 2]);
    rig.kill(&[1]);
    assert_eq!(rig.reassign(None), Err(ReassignmentError::NoLeader { remaining: vec![1] }));
}

#[test]
fn invalid_plans_are_refused() {
    let rig = Rig::new(&[1]);
    for target in [&[][..], &[2, 2], &[-1]] {
        assert!(rig.state.planned(&name(), target).is_err(), "{target:?}");
    }
    assert!(rig.state.planned(&(Rc::from("t"), 1), &[2]).is_err());
}

#[test]
fn a_reassignment_does_not_end_while_its_target_is_in_the_isr_and_down() {
    let mut rig = Rig::new(&[1, 2]);
    rig.kill(&[1, 2]);
    rig.reassign(Some(&[2])).unwrap();
    assert_eq!((rig.led(), rig.replicas()), ((-1, vec![1, 2]), vec![2, 1]));
    rig.start(&[2]);
    rig.run();
    assert_eq!((rig.led(), rig.replicas()), ((2, vec![2]), vec![2]));
}

#[test]
fn a_move_ends_without_a_remaining_replica_that_is_down_unless_it_narrows_the_partition_or_kafka_runs() {
    let ends = |target: &[i32], has_kafka: bool| {
        let mut rig = Rig::new(&[1, 2, 3]);
        if has_kafka {
            rig.live.get_mut(&2).unwrap().1.features.clear();
        }
        rig.kill(&[3]);
        rig.run();
        rig.reassign(Some(target)).unwrap();
        rig.alter(&[1, 2, 4]);
        rig.run();
        rig.replicas() == target
    };
    assert!(ends(&[4, 2, 3], false) && ends(&[1, 2, 3, 4], false));
    assert!(!ends(&[4, 3], false) && !ends(&[4, 2, 3], true));
}

#[test]
fn an_internal_topic_grows_into_other_racks_with_even_leaders_and_a_cancellation_is_final() {
    let (mut rig, topic) = (Rig::new(&[1]), thalweg_metadata::OFFSETS_TOPIC);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "b")] {
        rig.live.get_mut(&id).unwrap().1.rack = Some(rack.to_owned());
    }
    rig.notice();
    rig.create(topic, &[&[1][..]; 3]);
    rig.run();
    let wanted =
        thalweg_metadata::InternalReplication { topic, replication_factor: 2, has_default_min_isr: false };
    rig.state.set_internal_topics(vec![wanted]);
    rig.state.update_members_record();
    let steps = rig.state.missing_internal_replicas();
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step.assigned.target())), [[1, 3], [4, 1], [3, 1]]);
    steps.into_iter().for_each(|step| rig.write_move(step));
    rig.state.update_members_record();
    rig.write_move(rig.state.reassign(&(Rc::from(topic), 0), None).unwrap());
    rig.state.update_members_record();
    assert_eq!(rig.state.missing_internal_replicas(), []);
}
