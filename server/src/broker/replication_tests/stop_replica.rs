//! Which StopReplica requests a broker applies, and what is left of the replica.

use kafka_protocol::error::ResponseError::{
    FencedLeaderEpoch, KafkaStorageError, NotLeaderOrFollower, StaleBrokerEpoch, StaleControllerEpoch,
};
use nix::errno::Errno;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::control::{LeaderAndIsrPartition, StopReplicaPartition, StopReplicaRequest};
use uuid::Uuid;

use super::fixture::{Fixture, Setup, follower, leader, run, run_with};

const NO_EPOCH: i32 = -1;
const TOPIC_DELETED: i32 = -2;

fn has_directory(broker: &Fixture) -> bool {
    broker.world.read_file("/data/orders-0/partition.metadata").is_some()
}

#[test]
fn a_newer_epoch_or_a_sentinel_stops_the_replica_and_any_other_is_fenced() {
    for (epoch, applies) in [(4, false), (5, false), (6, true), (NO_EPOCH, true), (TOPIC_DELETED, true)] {
        for delete in [false, true] {
            run(async move |broker| {
                let case = format!("epoch {epoch}, delete {delete}");
                broker.assign(leader(5, &[1])).await;
                broker.append(1).await;
                let (stopped, produced) = if applies {
                    (Ok(()), Err(NotLeaderOrFollower))
                } else {
                    (Err(FencedLeaderEpoch), Ok(1))
                };
                assert_eq!(broker.stop(epoch, delete).await, stopped, "{case}");
                assert_eq!(broker.produce(1).await, produced, "{case}");
                let keeps_log = !(applies && delete);
                assert_eq!((broker.has_log(), has_directory(&broker)), (keeps_log, keeps_log), "{case}");
            });
        }
    }
}

#[test]
fn a_stale_controller_or_broker_epoch_deletes_nothing() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        let current = broker.stop_replica(TOPIC_DELETED, true);
        let request = StopReplicaRequest { controller_epoch: 0, ..current.clone() };
        assert_eq!(broker.send_stop_replica(&request).await, Err(StaleControllerEpoch));
        // A later epoch is that of another broker, whose advertised address leads here.
        for broker_epoch in [current.broker_epoch - 1, current.broker_epoch + 1] {
            let request = StopReplicaRequest { broker_epoch, ..current.clone() };
            assert_eq!(broker.send_stop_replica(&request).await, Err(StaleBrokerEpoch));
        }
        assert!(broker.is_leader() && has_directory(&broker));
    });
}

#[test]
fn stopping_a_replica_that_does_not_exist_succeeds() {
    run(async |broker| {
        for delete in [false, true] {
            assert_eq!(broker.stop(1, delete).await, Ok(()));
        }
        broker.assign(LeaderAndIsrPartition { index: 1, ..leader(5, &[1]) }).await;
        assert_eq!(broker.stop(6, true).await, Ok(()));
        assert_eq!(broker.shard.storage.logs().len(), 1, "the other partition stays");
    });
}

#[test]
fn a_deletion_that_fails_is_a_storage_error() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.world.inject(Fault::error(Errno::EIO).on(OpKind::Rename).path("orders-0"));
        assert_eq!(broker.stop(6, true).await, Err(KafkaStorageError));
    });
}

#[test]
fn a_stopped_follower_fetches_again_only_with_its_next_role() {
    run(async |broker| {
        broker.assign(follower(5)).await;
        broker.pause(1).await;
        broker.stop(6, false).await.unwrap();
        broker.leader.log(0).epochs = vec![5, 5];
        broker.pause(2).await;
        assert_eq!(broker.log().end().get(), 0);
        broker.assign(follower(7)).await;
        broker.pause(2).await;
        assert_eq!(broker.log().end().get(), 2);
    });
}

#[test]
fn a_stopped_replica_still_fences_older_epochs() {
    run(async |broker| {
        broker.assign(follower(5)).await;
        broker.stop(6, false).await.unwrap();
        assert_eq!(broker.try_assign(leader(4, &[1])).await, Err(StaleControllerEpoch));
        assert_eq!(broker.stop(5, true).await, Err(FencedLeaderEpoch));
        assert!(!broker.is_leader() && has_directory(&broker));
    });
}

/// Kafka's controller stops a replica first, and has it deleted with a second request.
#[test]
fn a_delayed_role_does_not_create_a_deleted_replica_again() {
    for stops_first in [false, true] {
        for (epoch, next_role) in [(6, Ok(())), (TOPIC_DELETED, Err(StaleControllerEpoch))] {
            run(async move |broker| {
                broker.assign(follower(5)).await;
                if stops_first {
                    broker.stop(epoch, false).await.unwrap();
                }
                broker.stop(epoch, true).await.unwrap();
                assert_eq!(broker.try_assign(follower(5)).await, Err(StaleControllerEpoch));
                assert!(!has_directory(&broker));
                assert_eq!(broker.try_assign(follower(7)).await, next_role, "epoch {epoch}");
            });
        }
    }
}

