//! Produce (key 0), versions 0 to 13.
//!
//! Each partition carries one batch in message format v2, which is validated here and appended on its owning shard. The
//! response is sent when each batch is as durable as its topic requires and, with acks=-1, when all in-sync replicas
//! have it. With acks=0 there is no response, and a failure closes the connection.
//!
//! Versions 0 to 2 carry message formats v0 and v1, which are up-converted; they also accept a v2 batch. `timeout_ms`
//! limits the wait for the disk and for other replicas. Before a transaction first writes to a partition, the coordinator verifies that
//! the partition belongs to it. From version 12 the coordinator adds the partition implicitly (KIP-890).
//! From version 10, NOT_LEADER_OR_FOLLOWER names the partition's leader (KIP-951).

mod append;
mod result;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::transaction::{self, Producer, VerificationError, Verified};
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{LogOptions, is_legacy_format};
use thalweg_metadata::{Dialect, MetadataImage, Topic};
use thalweg_protocol::batch::{BatchView, ProduceLimits, validate_produced};
use thalweg_protocol::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, RecordRefusal, TopicProduceResponse,
};
use thalweg_protocol::{CurrentLeader, NodeEndpoint, TopicRef};

use self::append::{Append, append, wait_for_replicas};
use self::result::{AppendFailure, PartitionResult, Refusal};
use super::{
    Api, DataServices, Frame, Handler, Reply, Request, RequestError, leader_hint, refusal_report,
    segment_list,
};
use crate::authorizer::{Access, Operation};
use crate::bounds::{COMMIT_WAIT_MIN, PARTITIONS_WITH_RECORD_ERRORS_MAX, PRODUCE_PARTITIONS_MAX};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 0,
    name: "Produce",
    versions: (0, 13),
    flexible: 9,
    overlaps: true,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

/// Client id of Kafka's own tools, which may write to internal topics.
const ADMIN_CLIENT_ID: &[u8] = b"__admin_client";

/// Every pending request keeps one of these futures in memory, so the rare paths are boxed to keep it small.
async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let malformed = |error: thalweg_protocol::wire::WireError| RequestError::Malformed(error.to_string());
    let produce = request.decode_frame(ProduceRequest::decode).map_err(malformed)?;
    let partitions = produce.partition_count();
    if partitions.max(produce.topic_count()) > PRODUCE_PARTITIONS_MAX {
        return Err(RequestError::Malformed(format!(
            "{partitions} partitions of {} topics in one Produce request exceed the limit of {PRODUCE_PARTITIONS_MAX}",
            produce.topic_count()
        )));
    }
    let access = request.access(&services.authorizer);
    if !may_write_transaction(&access, &produce) {
        let error = ResponseError::TransactionalIdAuthorizationFailed;
        let refused = || PartitionResult::Refused(error.into());
        let results: Vec<_> = (0..partitions).map(|_| refused()).collect();
        refusal_report::report(
            &services,
            &request,
            &produce,
            results.iter().map(PartitionResult::cause),
            &[],
        );
        return if produce.acks() == 0 {
            silent(&results)
        } else {
            build_response(&request, &produce, &results, &[], Vec::new())
        };
    }
    let converted = match request.version < FORMAT_2_FROM {
        true => Box::pin(convert_up(&services, &produce)).await,
        false => Vec::new(),
    };
    let (mut results, mut appends) = plan(&services, &request, &produce, &access, converted);
    request.client.affinity.note(services.id, appends.iter().map(|(owner, _)| *owner));
    request.client.affinity.carried(request.frame.len());
    let mut unverified = Vec::new();
    if let Some(id) = produce.transactional_id() {
        unverified =
            Box::pin(join_transaction(&services, id, request.version, &mut appends, &mut results)).await;
    }
    let appended = append(&services, appends, &mut results).await;
    if let Some(statistics) = services.statistics.as_deref() {
        statistics.count_produce(&produce, results.iter().map(PartitionResult::error), &unverified);
    }
    if !appended.is_empty() {
        let left = request.received.after(timeout(&produce)).since(services.io.cached_now());
        wait_for_replicas(&services, appended, left, &mut results).await;
    }
    let (mut with_records, mut has_moved) = (0, false);
    let accepted = results.iter().take_while(|result| result.error().is_none()).count();
    if accepted < results.len() {
        refusal_report::report(
            &services,
            &request,
            &produce,
            results.iter().map(PartitionResult::cause),
            &unverified,
        );
    }
    for result in &mut results[accepted..] {
        if let PartitionResult::Refused(refusal) = result {
            services.counters.refused_produces.count(refusal.code);
            has_moved |= leader_hint::accompanies(refusal.code);
            // Limit the per-record errors in a response, because an error is many times as long as its record.
            with_records += usize::from(refusal.records.is_some());
            if with_records > PARTITIONS_WITH_RECORD_ERRORS_MAX {
                refusal.records = None;
            }
            if request.dialect() == Dialect::Kafka4 {
                refusal.reword_for_kafka4();
            }
        }
    }
    if produce.acks() == 0 {
        silent(&results)
    } else if has_moved && request.version >= LEADER_HINT_FROM {
        Box::pin(respond_with_leaders(&services, &request, &produce, &results)).await
    } else {
        build_response(&request, &produce, &results, &[], Vec::new())
    }
}

