//! Brings markers to the brokers that lead their partitions.
//!
//! Invariant: in a cluster a marker is dropped only if ZooKeeper confirms that its partition is deleted. The metadata may lack a
//! partition that exists: a controller sends it in parts, and to one broker before another.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use kafka_protocol::messages::{ProducerId, TopicName, WriteTxnMarkersResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::canary::Canary;
use thalweg_engine::error::{AppendError, Rejection};
use thalweg_engine::log::TransactionMarker;
use thalweg_runtime::join_all;

use super::finish::{MarkerError, write_markers};
use crate::metadata::{LookupError, MetadataImage};
use crate::shard::ServerShard;

/// Topic and index.
pub(super) type Place = (StrBytes, i32);

/// Writes the marker to each of `places`, wherever its leader is. Returns those where it has to be tried again.
pub(crate) async fn deliver(
    shard: &Rc<ServerShard>,
    marker: TransactionMarker,
    places: Vec<Place>,
) -> Vec<Place> {
    let me = shard.metadata.image().broker.id;
    let Route { by_leader, mut left, unknown } = match shard.replicas.membership() {
        None => Route { by_leader: BTreeMap::from([(me, places)]), ..Route::default() },
        Some(_) => Route::new(&shard.metadata.image(), places),
    };
    let deliveries = by_leader.into_iter().map(|(leader, places)| async move {
        if leader == me {
            write(shard, marker, places).await
        } else {
            tell(shard, leader, marker, places).await
        }
    });
    left.extend(join_all(deliveries.collect()).await.into_iter().flatten());
    if !Canary::UnknownTopicIsDeleted.is_active() {
        left.extend(without_deleted(shard, unknown).await);
    }
    left
}

/// Those of `places` that exist, or of which ZooKeeper does not say.
async fn without_deleted(shard: &Rc<ServerShard>, mut places: Vec<Place>) -> Vec<Place> {
    let topics: BTreeSet<StrBytes> = places.iter().map(|(topic, _)| topic.clone()).collect();
    for topic in topics {
        match shard.control_plane.existing_partitions(topic.to_string()).await {
            Ok(existing) => places.retain(|(of, index)| *of != topic || existing.contains(index)),
            Err(LookupError::Unreadable(error)) => {
                tracing::debug!("Cannot tell whether topic {topic} is deleted: {error}")
            }
            Err(LookupError::Unavailable) => break,
        }
    }
    places
}

/// Who is to write what.
#[derive(Debug, Default, PartialEq)]
struct Route {
    by_leader: BTreeMap<i32, Vec<Place>>,
    /// Nobody leads them now.
    left: Vec<Place>,
    /// The metadata does not have them.
    unknown: Vec<Place>,
}

impl Route {
    fn new(image: &MetadataImage, places: Vec<Place>) -> Route {
        let mut route = Route::default();
        for place in places {
            let state = image.topic(&place.0).and_then(|topic| topic.state(place.1));
            match state {
                Some(state) if state.has_leader() => {
                    route.by_leader.entry(state.leader).or_default().push(place);
                }
                Some(_) => route.left.push(place),
                None => route.unknown.push(place),
            }
        }
        route
    }
}

async fn write(shard: &Rc<ServerShard>, marker: TransactionMarker, places: Vec<Place>) -> Vec<Place> {
    let written = write_markers(shard, marker, &places).await;
    places
        .into_iter()
        .zip(written)
        .filter(|(_, written)| !is_settled(written))
        .map(|(place, _)| place)
        .collect()
}

/// Whether trying again would change nothing.
fn is_settled(written: &Result<(), MarkerError>) -> bool {
    match written {
        Ok(()) | Err(MarkerError::NoPartition) => true,
        Err(MarkerError::Append(AppendError::Removed)) => true,
        // Somebody has ended it since, with a newer epoch.
        Err(MarkerError::Append(AppendError::Rejected(Rejection::InvalidProducerEpoch { .. }))) => true,
        Err(MarkerError::NoLog | MarkerError::NotLed(_) | MarkerError::Append(_)) => false,
    }
}

const WRITE_MARKERS: (i16, i16) = (27, 1);

/// Has another broker write the marker; returns where it did not.
async fn tell(shard: &ServerShard, leader: i32, marker: TransactionMarker, places: Vec<Place>) -> Vec<Place> {
    let request = request(marker, &places);
    let told = shard.transactions.leaders.ask(shard, leader, WRITE_MARKERS, &request).await;
    match told {
        Ok(answer) => places.into_iter().filter(|place| !is_written(&answer, place)).collect(),
        Err(error) => {
            tracing::debug!("Broker {leader} is not told that a transaction has ended: {error}");
            places
        }
    }
}

fn request(marker: TransactionMarker, places: &[Place]) -> WriteTxnMarkersRequest {
    let mut topics: BTreeMap<&StrBytes, Vec<i32>> = BTreeMap::new();
    places.iter().for_each(|(topic, index)| topics.entry(topic).or_default().push(*index));
    let topic = |(name, indexes): (&StrBytes, Vec<i32>)| {
        WritableTxnMarkerTopic::default().with_name(TopicName(name.clone())).with_partition_indexes(indexes)
    };
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(marker.producer_id))
        .with_producer_epoch(marker.epoch)
        .with_transaction_result(marker.commits)
        .with_coordinator_epoch(marker.coordinator_epoch)
        .with_topics(topics.into_iter().map(topic).collect());
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

/// What Kafka's coordinator takes for an end, too.
fn is_written(answer: &WriteTxnMarkersResponse, (name, index): &Place) -> bool {
    let topics =
        answer.markers.iter().flat_map(|marker| &marker.topics).filter(|topic| *topic.name.0 == **name);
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

    fn places(indexes: &[i32]) -> Vec<Place> {
        indexes.iter().map(|index| (StrBytes::from_static_str("t"), *index)).collect()
    }

    #[test]
    fn each_leader_is_told_of_its_partitions_and_who_has_none_waits() {
        let route = Route::new(&MetadataImage::sample_cluster(), places(&[0, 1, 3, 9]));
        let by_leader = BTreeMap::from([(1, places(&[0])), (2, places(&[1]))]);
        assert_eq!(route, Route { by_leader, left: places(&[3]), unknown: places(&[9]) });
    }

    #[test]
    fn a_marker_is_written_when_the_leader_says_so_or_somebody_else_has_ended_the_transaction() {
        use kafka_protocol::messages::write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        };
        let answer = |code| {
            let partition =
                WritableTxnMarkerPartitionResult::default().with_partition_index(1).with_error_code(code);
            let topic = WritableTxnMarkerTopicResult::default()
                .with_name(TopicName(StrBytes::from_static_str("t")))
                .with_partitions(vec![partition]);
            let marker = WritableTxnMarkerResult::default().with_topics(vec![topic]);
            WriteTxnMarkersResponse::default().with_markers(vec![marker])
        };
        let place = &places(&[1])[0];
        let not_led = ResponseError::NotLeaderOrFollower.code();
        let stale = ResponseError::InvalidProducerEpoch.code();
        let written = [0, stale, not_led].map(|code| is_written(&answer(code), place));
        assert_eq!(written, [true, true, false]);
        assert!(!is_written(&answer(0), &places(&[2])[0]), "nothing was said of it");
    }
}
