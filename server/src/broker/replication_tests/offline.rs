//! Replicas that cannot take their role, and how they come back.

use kafka_protocol::error::ResponseError::{KafkaStorageError, NotLeaderOrFollower};
use nix::errno::Errno;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::control::LeaderAndIsrPartition;
use thalweg_replication::bounds::LOG_CREATION_BACKOFF;

use super::fixture::{PARTITION, follower, leader, run, run_with_min_isr_1};
use crate::coordinator_tests::Rig;

#[test]
fn a_replica_whose_log_cannot_be_created_is_offline_until_it_can() {
    let only_replica = LeaderAndIsrPartition { replicas: vec![1], ..leader(5, &[1]) };
    for state in [only_replica, LeaderAndIsrPartition { isr: vec![2], ..follower(5) }] {
        run(async |broker| {
            let fault = broker.world.inject(Fault::error(Errno::EACCES).on(OpKind::MakeDir).path("orders-0"));
            assert_eq!(broker.try_assign(state.clone()).await, Err(KafkaStorageError));
            assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
            broker.assign(LeaderAndIsrPartition { index: 1, ..state.clone() }).await;
            broker.pause(3).await;
            let events = broker.log_dir_events();
            broker.world.remove_fault(fault);
            broker.pause(LOG_CREATION_BACKOFF.as_secs()).await;
            assert!(broker.log_dir_events() > events, "the controller is asked for the role again");
            assert_eq!(broker.try_assign(state).await, Ok(()), "the same epoch applies");
            assert!(broker.has_log());
        });
    }
}

#[test]
fn an_isr_member_without_its_log_creates_none_unless_it_was_elected_uncleanly() {
    run_with_min_isr_1(async |broker| {
        let known = |state| LeaderAndIsrPartition { is_new: false, ..state };
        for state in [follower(5), leader(6, &[1, 2]), leader(7, &[1])] {
            assert_eq!(broker.try_assign(known(state)).await, Err(KafkaStorageError));
            assert!(!broker.has_log());
        }
        let unclean =
            |epoch| LeaderAndIsrPartition { leader_recovery_state: 1, ..known(leader(epoch, &[1])) };
        assert_eq!(
            broker.try_assign(unclean(8)).await,
            Err(KafkaStorageError),
            "it first asks the other replica"
        );
        broker.pause(15).await;
        broker.assign(unclean(9)).await;
        assert_eq!(broker.produce(-1).await, Ok(0));
    });
}

/// The controller may have given up on the request that got either response. It would then keep a healthy
/// replica out of the ISR.
#[test]
fn the_broker_triggers_a_new_leader_and_isr_when_a_replica_goes_offline_and_when_it_returns() {
    run(async |broker| {
        let lost = LeaderAndIsrPartition { is_new: false, ..follower(5) };
        assert_eq!(broker.try_assign(lost.clone()).await, Err(KafkaStorageError));
        broker.pause(5).await;
        assert_eq!(broker.log_dir_events(), 1);
        assert_eq!(broker.try_assign(lost).await, Err(KafkaStorageError));
        broker.pause(5).await;
        assert_eq!(broker.log_dir_events(), 1, "the same answer is no news");
        broker.assign(LeaderAndIsrPartition { is_new: false, isr: vec![2], ..follower(6) }).await;
        broker.pause(5).await;
        assert_eq!(broker.log_dir_events(), 2);
    });
}

#[test]
fn a_leader_with_a_full_disk_refuses_its_role_only_if_another_replica_can_lead() {
    for (isr, expected) in [(&[1, 2][..], Err(KafkaStorageError)), (&[1], Ok(()))] {
        run(async move |broker| {
            broker.assign(leader(5, isr)).await;
            broker.append(1).await;
            broker.world.set_disk_bytes(1 << 20);
            broker.pause(30).await;
            assert_eq!(broker.log_dir_events() > 0, expected.is_err());
            assert_eq!(broker.try_assign(leader(6, isr)).await, expected);
        });
    }
}

/// The truncation holds the partition's lock until there is space for its checkpoint. If the request waited
/// for that lock, the controller's later requests to this broker would queue behind it.
#[test]
fn a_truncation_that_waits_for_disk_space_does_not_block_a_role_change() {
    run(async |broker| {
        broker.leader.log(0).epochs = vec![1, 1, 1];
        broker.assign(follower(5)).await;
        broker.pause(2).await;
        // The truncation's commit waits, as it would for journal space.
        let stall = Fault::stall(std::time::Duration::from_secs(16)).on(OpKind::Write).path("journal").nth(1);
        let fault = broker.world.inject(stall);
        broker.leader.log(0).epochs = vec![1, 5];
        broker.pause(2).await;
        let change = broker.start_waiting(async |broker| broker.try_assign(follower(6)).await).await;
        broker.world.set_disk_bytes(1 << 20);
        broker.pause(10).await;
        assert_eq!(change.response().await, Err(KafkaStorageError));
        broker.world.remove_fault(fault);
        broker.world.set_disk_bytes(1 << 40);
        broker.pause(10).await;
        broker.assign(follower(7)).await;
        broker.pause(2).await;
        assert_eq!((broker.log().end().get(), broker.log().last_epoch()), (2, 5));
    });
}

/// A standalone broker does not return NOT_LEADER_OR_FOLLOWER, because the client has no other broker to try.
#[test]
fn a_missing_log_of_a_standalone_broker_is_a_storage_error_for_every_consumer() {
    let rig = Rig::start(&SimWorld::new(SimOptions::new(1)));
    rig.run(async |shard| {
        for from_any in [false, true] {
            let found = shard.replicas.readable_log(PartitionId { index: 9, ..PARTITION }, from_any);
            assert_eq!(found.err(), Some(KafkaStorageError));
        }
    });
}
