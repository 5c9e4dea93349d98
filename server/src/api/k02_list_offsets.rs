//! ListOffsets (key 2), versions 0 to 11: the earliest offset, the latest offset, or the offset for a timestamp.
//!
//! "Latest" is the high watermark, or the last stable offset under `read_committed`. Lookups by timestamp have the same
//! upper limit. Version 0 may ask for several offsets per partition (Kafka returns segment boundaries); it gets the one
//! offset that later versions get.
//!
//! With tiered storage, "earliest" is the start of both tiers and "earliest local" (-4, KIP-405) that of the disk. "Latest
//! tiered" (-5, KIP-1005) and "earliest pending upload" (-6, KIP-1023) are -1 while they are unknown. As in Kafka, the
//! greatest timestamp (-3) is that of the local segments. A lookup by timestamp that needs the store runs in a second step,
//! which holds no mesh credit and ends with REQUEST_TIMED_OUT (KIP-1075).
//!
//! Replicas get the log end offset. A new leader returns OFFSET_NOT_AVAILABLE to clients until its high watermark has
//! reached the start of its epoch, so the latest offset never moves backwards (KIP-207).
//!
//! With a tagged field that Kafka does not know, a debugging replica gets a [report](thalweg_replication::LogReport) on each log.

use std::collections::HashSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages as full;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{Isolation, Log, TimestampedOffset};
use thalweg_engine_core::unit::Offset;
use thalweg_messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use thalweg_messages::{ListOffsetsRequest, ListOffsetsResponse};
use thalweg_protocol::wire::{Reader, WireError};
use thalweg_replication::{DEBUGGING_REPLICA, PEER_TAG};
use thalweg_runtime::{InTurns, Turns, by_shard, detached_call_on, join_all, join_in_batches, scatter};

use super::k01_fetch::isolation;
use super::read_warnings::ReadWarnings;
use super::{Api, DataServices, Handler, Reply, Request, RequestError, oldest};
use crate::authorizer::{Access, CLUSTER, Operation, ResourceKind};
use crate::bounds::LOOKUPS_MAX;
use crate::canary::Canary;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 2,
    name: "ListOffsets",
    versions: (0, 11),
    flexible: 6,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The offset lookup for one partition.
#[derive(Clone, Copy)]
struct Query {
    partition: PartitionId,
    current_leader_epoch: i32,
    timestamp: i64,
    isolation: Isolation,
    /// A debugging request, which any replica may serve, not only the leader.
    is_debugging: bool,
    /// Whether a new leader withholds offsets until its high watermark has caught up (KIP-207). Kafka exempts
    /// version 0.
    is_monotonic: bool,
}

/// Offset, timestamp and leader epoch, each -1 where there is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct QueryResult {
    offset: i64,
    timestamp: i64,
    leader_epoch: i32,
}

const NOWHERE: QueryResult = QueryResult { offset: -1, timestamp: -1, leader_epoch: -1 };

impl From<TimestampedOffset> for QueryResult {
    fn from(found: TimestampedOffset) -> QueryResult {
        QueryResult { offset: found.offset, timestamp: found.timestamp_ms, leader_epoch: found.leader_epoch }
    }
}

/// None if the query needs the object store.
type Outcome = Result<Option<QueryResult>, ResponseError>;

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let mut body = match request.version {
        ..OLDEST => request.read_in_turns(&services.io, read_old, |body| &mut body.topics).await?,
        version => {
            request
                .decode_in_turns(&services.io, version, |body: &mut ListOffsetsRequest| &mut body.topics)
                .await?
        }
    };
    if body.replica_id == DEBUGGING_REPLICA
        && request.version == REPORT_VERSION
        && services.replicas.replicates()
    {
        let body: full::ListOffsetsRequest = request.decode()?;
        if body.unknown_tagged_fields.contains_key(&PEER_TAG) {
            return request.reply(&Box::pin(report(&services, &request, body)).await);
        }
    }
    let repeated = remove_repeated(&services, &mut body).await;
    let access = request.access(&services.authorizer);
    let (mut results, queries) = plan(&services, &access, &body, &repeated, request.version).await;
    let repeatable = if services.tiered.is_some() { queries.clone() } else { Vec::new() };
    let mut outcomes = scatter(&services, queries, run_queries).await;
    if outcomes.contains(&Some(Ok(None))) {
        let deadline = request.received.after(remote_timeout(&services, body.timeout_ms));
        Box::pin(search_remote(&services, repeatable, &mut outcomes, deadline)).await;
    }
    let mut outcomes = outcomes.into_iter().map(|outcome| outcome?.transpose());
    for result in results.iter_mut().filter(|result| result.is_none()) {
        *result = Some(outcomes.next().flatten().unwrap_or(Err(ResponseError::NotLeaderOrFollower)));
    }
    let reply = |topics| {
        let response = ListOffsetsResponse { topics, ..Default::default() };
        if request.version < OLDEST { reply_old(&request, &response) } else { request.reply(&response) }
    };
    request.reply_in_turns(&services.io, respond(body, results, request.version).map(Some), reply).await
}

