//! Errors of Produce and Fetch that name the partition's leader (KIP-951).

use kafka_protocol::error::ResponseError::{
    self, FencedLeaderEpoch, NotLeaderOrFollower, UnknownTopicOrPartition,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::{CONSUMER, Fetch, LONG_WAIT_MS};
use super::fixture::{Fixture, TOPIC, follower, leader, outcome, run};
use super::mock::{batch, port};

/// The error, the leader and the leader epoch of each partition; the id, port and rack of each endpoint.
type Hints = (Vec<(ResponseError, i32, i32)>, Vec<(i32, i32, String)>);

fn endpoint(id: i32) -> (i32, i32, String) {
    (id, port(id).into(), format!("rack-{id}"))
}

async fn produce(broker: &Fixture, version: i16, indexes: &[i32]) -> Hints {
    let partition = |index: &i32| {
        PartitionProduceData::default().with_index(*index).with_records(Some(batch(0, -1).into()))
    };
    let topic = TopicProduceData::default()
        .with_name(TopicName(TOPIC.0.into()))
        .with_partition_data(indexes.iter().map(partition).collect());
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(LONG_WAIT_MS);
    let response = broker.call(version, &request.with_topic_data(vec![topic])).await;
    let partitions = response.responses[0].partition_responses.iter().map(|one| {
        (
            outcome(one.error_code).unwrap_err(),
            one.current_leader.leader_id.0,
            one.current_leader.leader_epoch,
        )
    });
    let endpoints = response.node_endpoints.iter();
    let endpoints = endpoints.map(|one| (one.node_id.0, one.port, one.rack.as_ref().unwrap().to_string()));
    (partitions.collect(), endpoints.collect())
}

async fn fetch(broker: &Fixture, version: i16, leader_epoch: i32) -> Hints {
    let response =
        broker.call(version, &Fetch { version, leader_epoch, ..Fetch::by(CONSUMER, 0) }.request()).await;
    let partitions = response.responses[0].partitions.iter().map(|one| {
        (
            outcome(one.error_code).unwrap_err(),
            one.current_leader.leader_id.0,
            one.current_leader.leader_epoch,
        )
    });
    let endpoints = response.node_endpoints.iter();
    let endpoints = endpoints.map(|one| (one.node_id.0, one.port, one.rack.as_ref().unwrap().to_string()));
    (partitions.collect(), endpoints.collect())
}

#[test]
fn produce_names_the_leader_from_version_10_and_each_endpoint_once() {
    run(async |broker| {
        broker.update_metadata(&follower(4)).await;
        let (unknown, moved) = ((UnknownTopicOrPartition, -1, -1), (NotLeaderOrFollower, 2, 4));
        assert_eq!(produce(&broker, 10, &[9, 0, 1]).await, (vec![unknown, moved, moved], vec![endpoint(2)]));
        assert_eq!(produce(&broker, 9, &[0]).await, (vec![(NotLeaderOrFollower, -1, -1)], vec![]));
    });
}

#[test]
fn a_waiting_write_names_the_new_leader_before_the_metadata_has_it() {
    run(async |broker| {
        broker.update_metadata(&leader(5, &[1, 2])).await;
        broker.assign(leader(5, &[1, 2])).await;
        let write = broker.start_waiting(async |broker| produce(&broker, 10, &[0]).await).await;
        broker.assign(follower(6)).await;
        assert_eq!(write.response().await, (vec![(NotLeaderOrFollower, 2, 6)], vec![endpoint(2)]));
    });
}

#[test]
fn fetch_names_the_leader_from_version_16() {
    run(async |broker| {
        assert_eq!(fetch(&broker, 16, -1).await, (vec![(NotLeaderOrFollower, 2, 0)], vec![endpoint(2)]));
        assert_eq!(fetch(&broker, 15, -1).await, (vec![(NotLeaderOrFollower, -1, -1)], vec![]));
        broker.assign(leader(5, &[1, 2])).await;
        assert_eq!(fetch(&broker, 16, 4).await, (vec![(FencedLeaderEpoch, 1, 5)], vec![endpoint(1)]));
    });
}

#[test]
fn a_leader_that_could_not_serve_the_client_is_not_named() {
    run(async |broker| {
        let nobody = (vec![(NotLeaderOrFollower, -1, -1)], vec![]);
        broker.update_metadata(&leader(1, &[1, 2])).await;
        assert_eq!(produce(&broker, 10, &[0]).await, nobody, "this broker, before it has its role");
        broker.update_metadata_with_live(&follower(2), &[1, 3, 7]).await;
        assert_eq!(produce(&broker, 10, &[0]).await, nobody, "a broker that is down");
        broker.update_metadata(&LeaderAndIsrPartition { leader: -1, ..follower(3) }).await;
        assert_eq!(produce(&broker, 10, &[0]).await, nobody, "no leader");
    });
}
