//! DescribeProducers (key 61), version 0: the producer state of partitions (KIP-664).
//!
//! As in Kafka, each producer has its last sequence number and the start offset of its open transaction (-1 if there is
//! none). Duplicate partitions are described once.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, ProducerId};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::log::ProducerEntry;
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::check_topic_name;
use thalweg_runtime::{InTurns, Turns, scatter};

use super::{Api, DataServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;

pub(crate) static API: Api = Api {
    key: 61,
    name: "DescribeProducers",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

/// Producers, each with the first offset of its open transaction.
type QueryResult = Result<Vec<(ProducerEntry, Option<i64>)>, ResponseError>;

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut DescribeProducersRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let mut requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let (mut seen, mut turns) = (HashSet::with_capacity(requested.topics.len()), Turns::new(&services.io));
    for topic in &mut requested.topics {
        turns.step().await;
        topic.partition_indexes.retain(|index| seen.insert((topic.name.clone(), *index)));
    }
    let mut queries: Vec<(ShardId, PartitionId)> = Vec::new();
    let mut known = Vec::new();
    {
        let (access, image) = (request.access(&services.authorizer), services.metadata.snapshot());
        for topic in &requested.topics {
            let is_allowed = access.allows_topic(Operation::Read, &topic.name);
            for index in &topic.partition_indexes {
                turns.step().await;
                let id = image.partition(&topic.name, *index).filter(|_| is_allowed);
                queries.extend(id.map(|id| (services.owning_shard(id), id)));
                known.push(match id {
                    Some(_) => Ok(()),
                    None if check_topic_name(&topic.name).is_err() => {
                        Err(ResponseError::InvalidTopicException)
                    }
                    None if is_allowed => Err(ResponseError::UnknownTopicOrPartition),
                    None => Err(ResponseError::TopicAuthorizationFailed),
                });
            }
        }
    }
    let mut outcomes = scatter(&services, queries, inspect_all).await.into_iter();
    let mut results = known.into_iter().map(|known| match known {
        Ok(()) => outcomes.next().flatten().unwrap_or(Err(ResponseError::NotLeaderOrFollower)),
        Err(error) => Err(error),
    });
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().zip(results.by_ref());
        let partitions = partitions.map(|(index, result)| partition(*index, result)).collect();
        TopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    let reply = |topics| request.reply(&DescribeProducersResponse::default().with_topics(topics));
    request.reply_in_turns(&services.io, topics.map(Some), reply).await
}

async fn inspect_all(services: Rc<DataServices>, queries: Vec<PartitionId>) -> Vec<QueryResult> {
    let inspect = |id| {
        // A follower has the producer state too, and may be queried with `--broker-id`.
        let log = services.storage.log(id).map_or_else(|| services.replicas.leader_log(id), Ok)?;
        let with_transaction = |producer: ProducerEntry| {
            let open = log.open_transaction_offset(producer.producer_id).map(Offset::get);
            (producer, open)
        };
        Ok(log.active_producers().into_iter().map(with_transaction).collect())
    };
    queries.into_iter().map(inspect).collect_in_turns(&services.io).await
}

fn partition(index: i32, outcome: QueryResult) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(index);
    match outcome {
        Ok(producers) => response
            .with_error_message(None)
            .with_active_producers(producers.into_iter().map(producer).collect()),
        Err(error) => {
            let message = match error {
                ResponseError::TopicAuthorizationFailed => "Topic authorization failed.",
                ResponseError::InvalidTopicException => "Topic name is invalid.",
                _ => "This server does not host this topic-partition.",
            };
            response
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_static_str(message)))
        }
    }
}

fn producer((entry, open): (ProducerEntry, Option<i64>)) -> ProducerState {
    let last = entry.batches.back();
    ProducerState::default()
        .with_producer_id(ProducerId(entry.producer_id))
        .with_producer_epoch(i32::from(entry.epoch))
        .with_last_sequence(last.map_or(-1, |batch| batch.last_sequence))
        .with_last_timestamp(entry.last_timestamp_ms())
        .with_coordinator_epoch(entry.marker.map_or(-1, |marker| marker.coordinator_epoch))
        .with_current_txn_start_offset(open.unwrap_or(-1))
}