/// The version in which brokers ask for reports.
const REPORT_VERSION: i16 = 7;

/// Reports on the local logs, whatever their roles are.
async fn report(
    services: &Rc<DataServices>,
    request: &Request,
    body: full::ListOffsetsRequest,
) -> full::ListOffsetsResponse {
    let (image, access) = (services.metadata.snapshot(), request.access(&services.authorizer));
    let (mut topics, mut turns) = (Vec::new(), Turns::new(&services.io));
    let (mut refusals, mut routed) = (Vec::new(), Vec::new());
    let is_broker = access.would_allow(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER);
    for topic in &body.topics {
        let is_allowed = is_broker || access.allows_topic(Operation::Describe, &topic.name);
        for partition in &topic.partitions {
            turns.step().await;
            let id = match image.partition(&topic.name, partition.partition_index) {
                _ if !is_allowed => Err(ResponseError::TopicAuthorizationFailed),
                id => id.ok_or(ResponseError::UnknownTopicOrPartition),
            };
            refusals.push(id.err());
            routed.extend(id.map(|id| (services.owning_shard(id), id)));
        }
    }
    let reports = scatter(services, routed, |there, ids: Vec<PartitionId>| async move {
        let reports = ids.into_iter().map(|id| Ok(there.replicas.log_report(id)?.response(id.index)));
        reports.collect_in_turns(&there.io).await
    });
    let (mut reports, mut refusals) = (reports.await.into_iter(), refusals.into_iter());
    for topic in body.topics {
        let partitions = topic.partitions.iter().zip(refusals.by_ref()).map(|(partition, refusal)| {
            let report = refusal.map_or_else(|| reports.next().flatten(), |error| Some(Err(error)));
            report.unwrap_or(Err(ResponseError::NotLeaderOrFollower)).unwrap_or_else(|error| {
                let response = full::list_offsets_response::ListOffsetsPartitionResponse::default();
                response.with_partition_index(partition.partition_index).with_error_code(error.code())
            })
        });
        let response = full::list_offsets_response::ListOffsetsTopicResponse::default();
        topics.push(response.with_partitions(partitions.collect()).with_name(topic.name));
    }
    full::ListOffsetsResponse::default()
        .with_topics(topics)
        .with_unknown_tagged_field(PEER_TAG, bytes::Bytes::new())
}

/// The oldest version that `kafka-protocol` supports.
const OLDEST: i16 = 1;

/// Decodes the body of a version that `kafka-protocol` does not support.
///
/// # Errors
/// If the body is truncated.
pub(crate) fn read_old(body: &[u8]) -> Result<ListOffsetsRequest, WireError> {
    let mut reader = Reader::new(body, false);
    let replica_id = reader.i32()?;
    let topics = oldest::elements(&mut reader, |reader| {
        let name = StrBytes::from_string(reader.string()?.to_owned());
        let partitions = oldest::elements(reader, |reader| {
            let (partition_index, timestamp, _offsets_max) = (reader.i32()?, reader.i64()?, reader.i32()?);
            Ok(ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp })
        })?;
        Ok(ListOffsetsTopic { name, partitions })
    })?;
    Ok(ListOffsetsRequest { replica_id, topics, ..Default::default() })
}

fn reply_old(request: &Request, response: &ListOffsetsResponse) -> Result<Reply, RequestError> {
    oldest::reply(request, |body| {
        body.count(Some(response.topics.len()))?;
        for topic in &response.topics {
            body.string(&topic.name)?;
            body.count(Some(topic.partitions.len()))?;
            for found in &topic.partitions {
                body.i32(found.partition_index);
                body.i16(found.error_code);
                let offsets = (found.offset >= 0).then_some(found.offset);
                body.count(Some(offsets.iter().count()))?;
                offsets.into_iter().for_each(|offset| body.i64(offset));
            }
        }
        Ok(())
    })
}

