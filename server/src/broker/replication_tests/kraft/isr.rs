//! The ISR, the high watermark and broker epochs, with broker 1 as the leader.

use std::time::Duration;

use kafka_protocol::error::ResponseError::{InvalidUpdateVersion, NotEnoughReplicas, NotLeaderOrFollower};
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse, ApiKey, BrokerId};
use thalweg_controller_model::Failover;
use thalweg_engine_core::format::metadata_record::{self, MetadataRecord};
use thalweg_messages::metadata::{BrokerRegistrationChangeRecord, PartitionChangeRecord};
use thalweg_net::{Endpoint, Peer};

use super::super::client::{CONSUMER, Fetch, offsets};
use super::super::fixture::{Outcome, TOPIC_ID, outcome};
use super::fixture::{
    BROKER_EPOCH, DIRECTORY, Fixture, Setup, fencing, isr_change, partition, registration, run, run_with,
    setting, topic,
};

const MIN_ISR: &str = "min.insync.replicas";

async fn consumed(broker: &Fixture) -> Vec<i64> {
    offsets(&broker.fetch(Fetch::by(CONSUMER, 0)).await.unwrap())
}

#[test]
fn a_fenced_follower_leaves_within_the_leader_epoch_and_releases_acks_all() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1, 2, 3]), &[])).await;
        let mut write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.report(3, 0).await;
        broker.report(2, 1).await;
        write.assert_waits().await;
        broker.write(vec![isr_change(&[1, 2]).into(), fencing(3, true)]).await;
        assert_eq!(write.response().await, Ok(0), "without another fetch of broker 2");
        assert_eq!((broker.log().leader_epoch(), broker.isr()), (5, (vec![1, 2], 51)));
    });
}

#[test]
fn records_stay_invisible_below_the_minimum_isr_until_a_follower_has_joined() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[(MIN_ISR, "2")])).await;
        assert_eq!((broker.produce(1).await, broker.produce(-1).await), (Ok(0), Err(NotEnoughReplicas)));
        broker.pause(60).await;
        assert!(consumed(&broker).await.is_empty());
        broker.report(2, 1).await;
        broker.pause(1).await;
        assert_eq!((broker.state().isr, consumed(&broker).await), (vec![1, 2], vec![0]));
    });
}

#[test]
fn a_changed_minimum_isr_applies_to_the_high_watermark_at_once() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.append(1).await;
        broker.write(vec![setting(MIN_ISR, "2")]).await;
        broker.append(1).await;
        assert_eq!(consumed(&broker).await, [0]);
        broker.write(vec![setting(MIN_ISR, "1")]).await;
        assert_eq!(consumed(&broker).await, [0, 1]);
    });
}

#[test]
fn the_minimum_isr_is_at_most_the_number_of_replicas() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1, 2, 3]), &[(MIN_ISR, "5")])).await;
        let write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.report(2, 1).await;
        broker.report(3, 1).await;
        assert_eq!(write.response().await, Ok(0));
    });
}

/// The controller computes the eligible leader replicas from the cluster-wide `min.insync.replicas`, which is 1 here.
#[test]
fn with_eligible_leader_replicas_the_static_minimum_isr_is_ignored() {
    run_with(Setup { broker: &[(MIN_ISR, "2")], ..Setup::default() }, async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        assert_eq!(broker.produce(-1).await, Ok(0));
    });
}

#[test]
fn a_fetch_with_a_stale_broker_epoch_is_refused_and_not_counted_as_progress() {
    for version in [15, 17, 18] {
        run(async move |broker| {
            broker.write(topic(partition(1, &[1, 2]), &[])).await;
            broker.append(1).await;
            assert_eq!(broker.fetch_as(version, (2, BROKER_EPOCH - 1), 1).await, Err(NotLeaderOrFollower));
            assert_eq!(broker.log().high_watermark().get(), 0);
            assert_eq!(broker.fetch_as(version, (2, BROKER_EPOCH), 1).await, Ok(()));
            assert_eq!(broker.log().high_watermark().get(), 1);
        });
    }
}

#[test]
fn the_follower_of_an_idle_partition_joins_as_soon_as_it_is_unfenced() {
    run(async |broker| {
        broker.write([topic(partition(1, &[1]), &[]), vec![fencing(2, true)]].concat()).await;
        broker.report(2, 0).await;
        broker.pause(5).await;
        assert_eq!(broker.isr().0, [1]);
        broker.write(vec![fencing(2, false)]).await;
        assert_eq!(broker.isr().0, [1, 2]);
    });
}

#[test]
fn a_follower_that_is_shutting_down_neither_joins_nor_delays_acks_all() {
    run(async |broker| {
        let stopping = BrokerRegistrationChangeRecord {
            broker_id: 2,
            broker_epoch: BROKER_EPOCH,
            in_controlled_shutdown: 1,
            ..Default::default()
        };
        broker.write([topic(partition(1, &[1]), &[]), vec![stopping.into()]].concat()).await;
        broker.report(2, 0).await;
        let started = broker.shard.io.now();
        assert_eq!(broker.produce(-1).await, Ok(0));
        assert_eq!((broker.shard.io.now().since(started).as_secs(), broker.state().isr), (0, vec![1]));
    });
}

