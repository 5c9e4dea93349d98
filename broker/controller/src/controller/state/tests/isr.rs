//! Tests of AlterPartition.

use super::*;

#[test]
fn an_isr_change_raises_only_the_partition_epoch_and_reaches_all_brokers() {
    let mut rig = Rig::new(&[1, 2]);
    let response = rig.send(&rig.alteration(&[1]));
    assert_eq!((response.error_code, response.leader_epoch, response.partition_epoch), (0, 0, 1));
    assert_eq!(lines(&rig.deliver(2)), ["metadata t-0 leader 1 offline []"]);
}

/// See KAFKA-14144.
#[test]
fn a_retry_of_a_successful_request_succeeds_again() {
    let mut rig = Rig::new(&[1, 2]);
    let proposal = rig.alteration(&[1]);
    let first = rig.send(&proposal);
    assert_eq!(rig.send(&proposal), first);
    rig.fail_over();
    assert_eq!(rig.send(&proposal), first);
}

#[test]
fn invalid_requests_change_nothing() {
    use ResponseError::*;
    let mut rig = Rig::new(&[1, 2]);
    let valid = || Rig::new(&[1, 2]).alteration(&[1]);
    for (proposal, error) in [
        (PartitionAlteration { index: 1, ..valid() }, UnknownTopicOrPartition),
        (PartitionAlteration { leader_epoch: -1, ..valid() }, FencedLeaderEpoch),
        (PartitionAlteration { partition_epoch: 7, ..valid() }, InvalidUpdateVersion),
        (PartitionAlteration { new_isr: vec![2], ..valid() }, InvalidRequest),
        (PartitionAlteration { leader_recovery_state: 1, ..valid() }, InvalidRequest),
    ] {
        assert_eq!(
            (rig.send(&proposal).error_code, rig.led()),
            (error.code(), (1, vec![1, 2])),
            "{proposal:?}"
        );
    }
    let follower = AlterPartitionRequest { broker_id: 2, broker_epoch: 0, topics: Vec::new() };
    assert_eq!(
        rig.state.validate_alteration(&follower, "t", &valid()).unwrap_err().error_code,
        FencedLeaderEpoch.code()
    );
}

#[test]
fn a_leader_recovers_from_an_unclean_election_before_its_isr_grows() {
    let mut rig = Rig::new(&[1, 2, 3]);
    rig.alter(&[1]);
    rig.kill(&[1]);
    rig.elect(Election::Unclean).unwrap();
    let recovering = PartitionAlteration { leader_recovery_state: 1, ..rig.alteration(&[2, 3]) };
    assert_eq!(rig.send(&recovering).error_code, ResponseError::InvalidRequest.code());
    assert_eq!(rig.send(&rig.alteration(&[2])).leader_recovery_state, 0);
}

/// See KIP-841.
#[test]
fn a_replica_that_is_down_failed_stopping_or_not_assigned_does_not_join() {
    let faults: [fn(&mut Rig); 3] = [
        |rig| assert_eq!(rig.kill(&[2]), 0),
        |rig| assert!(rig.state.set_served(2, &name(), false)),
        |rig| rig.state.stop_broker(2, -1).unwrap(),
    ];
    for fault in faults {
        let mut rig = Rig::new(&[1, 2]);
        rig.alter(&[1]);
        fault(&mut rig);
        assert_eq!((rig.alter(&[1, 2]), rig.alter(&[1, 3])), (vec![1], vec![1]));
    }
}

/// A Kafka controller can leave such a state behind (KAFKA-9672).
#[test]
fn a_member_outside_the_assignment_leaves_the_isr_and_never_leads() {
    let mut rig = Rig::new(&[1, 2]);
    let stored = rig.state.partition(&name()).unwrap().leadership.clone().unwrap();
    let strange = Leadership { isr: vec![1, 4], ..stored };
    rig.state.reread(&name(), Some(strange.clone()));
    assert_eq!((rig.run(), rig.led()), (1, (1, vec![1])));
    rig.state.reread(&name(), Some(strange));
    rig.kill(&[1]);
    assert_eq!(rig.led().0, -1);
}
