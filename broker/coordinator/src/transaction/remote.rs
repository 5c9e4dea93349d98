//! Sends AddPartitionsToTxn on a producer's behalf to its coordinator, which may be another broker.
//!
//! If the coordinator does not support verification (Kafka before 3.6), the verification counts as
//! successful, as on Kafka brokers.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::TRANSACTIONS_TOPIC;

use super::coordinator::TransactionCoordinator;
use super::request as local;
use super::state::{Missing, TransactionError};
use crate::bounds::{CONCURRENT_TRANSACTION_BACKOFF, CONCURRENT_TRANSACTION_TIMEOUT};
use crate::placement::partition_of;
use crate::producer::Producer;

type Result<T> = std::result::Result<T, TransactionError>;

/// Returns those of `partitions` that are not in the producer's transaction.
pub(super) async fn verify(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    partitions: Vec<(StrBytes, i32)>,
) -> Result<Missing> {
    match remote_coordinator(transactions, &id) {
        Some(broker) => send(transactions, broker, &request(id, producer, partitions, true)).await,
        None => local::verify(transactions, id, producer, partitions).await,
    }
}

/// Adds partitions to the producer's transaction.
pub(super) async fn add_partitions(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    partitions: Vec<(StrBytes, i32)>,
) -> Result<()> {
    let Some(broker) = remote_coordinator(transactions, &id) else {
        return local::add_partitions(transactions, id, producer, partitions).await;
    };
    let request = request(id, producer, partitions, false);
    let add = || async {
        let missing = send(transactions, broker, &request).await?;
        if missing.is_empty() { Ok(()) } else { Err(TransactionError::NotInTransaction) }
    };
    retry_if_concurrent(&transactions.io, add).await
}

/// Retries after CONCURRENT_TRANSACTIONS: Kafka's coordinator does not wait for the previous transaction's
/// markers, and a client would back off for far longer. Thalweg's coordinator has already waited, so the
/// retries are limited by time and not by count.
async fn retry_if_concurrent<F: Future<Output = Result<()>>>(io: &Io, attempt: impl Fn() -> F) -> Result<()> {
    let deadline = io.now().after(CONCURRENT_TRANSACTION_TIMEOUT);
    loop {
        match attempt().await {
            Err(TransactionError::Concurrent) if io.now() < deadline => {
                io.sleep(CONCURRENT_TRANSACTION_BACKOFF).await
            }
            outcome => return outcome,
        }
    }
}

/// The coordinator of the transactional id, if it is another broker.
fn remote_coordinator(transactions: &TransactionCoordinator, id: &str) -> Option<i32> {
    let image = transactions.metadata.image();
    let topic = image.topic(TRANSACTIONS_TOPIC)?;
    let leader = topic.state(partition_of(id, topic.partitions.len()))?.leader;
    (leader >= 0 && leader != image.broker.id).then_some(leader)
}

const ADD_PARTITIONS: i16 = 24;
/// The first AddPartitionsToTxn version for requests between brokers.
const BETWEEN_BROKERS: i16 = 4;

