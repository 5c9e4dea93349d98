//! OffsetForLeaderEpoch (key 23), versions 0 to 4: the end offset of a leader epoch (KIP-101, KIP-320).
//!
//! Consumers send it after the leader epoch changes, which also happens on a restart after an unclean shutdown. Records
//! that they hold beyond the returned offset were never committed. Versions 0 and 1 have no current leader epoch, and
//! the version 0 response has no epoch.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::log::EpochEnd;
use thalweg_protocol::wire::{Reader, WireError};
use thalweg_runtime::{InTurns, Turns, scatter};

use super::{Api, DataServices, Handler, Reply, Request, RequestError, oldest};
use crate::authorizer::{Access, CLUSTER, Operation, ResourceKind};

pub(crate) static API: Api = Api {
    key: 23,
    name: "OffsetForLeaderEpoch",
    versions: (0, 4),
    flexible: 4,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

struct Query {
    partition: PartitionId,
    current_leader_epoch: i32,
    leader_epoch: i32,
}

/// The result of one partition, in request order; `None` if its owning shard still has to look it up.
type Planned = Option<Result<EpochEnd, ResponseError>>;

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let topics: fn(&mut OffsetForLeaderEpochRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let body = match request.version {
        ..OLDEST => request.read_in_turns(&services.io, read_old, topics).await?,
        version => request.decode_in_turns(&services.io, version, topics).await?,
    };
    let (mut results, queries) = plan(&services, &request.access(&services.authorizer), &body).await;
    let mut outcomes = scatter(&services, queries, run_queries).await.into_iter();
    for result in results.iter_mut().filter(|result| result.is_none()) {
        *result = Some(outcomes.next().flatten().unwrap_or(Err(ResponseError::NotLeaderOrFollower)));
    }
    let reply = |topics| {
        let response = OffsetForLeaderEpochResponse::default().with_topics(topics);
        if request.version < OLDEST { reply_old(&request, &response) } else { request.reply(&response) }
    };
    request.reply_in_turns(&services.io, respond(body, results).map(Some), reply).await
}

/// The oldest version that `kafka-protocol` supports.
const OLDEST: i16 = 2;

/// Decodes the body of a version that `kafka-protocol` does not support.
///
/// # Errors
/// If the body is truncated.
pub(crate) fn read_old(body: &[u8]) -> Result<OffsetForLeaderEpochRequest, WireError> {
    let topics = oldest::elements(&mut Reader::new(body, false), |reader| {
        let name = TopicName(StrBytes::from_string(reader.string()?.to_owned()));
        let partitions = oldest::elements(reader, |reader| {
            let (partition, leader_epoch) = (reader.i32()?, reader.i32()?);
            let requested = OffsetForLeaderPartition::default().with_partition(partition);
            Ok(requested.with_current_leader_epoch(-1).with_leader_epoch(leader_epoch))
        })?;
        Ok(OffsetForLeaderTopic::default().with_topic(name).with_partitions(partitions))
    })?;
    Ok(OffsetForLeaderEpochRequest::default().with_topics(topics))
}

fn reply_old(request: &Request, response: &OffsetForLeaderEpochResponse) -> Result<Reply, RequestError> {
    oldest::reply(request, |body| {
        body.count(Some(response.topics.len()))?;
        for topic in &response.topics {
            body.string(&topic.topic)?;
            body.count(Some(topic.partitions.len()))?;
            for end in &topic.partitions {
                body.i16(end.error_code);
                body.i32(end.partition);
                if request.version > 0 {
                    body.i32(end.leader_epoch);
                }
                body.i64(end.end_offset);
            }
        }
        Ok(())
    })
}

async fn plan(
    services: &DataServices,
    access: &Access,
    body: &OffsetForLeaderEpochRequest,
) -> (Vec<Planned>, Vec<(ShardId, Query)>) {
    let (image, mut turns) = (services.metadata.snapshot(), Turns::new(&services.io));
    let (mut results, mut queries) = (Vec::new(), Vec::new());
    // Followers send this request too, and have ClusterAction instead of Describe.
    let sees_all = access.would_allow(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER);
    for topic in &body.topics {
        turns.step().await;
        if !sees_all && !access.allows_topic(Operation::Describe, &topic.topic) {
            let refused = topic.partitions.iter().map(|_| Some(Err(ResponseError::TopicAuthorizationFailed)));
            results.extend(refused);
            continue;
        }
        for requested in &topic.partitions {
            let Some(partition) = image.partition(&topic.topic, requested.partition) else {
                results.push(Some(Err(ResponseError::UnknownTopicOrPartition)));
                continue;
            };
            let query = Query {
                partition,
                current_leader_epoch: requested.current_leader_epoch,
                leader_epoch: requested.leader_epoch,
            };
            queries.push((services.owning_shard(partition), query));
            results.push(None);
        }
    }
    (results, queries)
}

async fn run_queries(
    services: Rc<DataServices>,
    queries: Vec<Query>,
) -> Vec<Result<EpochEnd, ResponseError>> {
    queries.iter().map(|query| run_query(&services, query)).collect_in_turns(&services.io).await
}

fn run_query(services: &DataServices, query: &Query) -> Result<EpochEnd, ResponseError> {
    let refusal = |error| services.replicas.role_error(query.partition, query.current_leader_epoch, error);
    let log = services.replicas.leader_log(query.partition).map_err(refusal)?;
    if log.corruption().is_some() {
        return Err(ResponseError::KafkaStorageError);
    }
    thalweg_replication::check_leader_epoch(query.current_leader_epoch, log.leader_epoch())?;
    Ok(log.epoch_end(query.leader_epoch))
}

fn respond(
    body: OffsetForLeaderEpochRequest,
    results: Vec<Planned>,
) -> impl Iterator<Item = OffsetForLeaderTopicResult> {
    let mut results = results.into_iter().flatten();
    body.topics.into_iter().map(move |topic| {
        let partitions = topic.partitions.iter().zip(results.by_ref());
        OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(
            partitions.map(|(requested, result)| respond_one(requested.partition, result)).collect(),
        )
    })
}

fn respond_one(index: i32, result: Result<EpochEnd, ResponseError>) -> EpochEndOffset {
    let response = EpochEndOffset::default().with_partition(index);
    match result {
        Ok(end) => response.with_leader_epoch(end.epoch).with_end_offset(end.end_offset),
        Err(error) => response.with_error_code(error.code()).with_leader_epoch(-1).with_end_offset(-1),
    }
}

#[cfg(test)]
mod tests {
    use super::super::encode_reply;
    use super::*;

    #[test]
    fn every_version_can_be_encoded() {
        let topic =
            OffsetForLeaderTopic::default().with_partitions(vec![OffsetForLeaderPartition::default(); 2]);
        let body = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        for version in OLDEST..=API.versions.1 {
            let end = EpochEnd { epoch: 3, end_offset: 4 };
            let results = vec![Some(Ok(end)), Some(Err(ResponseError::FencedLeaderEpoch))];
            let topics = respond(body.clone(), results).collect();
            let encoded =
                encode_reply(1, false, &OffsetForLeaderEpochResponse::default().with_topics(topics), version);
            assert!(encoded.is_ok(), "version {version}");
        }
    }
}
