//! DeleteRecords (key 21), versions 0 to 2: advances the log start offset.
//!
//! The response guarantees that the new start offset is on stable storage, so neither a restart nor a power loss brings
//! the records back. Segments are deleted in the background. -1 means the high watermark, and an offset below the start
//! has no effect. In a cluster the guarantee covers all ISR members and all other live replicas, which are awaited for
//! up to `timeout_ms`. Unlike Kafka, it refuses `__remote_log_metadata` while tiered topics need that.
//!
//! A broker that has lost its log sends the request to the follower that succeeds it, with a [`LogStart`].

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::{MetadataImage, tiering};
use thalweg_replication::{LogStart, ReplicationWait, WaitCondition};
use thalweg_runtime::{Turns, detached_call_on, scatter};

use super::{Api, DataServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::canary::Canary;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 21,
    name: "DeleteRecords",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

/// A partition and its requested log start offset.
type Query = (PartitionId, i64);
/// The log start offset after the deletion.
type QueryResult = Result<i64, ResponseError>;
/// The leader's log start offset after the deletion, and its leader epoch.
type Deleted = Result<(i64, i32), ResponseError>;

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut DeleteRecordsRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let body = request.decode_in_turns(&services.io, request.version, list).await?;
    if let [topic] = &body.topics[..]
        && let [partition] = &topic.partitions[..]
        && let Some(start) = LogStart::of_request(partition)
    {
        let index = partition.partition_index;
        let adopted = result(index, adopt(&services, &request, (topic.name.as_str(), index), start).await);
        let topic =
            DeleteRecordsTopicResult::default().with_name(topic.name.clone()).with_partitions(vec![adopted]);
        return request.reply(&DeleteRecordsResponse::default().with_topics(vec![topic]));
    }
    let (mut responses, mut queries) = (Vec::new(), Vec::new());
    let access = request.access(&services.authorizer);
    let mut turns = Turns::new(&services.io);
    for topic in &body.topics {
        let is_allowed = access.allows_topic(Operation::Delete, &topic.name);
        for partition in &topic.partitions {
            turns.step().await;
            let known = match is_allowed {
                true => checked(&services.metadata.image(), &topic.name, partition.partition_index),
                false => Err(ResponseError::TopicAuthorizationFailed),
            };
            match known {
                Ok(id) => {
                    queries.push((services.owning_shard(id), (id, partition.offset)));
                    responses.push(None);
                }
                Err(error) => responses.push(Some(Err(error))),
            }
        }
    }
    let queries: Vec<(ShardId, Query)> = queries;
    let partitions: Vec<PartitionId> = queries.iter().map(|(_, (id, _))| *id).collect();
    let deleted = scatter(&services, queries, delete_all).await.into_iter();
    let mut deleted: Vec<Deleted> =
        deleted.map(|one| one.unwrap_or(Err(ResponseError::NotLeaderOrFollower))).collect();
    if !Canary::DeleteRecordsOnLeaderOnly.is_active() {
        wait_for_followers(&services, &partitions, &mut deleted, body.timeout_ms).await;
    }
    let mut deleted = deleted.into_iter().map(|one| one.map(|(start, _)| start));
    let mut responses = responses.into_iter().map(|response: Option<QueryResult>| {
        response.unwrap_or_else(|| deleted.next().unwrap_or(Err(ResponseError::NotLeaderOrFollower)))
    });
    let topics = body.topics.into_iter().map(|topic| {
        let results = topic.partitions.iter().zip(responses.by_ref());
        let results =
            results.map(|(requested, response)| result(requested.partition_index, response)).collect();
        DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(results)
    });
    let reply = |topics| request.reply(&DeleteRecordsResponse::default().with_topics(topics));
    request.reply_in_turns(&services.io, topics.map(Some), reply).await
}

