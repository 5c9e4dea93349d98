//! The features that Kafka 4.4.0's API versions add to the APIs that work on partitions.

use kafka_protocol::error::ResponseError::{InvalidProducerEpoch, InvalidReplicaAssignment, InvalidRequest};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, TopicName};
use thalweg_engine_core::unit::Offset;
use thalweg_messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use thalweg_messages::{DescribeLogDirsRequest, ListOffsetsRequest, WriteTxnMarkersRequest};
use thalweg_metadata::{Alteration, ConfigEdit, ConfigResource, EditKind};

use super::client::{CONSUMER, LATEST};
use super::fixture::{Fixture, Outcome, TOPIC, leader, outcome, run, run_with_min_isr_1};

/// The offset for each entry of the response.
async fn list_offsets(broker: &Fixture, timestamps: &[i64]) -> Vec<Outcome<i64>> {
    let partitions =
        timestamps.iter().map(|&timestamp| ListOffsetsPartition { timestamp, ..Default::default() });
    let topics = vec![ListOffsetsTopic { name: TOPIC.0.into(), partitions: partitions.collect() }];
    let response =
        broker.call(11, &ListOffsetsRequest { replica_id: CONSUMER, topics, ..Default::default() }).await;
    response.topics[0]
        .partitions
        .iter()
        .map(|found| outcome(found.error_code).map(|()| found.offset))
        .collect()
}

#[test]
fn list_offsets_11_has_no_pending_upload_and_lists_a_duplicate_partition_once() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.append(2).await;
        assert_eq!(list_offsets(&broker, &[LATEST]).await, [Ok(2)]);
        assert_eq!(list_offsets(&broker, &[-6]).await, [Ok(-1)]);
        assert_eq!(list_offsets(&broker, &[LATEST, LATEST]).await, [Err(InvalidRequest)]);
    });
}

async fn abort(broker: &Fixture, version: i16, transaction_version: i8, producer_epoch: i16) -> Outcome {
    let topics = vec![WritableTxnMarkerTopic { name: TOPIC.0.into(), partition_indexes: vec![0] }];
    let marker = WritableTxnMarker {
        producer_id: 7,
        producer_epoch,
        topics,
        transaction_version,
        ..Default::default()
    };
    let response = broker.call(version, &WriteTxnMarkersRequest { markers: vec![marker] }).await;
    outcome(response.markers[0].topics[0].partitions[0].error_code)
}

#[test]
fn a_marker_of_transaction_version_2_must_raise_the_epoch_of_an_open_transaction() {
    run_with_min_isr_1(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.begin_transaction(7).await;
        assert_eq!(abort(&broker, 2, 2, 0).await, Err(InvalidProducerEpoch));
        assert_eq!(broker.log().open_transaction_offset(7).map(Offset::get), Some(0));
        assert_eq!(abort(&broker, 2, 2, 1).await, Ok(()));
        assert_eq!(broker.log().open_transaction_offset(7).map(Offset::get), None);
        assert_eq!(abort(&broker, 2, 2, 1).await, Ok(()), "a retry");
    });
}

#[test]
fn an_older_marker_may_have_the_epoch_of_its_transaction() {
    for version in 0..=2 {
        run_with_min_isr_1(async move |broker| {
            broker.assign(leader(5, &[1])).await;
            broker.begin_transaction(7).await;
            assert_eq!(abort(&broker, version, 1, 0).await, Ok(()));
            assert_eq!(broker.log().open_transaction_offset(7).map(Offset::get), None);
        });
    }
}

#[test]
fn a_cordoned_directory_is_described_as_such_and_takes_no_replica() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        let is_cordoned =
            async || broker.call(5, &DescribeLogDirsRequest::default()).await.results[0].is_cordoned;
        let move_here = async || {
            let topic = AlterReplicaLogDirTopic::default()
                .with_name(TopicName(TOPIC.0.into()))
                .with_partitions(vec![0]);
            let dir = AlterReplicaLogDir::default().with_path("/data".into()).with_topics(vec![topic]);
            let response = broker.call(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])).await;
            outcome(response.results[0].partitions[0].error_code)
        };
        assert_eq!((is_cordoned().await, move_here().await), (false, Ok(())));
        let edit = ConfigEdit {
            name: "cordoned.log.dirs".to_owned(),
            kind: EditKind::Set,
            value: Some("/data".to_owned()),
        };
        let alteration = Alteration { resource: ConfigResource::Broker, edits: vec![edit], replaces: false };
        broker.shard.control_plane.alter_configs(vec![alteration], false).await.remove(0).unwrap();
        broker.pause(1).await;
        assert_eq!((is_cordoned().await, move_here().await), (true, Err(InvalidReplicaAssignment)));
    });
}
