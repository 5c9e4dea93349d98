//! ShareAcknowledge (key 79), versions 1 and 2: accepts, releases, rejects or renews records that a member holds (KIP-932).
//!
//! The response is sent when the acknowledgements are stored. Those of one partition apply all or not at all. ShareFetch carries
//! acknowledgements too, and uses the functions here for them.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use thalweg_messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use thalweg_metadata::MetadataImage;
use thalweg_share::{AcknowledgeType, Acknowledgement, CLOSING_EPOCH, Failure, Session};
use uuid::Uuid;

use super::{Api, Handler, Reply, Request, RequestError, ShareServices, leader_hint};
use crate::authorizer::{Access, Operation};

pub(crate) static API: Api = Api {
    key: 79,
    name: "ShareAcknowledge",
    versions: (1, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Share(|services, request| Box::pin(handle(services, request))),
};

/// The longest member id, in UTF-16 code units.
const MEMBER_ID_MAX: usize = 36;

/// The first offset, the last offset and the types of an acknowledgement batch, as the client sent them.
pub(super) type Batch<'a> = (i64, i64, &'a [i8]);

/// The outcome of the acknowledgements for one partition.
pub(super) type Acknowledged = (PartitionId, Result<(), Failure>);

async fn handle(services: Rc<ShareServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: ShareAcknowledgeRequest = request.decode()?;
    let (access, epoch) = (request.access(&services.authorizer), requested.share_session_epoch);
    let member = check_member(&services, &access, &requested.group_id, &requested.member_id);
    let session =
        member.and_then(|member| Ok((member.0, services.partitions.sessions().resume(member, epoch)?)));
    let (group, session) = match session {
        Ok(found) => found,
        Err(error) => {
            return request
                .reply(&ShareAcknowledgeResponse { error_code: error.code(), ..Default::default() });
        }
    };
    let listed = requested.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let batches = partition.acknowledgement_batches.iter();
            let batches =
                batches.map(|batch| (batch.first_offset, batch.last_offset, &*batch.acknowledge_types));
            (PartitionId { topic: topic.topic_id, index: partition.partition_index }, batches.collect())
        })
    });
    let results = acknowledge(&services, &access, &session, listed.collect(), requested.is_renew_ack).await;
    if epoch == CLOSING_EPOCH {
        services.partitions.close_session(&session).await;
    }
    request.reply(&response(&services.metadata.image(), &request, group, results))
}

/// Runs the request-level checks in Kafka's order. Returns the group and the member.
pub(super) fn check_member<'a>(
    services: &ShareServices,
    access: &Access,
    group: &'a Option<StrBytes>,
    member: &'a Option<StrBytes>,
) -> Result<(&'a str, &'a str), ResponseError> {
    if !services.metadata.image().features().share_groups {
        return Err(ResponseError::UnsupportedVersion);
    }
    let group = group.as_deref().ok_or(ResponseError::InvalidRequest)?;
    if !access.allows_group(Operation::Read, group) {
        return Err(ResponseError::GroupAuthorizationFailed);
    }
    let member = member.as_deref().filter(|id| (1..=MEMBER_ID_MAX).contains(&id.encode_utf16().count()));
    Ok((group, member.ok_or(ResponseError::InvalidRequest)?))
}

/// Whether the partition exists, and the client may read it.
pub(super) fn check_partition(
    image: &MetadataImage,
    access: &Access,
    id: PartitionId,
) -> Result<(), ResponseError> {
    let topic = image.topic_by_id(id.topic).ok_or(ResponseError::UnknownTopicId)?;
    if !access.allows_topic(Operation::Read, &topic.name) {
        return Err(ResponseError::TopicAuthorizationFailed);
    }
    topic.partition(id.index).map(drop).ok_or(ResponseError::UnknownTopicOrPartition)
}