fn timeout(produce: &ProduceRequest) -> Duration {
    Duration::from_millis(u64::try_from(produce.timeout_ms()).unwrap_or(0))
}

/// Until when the appends wait for the disk. Kafka applies the timeout only to the wait for replicas, so clients may send a very short one.
/// With acks=0, a timeout could only close the connection.
fn commit_deadline(request: &Request, produce: &ProduceRequest) -> Monotonic {
    match produce.acks() {
        0 => Monotonic(u64::MAX),
        _ => request.received.after(timeout(produce).max(COMMIT_WAIT_MIN)),
    }
}

/// First version whose response can name a partition's leader.
const LEADER_HINT_FROM: i16 = 10;

async fn respond_with_leaders(
    services: &Rc<DataServices>,
    request: &Request,
    produce: &ProduceRequest,
    results: &[PartitionResult],
) -> Result<Reply, RequestError> {
    let ids = partition_ids(&services.metadata.image(), produce);
    let failed = ids.into_iter().zip(results).map(|(id, result)| match result {
        PartitionResult::Refused(refusal) => Some((id?, refusal.code)),
        PartitionResult::Appended(_) | PartitionResult::Waiting => None,
    });
    let listener = &request.client.listener.name;
    let leaders = leader_hint::find(services, listener, failed.collect()).await;
    let image = services.metadata.image();
    let endpoints = leader_hint::endpoints(&image, listener, &leaders);
    build_response(request, produce, results, &leaders, endpoints)
}

/// The partitions of the request, in its order.
fn partition_ids(image: &MetadataImage, produce: &ProduceRequest) -> Vec<Option<PartitionId>> {
    let of_topics = produce.topics().flat_map(|topic| {
        let known = match topic.topic {
            TopicRef::Name(name) => image.topic(name),
            TopicRef::Id(id) => image.topic_by_id(id),
        };
        topic.indexes().map(move |index| known?.partition(index))
    });
    of_topics.collect()
}

/// Whether the client is authorized for the request's transactional id. True if no batch is transactional.
fn may_write_transaction(access: &Access, produce: &ProduceRequest) -> bool {
    let Some(id) = produce.transactional_id().filter(|_| access.is_restricted()) else { return true };
    let mut records = produce.topics().flat_map(|topic| topic.partitions()).filter_map(|one| one.records);
    let is_transactional = |batch: Bytes| BatchView::parse(&batch).is_ok_and(|view| view.is_transactional());
    !records.any(is_transactional) || access.allows_transaction(Operation::Write, id)
}

/// First version whose producers get a new epoch with each transaction.
const RAISES_EPOCH_FROM: i16 = 12;

/// First version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// Verifies that the producer's transaction may write to the target partitions. Gives each append its verification guard, or removes
/// it and stores its refusal. Returns the indexes of those refusals.
async fn join_transaction(
    services: &Rc<DataServices>,
    id: &str,
    version: i16,
    appends: &mut Vec<(ShardId, Append)>,
    results: &mut [PartitionResult],
) -> Vec<usize> {
    let raises_epoch = version >= RAISES_EPOCH_FROM;
    let mut verified = verify(services, id, appends, raises_epoch).await.into_iter();
    let mut waiting =
        results.iter_mut().enumerate().filter(|(_, result)| matches!(result, PartitionResult::Waiting));
    let mut unverified = Vec::new();
    appends.retain_mut(|(_, append)| {
        let (Some(verified), Some((place, result))) = (verified.next(), waiting.next()) else {
            unreachable!("each append has a verification and a result")
        };
        let code = match verified {
            Ok(guard) => {
                append.pass = guard;
                return true;
            }
            Err(VerificationError::NotLeader(code)) => code,
            Err(VerificationError::Transaction(error)) => {
                errors::in_produce(error, version >= ABORTABLE_FROM, raises_epoch)
            }
        };
        *result = PartitionResult::Refused(code.into());
        unverified.push(place);
        false
    });
    unverified
}