fn request(
    id: StrBytes,
    producer: Producer,
    partitions: Vec<(StrBytes, i32)>,
    verify_only: bool,
) -> AddPartitionsToTxnRequest {
    let mut topics: BTreeMap<StrBytes, Vec<i32>> = BTreeMap::new();
    partitions.into_iter().for_each(|(topic, index)| topics.entry(topic).or_default().push(index));
    let topic = |(name, indexes)| {
        AddPartitionsToTxnTopic::default().with_name(TopicName(name)).with_partitions(indexes)
    };
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(TransactionalId(id))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_verify_only(verify_only)
        .with_topics(topics.into_iter().map(topic).collect());
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

async fn send(
    transactions: &TransactionCoordinator,
    broker: i32,
    request: &AddPartitionsToTxnRequest,
) -> Result<Missing> {
    let coordinators = &transactions.state.coordinators;
    let sent = async {
        if coordinators.latest_version(transactions, broker, ADD_PARTITIONS).await? < BETWEEN_BROKERS {
            return Ok(None);
        }
        coordinators.request(transactions, broker, (ADD_PARTITIONS, BETWEEN_BROKERS), request).await.map(Some)
    };
    // Without a link to the coordinator, it is this broker that may be replaced, and its producer has to learn that.
    let is_replaced = || {
        request
            .transactions
            .iter()
            .all(|one| remote_coordinator(transactions, &one.transactional_id) != Some(broker))
    };
    let response: std::io::Result<Option<AddPartitionsToTxnResponse>> = thalweg_runtime::unless_replaced(
        &transactions.io,
        || transactions.replicas.is_cut_from(broker) || is_replaced(),
        sent,
    )
    .await;
    match response {
        Ok(None) if request.transactions.iter().all(|transaction| transaction.verify_only) => {
            Ok(Missing::new())
        }
        Ok(None) => Err(TransactionError::NotAvailable),
        Ok(Some(response)) => outcome(&response).map_err(from_code),
        Err(error) => {
            tracing::debug!(
                "Failed to send AddPartitionsToTxn to the coordinator on broker {broker}: {error}"
            );
            Err(TransactionError::NotAvailable)
        }
    }
}

fn from_code(error: ResponseError) -> TransactionError {
    match error {
        ResponseError::InvalidProducerIdMapping => TransactionError::UnknownProducer,
        ResponseError::ProducerFenced | ResponseError::InvalidProducerEpoch => TransactionError::Fenced,
        ResponseError::ConcurrentTransactions => TransactionError::Concurrent,
        ResponseError::CoordinatorLoadInProgress => TransactionError::Loading,
        ResponseError::NotCoordinator => TransactionError::NotCoordinator,
        _ => TransactionError::NotAvailable,
    }
}

/// The partitions that the transaction lacks, or else the first error in a response.
fn outcome(response: &AddPartitionsToTxnResponse) -> std::result::Result<Missing, ResponseError> {
    ResponseError::try_from_code(response.error_code).map_or(Ok(()), Err)?;
    let mut missing = Missing::new();
    for topic in response.results_by_transaction.iter().flat_map(|result| &result.topic_results) {
        for partition in &topic.results_by_partition {
            match ResponseError::try_from_code(partition.partition_error_code) {
                // Kafka before 3.8 sends INVALID_TXN_STATE instead of TRANSACTION_ABORTABLE.
                Some(ResponseError::TransactionAbortable | ResponseError::InvalidTxnState) => {
                    missing.insert((topic.name.0.clone(), partition.partition_index));
                }
                Some(error) => return Err(error),
                None => (),
            }
        }
    }
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use kafka_protocol::messages::add_partitions_to_txn_response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
    };
    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;

    #[test]
    fn concurrent_transactions_is_retried_for_100_ms_however_long_an_attempt_takes() {
        let attempts_with = |latency: Duration| {
            let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
            let io = runner.io(0).clone();
            let retrying = async move {
                let attempts = Cell::new(0);
                let attempt = || async {
                    attempts.set(attempts.get() + 1);
                    io.sleep(latency).await;
                    Err(TransactionError::Concurrent)
                };
                assert!(matches!(retry_if_concurrent(&io, attempt).await, Err(TransactionError::Concurrent)));
                attempts.get()
            };
            runner.run(0, Duration::from_secs(60), retrying).unwrap()
        };
        assert_eq!([1, 5_000].map(Duration::from_millis).map(attempts_with), [6, 1]);
    }

    #[test]
    fn a_partition_missing_from_the_transaction_fails_alone_and_other_errors_fail_all() {
        let partition = |code| AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
        let response = |codes: &[i16]| {
            let partitions = codes.iter().map(|code| partition(*code)).collect();
            let topic = AddPartitionsToTxnTopicResult::default().with_results_by_partition(partitions);
            let result = AddPartitionsToTxnResult::default().with_topic_results(vec![topic]);
            AddPartitionsToTxnResponse::default().with_results_by_transaction(vec![result])
        };
        assert_eq!(outcome(&response(&[0, 0])), Ok(Missing::new()));
        assert_eq!(outcome(&response(&[0, 120])), Ok([(StrBytes::new(), 0)].into()));
        assert_eq!(outcome(&response(&[0, 16])), Err(ResponseError::NotCoordinator));
        assert_eq!(
            outcome(&response(&[0]).with_error_code(31)),
            Err(ResponseError::ClusterAuthorizationFailed)
        );
    }
}