/// Topic names and partition indexes.
type Partitions = HashSet<(StrBytes, i32)>;

/// Keeps the first entry of each partition, and returns the duplicated partitions. They get one error each,
/// as in Kafka.
async fn remove_repeated(services: &DataServices, body: &mut ListOffsetsRequest) -> Partitions {
    let (mut seen, mut repeated) = (Partitions::with_capacity(body.topics.len()), Partitions::new());
    let mut turns = Turns::new(&services.io);
    for ListOffsetsTopic { name, partitions } in &mut body.topics {
        turns.step().await;
        partitions.retain(|partition| {
            let is_first = seen.insert((name.clone(), partition.partition_index));
            if !is_first {
                repeated.insert((name.clone(), partition.partition_index));
            }
            is_first
        });
    }
    body.topics.retain(|topic| !topic.partitions.is_empty());
    repeated
}

/// The result of one partition, in request order; `None` if its owning shard still has to look it up.
type Planned = Option<Result<QueryResult, ResponseError>>;

async fn plan(
    services: &DataServices,
    access: &Access,
    body: &ListOffsetsRequest,
    repeated: &Partitions,
    version: i16,
) -> (Vec<Planned>, Vec<(ShardId, Query)>) {
    let (image, mut turns) = (services.metadata.snapshot(), Turns::new(&services.io));
    let (mut results, mut queries) = (Vec::new(), Vec::new());
    let is_debugging = body.replica_id == DEBUGGING_REPLICA;
    let is_replica = services.replicas.is_replica_id(body.replica_id);
    let isolation = if is_replica { Isolation::Replica } else { isolation(body.isolation_level) };
    for topic in &body.topics {
        let is_allowed = access.allows_topic(Operation::Describe, &topic.name);
        for partition in &topic.partitions {
            turns.step().await;
            let index = partition.partition_index;
            let known = if !is_allowed {
                Err(ResponseError::TopicAuthorizationFailed)
            } else if repeated.contains(&(topic.name.clone(), index)) {
                Err(ResponseError::InvalidRequest)
            } else {
                check_timestamp(partition.timestamp, version.max(OLDEST)).and_then(|()| {
                    image.partition(&topic.name, index).ok_or(ResponseError::UnknownTopicOrPartition)
                })
            };
            let query = known.map(|id| Query {
                partition: id,
                current_leader_epoch: partition.current_leader_epoch,
                timestamp: partition.timestamp,
                isolation,
                is_debugging,
                is_monotonic: !is_replica && version > 0,
            });
            results.push(match query {
                Ok(query) => {
                    queries.push((services.owning_shard(query.partition), query));
                    None
                }
                Err(error) => Some(Err(error)),
            });
        }
    }
    (results, queries)
}

/// Rejects a special timestamp that the request's version does not support.
fn check_timestamp(timestamp: i64, version: i16) -> Result<(), ResponseError> {
    let first = match timestamp {
        0.. | LATEST | EARLIEST => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => return Err(ResponseError::UnsupportedVersion),
    };
    if version >= first { Ok(()) } else { Err(ResponseError::UnsupportedVersion) }
}

/// The request's timeout, or `remote.list.offsets.request.timeout.ms` if it has none.
fn remote_timeout(services: &DataServices, timeout_ms: i32) -> Duration {
    let configured =
        services.metadata.image().config.tiered.config().map(|config| config.list_offsets_timeout);
    let requested = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
    requested.or(configured).unwrap_or_default()
}

/// Repeats the queries that need the object store.
async fn search_remote(
    services: &Rc<DataServices>,
    queries: Vec<(ShardId, Query)>,
    outcomes: &mut [Option<Outcome>],
    deadline: Monotonic,
) {
    let remote = queries.into_iter().enumerate().filter(|(at, _)| outcomes[*at] == Some(Ok(None)));
    let calls = by_shard(remote.map(|(at, (owner, query))| (owner, (at, query)))).into_iter().map(
        |(owner, _, queries)| {
            detached_call_on(services, owner, move |there| async move {
                let run = async |(at, query)| (at, run_query(&there, query, Some(deadline)).await);
                join_in_batches(queries.into_iter().map(&run), LOOKUPS_MAX).await
            })
        },
    );
    for (at, outcome) in join_all(calls.collect()).await.into_iter().flatten().flatten() {
        outcomes[at] = Some(outcome);
    }
}

