//! Which LeaderAndIsr requests a broker applies, and the state in which a role begins.

use kafka_protocol::error::ResponseError::{
    KafkaStorageError, NotLeaderOrFollower, StaleBrokerEpoch, StaleControllerEpoch, UnknownTopicOrPartition,
};
use thalweg_engine_core::format::partition_metadata;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::control::{LeaderAndIsrPartition, LeaderAndIsrRequest, StopReplicaRequest};
use uuid::Uuid;

use super::client::{CONSUMER, Fetch, offsets};
use super::fixture::{PARTITION, Setup, TOPIC_ID, follower, leader, run, run_with};

#[test]
fn only_a_newer_leader_epoch_changes_the_role() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        for epoch in [4, 5] {
            assert_eq!(broker.try_assign(follower(epoch)).await, Err(StaleControllerEpoch), "epoch {epoch}");
            assert_eq!(broker.produce(1).await.map(drop), Ok(()));
        }
        broker.assign(follower(6)).await;
        assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
    });
}

/// A broker that is removed from the replicas while it has no session gets neither LeaderAndIsr nor
/// StopReplica. As the only member of its old ISR it would acknowledge unreplicated records, and its
/// consumers would never look for the new leader.
#[test]
fn a_leader_resigns_when_the_metadata_has_another_one_in_a_later_epoch() {
    let elsewhere = LeaderAndIsrPartition { replicas: vec![2, 3], isr: vec![2], ..follower(6) };
    for is_request_late in [false, true] {
        let elsewhere = elsewhere.clone();
        run(async move |broker| {
            if is_request_late {
                broker.update_metadata(&elsewhere).await;
                broker.assign(leader(5, &[1])).await;
            } else {
                broker.assign(leader(5, &[1])).await;
                let read = broker
                    .start_waiting(async |broker| broker.fetch(Fetch::by(CONSUMER, 0).waiting()).await)
                    .await;
                broker.update_metadata(&elsewhere).await;
                assert_eq!(read.response().await.err(), Some(NotLeaderOrFollower));
            }
            assert_eq!(broker.produce(-1).await, Err(NotLeaderOrFollower));
            assert_eq!(broker.fetch(Fetch::by(CONSUMER, 0)).await.err(), Some(NotLeaderOrFollower));
            assert!(broker.has_log(), "only StopReplica deletes it");
            broker.assign(leader(7, &[1])).await;
            assert_eq!(broker.produce(-1).await, Ok(0));
        });
    }
}

#[test]
fn a_stale_controller_epoch_and_any_other_broker_epoch_are_refused() {
    run(async |broker| {
        let request = |controller_epoch, broker_epochs_ahead: i64, state| LeaderAndIsrRequest {
            controller_epoch,
            broker_epoch: broker.broker_epoch() + broker_epochs_ahead,
            ..broker.leader_and_isr(state)
        };
        assert_eq!(broker.send_leader_and_isr(&request(3, 0, leader(5, &[1]))).await, Ok(()));
        assert_eq!(broker.send_leader_and_isr(&request(3, 1, follower(6))).await, Err(StaleBrokerEpoch));
        assert_eq!(broker.send_leader_and_isr(&request(2, 0, follower(6))).await, Err(StaleControllerEpoch));
        assert_eq!(broker.send_leader_and_isr(&request(3, -1, follower(6))).await, Err(StaleBrokerEpoch));
        assert!(broker.is_leader());
    });
}

#[test]
fn a_broker_outside_the_assignment_creates_no_log() {
    run(async |broker| {
        let state = LeaderAndIsrPartition { replicas: vec![2, 3], isr: vec![2], ..follower(5) };
        assert_eq!(broker.try_assign(state).await, Err(UnknownTopicOrPartition));
        assert!(!broker.has_log());
    });
}

/// The request waits for the settings of a topic that the broker does not know. Meanwhile the next controller deletes the topic.
#[test]
fn a_request_that_turns_stale_while_it_waits_for_zookeeper_creates_no_log() {
    run(async |broker| {
        let topic = ("late", 9, 1);
        broker.store(topic, "");
        broker.disconnect_zookeeper(2);
        let request = broker.roles(1, topic);
        let waiting =
            broker.start_waiting(async move |broker| broker.send_leader_and_isr(&request).await).await;
        let mut deletion = StopReplicaRequest { controller_epoch: 2, ..broker.stop_replica(-2, true) };
        deletion.topics[0].name = topic.0.to_owned();
        broker.send_stop_replica(&deletion).await.unwrap();
        broker.pause(5).await;
        assert_eq!(waiting.response().await, Err(StaleControllerEpoch));
        assert!(broker.shard.storage.logs().is_empty());
    });
}

