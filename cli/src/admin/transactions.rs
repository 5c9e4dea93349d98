//! Admin requests for transactions: coordinator state, the producer state of partitions, and abort markers.

use std::collections::BTreeMap;
use std::fmt;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest, ProducerId, TransactionalId, WriteTxnMarkersRequest,
};

use super::leader::leaders;
use super::{TopicPartition, by_topic, str_bytes, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// A transactional id as its coordinator lists it.
#[derive(Debug, Clone)]
pub struct Listing {
    pub id: String,
    pub producer: i64,
    pub state: String,
}

/// A transactional id as its coordinator describes it.
#[derive(Debug, Clone)]
pub struct Description {
    pub coordinator: i32,
    pub producer: i64,
    pub producer_epoch: i16,
    pub state: String,
    pub timeout_ms: i32,
    /// Milliseconds since the epoch; `None` while no transaction is open.
    pub start_ms: Option<i64>,
    /// The partitions that the open transaction writes to, or that still lack its marker.
    pub partitions: Vec<TopicPartition>,
}

/// A producer whose state a partition keeps.
#[derive(Debug, Clone)]
pub struct Producer {
    pub id: i64,
    pub epoch: i32,
    /// The epoch of the coordinator that wrote the producer's last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    pub last_sequence: i32,
    /// The producer's last timestamp, in milliseconds since the epoch.
    pub last_timestamp: i64,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<i64>,
}

/// A transaction to abort in one partition, regardless of its state at the coordinator.
#[derive(Debug, Clone)]
pub struct AbortSpec {
    pub topic_partition: TopicPartition,
    pub producer: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl fmt::Display for AbortSpec {
    /// Formats it as the Java admin client does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "AbortTransactionSpec(topicPartition={}, producerId={}, producerEpoch={}, coordinatorEpoch={})",
            self.topic_partition, self.producer, self.producer_epoch, self.coordinator_epoch
        )
    }
}

/// The filters of ListTransactions. The default lists all transactional ids.
#[derive(Debug, Clone, Copy, Default)]
pub struct Filter<'a> {
    pub producers: &'a [i64],
    /// Lists only transactions that have been open for longer than this (KIP-994).
    pub duration_ms: Option<i64>,
    /// A regular expression that the transactional id must match (KIP-1152).
    pub id_pattern: Option<&'a str>,
}

/// The transactional ids that a broker coordinates.
///
/// # Errors
/// The error that the broker returns.
pub fn list(client: &mut Client, broker: i32, filter: Filter<'_>) -> Result<Vec<Listing>, ClientError> {
    let needed = if filter.id_pattern.is_some() { 2 } else { i16::from(filter.duration_ms.is_some()) };
    if client.version_of::<ListTransactionsRequest>(&Target::Broker(broker))? < needed {
        return Err(ClientError::Unusable(format!(
            "Broker {broker} does not support this filter, which needs ListTransactions version {needed}"
        )));
    }
    let request = |_| {
        ListTransactionsRequest::default()
            .with_producer_id_filters(filter.producers.iter().copied().map(ProducerId).collect())
            .with_duration_filter(filter.duration_ms.unwrap_or(-1))
            .with_transactional_id_pattern(filter.id_pattern.map(str_bytes))
    };
    let response = client.call_checked(&Target::Broker(broker), request, |response| {
        let failed = format!("ListTransactions request sent to broker {broker} failed");
        match ResponseError::try_from_code(response.error_code) {
            // Do not retry: no other broker can list the transactions that this one coordinates.
            Some(ResponseError::CoordinatorNotAvailable) => {
                Err(ClientError::Unusable(format!("{failed} because the coordinator is shutting down")))
            }
            Some(ResponseError::InvalidRegularExpression) => Err(ClientError::Unusable(
                "The transactional id pattern is not a valid regular expression".to_owned(),
            )),
            _ => refusal(response.error_code, |_| format!("{failed} with an unexpected exception")),
        }
    })?;
    let listings = response.transaction_states.iter().map(|one| Listing {
        id: one.transactional_id.to_string(),
        producer: one.producer_id.0,
        state: one.transaction_state.to_string(),
    });
    Ok(listings.collect())
}

