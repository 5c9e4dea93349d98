//! A voter's responses to observers: Fetch, FetchSnapshot and DescribeQuorum (Kafka's `KafkaRaftClient`).

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::log::{Found, Log, Position};
use crate::settings::{CLUSTER_ID, LISTENER, Settings};
use crate::wire::{text, topic_name};

pub(crate) const TOPIC_ID: Uuid = Uuid::from_u128(1);
pub(crate) const TOPIC_NAME: &str = "__cluster_metadata";

/// One voter's view of the quorum.
pub(crate) struct Voter<'a> {
    pub id: i32,
    pub epoch: i32,
    pub leader: Option<i32>,
    /// The high watermark; -1 until the leader has committed a record of its own epoch.
    pub high_watermark: i64,
    pub log: &'a Log,
    pub settings: &'a Settings,
}

impl Voter<'_> {
    /// Returns the current response, and how long the fetch may wait for new data instead.
    pub fn fetch(&self, request: &FetchRequest) -> (FetchResponse, Duration) {
        let refuse =
            |error: ResponseError| (FetchResponse::default().with_error_code(error.code()), Duration::ZERO);
        if is_of_another_cluster(&request.cluster_id) {
            return refuse(InconsistentClusterId);
        }
        let [topic] = &request.topics[..] else { return refuse(InvalidRequest) };
        let ([wanted], TOPIC_ID) = (&topic.partitions[..], topic.topic_id) else {
            return refuse(InvalidRequest);
        };
        let (bytes_max, mut wait_ms) = (self.settings.response_bytes_max.min(request.max_bytes as usize), 0);
        let mut found = fetch_response::PartitionData::default().with_log_start_offset(self.log.start());
        (found.current_leader.leader_id, found.current_leader.leader_epoch) = (self.leader_id(), self.epoch);
        found.high_watermark = self.high_watermark;
        match self.read(wanted, bytes_max) {
            Err(error) => (found.error_code, found.high_watermark) = (error.code(), -1),
            Ok(Found::Snapshot(id)) => {
                (found.snapshot_id.end_offset, found.snapshot_id.epoch) = (id.offset, id.epoch)
            }
            Ok(Found::Diverging(end)) => {
                (found.diverging_epoch.end_offset, found.diverging_epoch.epoch) = (end.offset, end.epoch);
            }
            Ok(Found::Records(records)) if !records.is_empty() => found.records = Some(records),
            Ok(Found::Records(_)) if self.high_watermark > wanted.high_watermark => (),
            Ok(Found::Records(_)) => wait_ms = request.max_wait_ms as u64,
        }
        (self.fetch_response(found), Duration::from_millis(wait_ms))
    }

    fn read(&self, wanted: &fetch_request::FetchPartition, bytes_max: usize) -> Result<Found, ResponseError> {
        let from = Position { offset: wanted.fetch_offset, epoch: wanted.last_fetched_epoch };
        if from.offset < 0 || !(0..=wanted.current_leader_epoch).contains(&from.epoch) {
            return Err(InvalidRequest);
        }
        self.check_leader(wanted.current_leader_epoch).map(|()| self.log.read(from, bytes_max))
    }

    fn fetch_response(&self, found: fetch_response::PartitionData) -> FetchResponse {
        let endpoint = self.leader_address().map(|(host, port)| {
            let node = fetch_response::NodeEndpoint::default().with_node_id(self.leader_id());
            node.with_host(host).with_port(port.into())
        });
        let topic = fetch_response::FetchableTopicResponse::default().with_topic_id(TOPIC_ID);
        FetchResponse::default()
            .with_responses(vec![topic.with_partitions(vec![found])])
            .with_node_endpoints(Vec::from_iter(endpoint))
    }

    pub fn fetch_snapshot(&self, request: &FetchSnapshotRequest) -> FetchSnapshotResponse {
        if is_of_another_cluster(&request.cluster_id) {
            return FetchSnapshotResponse::default().with_error_code(InconsistentClusterId.code());
        }
        let wanted = &request.topics[0].partitions[0];
        assert_eq!((request.topics[0].name.as_str(), wanted.partition), (TOPIC_NAME, 0));
        let id = Position { offset: wanted.snapshot_id.end_offset, epoch: wanted.snapshot_id.epoch };
        let mut found = fetch_snapshot_response::PartitionSnapshot::default();
        (found.current_leader.leader_id, found.current_leader.leader_epoch) = (self.leader_id(), self.epoch);
        match self.snapshot(wanted.current_leader_epoch, id, wanted.position) {
            Ok(bytes) => {
                let (start, length) = (wanted.position as usize, request.max_bytes as usize);
                let end = bytes.len().min(start + length.min(self.settings.response_bytes_max));
                (found.snapshot_id.end_offset, found.snapshot_id.epoch) = (id.offset, id.epoch);
                (found.size, found.position) = (bytes.len() as i64, wanted.position);
                found.unaligned_records = bytes.slice(start..end);
            }
            Err(error) => found.error_code = error.code(),
        }
        let topic = fetch_snapshot_response::TopicSnapshot::default().with_name(topic_name(TOPIC_NAME));
        let endpoint = self.leader_address().map(|(host, port)| {
            let node = fetch_snapshot_response::NodeEndpoint::default().with_node_id(self.leader_id());
            node.with_host(host).with_port(port)
        });
        FetchSnapshotResponse::default()
            .with_topics(vec![topic.with_partitions(vec![found])])
            .with_node_endpoints(Vec::from_iter(endpoint))
    }

    /// Kafka 4.4.0 responds with UNKNOWN_SERVER_ERROR in place of SNAPSHOT_NOT_FOUND and POSITION_OUT_OF_RANGE.
    fn snapshot(&self, epoch: i32, id: Position, position: i64) -> Result<&Bytes, ResponseError> {
        self.check_leader(epoch)?;
        self.log
            .snapshot(id)
            .filter(|bytes| (0..bytes.len() as i64).contains(&position))
            .ok_or(UnknownServerError)
    }

    pub fn describe_quorum(&self, version: i16) -> DescribeQuorumResponse {
        use describe_quorum_response::*;
        let (mut found, mut nodes) = (PartitionData::default(), Vec::new());
        if let Err(error) = self.check_leader(self.epoch) {
            found.error_code = error.code();
        } else {
            (found.leader_id, found.leader_epoch) = (self.leader_id(), self.epoch);
            found.high_watermark = self.high_watermark;
            for (id, address) in &self.settings.voters {
                let voter = ReplicaState::default().with_replica_id(BrokerId(*id));
                found.current_voters.push(voter.with_log_end_offset(self.log.end()));
                let listener = Listener::default().with_name(text(LISTENER)).with_port(address.port());
                let listeners = vec![listener.with_host(text(&address.ip().to_string()))];
                nodes.extend(
                    (version >= 2)
                        .then(|| Node::default().with_node_id(BrokerId(*id)).with_listeners(listeners)),
                );
            }
        }
        let topic = TopicData::default().with_topic_name(topic_name(TOPIC_NAME)).with_partitions(vec![found]);
        DescribeQuorumResponse::default().with_topics(vec![topic]).with_nodes(nodes)
    }

    fn check_leader(&self, epoch: i32) -> Result<(), ResponseError> {
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => Err(FencedLeaderEpoch),
            std::cmp::Ordering::Greater => Err(UnknownLeaderEpoch),
            std::cmp::Ordering::Equal if self.leader == Some(self.id) => Ok(()),
            std::cmp::Ordering::Equal => Err(NotLeaderOrFollower),
        }
    }

    fn leader_id(&self) -> BrokerId {
        BrokerId(self.leader.unwrap_or(-1))
    }

    fn leader_address(&self) -> Option<(StrBytes, u16)> {
        let address = self.settings.address(self.leader?)?;
        Some((text(&address.ip().to_string()), address.port()))
    }
}

fn is_of_another_cluster(cluster_id: &Option<StrBytes>) -> bool {
    cluster_id.as_ref().is_some_and(|id| id.as_str() != CLUSTER_ID)
}
