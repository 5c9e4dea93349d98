//! The APIs, features and brokers that a forwarding broker advertises to clients.

use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, ApiVersionsRequest, BrokerId,
    DescribeClusterRequest, DescribeQuorumRequest, DescribeQuorumResponse, DescribeTopicPartitionsRequest,
};
use thalweg_messages::metadata::register_broker_record::BrokerEndpoint;
use thalweg_messages::metadata::{PartitionChangeRecord, RegisterBrokerRecord};
use thalweg_messages::{UnregisterControllerRequest, UnregisterControllerResponse};

use super::*;

fn api_versions() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name("a".into())
        .with_client_software_version("1".into())
}

#[test]
fn a_forwarded_api_has_only_the_versions_that_the_controller_has_too() {
    run(async |rig| {
        let apis = rig.call(4, api_versions()).await.api_keys;
        let range =
            |key| apis.iter().find(|api| api.api_key == key).map(|api| (api.min_version, api.max_version));
        assert_eq!([19, 55, 0].map(range), [Some((2, 7)), Some((0, 2)), Some((0, 13))]);
        // The model lacks UnregisterController, as Kafka 3.9 does.
        assert_eq!([4, 5, 6, 7, 56, 67, 88, 94].map(range), [None; 8]);
    });
}

#[test]
fn an_api_that_is_not_advertised_closes_the_connection() {
    run(async |rig| {
        let (ids, unregister) =
            (AllocateProducerIdsRequest::default(), UnregisterControllerRequest::default());
        assert!(
            rig.connect().await.client_request::<AllocateProducerIdsResponse>(67, 0, &ids).await.is_err()
        );
        assert!(
            rig.connect()
                .await
                .client_request::<UnregisterControllerResponse>(94, 0, &unregister)
                .await
                .is_err()
        );
    });
    crate::broker::rig::run(&[], async |rig| {
        rig.send_metadata(1, &[]).await;
        let request = DescribeQuorumRequest::default();
        assert!(rig.connect().await.client_request::<DescribeQuorumResponse>(55, 0, &request).await.is_err());
    });
}

#[test]
fn api_versions_has_the_clusters_levels_and_hides_ranges_from_level_0_below_version_4() {
    run(async |rig| {
        let response = rig.call(3, api_versions()).await;
        let levels = response
            .finalized_features
            .iter()
            .map(|feature| (feature.name.to_string(), feature.max_version_level));
        assert_eq!(levels.collect::<std::collections::BTreeMap<_, _>>(), rig.quorum.state().features);
        assert!(response.finalized_features_epoch >= 0);
        let ranges: Vec<_> =
            response.supported_features.iter().map(|one| (&*one.name, one.min_version)).collect();
        assert_eq!(ranges, [("metadata.version", 21)]);
        assert_eq!(rig.call(4, api_versions()).await.supported_features.len(), 7);
    });
}

#[test]
fn a_fenced_broker_is_listed_only_on_request_and_does_not_name_itself_as_the_controller() {
    run(async |rig| {
        let listener =
            BrokerEndpoint { name: "PLAINTEXT".into(), host: "other".into(), port: 1, security_protocol: 0 };
        let other = RegisterBrokerRecord {
            broker_id: 0,
            end_points: vec![listener],
            fenced: false,
            ..Default::default()
        };
        rig.quorum.write(vec![other.into()]);
        rig.until(|| rig.shard.metadata.image().live_broker(0).is_some()).await;
        assert_eq!(rig.metadata("t").await.controller_id.0, 1);
        rig.quorum.expire_session(1);
        rig.until(|| rig.shard.metadata.image().live_broker(1).is_none()).await;
        rig.quorum.stall_commits();
        for (with_fenced, listed) in [(false, &[(0, false)][..]), (true, &[(0, false), (1, true)])] {
            let cluster =
                rig.call(2, DescribeClusterRequest::default().with_include_fenced_brokers(with_fenced)).await;
            let brokers: Vec<_> =
                cluster.brokers.iter().map(|broker| (broker.broker_id.0, broker.is_fenced)).collect();
            assert_eq!((&brokers[..], cluster.controller_id.0), (listed, 0));
        }
    });
}

#[test]
fn describe_topic_partitions_has_the_eligible_leader_replicas() {
    run(async |rig| {
        assert_eq!(rig.create("t", None).await, 0);
        let topic_id = rig.quorum.state().topics["t"].id;
        let (eligible_leader_replicas, last_known_elr) = (Some(vec![2]), Some(vec![3]));
        let change = PartitionChangeRecord {
            topic_id,
            partition_id: 0,
            eligible_leader_replicas,
            last_known_elr,
            ..Default::default()
        };
        rig.quorum.write(vec![change.into()]);
        rig.pause(1).await;
        let partition = rig
            .call(0, DescribeTopicPartitionsRequest::default())
            .await
            .topics
            .remove(0)
            .partitions
            .remove(0);
        assert_eq!(partition.eligible_leader_replicas, Some(vec![BrokerId(2)]));
        assert_eq!(partition.last_known_elr, Some(vec![BrokerId(3)]));
    });
}
