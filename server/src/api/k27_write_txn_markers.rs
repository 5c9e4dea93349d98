//! WriteTxnMarkers (key 27), versions 0 and 1: ends transactions in single partitions. Coordinators of other brokers send it, and an
//! administrator who aborts a transaction that hangs.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};
use kafka_protocol::messages::{ProducerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::transaction::{self, MarkerError};
use thalweg_engine::log::TransactionMarker;
use thalweg_protocol::wire::{Reader, WireError};

use super::shape::{Shape, array, fixed, plain_array, string};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices, oldest};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) const API: Api = Api {
    key: 27,
    name: "WriteTxnMarkers",
    versions: (0, 1),
    flexible: 1,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

const TOPIC: &Shape = &[string(), plain_array(&fixed(4))];
const MARKER: &Shape = &[fixed(8), fixed(2), fixed(1), array(TOPIC), fixed(4)];
pub(crate) const SHAPE: &Shape = &[array(MARKER)];

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let is_old = request.version < OLDEST;
    let requested = if is_old { read_old(&request.checked_body(SHAPE)?)? } else { request.decode(SHAPE)? };
    let mut markers = Vec::with_capacity(requested.markers.len());
    let is_allowed = request.access(&services.authorizer).allows_cluster(Operation::ClusterAction);
    for marker in requested.markers {
        markers.push(if is_allowed { write(&services, marker).await } else { refused(marker) });
    }
    let response = WriteTxnMarkersResponse::default().with_markers(markers);
    if is_old { reply_old(&request, &response) } else { request.reply(&response) }
}

/// The oldest version of the codec.
const OLDEST: i16 = 1;

/// Reads the body of a version that the codec does not have.
///
/// # Errors
/// If it ends early.
pub(crate) fn read_old(body: &[u8]) -> Result<WriteTxnMarkersRequest, WireError> {
    let mut reader = Reader::new(body, false);
    let markers = oldest::elements(&mut reader, |reader| {
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(reader.i64()?))
            .with_producer_epoch(reader.i16()?)
            .with_transaction_result(reader.bool()?);
        let topics = oldest::elements(reader, |reader| {
            let name = TopicName(StrBytes::from_string(reader.string()?.to_owned()));
            let partitions = oldest::elements(reader, Reader::i32)?;
            Ok(WritableTxnMarkerTopic::default().with_name(name).with_partition_indexes(partitions))
        })?;
        Ok(marker.with_topics(topics).with_coordinator_epoch(reader.i32()?))
    })?;
    Ok(WriteTxnMarkersRequest::default().with_markers(markers))
}

fn reply_old(request: &Request, response: &WriteTxnMarkersResponse) -> Result<Reply, RequestError> {
    oldest::reply(request, |body| {
        body.count(Some(response.markers.len()))?;
        for marker in &response.markers {
            body.i64(marker.producer_id.0);
            body.count(Some(marker.topics.len()))?;
            for topic in &marker.topics {
                body.string(&topic.name)?;
                body.count(Some(topic.partitions.len()))?;
                for partition in &topic.partitions {
                    body.i32(partition.partition_index);
                    body.i16(partition.error_code);
                }
            }
        }
        Ok(())
    })
}

async fn write(services: &Rc<TransactionServices>, requested: WritableTxnMarker) -> WritableTxnMarkerResult {
    let marker = TransactionMarker {
        producer_id: requested.producer_id.0,
        epoch: requested.producer_epoch,
        coordinator_epoch: requested.coordinator_epoch,
        commits: requested.transaction_result,
    };
    let partitions: Vec<_> = requested
        .topics
        .iter()
        .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.0.clone(), *index)))
        .collect();
    let mut written =
        transaction::write_markers(&services.transactions, marker, &partitions).await.into_iter();
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().zip(written.by_ref()).map(|(index, written)| {
            WritableTxnMarkerPartitionResult::default()
                .with_partition_index(index)
                .with_error_code(written.err().map_or(errors::NONE, |error| code_of(&error)))
        });
        WritableTxnMarkerTopicResult::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    WritableTxnMarkerResult::default().with_producer_id(requested.producer_id).with_topics(topics.collect())
}

fn refused(requested: WritableTxnMarker) -> WritableTxnMarkerResult {
    let code = ResponseError::ClusterAuthorizationFailed.code();
    let partition =
        |index| WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(code);
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().map(partition);
        WritableTxnMarkerTopicResult::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    WritableTxnMarkerResult::default().with_producer_id(requested.producer_id).with_topics(topics.collect())
}

fn code_of(error: &MarkerError) -> i16 {
    let error = match error {
        MarkerError::NoPartition => ResponseError::UnknownTopicOrPartition,
        MarkerError::NoLog => ResponseError::KafkaStorageError,
        MarkerError::NotLed(error) => *error,
        MarkerError::Append(error) => errors::of_append(error),
    };
    error.code()
}
