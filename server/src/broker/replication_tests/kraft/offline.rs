//! Replicas that refuse their role by reporting their directory as lost, and how they come back.

use std::time::Duration;

use kafka_protocol::error::ResponseError::NotLeaderOrFollower;
use thalweg_engine_core::error::IoFailure;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_messages::metadata::{FeatureLevelRecord, PartitionChangeRecord, PartitionRecord};
use thalweg_metadata::directory::{LOST, UNASSIGNED};
use uuid::Uuid;

use super::fixture::{DIRECTORY, Setup, fencing, isr_change, partition, run, run_with, setting, topic};

const MIN_ISR_2: &[(&str, &str)] = &[("min.insync.replicas", "2")];

/// A disk on which broker 1 has led in epoch 5 and stored one record.
fn disk_after_a_crash() -> Option<SimWorld> {
    let world = SimWorld::new(SimOptions::new(1));
    run_with(Setup { world: Some(world.clone()), ..Setup::default() }, async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.append(1).await;
    });
    Some(world.power_loss())
}

/// A partition on brokers 1 and 2 only, with broker 1's replica in `directory`.
fn pair(leader: i32, isr: &[i32], directory: Uuid) -> PartitionRecord {
    PartitionRecord {
        replicas: vec![1, 2],
        directories: vec![directory, UNASSIGNED],
        ..partition(leader, isr)
    }
}

/// See KAFKA-18106. Broker 2 may have batches of epoch 5 that broker 1 lost in the crash, even if broker 2
/// has left the ISR since.
#[test]
fn a_restarted_leader_never_resumes_its_old_epoch() {
    for (isr, next_leader) in [(&[1, 2][..], 2), (&[1], 1)] {
        let setup = Setup {
            world: disk_after_a_crash(),
            records: topic(partition(1, isr), &[]),
            epochs_of_2: vec![5],
            ..Setup::default()
        };
        run_with(setup, async move |broker| {
            assert!(!broker.is_leader() || broker.log().leader_epoch() > 5);
            broker.until(|| broker.state().leader == next_leader && !broker.is_marked_lost()).await;
            broker.pause(1).await;
            assert!(broker.log().leader_epoch() > 5);
            assert_eq!((broker.is_leader(), broker.log().end().get()), (next_leader == 1, 1));
        });
    }
}

#[test]
fn a_leader_with_a_full_disk_resigns_only_if_another_replica_can_lead() {
    for (isr, next_leader) in [(&[1, 2][..], 2), (&[1], 1)] {
        run(async move |broker| {
            broker.write(topic(partition(1, isr), &[])).await;
            broker.leader.log(0).epochs = vec![5];
            broker.append(1).await;
            broker.report(2, i64::from(next_leader == 2)).await;
            broker.world.set_disk_bytes(1 << 20);
            broker.pause(30).await;
            assert_eq!((broker.state().leader, broker.is_marked_lost()), (next_leader, false));
        });
    }
}

/// Kafka would elect the empty replica, and broker 2 would truncate its log to nothing.
#[test]
fn the_last_leader_with_an_empty_disk_hands_the_partition_to_the_replica_with_records() {
    let without_elr = pair(-1, &[1], Uuid::from_u128(999));
    let last_known = PartitionRecord { last_known_elr: Some(vec![1]), ..pair(-1, &[], Uuid::from_u128(999)) };
    let eligible = PartitionRecord { eligible_leader_replicas: Some(vec![1]), ..pair(-1, &[], DIRECTORY) };
    for state in [without_elr, last_known, eligible] {
        run_with(
            Setup { records: topic(state, MIN_ISR_2), epochs_of_2: vec![4, 4], ..Setup::default() },
            async |broker| {
                let has_led = std::cell::Cell::new(false);
                broker
                    .until(|| {
                        has_led.set(has_led.get() || broker.is_leader());
                        broker.has_log() && broker.log().end().get() == 2
                    })
                    .await;
                assert_eq!((broker.state().leader, has_led.get()), (2, false));
            },
        );
    }
}

#[test]
fn a_partition_whose_logs_are_all_empty_starts_again() {
    run_with(Setup { records: topic(pair(-1, &[1], DIRECTORY), &[]), ..Setup::default() }, async |broker| {
        broker.until(|| broker.is_leader()).await;
        assert_eq!(broker.produce(-1).await, Ok(0));
    });
}

#[test]
fn an_empty_disk_waits_for_a_replica_that_is_down_until_the_operator_accepts_the_loss() {
    let records = [topic(partition(-1, &[1]), &[]), vec![fencing(3, true)]].concat();
    run_with(Setup { records, ..Setup::default() }, async |broker| {
        broker.pause(60).await;
        assert_eq!((broker.has_log(), broker.state().leader), (false, -1));
        assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
        broker.write(vec![setting("unclean.leader.election.enable", "true")]).await;
        broker.until(|| broker.is_leader()).await;
    });
}

/// Any AssignReplicasToDirs makes a controller of Kafka 4.1 erase the eligible leader replicas, and broker 2 would never be elected.
#[test]
fn under_older_controllers_a_new_disk_is_reported_only_after_the_eligible_replica_is_elected() {
    const OLD_DISK: Uuid = Uuid::from_u128(2_002);
    let state = PartitionRecord {
        eligible_leader_replicas: Some(vec![2]),
        last_known_elr: Some(vec![1]),
        ..pair(-1, &[], OLD_DISK)
    };
    let version = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 27 };
    let records = [vec![version.into(), fencing(2, true)], topic(state, MIN_ISR_2)].concat();
    run_with(Setup { records, epochs_of_2: vec![5], ..Setup::default() }, async |broker| {
        broker.pause(30).await;
        assert_eq!(broker.state().directories[0], OLD_DISK);
        let elected = PartitionChangeRecord {
            leader: 2,
            eligible_leader_replicas: Some(Vec::new()),
            last_known_elr: Some(Vec::new()),
            ..isr_change(&[2])
        };
        broker.write(vec![fencing(2, false), elected.into()]).await;
        broker.until(|| broker.state().directories[0] == DIRECTORY && broker.log().end().get() == 1).await;
    });
}

