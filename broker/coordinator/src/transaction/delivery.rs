//! Sends transaction markers to the leaders of their partitions.
//!
//! Invariant: a marker is dropped only if its partition is known to be deleted. An image that is not authoritative may lack a
//! partition that exists: a controller sends metadata in parts, and to one broker before another.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::error::{AppendError, Rejection};
use thalweg_engine_core::log::TransactionMarker;
use thalweg_messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use thalweg_messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use thalweg_metadata::{LookupError, MetadataImage};
use thalweg_runtime::join_all;

use super::coordinator::TransactionCoordinator;
use super::marker::{MarkerError, MarkerRequest, write_markers};
use crate::canary::Canary;

/// Topic and partition index.
type PartitionName = (StrBytes, i32);

/// Writes the marker to each of `targets`, wherever its leader is. Returns those that have to be retried.
/// `raises_epoch` is [`MarkerRequest::raises_epoch`].
pub async fn deliver(
    transactions: &Rc<TransactionCoordinator>,
    marker: TransactionMarker,
    raises_epoch: bool,
    targets: Vec<PartitionName>,
) -> Vec<PartitionName> {
    let local = transactions.metadata.image().broker.id;
    let Route { by_leader, mut left, unknown } = match transactions.control_plane.image_is_authoritative() {
        true => Route { by_leader: BTreeMap::from([(local, targets)]), ..Route::default() },
        false => Route::new(&transactions.metadata.image(), targets),
    };
    let deliveries = by_leader.into_iter().map(|(leader, targets)| async move {
        let request = MarkerRequest { marker, raises_epoch, partitions: &targets };
        if leader == local {
            write(transactions, request).await
        } else {
            send(transactions, leader, request).await
        }
    });
    left.extend(join_all(deliveries.collect()).await.into_iter().flatten());
    if !Canary::UnknownTopicIsDeleted.is_active() {
        left.extend(without_deleted(transactions, unknown).await);
    }
    left
}

/// Removes the partitions whose deletion the control plane confirms.
async fn without_deleted(
    transactions: &TransactionCoordinator,
    mut targets: Vec<PartitionName>,
) -> Vec<PartitionName> {
    let topics: BTreeSet<StrBytes> = targets.iter().map(|(topic, _)| topic.clone()).collect();
    for topic in topics {
        match transactions.control_plane.existing_partitions(topic.to_string()).await {
            Ok(existing) => targets.retain(|(of, index)| *of != topic || existing.contains(index)),
            Err(LookupError::Unreadable(error)) => {
                tracing::debug!("Failed to check whether topic {topic} is deleted: {error}");
            }
            Err(LookupError::Unavailable) => break,
        }
    }
    targets
}

/// Partitions, by the broker that has to write their marker.
#[derive(Debug, Default, PartialEq)]
struct Route {
    by_leader: BTreeMap<i32, Vec<PartitionName>>,
    /// Partitions without a leader.
    left: Vec<PartitionName>,
    /// Partitions that are not in the image.
    unknown: Vec<PartitionName>,
}

impl Route {
    fn new(image: &MetadataImage, targets: Vec<PartitionName>) -> Route {
        let mut route = Route::default();
        for target in targets {
            let state = image.topic(&target.0).and_then(|topic| topic.state(target.1));
            match state {
                Some(state) if state.has_leader() => {
                    route.by_leader.entry(state.leader).or_default().push(target);
                }
                Some(_) => route.left.push(target),
                None => route.unknown.push(target),
            }
        }
        route
    }
}

async fn write(transactions: &Rc<TransactionCoordinator>, request: MarkerRequest<'_>) -> Vec<PartitionName> {
    let targets = request.partitions.iter().zip(write_markers(transactions, &[request]).await);
    targets.filter(|(_, written)| !is_final(written)).map(|(target, _)| target.clone()).collect()
}

/// Whether the result is final, so that a retry would change nothing.
fn is_final(written: &Result<(), MarkerError>) -> bool {
    match written {
        Ok(()) | Err(MarkerError::NoPartition) => true,
        Err(MarkerError::Append(AppendError::Removed)) => true,
        // The transaction has been ended with a newer epoch.
        Err(MarkerError::Append(AppendError::Rejected(Rejection::InvalidProducerEpoch { .. }))) => true,
        Err(MarkerError::NoLog | MarkerError::NotLeader(_) | MarkerError::Append(_)) => false,
    }
}

