//! Fetches the high watermarks of partitions from their leaders, to compute the lag of a share group.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_messages::{ListOffsetsRequest, ListOffsetsResponse};
use thalweg_runtime::{join_all, scatter};
use uuid::Uuid;

use super::coordinator::ShareCoordinator;
use super::message::TopicPartition;

type EndOffset = Result<i64, ResponseError>;

/// The API key of ListOffsets, and the newest version that Kafka 3.2.0 supports.
const LIST_OFFSETS: (i16, i16) = (2, 7);
const LATEST_TIMESTAMP: i64 = -1;
const CONSUMER_REPLICA_ID: i32 = -1;

/// A partition with the name of its topic.
struct Query {
    topic: (Uuid, StrBytes),
    index: i32,
    id: PartitionId,
}

impl ShareCoordinator {
    /// The high watermark of each partition that has a leader, with one request per leader.
    pub(crate) async fn end_offsets(
        self: &Rc<Self>,
        partitions: Vec<TopicPartition>,
    ) -> BTreeMap<TopicPartition, EndOffset> {
        let image = self.metadata.snapshot();
        let mut by_leader: BTreeMap<i32, Vec<Query>> = BTreeMap::new();
        let locate = |(topic_id, index)| {
            let topic = image.topic_by_id(topic_id)?;
            let (leader, id) =
                (topic.state(index).filter(|state| state.has_leader())?.leader, topic.partition(index)?);
            Some((leader, Query { topic: (topic_id, StrBytes::from_string(topic.name.clone())), index, id }))
        };
        for (leader, query) in partitions.into_iter().filter_map(locate) {
            by_leader.entry(leader).or_default().push(query);
        }
        let local = image.broker.id;
        let ask = |(leader, queries): (i32, Vec<Query>)| async move {
            let offsets = match leader == local {
                true => self.local_end_offsets(&queries).await,
                false => self.remote_end_offsets(leader, &queries).await,
            };
            queries.into_iter().map(|query| (query.topic.0, query.index)).zip(offsets)
        };
        join_all(by_leader.into_iter().map(ask).collect()).await.into_iter().flatten().collect()
    }

    async fn local_end_offsets(self: &Rc<Self>, queries: &[Query]) -> Vec<EndOffset> {
        let requests = queries.iter().map(|query| (self.owning_shard(query.id), query.id)).collect();
        let offsets = scatter(self, requests, |owner, ids: Vec<PartitionId>| async move {
            ids.into_iter().map(|id| Ok(owner.replicas.leader_log(id)?.high_watermark().get())).collect()
        });
        offsets
            .await
            .into_iter()
            .map(|offset| offset.unwrap_or(Err(ResponseError::NotLeaderOrFollower)))
            .collect()
    }

    async fn remote_end_offsets(&self, leader: i32, queries: &[Query]) -> Vec<EndOffset> {
        let request = request(queries);
        let response = self.state.leaders.request(self, leader, LIST_OFFSETS, &request).await;
        let response: ListOffsetsResponse = response.unwrap_or_else(|error| {
            tracing::debug!("Failed to get end offsets from broker {leader}: {error}");
            ListOffsetsResponse::default()
        });
        let mut offsets = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let offset =
                    ResponseError::try_from_code(partition.error_code).map_or(Ok(partition.offset), Err);
                offsets.insert((&topic.name, partition.partition_index), offset);
            }
        }
        let offset = |query: &Query| offsets.get(&(&query.topic.1, query.index)).copied();
        queries.iter().map(|query| offset(query).unwrap_or(Err(ResponseError::LeaderNotAvailable))).collect()
    }
}

fn request(queries: &[Query]) -> ListOffsetsRequest {
    let mut topics: BTreeMap<StrBytes, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for query in queries {
        let partition = ListOffsetsPartition {
            partition_index: query.index,
            timestamp: LATEST_TIMESTAMP,
            ..Default::default()
        };
        topics.entry(query.topic.1.clone()).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name, partitions }).collect();
    ListOffsetsRequest { replica_id: CONSUMER_REPLICA_ID, topics, ..Default::default() }
}