#[test]
fn a_delayed_role_does_not_create_a_deleted_replica_that_was_offline() {
    run(async |broker| {
        let fault = broker.world.inject(Fault::error(Errno::EACCES).on(OpKind::MakeDir).path("orders-0"));
        assert_eq!(broker.try_assign(follower(5)).await, Err(KafkaStorageError));
        broker.world.remove_fault(fault);
        broker.stop(TOPIC_DELETED, true).await.unwrap();
        assert_eq!(broker.try_assign(follower(5)).await, Err(StaleControllerEpoch));
        assert!(!has_directory(&broker));
    });
}

#[test]
fn a_delayed_role_that_the_broker_never_saw_does_not_create_a_deleted_replica_again() {
    run(async |broker| {
        broker.assign(follower(5)).await;
        broker.stop(7, true).await.unwrap();
        assert_eq!(broker.try_assign(follower(6)).await, Err(StaleControllerEpoch));
        assert!(!has_directory(&broker));
    });
}

#[test]
fn a_delayed_request_does_not_delete_a_replica_that_has_refused_a_newer_role() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(1).await;
        broker.world.set_disk_bytes(1 << 20);
        broker.pause(30).await;
        assert_eq!(broker.try_assign(leader(8, &[1, 2])).await, Err(KafkaStorageError));
        assert_eq!(broker.stop(7, true).await, Err(FencedLeaderEpoch));
        assert!(has_directory(&broker));
    });
}

/// Kafka's controller cancels a reassignment without a new leader epoch, and does not repeat a fenced request.
#[test]
fn a_replica_is_deleted_in_the_epoch_of_the_role_that_it_has_refused() {
    run(async |broker| {
        broker.world.inject(Fault::error(Errno::EACCES).on(OpKind::MakeDir).path("orders-0"));
        assert_eq!(broker.try_assign(follower(5)).await, Err(KafkaStorageError));
        assert_eq!(broker.stop(5, true).await, Ok(()));
    });
}

/// The log would reappear with its directory, and conflict with the next topic of that name.
#[test]
fn a_replica_that_may_be_in_a_directory_that_was_offline_at_the_start_is_not_reported_as_deleted() {
    let world = SimWorld::new(SimOptions::new(1));
    world.inject(Fault::error(Errno::EIO).path("/failed"));
    let setup = Setup { world: Some(world), broker: &[("log.dirs", "/data,/failed")], ..Setup::default() };
    run_with(setup, async |broker| {
        let known = LeaderAndIsrPartition { is_new: false, isr: vec![2], ..follower(5) };
        assert_eq!(broker.try_assign(known).await, Err(KafkaStorageError));
        assert_eq!(broker.stop(6, false).await, Ok(()));
        for _ in 0..2 {
            assert_eq!(broker.stop(TOPIC_DELETED, true).await, Err(KafkaStorageError));
        }
        assert!(!broker.has_log());
    });
}

/// Kafka's controller removes a topic from the metadata before it has the logs deleted.
#[test]
fn a_topic_that_has_left_the_metadata_is_found_by_its_logs() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.update_metadata(&LeaderAndIsrPartition { leader: TOPIC_DELETED, ..follower(5) }).await;
        assert!(broker.shard.metadata.image().topic("orders").is_none());
        broker.stop(TOPIC_DELETED, true).await.unwrap();
        assert!(!has_directory(&broker));
    });
}

/// The request has no topic ids, and a log of an earlier topic of that name may be left.
#[test]
fn each_partition_is_deleted_whichever_topic_id_its_log_has() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        let mut other = broker.leader_and_isr(LeaderAndIsrPartition { index: 1, ..leader(0, &[1]) });
        other.topics[0].id = Uuid::from_u128(4);
        broker.send_leader_and_isr(&other).await.unwrap();
        let mut request = broker.stop_replica(TOPIC_DELETED, true);
        request.topics[0].partitions.push(StopReplicaPartition {
            index: 1,
            leader_epoch: TOPIC_DELETED,
            delete: true,
        });
        broker.send_stop_replica(&request).await.unwrap();
        assert!(broker.shard.storage.logs().is_empty());
    });
}

#[test]
fn a_deleted_replica_that_had_no_log_is_forgotten() {
    run(async |broker| {
        let lost = LeaderAndIsrPartition { is_new: false, ..follower(5) };
        assert_eq!(broker.try_assign(lost).await, Err(KafkaStorageError));
        broker.stop(TOPIC_DELETED, true).await.unwrap();
        broker.pause(2).await;
        assert!(!broker.shard.replicas.tracks_offline_replicas());
    });
}
