//! Roles that follow from the metadata log.

use std::time::Duration;

use kafka_protocol::error::ResponseError::NotLeaderOrFollower;
use nix::errno::Errno;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_sim::{Fault, OpKind};
use thalweg_messages::metadata::{PartitionChangeRecord, PartitionRecord, Record, RemoveTopicRecord};
use thalweg_metadata::directory::UNASSIGNED;
use thalweg_replication::bounds::LOG_CREATION_BACKOFF;
use uuid::Uuid;

use super::super::fixture::{PARTITION, TOPIC_ID};
use super::fixture::{
    BROKER_EPOCH, Fixture, Setup, isr_change, partition, registration, run, run_with, setting, topic,
};

const SUCCESSOR: PartitionId = PartitionId { topic: Uuid::from_u128(6), index: 0 };

fn removal_of_broker_1() -> Record {
    let (replicas, directories) = (Some(vec![2, 3]), Some(vec![UNASSIGNED; 2]));
    PartitionChangeRecord { leader: 2, replicas, directories, ..isr_change(&[2]) }.into()
}

/// Deletes the topic, and creates another of the same name.
fn recreation() -> Vec<Record> {
    let successor = PartitionRecord { topic_id: SUCCESSOR.topic, ..partition(1, &[1]) };
    [vec![RemoveTopicRecord { topic_id: TOPIC_ID }.into()], topic(successor, &[])].concat()
}

fn has_directory(broker: &Fixture) -> bool {
    broker.world.read_file("/data/orders-0/partition.metadata").is_some()
}

#[test]
fn a_follower_fetches_in_version_15_with_its_broker_epoch() {
    run(async |broker| {
        broker.leader.log(0).epochs = vec![5, 5];
        broker.write(topic(partition(2, &[2]), &[])).await;
        let (version, request) = broker.leader.last_fetch.take().unwrap();
        let state = (request.replica_state.replica_id.0, request.replica_state.replica_epoch);
        assert_eq!((version, state), (15, (1, broker.controller.state().brokers[&1].broker_epoch)));
        assert_eq!(broker.log().end().get(), 2);
    });
}

#[test]
fn a_follower_finds_a_leader_whose_address_changes_within_the_epoch() {
    run(async |broker| {
        broker.leader.log(0).epochs = vec![5];
        broker.write(topic(partition(3, &[3]), &[])).await;
        assert_eq!(broker.log().end().get(), 0);
        broker.write(vec![registration(3, BROKER_EPOCH, 2)]).await;
        assert_eq!(broker.log().end().get(), 1);
    });
}

#[test]
fn a_removed_replica_stops_leading_is_deleted_and_may_be_added_again() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1, 2]), &[])).await;
        let write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.write(vec![removal_of_broker_1()]).await;
        assert_eq!((write.response().await, has_directory(&broker)), (Err(NotLeaderOrFollower), false));
        let (replicas, directories) = (Some(vec![1, 2, 3]), Some(vec![UNASSIGNED; 3]));
        broker.write(vec![PartitionChangeRecord { replicas, directories, ..isr_change(&[2]) }.into()]).await;
        assert_eq!((broker.log().end().get(), broker.is_leader()), (0, false));
    });
}

/// The topic's last state does not name this broker.
#[test]
fn a_replica_is_deleted_when_one_batch_removes_it_and_then_its_topic() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.write(vec![removal_of_broker_1(), RemoveTopicRecord { topic_id: TOPIC_ID }.into()]).await;
        assert!(!broker.has_log() && !has_directory(&broker));
    });
}

/// See KAFKA-14616 and KAFKA-14894.
#[test]
fn a_recreated_topic_starts_empty_also_when_the_change_arrives_in_a_snapshot() {
    for is_snapshot in [false, true] {
        run(async move |broker| {
            broker.write(topic(partition(1, &[1]), &[])).await;
            broker.append(2).await;
            broker.controller.loss.set(if is_snapshot { 2.0 } else { 0.0 });
            broker.pause(1).await;
            broker.write(recreation()).await;
            if is_snapshot {
                broker.controller.compact_log();
                broker.controller.loss.set(0.0);
            }
            broker.until(|| broker.shard.replicas.is_leader(SUCCESSOR)).await;
            assert_eq!((broker.has_log(), broker.produce(-1).await), (false, Ok(0)));
        });
    }
}

