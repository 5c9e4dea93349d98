//! The requests that a follower sends to its leader.

use std::io;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use kafka_protocol::messages::{BrokerId, FetchRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_net::{NamedPartition, Peer, listed_offset};
use thalweg_protocol::fetch::SEND_FROM_TAG;

use super::Context;
use super::position::Position;
use super::schedule::Class;
use super::session::Update;
use crate::bounds::CATCH_UP_BYTES;
use crate::report::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, LIST_OFFSETS};

/// API key and version, as in Kafka 3.2.0. This version names topics by id.
const FETCH: (i16, i16) = (1, 13);
/// The first Fetch version with the follower's broker epoch (KIP-903). Every broker under a KRaft controller
/// of 3.9 or later supports it.
const FETCH_WITH_BROKER_EPOCH: (i16, i16) = (1, 15);
/// The codec's last version of ListOffsets. Version 11 has the same fields.
const LIST_OFFSETS_LAYOUT_MAX: i16 = 10;

/// A ListOffsets timestamp, and the version in which it is sent.
pub(super) type Query = (i64, i16);

pub(super) const LOG_END: Query = (LATEST_TIMESTAMP, LIST_OFFSETS.1);
pub(super) const LOG_START: Query = (EARLIEST_TIMESTAMP, LIST_OFFSETS.1);
pub(super) const LOCAL_START: Query = (-4, 8);
/// The first offset that is not uploaded yet (KIP-1023).
pub(super) const PENDING_UPLOAD: Query = (-6, 11);

/// Builds the Fetch request. Returns it with its API key and version.
pub(super) fn fetch(
    context: &Context,
    update: &Update,
    class: Class,
    allows_ahead: bool,
) -> ((i16, i16), FetchRequest) {
    let (mut request, id) = (anonymous_fetch(context, update, class), BrokerId(context.broker_id()));
    if allows_ahead && update.changed.iter().any(|position| position.ahead.is_some()) {
        let send_from = update.changed.iter().map(|position| position.ahead.unwrap_or(position.stored));
        let field = send_from.flat_map(|offset| offset.get().to_be_bytes()).collect();
        request = request.with_max_wait_ms(0).with_unknown_tagged_field(SEND_FROM_TAG.into(), field);
    }
    match context.membership.as_ref().filter(|membership| membership.follows_metadata_log()) {
        Some(membership) => {
            let state =
                ReplicaState::default().with_replica_id(id).with_replica_epoch(membership.broker_epoch());
            (FETCH_WITH_BROKER_EPOCH, request.with_replica_state(state))
        }
        None => (FETCH, request.with_replica_id(id)),
    }
}

fn anonymous_fetch(context: &Context, update: &Update, class: Class) -> FetchRequest {
    let config = &context.config.follower;
    let (partition_bytes_max, bytes_max) = match class {
        Class::Lagging => {
            let bytes_max = config.response_bytes_max.min(CATCH_UP_BYTES);
            (config.partition_bytes_max.min(CATCH_UP_BYTES / 4), bytes_max)
        }
        Class::Active | Class::Idle => (config.partition_bytes_max, config.response_bytes_max),
    };
    let mut topics: Vec<FetchTopic> = Vec::new();
    for position in &update.changed {
        let partition = FetchPartition::default()
            .with_partition(position.id.index)
            .with_current_leader_epoch(position.leader_epoch)
            .with_fetch_offset(position.stored.get())
            .with_last_fetched_epoch(position.last_epoch)
            .with_log_start_offset(position.log_start.get())
            .with_partition_max_bytes(partition_bytes_max);
        match topics.last_mut().filter(|topic| topic.topic_id == position.id.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => {
                let topic = FetchTopic::default().with_topic_id(position.id.topic);
                topics.push(topic.with_partitions(vec![partition]));
            }
        }
    }
    let forgotten = update.forgotten.chunk_by(|one, other| one.topic == other.topic).map(|ids| {
        let indexes = ids.iter().map(|id| id.index).collect();
        ForgottenTopic::default().with_topic_id(ids[0].topic).with_partitions(indexes)
    });
    FetchRequest::default()
        .with_max_wait_ms(i32::try_from(config.wait_max.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(config.bytes_min)
        .with_max_bytes(bytes_max)
        .with_session_id(update.session_id)
        .with_session_epoch(update.session_epoch)
        .with_topics(topics)
        .with_forgotten_topics_data(forgotten.collect())
}

/// Asks the leader for an offset. The outer error is the connection's.
pub(super) async fn leader_offset(
    context: &Context,
    peer: &mut Peer,
    topic: &str,
    position: &Position,
    (timestamp, version): Query,
) -> io::Result<Result<Offset, ResponseError>> {
    let partition = NamedPartition { topic, index: position.id.index };
    let request = partition.list_offsets(BrokerId(context.broker_id()), position.leader_epoch, timestamp);
    let versions = (version, version.min(LIST_OFFSETS_LAYOUT_MAX));
    Ok(listed_offset(&peer.client_request_as(LIST_OFFSETS.0, versions, &request).await?).map(Offset::new))
}
