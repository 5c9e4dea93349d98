//! The console share consumer against brokers that fence it, move its partition and refuse its session.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ApiKey, BrokerId, FindCoordinatorResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use thalweg_cli::failure::Failure;
use thalweg_cli::{console_share_consumer, tool};
use thalweg_messages::share_fetch_response::{AcquiredRecords, PartitionData, ShareFetchableTopicResponse};
use thalweg_messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use thalweg_protocol::batch::BatchBuilder;
use uuid::Uuid;

use crate::fake_broker::{FakeBroker, encoded};
use crate::metadata;

const TOPIC_ID: Uuid = Uuid::from_u128(7);

/// The response of the coordinator at `port`, while the broker at `leader_port` leads the only partition.
/// The coordinator forgets the member once before it assigns that partition.
fn coordinate(port: u16, leader_port: u16, api: ApiKey, count: usize) -> Bytes {
    let heartbeat = ShareGroupHeartbeatResponse::default().with_member_epoch(2);
    match (api, count) {
        (ApiKey::Metadata, _) => {
            let mut response = metadata(port);
            response.brokers.push(metadata(leader_port).brokers.remove(0).with_node_id(BrokerId(2)));
            let partition = MetadataResponsePartition::default().with_leader_id(BrokerId(2));
            let topic =
                MetadataResponseTopic::default().with_topic_id(TOPIC_ID).with_partitions(vec![partition]);
            encoded(&response.with_topics(vec![topic]), 12)
        }
        (ApiKey::FindCoordinator, _) => {
            let own = Coordinator::default()
                .with_node_id(BrokerId(1))
                .with_host("127.0.0.1".into())
                .with_port(port.into());
            encoded(&FindCoordinatorResponse::default().with_coordinators(vec![own]), 4)
        }
        (ApiKey::ShareGroupHeartbeat, 0) => encoded(&heartbeat, 1),
        (ApiKey::ShareGroupHeartbeat, 1) => {
            encoded(&heartbeat.with_error_code(ResponseError::UnknownMemberId.code()), 1)
        }
        (ApiKey::ShareGroupHeartbeat, _) => {
            let assigned = TopicPartitions::default().with_topic_id(TOPIC_ID).with_partitions(vec![0]);
            let assignment = Assignment::default().with_topic_partitions(vec![assigned]);
            encoded(&heartbeat.with_heartbeat_interval_ms(i32::MAX).with_assignment(Some(assignment)), 1)
        }
        _ => encoded(&ShareAcknowledgeResponse::default(), 2),
    }
}

fn fetched(partition: PartitionData) -> Bytes {
    let topic = ShareFetchableTopicResponse { topic_id: TOPIC_ID, partitions: vec![partition] };
    encoded(&ShareFetchResponse { responses: vec![topic], ..ShareFetchResponse::default() }, 2)
}

/// Acquired records whose values are their offsets.
fn records(first_offset: i64, last_offset: i64) -> Bytes {
    let mut batch = BatchBuilder::new().base_offset(first_offset);
    for offset in first_offset..=last_offset {
        batch.push(1, None, Some(offset.to_string().as_bytes()), &[]);
    }
    fetched(PartitionData {
        records: batch.build().into(),
        acquired_records: vec![AcquiredRecords { first_offset, last_offset, delivery_count: 1 }],
        ..PartitionData::default()
    })
}

fn consume(broker: &FakeBroker, out: &mut dyn Write) -> Result<(), Failure> {
    let line = format!(
        "--bootstrap-server {} --topic t --max-messages 3 --timeout-ms 60000 --command-property retry.backoff.ms=1",
        broker.address()
    );
    tool::start(&console_share_consumer::TOOL, &line.split(' ').map(str::to_owned).collect::<Vec<_>>(), out)
}

/// The ranges that were acknowledged when the only session with a broker was closed.
fn acknowledged_at_close(broker: &FakeBroker) -> Vec<(i64, i64, Vec<i8>)> {
    let [close] = broker.requests::<ShareAcknowledgeRequest>().try_into().unwrap();
    assert_eq!(close.share_session_epoch, -1);
    let partitions = close.topics.into_iter().flat_map(|topic| topic.partitions);
    let batches = partitions.flat_map(|partition| partition.acknowledgement_batches);
    batches.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types)).collect()
}

#[test]
fn a_share_consumer_rejoins_follows_the_leader_and_acknowledges_only_what_it_printed() {
    let new_leader = FakeBroker::start(|_, api, count| match (api, count) {
        (ApiKey::ShareFetch, 0) => {
            let error_code = ResponseError::ShareSessionLimitReached.code();
            encoded(&ShareFetchResponse { error_code, ..ShareFetchResponse::default() }, 2)
        }
        (ApiKey::ShareFetch, _) => records(1, 5),
        _ => encoded(&ShareAcknowledgeResponse::default(), 2),
    });
    let (new_port, has_moved) = (new_leader.port(), Arc::new(AtomicBool::new(false)));
    let old_leader = FakeBroker::start(move |port, api, count| match (api, count) {
        (ApiKey::ShareFetch, 0) => records(0, 0),
        (ApiKey::ShareFetch, _) => {
            has_moved.store(true, Ordering::SeqCst);
            fetched(PartitionData {
                error_code: ResponseError::NotLeaderOrFollower.code(),
                ..PartitionData::default()
            })
        }
        _ => coordinate(port, if has_moved.load(Ordering::SeqCst) { new_port } else { port }, api, count),
    });
    let mut out = Vec::new();
    consume(&old_leader, &mut out).unwrap();
    assert_eq!(out, b"0\n1\n2\n");

    let heartbeats = old_leader.requests::<ShareGroupHeartbeatRequest>();
    let heartbeats: Vec<_> =
        heartbeats.iter().map(|one| (one.member_epoch, one.subscribed_topic_names.is_some())).collect();
    assert_eq!(heartbeats, [(0, true), (2, false), (0, true), (-1, false)]);
    let epochs = |broker: &FakeBroker| -> Vec<i32> {
        broker.requests::<ShareFetchRequest>().iter().map(|fetch| fetch.share_session_epoch).collect()
    };
    assert_eq!((epochs(&old_leader), epochs(&new_leader)), (vec![0, 1], vec![0, 0]));
    assert_eq!(
        old_leader.requests::<ShareFetchRequest>()[1].topics[0].partitions[0].acknowledgement_batches.len(),
        1
    );
    assert_eq!(acknowledged_at_close(&old_leader), []);
    assert_eq!(acknowledged_at_close(&new_leader), [(1, 2, vec![1])]);
}

/// Buffers writes, and then fails to flush them.
struct FullDisk(bool);

impl Write for FullDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = true;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

#[test]
fn records_that_did_not_reach_stdout_are_not_acknowledged() {
    let broker = FakeBroker::start(|port, api, count| match api {
        ApiKey::ShareFetch => records(0, 1),
        _ => coordinate(port, port, api, count),
    });
    assert!(matches!(consume(&broker, &mut FullDisk(false)), Err(Failure::Output(_))));
    assert_eq!(broker.request_count(ApiKey::ShareFetch), 1);
    assert_eq!(acknowledged_at_close(&broker), []);
}