/// An operator has removed the partition's directory after a clean shutdown, so the controller still assumes
/// that the replica has all records.
#[test]
fn an_eligible_leader_replica_without_its_log_is_not_electable_until_it_is_in_the_isr() {
    let state = PartitionRecord { eligible_leader_replicas: Some(vec![1]), ..pair(2, &[2], DIRECTORY) };
    run_with(
        Setup { records: topic(state, MIN_ISR_2), epochs_of_2: vec![5], ..Setup::default() },
        async |broker| {
            broker.until(|| broker.has_log() && broker.log().end().get() == 1).await;
            broker.pause(5).await;
            assert!(broker.is_marked_lost());
            let joined =
                PartitionChangeRecord { eligible_leader_replicas: Some(Vec::new()), ..isr_change(&[2, 1]) };
            broker.write(vec![joined.into()]).await;
            broker.until(|| !broker.is_marked_lost()).await;
        },
    );
}

#[test]
fn a_half_rebuilt_log_leads_after_a_restart_only_if_no_replica_has_more() {
    for (epochs_of_2, next_leader) in [(vec![5, 5], 2), (vec![], 1)] {
        let state = PartitionRecord { eligible_leader_replicas: Some(vec![1]), ..pair(-1, &[], LOST) };
        let setup = Setup {
            world: disk_after_a_crash(),
            records: topic(state, MIN_ISR_2),
            epochs_of_2,
            ..Setup::default()
        };
        run_with(setup, async move |broker| {
            broker.pause(20).await;
            assert_eq!(
                (broker.state().leader, broker.log().end().get()),
                (next_leader, i64::from(next_leader))
            );
        });
    }
}

/// The replica is no longer marked as lost then, and broker 2 would truncate its log to the incomplete one.
#[test]
fn a_half_rebuilt_log_does_not_lead_after_a_crash_during_its_handover() {
    let setup = |world, directory| {
        let state = PartitionRecord { eligible_leader_replicas: Some(vec![1]), ..pair(-1, &[], directory) };
        Setup { world, records: topic(state, MIN_ISR_2), epochs_of_2: vec![5, 5], ..Setup::default() }
    };
    let world = disk_after_a_crash();
    run_with(setup(world.clone(), LOST), async |broker| {
        broker.until(|| !broker.is_marked_lost()).await;
        assert_eq!((broker.state().leader, broker.log().end().get()), (1, 1));
    });
    run_with(setup(world.map(|world| world.power_loss()), DIRECTORY), async |broker| {
        broker.pause(20).await;
        assert_eq!((broker.state().leader, broker.log().end().get()), (2, 2));
        assert_eq!(broker.shard.storage.standing(broker.log().id()).is_incomplete, broker.is_marked_lost());
    });
}

/// For example, the log could not be created, and the operator has restarted the broker after the repair.
#[test]
fn the_only_replica_leads_again_after_a_restart_while_it_was_marked_lost() {
    for world in [None, disk_after_a_crash()] {
        let end = i64::from(world.is_some());
        let state = PartitionRecord {
            replicas: vec![1],
            directories: vec![LOST],
            eligible_leader_replicas: Some(vec![1]),
            last_known_elr: Some(vec![1]),
            ..partition(-1, &[])
        };
        run_with(Setup { world, records: topic(state, &[]), ..Setup::default() }, async move |broker| {
            broker.until(|| broker.is_leader()).await;
            assert_eq!(broker.produce(-1).await, Ok(end));
        });
    }
}

/// See KAFKA-16234.
#[test]
fn no_log_is_created_for_a_replica_whose_directory_may_be_offline() {
    for (directory, is_created) in [(Uuid::from_u128(999), false), (DIRECTORY, true), (UNASSIGNED, true)] {
        let setup = Setup {
            broker: &[("log.dirs", "/data,/offline")],
            records: topic(pair(2, &[2], directory), &[]),
            ..Setup::default()
        };
        run_with(setup, async move |broker| {
            broker.pause(5).await;
            assert_eq!(broker.has_log(), is_created);
            assert_eq!(broker.state().directories[0], if is_created { DIRECTORY } else { directory });
        });
    }
}

/// The controller removes the replica from the ISR once. A leader that got another fetch would add it again,
/// and on an idle partition keep it. The periodic disk check stops the replica too, so the test fails the
/// directory at two points of that interval.
#[test]
fn a_follower_stops_fetching_as_soon_as_its_directory_fails() {
    for delay_ms in [0, 500] {
        run(async move |broker| {
            let sleep = |millis| broker.shard.io.sleep(Duration::from_millis(millis));
            broker.write(topic(partition(2, &[1, 2]), &[])).await;
            sleep(delay_ms).await;
            broker.log().volume().fence(IoFailure::new("write", "/data", std::io::Error::other("failed")));
            sleep(20).await;
            assert!(broker.leader.last_fetch.take().is_some());
            sleep(300).await;
            assert!(broker.leader.last_fetch.take().is_none());
        });
    }
}