async fn run_queries(services: Rc<DataServices>, queries: Vec<Query>) -> Vec<Outcome> {
    let (mut outcomes, mut turns) = (Vec::with_capacity(queries.len()), Turns::for_long_steps(&services.io));
    for some in queries.chunks(LOOKUPS_MAX) {
        turns.step().await;
        outcomes
            .extend(join_all(some.iter().map(|query| run_query(&services, *query, None)).collect()).await);
    }
    outcomes
}

/// The object store is searched only with a `deadline`.
async fn run_query(services: &DataServices, query: Query, deadline: Option<Monotonic>) -> Outcome {
    let is_led = !query.is_debugging || services.replicas.is_leader(query.partition);
    let refusal = |error| services.replicas.role_error(query.partition, query.current_leader_epoch, error);
    let log = match is_led {
        true => services.replicas.leader_log(query.partition).map_err(refusal)?,
        false => match services.replicas.local_log(query.partition)? {
            Some(log) => log,
            None => return Ok(Some(QueryResult { offset: 0, ..NOWHERE })),
        },
    };
    if log.corruption().is_some() {
        return Err(ResponseError::KafkaStorageError);
    }
    thalweg_replication::check_leader_epoch(query.current_leader_epoch, log.leader_epoch())?;
    let is_catching_up = query.is_monotonic
        && services.replicas.is_catching_up(query.partition)
        && !Canary::LatestOffsetGoesBack.is_active();
    // At the log end there is no record yet, so report the epoch that the next one will have.
    let at = |offset| {
        let leader_epoch =
            if offset == log.end().get() { log.leader_epoch() } else { log.epoch_of(Offset::new(offset)) };
        QueryResult { offset, timestamp: -1, leader_epoch }
    };
    let found = match query.timestamp {
        LATEST if is_catching_up => return Err(ResponseError::OffsetNotAvailable),
        LATEST => {
            let leader_epoch = if is_led { log.leader_epoch() } else { log.last_epoch() };
            return Ok(Some(QueryResult {
                offset: log.visible_end(query.isolation).get(),
                timestamp: -1,
                leader_epoch,
            }));
        }
        EARLIEST => return Ok(Some(at(log.log_start().get()))),
        EARLIEST_LOCAL => return Ok(Some(at(log.local_start().get()))),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let image = services.metadata.image();
            if !image.topic_by_id(query.partition.topic).is_some_and(|topic| topic.config.tiering.enabled) {
                return Ok(Some(NOWHERE));
            }
            upload_boundary(
                query.timestamp,
                log.log_start().get()..log.local_start().get(),
                log.uploaded_end().map(Offset::get),
            )
            .map_or(NOWHERE, at)
        }
        _ => match look_up(services, &log, &query, deadline).await? {
            Some(found) => found,
            None => return Ok(None),
        },
    };
    match (0..log.visible_end(query.isolation).get()).contains(&found.offset) {
        true => Ok(Some(found)),
        false if is_catching_up => Err(ResponseError::OffsetNotAvailable),
        false => Ok(Some(NOWHERE)),
    }
}

/// The last uploaded offset or the first that is not, for a tiered log whose offsets in `remote` are only in the store.
fn upload_boundary(timestamp: i64, remote: Range<i64>, uploaded_end: Option<i64>) -> Option<i64> {
    match (timestamp, uploaded_end.filter(|end| *end > remote.start)) {
        (LATEST_TIERED, end) => end.map(|end| end - 1),
        (_, end) => end.or(remote.is_empty().then_some(remote.start)),
    }
}

