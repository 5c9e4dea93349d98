//! WriteTxnMarkers (key 27), versions 0 to 2: ends transactions in single partitions. It is sent by the
//! coordinators of other brokers, and by an administrator who aborts a hanging transaction.
//!
//! Version 2 names each marker's transaction version. From transaction version 2 on, a marker must raise the epoch of an open
//! transaction, so that a late duplicate cannot end the producer's next one (KIP-1228).

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::transaction::{self, MarkerError, MarkerRequest};
use thalweg_engine_core::log::TransactionMarker;
use thalweg_messages::write_txn_markers_request::WritableTxnMarker;
use thalweg_messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use thalweg_messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::{CLUSTER, Operation, ResourceKind};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 27,
    name: "WriteTxnMarkers",
    versions: (0, 2),
    flexible: 1,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First transaction version in which every marker raises the producer's epoch (KIP-890).
const RAISES_EPOCH_FROM: i8 = 2;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: WriteTxnMarkersRequest = request.decode()?;
    let access = request.access(&services.authorizer);
    // Administrators have Alter on the cluster, and brokers have ClusterAction.
    let is_allowed = access.would_allow(Operation::Alter, ResourceKind::Cluster, CLUSTER)
        || access.allows_cluster(Operation::ClusterAction);
    let codes = if is_allowed { write(&services, &requested.markers).await } else { Vec::new() };
    let refused = std::iter::repeat(ResponseError::ClusterAuthorizationFailed.code());
    let mut codes = codes.into_iter().chain(refused);
    let markers = requested.markers.into_iter().map(|marker| result(marker, &mut codes)).collect();
    request.reply(&WriteTxnMarkersResponse { markers })
}

/// Returns an error code for each partition of each marker. A coordinator sends the markers of many producers in one request.
async fn write(services: &TransactionServices, markers: &[WritableTxnMarker]) -> Vec<i16> {
    let partitions: Vec<_> = markers.iter().map(partitions_of).collect();
    let requests = markers.iter().zip(&partitions).map(|(requested, partitions)| MarkerRequest {
        marker: TransactionMarker {
            producer_id: requested.producer_id,
            epoch: requested.producer_epoch,
            coordinator_epoch: requested.coordinator_epoch,
            commits: requested.transaction_result,
        },
        raises_epoch: requested.transaction_version >= RAISES_EPOCH_FROM,
        partitions,
    });
    let written = transaction::write_markers(&services.transactions, &Vec::from_iter(requests)).await;
    written.iter().map(|written| written.as_ref().err().map_or(errors::NONE, code_of)).collect()
}

fn partitions_of(marker: &WritableTxnMarker) -> Vec<(StrBytes, i32)> {
    let topics = marker.topics.iter();
    topics
        .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.clone(), *index)))
        .collect()
}

/// `codes` has an error code for each partition, in the request's order.
fn result(requested: WritableTxnMarker, mut codes: impl Iterator<Item = i16>) -> WritableTxnMarkerResult {
    let partition =
        |(partition_index, error_code)| WritableTxnMarkerPartitionResult { partition_index, error_code };
    let topics = requested.topics.into_iter().map(|topic| WritableTxnMarkerTopicResult {
        name: topic.name,
        partitions: topic.partition_indexes.into_iter().zip(codes.by_ref()).map(partition).collect(),
    });
    WritableTxnMarkerResult { producer_id: requested.producer_id, topics: topics.collect() }
}

fn code_of(error: &MarkerError) -> i16 {
    let error = match error {
        MarkerError::NoPartition => ResponseError::UnknownTopicOrPartition,
        MarkerError::NoLog => ResponseError::KafkaStorageError,
        MarkerError::NotLeader(error) => *error,
        MarkerError::Append(error) => errors::of_append(error),
    };
    error.code()
}