/// KAFKA-14139: the follower has come back with an empty disk, and the leader has not read that record yet.
#[test]
fn a_proposal_with_an_old_broker_epoch_is_refused_and_withdrawn() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.controller.stall_commits();
        broker.controller.write(vec![registration(2, BROKER_EPOCH + 1, 2)]);
        broker.report(2, 0).await;
        let write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.controller.resume_commits();
        assert_eq!((write.response().await, broker.state().isr), (Ok(0), vec![1]));
    });
}

/// Delivers broker 1's proposal to add broker 2 in the first partition epoch.
async fn deliver_late_proposal(broker: &Fixture) -> Outcome {
    let own_epoch = broker.controller.state().brokers[&1].broker_epoch;
    let member = |id, epoch| BrokerState::default().with_broker_id(BrokerId(id)).with_broker_epoch(epoch);
    let partition = PartitionData::default().with_leader_epoch(5).with_partition_epoch(50);
    let partition = partition.with_new_isr_with_epochs(vec![member(1, own_epoch), member(2, BROKER_EPOCH)]);
    let request = AlterPartitionRequest::default()
        .with_broker_id(BrokerId(1))
        .with_broker_epoch(own_epoch)
        .with_topics(vec![TopicData::default().with_topic_id(TOPIC_ID).with_partitions(vec![partition])]);
    let (shard, at) = (&broker.shard, Endpoint { host: "127.0.0.1".to_owned(), port: 9098 });
    let mut peer =
        Peer::connect(&shard.io, &shard.connector, &at, "test", Duration::from_secs(5)).await.unwrap();
    let response: AlterPartitionResponse =
        peer.client_request(ApiKey::AlterPartition as i16, 3, &request).await.unwrap();
    outcome(response.topics[0].partitions[0].error_code)
}

/// The first copy of a proposal gets no response, and the second is refused because broker 2 is fenced. Then a record is acknowledged
/// without broker 2, which is unfenced before the first copy arrives.
#[test]
fn a_late_copy_of_a_refused_proposal_admits_no_follower() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.controller.stall_commits();
        broker.controller.write(vec![fencing(2, true)]);
        broker.report(2, 0).await;
        broker.pause(12).await;
        broker.controller.resume_commits();
        assert_eq!(broker.produce(-1).await, Ok(0));
        broker.write(vec![fencing(2, false)]).await;
        assert_eq!(deliver_late_proposal(&broker).await, Err(InvalidUpdateVersion));
        let state = broker.state();
        assert_eq!((state.isr, state.leader_epoch, state.directories[0]), (vec![1], 5, DIRECTORY));
    });
}

#[test]
fn a_proposed_member_counts_for_the_high_watermark_while_the_outcome_is_unknown() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.controller.stall_commits();
        broker.report(2, 0).await;
        broker.pause(1).await;
        broker.controller.depose(Failover::Resigns);
        let mut write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.pause(50).await;
        write.assert_waits().await;
        broker.controller.resume_commits();
        broker.controller.elect();
        broker.until(|| broker.isr().0 == [1, 2]).await;
        broker.report(2, 1).await;
        assert_eq!(write.response().await, Ok(0));
    });
}

#[test]
fn a_lagging_follower_is_removed_and_stays_an_eligible_leader() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1, 2]), &[(MIN_ISR, "2")])).await;
        broker.report(2, 0).await;
        broker.append(1).await;
        broker.until(|| broker.isr().0 == [1]).await;
        assert_eq!((broker.state().elr, broker.log().high_watermark().get()), (vec![2], 0));
    });
}

/// The image in which broker 2 leads is published, but its roles are not applied yet.
#[test]
fn delete_records_fails_when_the_replica_that_it_waits_for_is_elected() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.append(1).await;
        let eligible = PartitionChangeRecord { eligible_leader_replicas: Some(vec![2]), ..isr_change(&[1]) };
        broker.write(vec![setting(MIN_ISR, "2"), eligible.into()]).await;
        let mut deletion = broker.start_waiting(async |broker| broker.delete_records(1).await).await;
        deletion.assert_waits().await;
        let election = metadata_record::PartitionChangeRecord {
            leader: Some(2),
            isr: Some(vec![2]),
            eligible_leader_replicas: Some(Vec::new()),
            ..metadata_record::PartitionChangeRecord::of(TOPIC_ID, 0)
        };
        broker.shard.metadata.apply(&[MetadataRecord::PartitionChange(election)]).unwrap();
        broker.pause(1).await;
        assert_eq!(deletion.response().await, Err(NotLeaderOrFollower));
    });
}

/// The deleted records would return if broker 2 were elected.
#[test]
fn delete_records_waits_for_an_eligible_leader_replica_until_it_is_fenced() {
    run(async |broker| {
        broker.write(topic(partition(1, &[1]), &[])).await;
        broker.append(1).await;
        let eligible = PartitionChangeRecord { eligible_leader_replicas: Some(vec![2]), ..isr_change(&[1]) };
        broker.write(vec![setting(MIN_ISR, "2"), eligible.into()]).await;
        let mut deletion = broker.start_waiting(async |broker| broker.delete_records(1).await).await;
        deletion.assert_waits().await;
        broker.write(vec![fencing(2, true)]).await;
        broker.pause(1).await;
        assert_eq!(deletion.response().await, Ok(1));
    });
}