/// Validates, applies and stores acknowledgements. As in Kafka, partitions without any have a result only if others have some.
pub(super) async fn acknowledge(
    services: &ShareServices,
    access: &Access,
    session: &Arc<Session>,
    listed: Vec<(PartitionId, Vec<Batch<'_>>)>,
    is_renewal: bool,
) -> Vec<Acknowledged> {
    let (mut results, mut places, mut valid) = (Vec::new(), Vec::new(), Vec::new());
    for (id, batches) in grouped(listed) {
        let checked =
            match (check_partition(&services.metadata.image(), access, id), parse(&batches, is_renewal)) {
                (Err(error @ ResponseError::UnknownTopicId), _) | (Err(error), Some(_)) => Err(error),
                (_, parsed) => parsed.ok_or(ResponseError::InvalidRequest),
            };
        results.push((id, checked.as_ref().map(drop).map_err(|error| Failure::from(*error))));
        if let Some(acknowledgements) = checked.ok().filter(|parsed| !parsed.is_empty()) {
            places.push(results.len() - 1);
            valid.push((id, acknowledgements));
        }
    }
    if valid.is_empty() {
        results.retain(|(_, result)| result.is_err());
    }
    for (place, result) in places.into_iter().zip(services.partitions.acknowledge(session, valid).await) {
        results[place].1 = result;
    }
    results
}

/// Parses acknowledgement batches. None if a batch is malformed or out of order, or renews locks in a request
/// that is not a renewal.
fn parse(batches: &[Batch<'_>], is_renewal: bool) -> Option<Vec<Acknowledgement>> {
    let mut previous_last = -1;
    let parse = |&(first, last, types): &Batch<'_>| {
        let kind = |number: &i8| {
            AcknowledgeType::from_wire(*number).filter(|kind| is_renewal || *kind != AcknowledgeType::Renew)
        };
        let types = types.iter().map(kind).collect::<Option<_>>()?;
        let is_in_order = first >= std::mem::replace(&mut previous_last, last);
        Acknowledgement::new(first, last, types).filter(|_| is_in_order)
    };
    batches.iter().map(parse).collect()
}

/// Joins the lists with equal keys, in the order in which the keys first occur.
pub(super) fn grouped<K: Copy + Eq + std::hash::Hash, T>(
    lists: impl IntoIterator<Item = (K, impl IntoIterator<Item = T>)>,
) -> Vec<(K, Vec<T>)> {
    let (mut groups, mut places) = (Vec::new(), HashMap::new());
    for (key, items) in lists {
        let place = *places.entry(key).or_insert(groups.len());
        if place == groups.len() {
            groups.push((key, Vec::new()));
        }
        groups[place].1.extend(items);
    }
    groups
}

/// The leaders that a response names beside NOT_LEADER_OR_FOLLOWER (KIP-951).
#[derive(Default)]
pub(super) struct Leaders {
    pub endpoints: Vec<NodeEndpoint>,
}

impl Leaders {
    /// Returns the leader hint for a partition with `error`, and remembers the leader for the response.
    pub(super) fn note(
        &mut self,
        image: &MetadataImage,
        request: &Request,
        id: PartitionId,
        error: Option<ResponseError>,
    ) -> LeaderIdAndEpoch {
        if !error.is_some_and(leader_hint::accompanies) {
            return LeaderIdAndEpoch::default();
        }
        // A client asks for metadata only if no leader is named, so a broker that refuses must not name itself.
        let state = image.partition_state(id).filter(|state| state.leader != image.broker.id);
        let (leader_id, leader_epoch) = state.map_or((-1, -1), |state| (state.leader, state.leader_epoch));
        let node = image.nodes(&request.client.listener.name).find(|(broker, _)| broker.id == leader_id);
        if let Some((broker, at)) =
            node.filter(|_| self.endpoints.iter().all(|known| known.node_id != leader_id))
        {
            let (host, rack) =
                (StrBytes::from_string(at.host.clone()), broker.rack.clone().map(StrBytes::from_string));
            self.endpoints.push(NodeEndpoint { node_id: leader_id, host, port: at.port.into(), rack });
        }
        LeaderIdAndEpoch { leader_id, leader_epoch }
    }
}

pub(super) fn lock_timeout_ms(image: &MetadataImage, group: &str) -> i32 {
    i32::try_from(image.group_settings(group).share.lock_duration.as_millis()).unwrap_or(i32::MAX)
}

fn response(
    image: &MetadataImage,
    request: &Request,
    group: &str,
    results: Vec<Acknowledged>,
) -> ShareAcknowledgeResponse {
    let mut leaders = Leaders::default();
    let partition = |(id, result): Acknowledged| -> (Uuid, _) {
        let error = result.as_ref().err().map(|failure| failure.error);
        let data = PartitionData {
            partition_index: id.index,
            error_code: error.map_or(0, |error| error.code()),
            error_message: result
                .err()
                .and_then(|failure| Some(StrBytes::from_string(failure.message?.into()))),
            current_leader: leaders.note(image, request, id, error),
        };
        (id.topic, [data])
    };
    let topics = grouped(results.into_iter().map(partition)).into_iter();
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: lock_timeout_ms(image, group),
        responses: topics
            .map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions })
            .collect(),
        node_endpoints: leaders.endpoints,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_acknowledgements_are_refused() {
        let malformed: [&[Batch<'_>]; 9] = [
            &[(5, 4, &[1])],
            &[(0, 4, &[])],
            &[(0, 4, &[1, 1])],
            &[(0, 0, &[5])],
            &[(0, 0, &[-1])],
            &[(0, 1, &[1, 4])],
            &[(3, 4, &[1]), (0, 1, &[1])],
            &[(i64::MIN, i64::MAX, &[1, 1])],
            &[(-2, 0, &[1])],
        ];
        for batches in malformed {
            assert_eq!(parse(batches, false), None, "{batches:?}");
        }
        assert_eq!(parse(&[(0, 1, &[1, 4]), (2, 9, &[0])], true).map(|parsed| parsed.len()), Some(2));
    }
}
