//! Builds the observer's Fetch and FetchSnapshot requests, and extracts the metadata partition from their responses.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, TopicName,
    fetch_snapshot_request, fetch_snapshot_response,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_metadata::METADATA_TOPIC;
use thalweg_net::Endpoint;

use super::state::{Fetch, SnapshotPart};
use crate::bounds::observer::FETCH_BYTES_MAX;
use crate::channel::Api;

pub(super) const FETCH: Api = Api { name: "Fetch", key: ApiKey::Fetch as i16, min: 17, max: 18 };
pub(super) const FETCH_SNAPSHOT: Api =
    Api { name: "FetchSnapshot", key: ApiKey::FetchSnapshot as i16, min: 1, max: 1 };

/// The first Fetch version that carries the fetcher's known high watermark (KIP-1166).
const HIGH_WATERMARK_VERSION: i16 = 18;

/// The part of a response that is about the metadata log.
pub(super) struct Response<T> {
    /// The quorum's epoch, and the id of its leader or -1, according to the responding controller.
    pub epoch: i32,
    pub leader: i32,
    pub leader_address: Option<Endpoint>,
    pub error_code: i16,
    pub partition: T,
}

/// Builds the Fetch request. The replica id keeps its default of -1.
pub(super) fn fetch_request(fetch: &Fetch, cluster_id: &str, epoch: i32, version: i16) -> FetchRequest {
    let mut partition = FetchPartition::default()
        .with_current_leader_epoch(epoch)
        .with_fetch_offset(fetch.from.end_offset)
        .with_last_fetched_epoch(fetch.from.epoch)
        .with_partition_max_bytes(fetch.bytes_max);
    let mut wait = fetch.polling_wait;
    if version >= HIGH_WATERMARK_VERSION {
        (partition.high_watermark, wait) = (fetch.high_watermark, fetch.wait);
    }
    FetchRequest::default()
        .with_cluster_id(Some(cluster_id.to_owned().into()))
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_max_bytes(fetch.bytes_max)
        .with_topics(vec![
            FetchTopic::default().with_topic_id(METADATA_TOPIC_ID).with_partitions(vec![partition]),
        ])
}

pub(super) fn snapshot_request(part: &SnapshotPart, cluster_id: &str, epoch: i32) -> FetchSnapshotRequest {
    use fetch_snapshot_request::{PartitionSnapshot, SnapshotId, TopicSnapshot};
    let partition = PartitionSnapshot::default()
        .with_current_leader_epoch(epoch)
        .with_snapshot_id(SnapshotId::default().with_end_offset(part.id.end_offset).with_epoch(part.id.epoch))
        .with_position(part.position);
    let name = TopicName(StrBytes::from_static_str(METADATA_TOPIC));
    FetchSnapshotRequest::default()
        .with_cluster_id(Some(cluster_id.to_owned().into()))
        .with_max_bytes(FETCH_BYTES_MAX)
        .with_topics(vec![TopicSnapshot::default().with_name(name).with_partitions(vec![partition])])
}

pub(super) fn fetch_response(response: FetchResponse) -> Result<Response<PartitionData>, String> {
    check(response.error_code)?;
    let partition =
        response.responses.into_iter().flat_map(|topic| topic.partitions).next().ok_or(NO_PARTITION)?;
    let (leader, epoch) = (partition.current_leader.leader_id, partition.current_leader.leader_epoch);
    let node = response.node_endpoints.iter().find(|node| node.node_id == leader);
    let leader_address = node
        .and_then(|node| Some(Endpoint { host: node.host.to_string(), port: node.port.try_into().ok()? }));
    Ok(Response { epoch, leader: leader.0, leader_address, error_code: partition.error_code, partition })
}

pub(super) fn snapshot_response(
    response: FetchSnapshotResponse,
) -> Result<Response<fetch_snapshot_response::PartitionSnapshot>, String> {
    check(response.error_code)?;
    let partition =
        response.topics.into_iter().flat_map(|topic| topic.partitions).next().ok_or(NO_PARTITION)?;
    let (leader, epoch) = (partition.current_leader.leader_id, partition.current_leader.leader_epoch);
    let node = response.node_endpoints.iter().find(|node| node.node_id == leader);
    let leader_address = node.map(|node| Endpoint { host: node.host.to_string(), port: node.port });
    Ok(Response { epoch, leader: leader.0, leader_address, error_code: partition.error_code, partition })
}

const NO_PARTITION: &str = "its response lacks the metadata log's partition";

/// Converts an error code to a message for the log.
pub(super) fn check(error_code: i16) -> Result<(), String> {
    let Some(error) = ResponseError::try_from_code(error_code) else { return Ok(()) };
    Err(match error {
        ResponseError::NotLeaderOrFollower | ResponseError::FencedLeaderEpoch => {
            "it is not the active controller".to_owned()
        }
        ResponseError::UnknownLeaderEpoch => {
            "its epoch is older than one that another controller has reported".to_owned()
        }
        ResponseError::InconsistentClusterId => "it belongs to another cluster".to_owned(),
        ResponseError::ClusterAuthorizationFailed => {
            "this broker's principal lacks ClusterAction on the cluster".to_owned()
        }
        other => format!("it has responded with error {error_code} ({other})"),
    })
}