/// One result per append. A batch that is not transactional needs no guard.
async fn verify(
    services: &Rc<DataServices>,
    id: &str,
    appends: &[(ShardId, Append)],
    raises_epoch: bool,
) -> Vec<Verified> {
    let (mut places, mut batches, mut producer) = (Vec::new(), Vec::new(), None);
    for (place, (_, append)) in appends.iter().enumerate() {
        let Some(view) = BatchView::parse(&append.batch).ok().filter(BatchView::is_transactional) else {
            continue;
        };
        let sender = Producer { id: view.producer_id(), epoch: view.producer_epoch() };
        if *producer.get_or_insert(sender) != sender {
            return vec![Err(transaction::TransactionError::UnknownProducer.into()); appends.len()];
        }
        places.push(place);
        batches.push((append.partition, view.base_sequence()));
    }
    let mut results = vec![Ok(None); appends.len()];
    if let Some(producer) = producer {
        let id = StrBytes::from_string(id.to_owned());
        let guards =
            transaction::verification_guards(&services.transactions, id, producer, &batches, raises_epoch);
        places.into_iter().zip(guards.await).for_each(|(place, guard)| results[place] = guard);
    }
    results
}

/// First version that allows only message format v2.
const FORMAT_2_FROM: i16 = 3;

/// The batches of all partitions in request order, with old message formats up-converted.
async fn convert_up(services: &DataServices, produce: &ProduceRequest) -> Vec<Result<Bytes, Refusal>> {
    let partitions = produce.topics().flat_map(|topic| topic.partitions());
    let records = partitions.map(|partition| partition.records.unwrap_or_default()).collect();
    let converted = services.conversions.up(&services.io, records).await;
    converted.into_iter().map(|batch| batch.map_err(Refusal::from)).collect()
}

/// Validates every partition. Returns their states and the pending appends, in order. `converted` has the
/// up-converted batches, or is empty if the request's batches are used as they are.
fn plan(
    services: &DataServices,
    request: &Request,
    produce: &ProduceRequest,
    access: &Access,
    converted: Vec<Result<Bytes, Refusal>>,
) -> (Vec<PartitionResult>, Vec<(ShardId, Append)>) {
    let partitions = produce.partition_count();
    let image = services.metadata.image();
    let isr_size_max = services.replicas.isr_size_max();
    let mut converted = converted.into_iter();
    let mut results = Vec::with_capacity(partitions);
    let mut appends = Vec::with_capacity(partitions);
    for topic in produce.topics() {
        let known = find_topic(&image, access, topic.topic);
        for partition in topic.partitions() {
            let records = partition.records.unwrap_or_default();
            let is_converted = request.version < FORMAT_2_FROM && is_legacy_format(&records);
            let records = converted.next().unwrap_or(Ok(records));
            let checked = match known {
                Ok(known) => check(request, produce, &image, known, partition.index, records, isr_size_max),
                Err(unknown) => Err(unknown.into()),
            };
            results.push(match checked {
                Ok(mut append) => {
                    append.options.is_converted = is_converted;
                    append.options.must_fit_segment = services.replicas.batches_must_fit_segment();
                    appends.push((services.owning_shard(append.partition), append));
                    PartitionResult::Waiting
                }
                Err(refusal) => PartitionResult::Refused(refusal),
            });
        }
    }
    (results, appends)
}

fn find_topic<'i>(
    image: &'i MetadataImage,
    access: &Access,
    topic: TopicRef<'_>,
) -> Result<&'i Topic, ResponseError> {
    let (found, name, unknown) = match topic {
        TopicRef::Name(name) => (image.topic(name), name, ResponseError::UnknownTopicOrPartition),
        TopicRef::Id(id) => {
            let found = image.topic_by_id(id).ok_or(ResponseError::UnknownTopicId)?;
            (Some(found), found.name.as_str(), ResponseError::UnknownTopicId)
        }
    };
    // A client without write permission must not learn whether the topic exists.
    if !access.allows_topic(Operation::Write, name) {
        return Err(ResponseError::TopicAuthorizationFailed);
    }
    found.map(|topic| &**topic).ok_or(unknown)
}

