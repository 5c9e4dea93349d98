//! Measures the lag of this shard's groups on the partitions that other brokers lead, with ListOffsets requests per leader.
//!
//! Invariant: a measurement pairs a committed offset with a high watermark that was read after it. An older high watermark
//! against a newer commit would hide lag.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::MetadataImage;
use thalweg_runtime::{LogLimiter, join_all};
use uuid::Uuid;

use super::Peers;
use crate::bounds::SURVEY_PARTITIONS_PER_TURN;
use crate::findings::{Measurement, Measurements};

/// ListOffsets in its first flexible version.
const LIST_OFFSETS: (i16, i16) = (ApiKey::ListOffsets as i16, 6);
/// A consumer gets the high watermark, whereas a replica would get the log end offset.
const CONSUMER: BrokerId = BrokerId(-1);
const LATEST: i64 = -1;

static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// Topic ids and partition indexes, sorted so that a topic's partitions are adjacent.
type Partitions = BTreeSet<(Uuid, i32)>;

/// The committed offsets on partitions that this broker does not lead.
#[derive(Default)]
struct Plan {
    commits: Vec<(String, Vec<(PartitionId, i64)>)>,
    by_leader: BTreeMap<i32, Partitions>,
}

/// Runs one round of measurements. Where one fails, as during a leader change, the `previous` one stays until
/// it is too old.
pub(super) async fn measure(peers: &Peers<'_>, previous: &Measurements) -> Measurements {
    let (io, image) = (&peers.surveyor.io, peers.surveyor.metadata.snapshot());
    if image.brokers().keys().all(|id| *id == image.broker.id) {
        return Measurements::new();
    }
    let at = io.now();
    let plan = plan(io, &image, group::positions(&peers.surveyor.groups).await.groups).await;
    let requests =
        plan.by_leader.iter().map(|(leader, partitions)| query_leader(peers, &image, *leader, partitions));
    let ends: BTreeMap<i32, _> =
        plan.by_leader.keys().copied().zip(join_all(requests.collect()).await).collect();
    let end_of = |id: PartitionId| ends.get(&image.partition_state(id)?.leader)?.get(&id);
    let (mut measurements, mut turn) = (Measurements::new(), YieldCounter::default());
    for (group, commits) in plan.commits {
        let (before, mut now) = (previous.get(&group), HashMap::with_capacity(commits.len()));
        for (id, committed) in commits {
            let taken = end_of(id).map(|end| Measurement::Taken { committed, high_watermark: *end, at });
            now.insert(id, taken.or_else(|| before?.get(&id).copied()).unwrap_or(Measurement::Failed));
            turn.step(io).await;
        }
        measurements.insert(group, now);
    }
    measurements
}

async fn plan(io: &Io, image: &MetadataImage, groups: Vec<group::Position>) -> Plan {
    let (mut plan, mut turn) = (Plan::default(), YieldCounter::default());
    for group in groups {
        let mut commits = Vec::new();
        for (topic, index, offset) in group.offsets {
            turn.step(io).await;
            let Some(topic) = image.topic(&topic) else { continue };
            let Some(state) = topic.state(index).filter(|state| state.leader != image.broker.id) else {
                continue;
            };
            commits.push((PartitionId { topic: topic.id, index }, offset));
            if state.has_leader() {
                plan.by_leader.entry(state.leader).or_default().insert((topic.id, index));
            }
        }
        plan.commits.push((group.group, commits));
    }
    plan
}

/// The high watermarks that `leader` reports. The first request that fails ends the round for that leader.
async fn query_leader(
    peers: &Peers<'_>,
    image: &MetadataImage,
    leader: i32,
    partitions: &Partitions,
) -> HashMap<PartitionId, i64> {
    let (mut ends, mut left) =
        (HashMap::with_capacity(partitions.len()), partitions.iter().copied().peekable());
    while left.peek().is_some() {
        let request = request(image, left.by_ref().take(SURVEY_PARTITIONS_PER_TURN));
        match peers.request::<ListOffsetsResponse>(leader, LIST_OFFSETS, &request).await {
            Ok(response) => {
                warn_if_denied(&peers.surveyor.io, leader, &response);
                ends.extend(high_watermarks(image, &response));
            }
            Err(error) => {
                tracing::debug!("Failed to list offsets on broker {leader} for the consumer lag: {error}");
                break;
            }
        }
    }
    ends
}

fn request(image: &MetadataImage, partitions: impl Iterator<Item = (Uuid, i32)>) -> ListOffsetsRequest {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for (id, index) in partitions {
        let Some(topic) = image.topic_by_id(id) else { continue };
        // Send the leader epoch, so that a broker whose role differs from this broker's metadata returns an error.
        let partition = ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_current_leader_epoch(topic.state(index).map_or(-1, |state| state.leader_epoch))
            .with_timestamp(LATEST);
        match topics.last_mut().filter(|last| last.name.as_str() == topic.name) {
            Some(last) => last.partitions.push(partition),
            None => {
                let name = TopicName(StrBytes::from_string(topic.name.clone()));
                topics.push(ListOffsetsTopic::default().with_name(name).with_partitions(vec![partition]));
            }
        }
    }
    ListOffsetsRequest::default().with_replica_id(CONSUMER).with_topics(topics)
}

fn high_watermarks<'a>(
    image: &'a MetadataImage,
    response: &'a ListOffsetsResponse,
) -> impl Iterator<Item = (PartitionId, i64)> + 'a {
    response.topics.iter().flat_map(move |topic| {
        let found = topic.partitions.iter().filter(|found| found.error_code == 0 && found.offset >= 0);
        found.filter_map(move |found| {
            Some((image.partition(&topic.name, found.partition_index)?, found.offset))
        })
    })
}

/// Warns about an authorization failure. Other errors are transient, but this one needs the operator.
fn warn_if_denied(io: &Io, leader: i32, response: &ListOffsetsResponse) {
    let denied = ResponseError::TopicAuthorizationFailed.code();
    let topic =
        response.topics.iter().find(|topic| topic.partitions.iter().any(|found| found.error_code == denied));
    if let Some(topic) = topic
        && LOG_LIMITER.due(String::new(), io.now()).is_some()
    {
        tracing::warn!(
            "Consumer lag on topic {} is unknown: broker {leader} does not authorize this broker to describe it. Add the \
             brokers' principal to super.users, or grant it Describe on all topics",
            topic.name.as_str()
        );
    }
}

/// Counts the steps of a long loop, and lets the shard's other tasks run in between.
#[derive(Default)]
struct YieldCounter(usize);

impl YieldCounter {
    async fn step(&mut self, io: &Io) {
        self.0 += 1;
        if self.0.is_multiple_of(SURVEY_PARTITIONS_PER_TURN) {
            io.yield_now().await;
        }
    }
}