/// Moves a follower's log start offset at another broker's request.
async fn adopt(
    services: &Rc<DataServices>,
    request: &Request,
    (topic, index): (&str, i32),
    start: LogStart,
) -> QueryResult {
    if !request.access(&services.authorizer).allows_cluster(Operation::ClusterAction) {
        return Err(ResponseError::TopicAuthorizationFailed);
    }
    let id =
        services.metadata.image().partition(topic, index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let adopt = move |there: Rc<DataServices>| async move { there.replicas.adopt_log_start(id, start).await };
    let adopted = detached_call_on(services, services.owning_shard(id), adopt).await;
    adopted.unwrap_or(Err(ResponseError::KafkaStorageError))
}

async fn wait_for_followers(
    services: &Rc<DataServices>,
    partitions: &[PartitionId],
    deleted: &mut [Deleted],
    timeout_ms: i32,
) {
    let awaited = partitions.iter().zip(&*deleted).filter_map(|(partition, deleted)| {
        let (start, leader_epoch) = deleted.ok()?;
        Some(ReplicationWait {
            partition: *partition,
            leader_epoch,
            until: WaitCondition::DeletedBelow(start),
        })
    });
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    let outcomes = services.replicas.wait_for_all(awaited.collect(), timeout).await;
    for (deleted, outcome) in deleted.iter_mut().filter(|deleted| deleted.is_ok()).zip(outcomes) {
        *deleted = outcome.and(*deleted);
    }
}

/// Resolves the partition, if clients may delete its records.
fn checked(image: &MetadataImage, name: &str, index: i32) -> Result<PartitionId, ResponseError> {
    let topic = image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let id = topic.partition(index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    match () {
        () if topic.is_internal() => Err(ResponseError::InvalidTopicException),
        () if !topic.config.deletes() => Err(ResponseError::PolicyViolation),
        () if tiering::check_list_is_unused(name, image).is_err() => Err(ResponseError::PolicyViolation),
        () => Ok(id),
    }
}

/// Advances the log start offsets durably. The deletions run concurrently, so that they share their syncs.
async fn delete_all(services: Rc<DataServices>, queries: Vec<Query>) -> Vec<Deleted> {
    let (mut deletions, mut turns) = (Vec::with_capacity(queries.len()), Turns::new(&services.io));
    for (id, before) in queries {
        turns.step().await;
        let (own, (sender, deleted)) = (Rc::clone(&services), oneshot());
        services
            .io
            .spawn("delete records", async move { sender.send(delete(&own, id, before).await) })
            .detach();
        deletions.push(deleted);
    }
    let mut responses = Vec::with_capacity(deletions.len());
    for deleted in deletions {
        turns.step().await;
        responses.push(deleted.await.unwrap_or(Err(ResponseError::KafkaStorageError)));
    }
    responses
}

async fn delete(services: &DataServices, id: PartitionId, before: i64) -> Deleted {
    let log = services.replicas.leader_log(id)?;
    let leader_epoch = log.leader_epoch();
    let start = log.delete_records_durably(Offset::new(before), None).await.map(Offset::get).map_err(|error| match error {
        ReadError::Io(error) => {
            tracing::error!(event = "delete_records_failed", %error, "DeleteRecords failed: cannot persist the new log start offset of {}", log.name());
            ResponseError::KafkaStorageError
        }
        ReadError::Corrupt(_) => ResponseError::KafkaStorageError,
        error => errors::of_read(&error),
    })?;
    // The followers must keep the records that this log has only lost.
    Ok((
        if before >= 0 && services.replicas.is_trimmed(&log) { before.min(start) } else { start },
        leader_epoch,
    ))
}

fn result(index: i32, response: QueryResult) -> DeleteRecordsPartitionResult {
    let code = response.as_ref().err().map_or(errors::NONE, ResponseError::code);
    DeleteRecordsPartitionResult::default()
        .with_partition_index(index)
        .with_low_watermark(response.unwrap_or(-1))
        .with_error_code(code)
}