#[test]
fn leader_and_follower_store_the_topic_id() {
    for state in [leader(0, &[1]), follower(0)] {
        run(async |broker| {
            broker.assign(state).await;
            let stored = broker.world.read_file("/data/orders-0/partition.metadata").unwrap();
            assert_eq!(stored, partition_metadata::encode(TOPIC_ID));
        });
    }
}

/// Kafka returns INCONSISTENT_TOPIC_ID, after which no controller elects another leader.
#[test]
fn a_role_with_another_topic_id_is_refused_and_leaves_the_log_alone() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.append(2).await;
        for state in [leader(5, &[1]), leader(6, &[1]), follower(7)] {
            let mut request = broker.leader_and_isr(state);
            request.topics[0].id = Uuid::from_u128(6);
            assert_eq!(broker.send_leader_and_isr(&request).await, Err(KafkaStorageError));
        }
        assert_eq!(offsets(&broker.fetch(Fetch::by(CONSUMER, 0)).await.unwrap()), [0, 1]);
        let stored = broker.world.read_file("/data/orders-0/partition.metadata").unwrap();
        assert_eq!(stored, partition_metadata::encode(TOPIC_ID));
    });
}

#[test]
fn a_restarted_leader_begins_at_the_stored_high_watermark() {
    let world = SimWorld::new(SimOptions::new(1));
    run_with(Setup { world: Some(world.clone()), ..Setup::default() }, async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(6).await;
        broker.replicate(2, 4).await;
        broker.log().volume().try_checkpointed().await.unwrap();
    });
    run_with(Setup { world: Some(world.power_loss()), ..Setup::default() }, async |broker| {
        broker.assign(LeaderAndIsrPartition { is_new: false, ..leader(6, &[1, 2]) }).await;
        assert_eq!((broker.log().high_watermark().get(), broker.log().end().get()), (4, 6));
        assert_eq!(offsets(&broker.fetch(Fetch::by(CONSUMER, 0)).await.unwrap()), [0, 1, 2, 3]);
    });
}

#[test]
fn a_follower_of_a_leader_that_is_not_live_creates_its_log_and_does_not_fetch() {
    run(async |broker| {
        let request = LeaderAndIsrRequest { live_leaders: Vec::new(), ..broker.leader_and_isr(follower(5)) };
        broker.send_leader_and_isr(&request).await.unwrap();
        broker.pause(2).await;
        assert!(broker.has_log() && broker.leader.log(0).fetches.is_empty());
    });
}

/// A fetch would bring the stopping broker back into the ISR (KAFKA-14140).
#[test]
fn a_broker_in_controlled_shutdown_does_not_fetch_from_its_successor() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.shard.replicas.membership().unwrap().begin_stopping();
        broker.assign(follower(6)).await;
        broker.pause(2).await;
        assert!(!broker.is_leader() && broker.leader.log(0).fetches.is_empty());
    });
}

/// A broker outside the assignment never fetches, so waiting for it would block writes (KAFKA-9672).
#[test]
fn an_isr_member_outside_the_assignment_does_not_hold_up_writes() {
    run(async |broker| {
        broker.assign(LeaderAndIsrPartition { replicas: vec![1], ..leader(5, &[1, 9]) }).await;
        broker.append(1).await;
        assert_eq!(broker.log().high_watermark().get(), 1);
    });
}

#[test]
fn a_new_assignment_replaces_the_followers() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2, 3])).await;
        broker.append(2).await;
        broker.assign(LeaderAndIsrPartition { replicas: vec![1, 3, 4], ..leader(6, &[1, 3]) }).await;
        assert_eq!(broker.fetch(Fetch::by(2, 0)).await.err(), Some(NotLeaderOrFollower));
        assert_eq!(offsets(&broker.fetch(Fetch::by(4, 0)).await.unwrap()), [0, 1]);
        broker.replicate(3, 2).await;
        assert_eq!((broker.log().high_watermark().get(), broker.shard.replicas.isr_size(PARTITION)), (2, 2));
    });
}