const WRITE_MARKERS: i16 = 27;
/// The first WriteTxnMarkers version that names the transaction version (KIP-1228).
const WITH_TRANSACTION_VERSION: i16 = 2;

/// Sends WriteTxnMarkers. Returns the partitions that have to be retried.
async fn send(
    transactions: &TransactionCoordinator,
    leader: i32,
    request: MarkerRequest<'_>,
) -> Vec<PartitionName> {
    let (leaders, targets) = (&transactions.state.leaders, request.partitions);
    let sent = async {
        let raises_epoch = request.raises_epoch
            && leaders.latest_version(transactions, leader, WRITE_MARKERS).await? >= WITH_TRANSACTION_VERSION;
        let version = if raises_epoch { WITH_TRANSACTION_VERSION } else { 1 };
        let body = body(MarkerRequest { raises_epoch, ..request });
        leaders.request(transactions, leader, (WRITE_MARKERS, version), &body).await
    };
    // A leader that stays must not get a marker twice, because the late one could end the producer's next transaction.
    let is_replaced =
        || !Route::new(&transactions.metadata.image(), targets.to_vec()).by_leader.contains_key(&leader);
    match thalweg_runtime::unless_replaced(&transactions.io, is_replaced, sent).await {
        Ok(response) => targets.iter().filter(|target| !is_written(&response, target)).cloned().collect(),
        Err(error) => {
            tracing::debug!("Failed to send a transaction marker to broker {leader}: {error}. Retrying.");
            targets.to_vec()
        }
    }
}

fn body(MarkerRequest { marker, raises_epoch, partitions }: MarkerRequest<'_>) -> WriteTxnMarkersRequest {
    let mut topics: BTreeMap<&StrBytes, Vec<i32>> = BTreeMap::new();
    partitions.iter().for_each(|(topic, index)| topics.entry(topic).or_default().push(*index));
    let topic = |(name, partition_indexes): (&StrBytes, _)| WritableTxnMarkerTopic {
        name: name.clone(),
        partition_indexes,
    };
    let marker = WritableTxnMarker {
        producer_id: marker.producer_id,
        producer_epoch: marker.epoch,
        transaction_result: marker.commits,
        topics: topics.into_iter().map(topic).collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: if raises_epoch { 2 } else { 0 },
    };
    WriteTxnMarkersRequest { markers: vec![marker] }
}

/// Whether the response is one that Kafka's coordinator also accepts as final.
fn is_written(response: &WriteTxnMarkersResponse, (name, index): &PartitionName) -> bool {
    let topics =
        response.markers.iter().flat_map(|marker| &marker.topics).filter(|topic| topic.name == *name);
    let mut partitions = topics.flat_map(|topic| &topic.partitions);
    let found = partitions.find(|partition| partition.partition_index == *index);
    found.is_some_and(|partition| match ResponseError::try_from_code(partition.error_code) {
        None => true,
        Some(error) => {
            matches!(error, ResponseError::InvalidProducerEpoch | ResponseError::UnsupportedForMessageFormat)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(indexes: &[i32]) -> Vec<PartitionName> {
        indexes.iter().map(|index| (StrBytes::from_static_str("t"), *index)).collect()
    }

    #[test]
    fn markers_go_to_each_leader_and_wait_for_partitions_without_one() {
        let route = Route::new(&MetadataImage::sample_cluster(), targets(&[0, 1, 3, 9]));
        let by_leader = BTreeMap::from([(1, targets(&[0])), (2, targets(&[1]))]);
        assert_eq!(route, Route { by_leader, left: targets(&[3]), unknown: targets(&[9]) });
    }

    #[test]
    fn a_marker_counts_as_written_if_the_leader_confirms_it_or_a_newer_epoch_has_ended_the_transaction() {
        use thalweg_messages::write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        };
        let response = |error_code| {
            let partitions = vec![WritableTxnMarkerPartitionResult { partition_index: 1, error_code }];
            let topics =
                vec![WritableTxnMarkerTopicResult { name: StrBytes::from_static_str("t"), partitions }];
            WriteTxnMarkersResponse { markers: vec![WritableTxnMarkerResult { producer_id: 0, topics }] }
        };
        let target = &targets(&[1])[0];
        let not_led = ResponseError::NotLeaderOrFollower.code();
        let stale = ResponseError::InvalidProducerEpoch.code();
        let written = [0, stale, not_led].map(|code| is_written(&response(code), target));
        assert_eq!(written, [true, true, false]);
        assert!(!is_written(&response(0), &targets(&[2])[0]), "the response does not have it");
    }
}
