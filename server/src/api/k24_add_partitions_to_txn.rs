//! AddPartitionsToTxn (key 24), versions 0 to 5: a producer adds partitions to its transaction.
//!
//! If one partition does not exist, none is added, and the others return OPERATION_NOT_ATTEMPTED. From version 4 a
//! request has several transactions and may only verify them; only brokers may send those versions. The transactions
//! are independent, and are served concurrently.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::AddPartitionsToTxnRequest;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};
use thalweg_coordinator::transaction::{self, Missing, Producer, TransactionError};
use thalweg_metadata::Topic;
use thalweg_runtime::join_in_batches;

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::Operation;
use crate::bounds::ENTRIES_AT_ONCE;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 24,
    name: "AddPartitionsToTxn",
    versions: (0, 5),
    flexible: 3,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First version with several transactions.
const BATCHED_FROM: i16 = 4;
/// First version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let body: AddPartitionsToTxnRequest = request.decode()?;
    let access = request.access(&services.authorizer);
    if request.version >= BATCHED_FROM {
        if !access.allows_cluster(Operation::ClusterAction) {
            let code = ResponseError::ClusterAuthorizationFailed.code();
            return request.reply(&AddPartitionsToTxnResponse::default().with_error_code(code));
        }
        let add_one = async |transaction: AddPartitionsToTxnTransaction| {
            let id = transaction.transactional_id.clone();
            let topics = add(&services, transaction, request.version, |_| true).await;
            AddPartitionsToTxnResult::default().with_transactional_id(id).with_topic_results(topics)
        };
        let results = join_in_batches(body.transactions.into_iter().map(&add_one), ENTRIES_AT_ONCE).await;
        return request.reply(&AddPartitionsToTxnResponse::default().with_results_by_transaction(results));
    }
    if !access.allows_transaction(Operation::Write, &body.v3_and_below_transactional_id) {
        let code = ResponseError::TransactionalIdAuthorizationFailed.code();
        let topics = build_response(&body.v3_and_below_topics, |_, _| code);
        return request
            .reply(&AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics));
    }
    let only = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(body.v3_and_below_transactional_id)
        .with_producer_id(body.v3_and_below_producer_id)
        .with_producer_epoch(body.v3_and_below_producer_epoch)
        .with_topics(body.v3_and_below_topics);
    // Offsets join a transaction through AddOffsetsToTxn.
    let may_write =
        |topic: &str| !Topic::is_internal_name(topic) && access.allows_topic(Operation::Write, topic);
    let topics = add(&services, only, request.version, may_write).await;
    request.reply(&AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics))
}

async fn add(
    services: &Rc<TransactionServices>,
    requested: AddPartitionsToTxnTransaction,
    version: i16,
    may_write: impl Fn(&str) -> bool,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = services.metadata.image();
    let is_known = |topic: &AddPartitionsToTxnTopic, index| image.partition(&topic.name, index).is_some();
    let all_known =
        requested.topics.iter().all(|topic| topic.partitions.iter().all(|index| is_known(topic, *index)));
    if !all_known || !requested.topics.iter().all(|topic| may_write(&topic.name)) {
        return build_response(&requested.topics, |topic, index| match is_known(topic, index) {
            _ if !may_write(&topic.name) => ResponseError::TopicAuthorizationFailed.code(),
            _ if services.transactions.is_cut_off() => ResponseError::NotCoordinator.code(),
            true => ResponseError::OperationNotAttempted.code(),
            false => ResponseError::UnknownTopicOrPartition.code(),
        });
    }
    drop(image);
    let producer = Producer { id: requested.producer_id.0, epoch: requested.producer_epoch };
    let partitions = requested
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.name.0.clone(), *index)));
    let (id, partitions) = (requested.transactional_id.0, partitions.collect());
    let added = match requested.verify_only {
        true => transaction::verify(&services.transactions, id, producer, partitions).await,
        false if version >= BATCHED_FROM => {
            transaction::add_partitions_for_broker(&services.transactions, id, producer, partitions)
                .await
                .map(|()| Missing::new())
        }
        false => transaction::add_partitions(&services.transactions, id, producer, partitions)
            .await
            .map(|()| Missing::new()),
    };
    build_response(&requested.topics, |topic, index| {
        let error = match &added {
            Ok(missing) => {
                missing.contains(&(topic.name.0.clone(), index)).then_some(TransactionError::NotInTransaction)
            }
            Err(error) => Some(*error),
        };
        errors::transaction_code(error, version >= FENCED_FROM)
    })
}

fn build_response(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&AddPartitionsToTxnTopic, i32) -> i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let results = topic.partitions.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code(topic, *index))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(results.collect())
    };
    topics.iter().map(of_topic).collect()
}
