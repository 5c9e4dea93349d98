//! ShareGroupHeartbeat (key 76), version 1: joins, stays in or leaves a share group (KIP-932).
//!
//! It needs Read on the group and Describe on the topics. A partition is assigned once its share state exists, so the first member gets
//! its partitions in a later heartbeat than its join.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::share::{self, Heartbeat, HeartbeatResponse};

use super::k11_join_group::client_id;
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 76,
    name: "ShareGroupHeartbeat",
    versions: (1, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// The longest member id in UTF-16 code units: the length of a UUID with hyphens.
const MEMBER_ID_LENGTH_MAX: usize = 36;

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ShareGroupHeartbeatRequest = request.decode()?;
    if let Err(error) = check(&services, &request, &body) {
        return request.reply(&ShareGroupHeartbeatResponse::default().with_error_code(error.code()));
    }
    let heartbeat = Heartbeat {
        member_id: body.member_id.clone(),
        member_epoch: body.member_epoch,
        rack_id: body.rack_id,
        topics: body.subscribed_topic_names.map(|names| names.into_iter().map(|name| name.0).collect()),
        client_id: client_id(&request),
        client_host: StrBytes::from_string(format!("/{}", request.client.peer.ip())),
    };
    request.reply(&match share::heartbeat(&services.groups, body.group_id.0, heartbeat).await {
        Ok(response) => respond(body.member_id, response),
        Err(refusal) => {
            let (code, message) = errors::of_refusal(refusal);
            ShareGroupHeartbeatResponse::default().with_error_code(code).with_error_message(message)
        }
    })
}

fn check(
    services: &GroupServices,
    request: &Request,
    body: &ShareGroupHeartbeatRequest,
) -> Result<(), ResponseError> {
    let access = request.access(&services.authorizer);
    let mut topics = body.subscribed_topic_names.iter().flatten();
    if !services.metadata.image().features().share_groups {
        Err(ResponseError::UnsupportedVersion)
    } else if !access.allows_group(Operation::Read, &body.group_id) {
        Err(ResponseError::GroupAuthorizationFailed)
    } else if !(1..=MEMBER_ID_LENGTH_MAX).contains(&body.member_id.encode_utf16().count()) {
        Err(ResponseError::InvalidRequest)
    } else if !topics.all(|topic| access.allows_topic(Operation::Describe, topic)) {
        Err(ResponseError::TopicAuthorizationFailed)
    } else {
        Ok(())
    }
}

fn respond(member_id: StrBytes, response: HeartbeatResponse) -> ShareGroupHeartbeatResponse {
    let topic = |(id, partitions)| TopicPartitions::default().with_topic_id(id).with_partitions(partitions);
    let assignment =
        |topics: Vec<_>| Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect());
    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(member_id))
        .with_member_epoch(response.member_epoch)
        .with_heartbeat_interval_ms(response.heartbeat_interval_ms)
        .with_assignment(response.assignment.map(assignment))
}