async fn look_up(
    services: &DataServices,
    log: &Rc<Log>,
    query: &Query,
    deadline: Option<Monotonic>,
) -> Outcome {
    let Query { timestamp, isolation, .. } = *query;
    let needs_store = || timestamp != MAX_TIMESTAMP && log.is_remote(log.log_start());
    if !needs_store() {
        let found = log.look_up_timestamp((timestamp != MAX_TIMESTAMP).then_some(timestamp), isolation).await;
        // Local retention may have deleted the first match during the search.
        if !needs_store() {
            let found = found.map_err(|error| {
                static WARNINGS: ReadWarnings = ReadWarnings::new();
                if let Some(suppressed) = WARNINGS.due(&error, services.io.cached_now()) {
                    let partition = log.name();
                    tracing::warn!(%partition, timestamp, suppressed, "Failed to look up an offset by timestamp: {error}");
                }
                services.replicas.report_read_error(log.id(), -1, &error);
                errors::of_read(&error)
            })?;
            return Ok(Some(found.map_or(NOWHERE, QueryResult::from)));
        }
    }
    let tiered = services.tiered.as_ref().ok_or(ResponseError::UnknownServerError)?;
    let Some(deadline) = deadline else { return Ok(None) };
    let search = Box::pin(tiered.reader().offset_for_timestamp(log, timestamp, isolation));
    match services.io.timeout(deadline.since(services.io.now()), search).await {
        Ok(Ok(found)) => Ok(Some(found.map_or(NOWHERE, QueryResult::from))),
        Ok(Err(error)) => Err(error.cause().code()),
        Err(_) => Err(ResponseError::RequestTimedOut),
    }
}

fn respond(
    body: ListOffsetsRequest,
    results: Vec<Planned>,
    version: i16,
) -> impl Iterator<Item = ListOffsetsTopicResponse> {
    let mut results = results.into_iter().flatten();
    body.topics.into_iter().map(move |topic| {
        let partitions = topic.partitions.iter().zip(results.by_ref());
        let partitions =
            partitions.map(|(requested, result)| respond_one(requested.partition_index, result, version));
        ListOffsetsTopicResponse { partitions: partitions.collect(), name: topic.name }
    })
}

fn respond_one(
    index: i32,
    result: Result<QueryResult, ResponseError>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let code = match result {
        Ok(_) => errors::NONE,
        Err(ResponseError::OffsetNotAvailable) if version < 5 => ResponseError::LeaderNotAvailable.code(),
        Err(error) => error.code(),
    };
    let QueryResult { offset, timestamp, leader_epoch } = result.unwrap_or(NOWHERE);
    ListOffsetsPartitionResponse { partition_index: index, error_code: code, timestamp, offset, leader_epoch }
}

#[cfg(test)]
mod tests {
    use super::super::encode_reply;
    use super::*;

    /// A leader epoch in a response below version 4 cannot be encoded, and would close the client's connection.
    #[test]
    fn every_version_can_be_encoded() {
        let topic =
            ListOffsetsTopic { name: "t".into(), partitions: vec![ListOffsetsPartition::default(); 2] };
        let body = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
        for version in OLDEST..=API.versions.1 {
            let outcome = QueryResult { offset: 7, timestamp: 8, leader_epoch: 9 };
            let results = vec![Some(Ok(outcome)), Some(Err(ResponseError::FencedLeaderEpoch))];
            let topics = respond(body.clone(), results, version).collect();
            let encoded =
                encode_reply(1, false, &ListOffsetsResponse { topics, ..Default::default() }, version);
            assert!(encoded.is_ok(), "version {version}");
        }
    }

    #[test]
    fn the_upload_boundary_is_reported_only_where_it_is_known() {
        let both = |remote: Range<i64>, end| {
            [LATEST_TIERED, EARLIEST_PENDING_UPLOAD].map(|which| upload_boundary(which, remote.clone(), end))
        };
        assert_eq!(both(0..20, Some(30)), [Some(29), Some(30)]);
        assert_eq!(both(0..20, None), [None, None], "the list is not loaded");
        assert_eq!(both(5..5, None), [None, Some(5)]);
        assert_eq!(both(5..5, Some(5)), [None, Some(5)], "nothing is uploaded");
        assert_eq!(both(40..40, Some(30)), [None, Some(40)], "DeleteRecords has passed the uploads");
    }

    #[test]
    fn special_timestamps_need_their_version() {
        assert_eq!(check_timestamp(MAX_TIMESTAMP, 7), Ok(()));
        assert_eq!(check_timestamp(MAX_TIMESTAMP, 6), Err(ResponseError::UnsupportedVersion));
        assert_eq!(check_timestamp(LATEST_TIERED, 8), Err(ResponseError::UnsupportedVersion));
        assert_eq!(check_timestamp(EARLIEST_PENDING_UPLOAD, 10), Err(ResponseError::UnsupportedVersion));
        assert_eq!(check_timestamp(EARLIEST_PENDING_UPLOAD, 11), Ok(()));
        assert_eq!(check_timestamp(-7, 11), Err(ResponseError::UnsupportedVersion));
        assert_eq!(check_timestamp(0, 1), Ok(()));
    }
}