#[test]
fn a_failed_deletion_is_retried_and_the_next_topic_of_that_name_gets_its_log() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.append(2).await;
        let fault = broker.world.inject(Fault::error(Errno::EACCES).on(OpKind::Rename).path("orders-0"));
        broker.write(recreation()).await;
        broker.until(|| broker.is_marked_lost()).await;
        broker.world.remove_fault(fault);
        broker.until(|| broker.shard.replicas.is_leader(SUCCESSOR)).await;
        assert_eq!(broker.produce(-1).await, Ok(0));
    });
}

/// The retry runs concurrently with the publisher, which finds no log to reconfigure yet.
#[test]
fn a_log_gets_the_settings_that_have_changed_while_its_creation_was_retried() {
    run(async |broker| {
        let fault = broker.world.inject(Fault::error(Errno::EACCES).on(OpKind::MakeDir).path("orders-0"));
        broker.write(topic(partition(2, &[2]), &[("retention.ms", "1000")])).await;
        broker.world.remove_fault(fault);
        broker.world.inject(Fault::stall(Duration::from_secs(10)).on(OpKind::MakeDir).path("orders-0"));
        broker.pause(LOG_CREATION_BACKOFF.as_secs() + 4).await;
        broker.write(vec![setting("retention.ms", "-1")]).await;
        assert!(!broker.has_log());
        broker.pause(10).await;
        assert_eq!(broker.log().options().retention_ms, None);
    });
}

#[test]
fn a_stopping_broker_follows_until_it_has_left_the_isr_and_keeps_applying_metadata() {
    run(async |broker| {
        broker.write(topic(partition(2, &[2, 1]), &[])).await;
        broker.shard.replicas.membership().unwrap().begin_stopping();
        broker.write(vec![PartitionChangeRecord { leader: 2, ..isr_change(&[2, 1]) }.into()]).await;
        broker.leader.log(0).epochs = vec![6];
        broker.write(vec![isr_change(&[2, 1]).into()]).await;
        broker.write(vec![isr_change(&[2]).into()]).await;
        broker.leader.log(0).epochs = vec![6, 6];
        broker.pause(5).await;
        assert_eq!(broker.log().end().get(), 1);
        broker.write(vec![removal_of_broker_1()]).await;
        assert!(!broker.has_log());
    });
}

#[test]
fn without_a_store_a_tiered_topic_gets_no_log_and_another_leader() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1, 2]), &[("remote.storage.enable", "true")])).await;
        broker.until(|| broker.state().leader == 2).await;
        assert!(!broker.has_log() && broker.is_marked_lost());
    });
}

#[test]
fn with_a_store_the_broker_leads_a_tiered_topic() {
    let broker = &[
        ("remote.log.storage.system.enable", "true"),
        ("rsm.config.storage.root", "/store"),
        // The mock brokers cannot host the list of remote segments, so it must not be created.
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "4"),
    ];
    run_with(Setup { broker, ..Setup::default() }, async |broker| {
        broker.write(topic(partition(1, &[1]), &[("remote.storage.enable", "true")])).await;
        assert_eq!(broker.produce(1).await, Ok(0));
    });
}

#[test]
fn a_topic_that_becomes_tiered_keeps_its_log_and_returns_when_it_no_longer_is() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.append(1).await;
        broker.write(vec![setting("remote.storage.enable", "true")]).await;
        assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
        broker.until(|| broker.state().leader == -1).await;
        broker.write(vec![setting("remote.storage.enable", "false")]).await;
        broker.until(|| broker.shard.replicas.is_leader(PARTITION)).await;
        assert_eq!(broker.produce(1).await, Ok(1));
    });
}
