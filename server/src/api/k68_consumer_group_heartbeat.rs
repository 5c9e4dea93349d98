//! ConsumerGroupHeartbeat (key 68), versions 0 and 1: a member of a consumer group (KIP-848) joins, leaves or renews its session,
//! and learns its partitions.
//!
//! It needs Read on the group and Describe on each topic that it names. A null field means "unchanged". In version 1 the client
//! chooses its member id (KIP-1082) and may subscribe by a regular expression, which matches only topics that it may describe.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use thalweg_coordinator::group::{self, Heartbeat, HeartbeatResponse};

use super::k11_join_group::{client_host, client_id, random_id};
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 68,
    name: "ConsumerGroupHeartbeat",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ConsumerGroupHeartbeatRequest = request.decode()?;
    let access = request.access(&services.authorizer);
    let response = ConsumerGroupHeartbeatResponse::default();
    if let Some(error) = refusal(&services, &access, &body) {
        return request.reply(&response.with_error_code(error.code()));
    }
    let (name, heartbeat) = (body.group_id.0.clone(), heartbeat(&services, &request, body));
    match group::consumer_heartbeat(&services.groups, name, heartbeat, access.topic_filter()).await {
        Ok(accepted) => request.reply(&respond(accepted)),
        Err(refusal) => {
            let (code, message) = errors::of_refusal(refusal);
            request.reply(&response.with_error_code(code).with_error_message(message))
        }
    }
}

fn refusal(
    services: &GroupServices,
    access: &Access,
    body: &ConsumerGroupHeartbeatRequest,
) -> Option<ResponseError> {
    let mut topics = body.subscribed_topic_names.iter().flatten();
    if !services.metadata.image().features().consumer_groups {
        Some(ResponseError::UnsupportedVersion)
    } else if !access.allows_group(Operation::Read, &body.group_id) {
        Some(ResponseError::GroupAuthorizationFailed)
    } else if !topics.all(|topic| access.allows_topic(Operation::Describe, topic)) {
        Some(ResponseError::TopicAuthorizationFailed)
    } else {
        None
    }
}

fn heartbeat(services: &GroupServices, request: &Request, body: ConsumerGroupHeartbeatRequest) -> Heartbeat {
    let owned = body
        .topic_partitions
        .map(|topics| topics.into_iter().map(|topic| (topic.topic_id, topic.partitions)));
    Heartbeat {
        version: request.version,
        member_id: body.member_id,
        member_epoch: body.member_epoch,
        instance_id: body.instance_id,
        rack_id: body.rack_id,
        client_id: client_id(request),
        client_host: client_host(request),
        rebalance_timeout_ms: body.rebalance_timeout_ms,
        topics: body.subscribed_topic_names.map(|names| names.into_iter().map(|name| name.0).collect()),
        regex: body.subscribed_topic_regex,
        assignor: body.server_assignor,
        owned: owned.map(Iterator::collect),
        random_id: random_id(&services.io),
        regex_error: None,
    }
}

fn respond(accepted: HeartbeatResponse) -> ConsumerGroupHeartbeatResponse {
    let topic = |(id, partitions)| TopicPartitions::default().with_topic_id(id).with_partitions(partitions);
    let assignment = accepted
        .assignment
        .map(|topics| Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect()));
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(accepted.member_id))
        .with_member_epoch(accepted.member_epoch)
        .with_heartbeat_interval_ms(accepted.heartbeat_interval_ms)
        .with_assignment(assignment)
}