/// # Errors
/// The error that the coordinator returns. [`is_unknown`] checks for an unknown transactional id.
pub fn describe(client: &mut Client, id: &str) -> Result<Description, ClientError> {
    let ids = vec![TransactionalId(str_bytes(id))];
    let request = |_| DescribeTransactionsRequest::default().with_transactional_ids(ids.clone());
    let response = client.call_checked(&Target::Transaction(id.to_owned()), request, |response| {
        let code = response.transaction_states.first().map_or(0, |one| one.error_code);
        let failed = format!("DescribeTransactions request for transactionalId `{id}` failed");
        refusal(code, |code| match code {
            ResponseError::TransactionalIdAuthorizationFailed => {
                format!("{failed} due to authorization failure")
            }
            ResponseError::TransactionalIdNotFound => format!("{failed} because the ID could not be found"),
            _ => format!("{failed} due to unexpected error"),
        })
    })?;
    let coordinator = client.transaction_coordinator(id)?.id;
    let Some(one) = response.transaction_states.first() else {
        return Err(ClientError::Unusable(format!(
            "The response from broker {coordinator} does not include transactional id `{id}`"
        )));
    };
    let topics = one.topics.iter();
    let topic_partitions = topics
        .flat_map(|topic| topic.partitions.iter().map(|index| TopicPartition::new(&topic.topic, *index)));
    Ok(Description {
        coordinator,
        producer: one.producer_id.0,
        producer_epoch: one.producer_epoch,
        state: one.transaction_state.to_string(),
        timeout_ms: one.transaction_timeout_ms,
        start_ms: Some(one.transaction_start_time_ms).filter(|start| *start >= 0),
        partitions: topic_partitions.collect(),
    })
}

/// Bumps the producer epoch of a transactional id, which makes its coordinator abort an open transaction.
///
/// # Errors
/// The error that the coordinator returns.
pub fn fence(client: &mut Client, id: &str) -> Result<(), ClientError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(str_bytes(id))))
        .with_transaction_timeout_ms(client.settings().request_timeout_ms());
    let check = |response: &InitProducerIdResponse| match ResponseError::try_from_code(response.error_code) {
        // The abort is in progress. Map CONCURRENT_TRANSACTIONS to an error code that the client retries.
        Some(ResponseError::ConcurrentTransactions) => Err(ClientError::refused(
            ResponseError::CoordinatorLoadInProgress.code(),
            Some("The transaction is still being aborted"),
        )),
        _ => super::check_error(response.error_code, None),
    };
    client.call_checked(&Target::Transaction(id.to_owned()), |_| request.clone(), check).map(drop)
}

/// Whether the error means that the coordinator has no such transactional id.
pub fn is_unknown(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(error) if error.code == ResponseError::TransactionalIdNotFound)
}

/// The producers of each partition, from its leader, or from the replica on `broker`.
///
/// # Errors
/// The first error among the partitions.
pub fn producers(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
    broker: Option<i32>,
) -> Result<BTreeMap<TopicPartition, Vec<Producer>>, ClientError> {
    client.retry(|client| {
        let asked = match broker {
            Some(broker) => BTreeMap::from([(broker, topic_partitions.to_vec())]),
            None => led(client, topic_partitions)?,
        };
        let mut found = BTreeMap::new();
        for (leader, topic_partitions) in asked {
            found.extend(producers_at(client, leader, &topic_partitions, broker.is_some())?);
        }
        Ok(found)
    })
}

/// The partitions of each leader.
fn led(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
) -> Result<BTreeMap<i32, Vec<TopicPartition>>, ClientError> {
    let (led, leaderless) = leaders(client, topic_partitions)?;
    match leaderless.into_iter().next() {
        Some((_, error)) => Err(ClientError::Refused(error)),
        None => Ok(led),
    }
}