/// Runs all checks that precede the append, in Kafka's order.
fn check(
    request: &Request,
    produce: &ProduceRequest,
    image: &MetadataImage,
    topic: &Topic,
    index: i32,
    records: Result<Bytes, Refusal>,
    isr_size_max: usize,
) -> Result<Append, Refusal> {
    let Some((id, state)) = topic.partition(index).zip(topic.state(index)) else {
        return Err(ResponseError::UnknownTopicOrPartition.into());
    };
    if !(-1..=1).contains(&produce.acks()) {
        return Err(ResponseError::InvalidRequiredAcks.into());
    }
    if topic.is_internal() && request.client_id != ADMIN_CLIENT_ID {
        return Err(ResponseError::InvalidTopicException.into());
    }
    if segment_list::refuses(&topic.name, &request.client_id) {
        let message = Some(segment_list::BROKERS_ONLY.to_owned());
        return Err(Refusal { message, ..ResponseError::InvalidTopicException.into() });
    }
    let in_sync_min =
        (produce.acks() == -1).then(|| usize::try_from(image.min_isr(topic, state)).unwrap_or(1));
    if let Some(minimum) = in_sync_min.filter(|minimum| *minimum > isr_size_max) {
        return Err(AppendFailure::TooFewInSync { minimum, in_sync: isr_size_max }.into());
    }
    let batch = records?;
    let limits = limits(&topic.config.log, request.version);
    let view = validate_produced(&batch, &limits).map_err(|reject| Refusal {
        code: errors::of_reject(&reject),
        message: Some(reject.to_string()),
        records: None,
        log_start: None,
    })?;
    if view.is_transactional() && produce.transactional_id().is_none() {
        return Err(ResponseError::TransactionalIdAuthorizationFailed.into());
    }
    Ok(Append {
        partition: id,
        batch,
        options: topic.config.append,
        pass: None,
        in_sync_min,
        deadline: commit_deadline(request, produce),
    })
}

fn limits(options: &LogOptions, version: i16) -> ProduceLimits {
    ProduceLimits {
        message_bytes_max: usize::try_from(options.message_bytes_max).unwrap_or(usize::MAX),
        zstd: version >= 7,
    }
}

/// With acks=0 the only way to report a failure is to close the connection.
fn silent(results: &[PartitionResult]) -> Result<Reply, RequestError> {
    let refused = results.iter().find_map(|result| match result {
        PartitionResult::Refused(refusal) => Some(refusal),
        PartitionResult::Appended(_) | PartitionResult::Waiting => None,
    });
    let Some(Refusal { code, message, .. }) = refused else { return Ok(Reply::Silent) };
    Err(RequestError::FailedWithoutAcks(message.clone().unwrap_or_else(|| code.to_string())))
}

/// `leaders` is empty, or has an entry for each result.
fn build_response(
    request: &Request,
    produce: &ProduceRequest,
    results: &[PartitionResult],
    leaders: &[Option<CurrentLeader>],
    node_endpoints: Vec<NodeEndpoint<'_>>,
) -> Result<Reply, RequestError> {
    let results = RefCell::new(results.iter().enumerate());
    let topics = produce.topics().map(|topic| TopicProduceResponse {
        topic: topic.topic,
        partitions: topic.indexes().map(|index| {
            let (place, result) =
                results.borrow_mut().next().unwrap_or((usize::MAX, &PartitionResult::Waiting));
            let mut encoded = encode_partition(index, result);
            encoded.current_leader = leaders.get(place).copied().flatten();
            encoded
        }),
    });
    let response = ProduceResponse { topics, throttle_time_ms: 0, node_endpoints };
    let mut frame =
        BytesMut::with_capacity(RESPONSE_HEAD_BYTES + RESPONSE_PARTITION_BYTES * produce.partition_count());
    let encoded = response.encode(request.correlation_id, request.version, &mut frame);
    encoded.map_err(|error| RequestError::Encode(error.to_string()))?;
    Ok(Reply::Frame(Frame::from(frame.freeze())))
}

/// The usual sizes of a response's parts, for preallocation.
const RESPONSE_HEAD_BYTES: usize = 92;
const RESPONSE_PARTITION_BYTES: usize = 36;

fn encode_partition(index: i32, result: &PartitionResult) -> PartitionProduceResponse<'_> {
    match result {
        PartitionResult::Appended(appended) => PartitionProduceResponse {
            log_append_time_ms: appended.log_append_time_ms,
            ..PartitionProduceResponse::appended(index, appended.base_offset, appended.log_start)
        },
        PartitionResult::Refused(Refusal { code, message, records, log_start }) => {
            let refusals = records
                .iter()
                .flatten()
                .map(|record| RecordRefusal { batch_index: record.index, message: Some(&record.message) });
            PartitionProduceResponse {
                record_errors: refusals.collect(),
                log_start_offset: log_start.unwrap_or(-1),
                ..PartitionProduceResponse::refused(index, code.code(), message.as_deref())
            }
        }
        PartitionResult::Waiting => {
            PartitionProduceResponse::refused(index, ResponseError::UnknownServerError.code(), None)
        }
    }
}