fn producers_at(
    client: &mut Client,
    broker: i32,
    topic_partitions: &[TopicPartition],
    chosen: bool,
) -> Result<BTreeMap<TopicPartition, Vec<Producer>>, ClientError> {
    let topics = by_topic(topic_partitions).into_iter().map(|(topic, partitions)| {
        TopicRequest::default().with_name(topic_name(topic)).with_partition_indexes(partitions)
    });
    let topics: Vec<TopicRequest> = topics.collect();
    let request = |_| DescribeProducersRequest::default().with_topics(topics.clone());
    let response = client.call(&Target::Broker(broker), request)?;
    let mut found = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let topic_partition = TopicPartition::new(&topic.name, partition.partition_index);
            match KafkaError::of(partition.error_code, partition.error_message.as_deref()) {
                // If the user chose the broker, report that it has no replica. Otherwise the leader is looked up again.
                Some(error) if chosen && error.code == ResponseError::NotLeaderOrFollower => {
                    let why = format!(
                        "Failed to describe active producers for partition {topic_partition} on brokerId {broker}"
                    );
                    return Err(ClientError::Unusable(why));
                }
                Some(error) => return Err(ClientError::Refused(error)),
                None => {}
            }
            let producers = partition.active_producers.iter().map(|one| Producer {
                id: one.producer_id.0,
                epoch: one.producer_epoch,
                coordinator_epoch: one.coordinator_epoch,
                last_sequence: one.last_sequence,
                last_timestamp: one.last_timestamp,
                transaction_start: Some(one.current_txn_start_offset).filter(|offset| *offset >= 0),
            });
            found.insert(topic_partition, producers.collect());
        }
    }
    Ok(found)
}

/// Makes the partition's leader write an abort marker.
///
/// # Errors
/// The error that the leader returns.
pub fn abort(client: &mut Client, abort_spec: &AbortSpec) -> Result<(), ClientError> {
    let topic_partition = &abort_spec.topic_partition;
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name(&topic_partition.topic))
        .with_partition_indexes(vec![topic_partition.partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(abort_spec.producer))
        .with_producer_epoch(abort_spec.producer_epoch)
        .with_coordinator_epoch(abort_spec.coordinator_epoch)
        .with_transaction_result(false)
        .with_topics(vec![topic]);
    client.retry(|client| {
        let leader = led(client, std::slice::from_ref(topic_partition))?.into_keys().next();
        let target = leader.map_or(Target::Any, Target::Broker);
        let request = |_| WriteTxnMarkersRequest::default().with_markers(vec![marker.clone()]);
        let response = client.call(&target, request)?;
        let mut partitions =
            response.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
        let Some(partition) = partitions.next() else {
            return Err(ClientError::Unusable(format!(
                "The response from the leader of {topic_partition} has no result for the transaction marker"
            )));
        };
        refusal(partition.error_code, |code| marker_refusal(abort_spec, code))
    })
}

fn marker_refusal(abort_spec: &AbortSpec, code: ResponseError) -> String {
    let failed = format!("WriteTxnMarkers request with {abort_spec} failed");
    match code {
        ResponseError::ClusterAuthorizationFailed => format!("{failed} due to cluster authorization error"),
        ResponseError::InvalidProducerEpoch => format!("{failed} due an invalid producer epoch"),
        ResponseError::TransactionCoordinatorFenced => format!(
            "{failed} since the provided coordinator epoch {} has been fenced by the active coordinator",
            abort_spec.coordinator_epoch
        ),
        other => {
            let why = KafkaError::of(other.code(), None).map(|error| error.message).unwrap_or_default();
            format!("{failed} due to unexpected error: {why}")
        }
    }
}

/// Converts an error code to a `Result` with the message of the Java admin client.
fn refusal(code: i16, message: impl Fn(ResponseError) -> String) -> Result<(), ClientError> {
    match ResponseError::try_from_code(code) {
        Some(error) => Err(ClientError::refused(code, Some(&message(error)))),
        None => Ok(()),
    }
}
