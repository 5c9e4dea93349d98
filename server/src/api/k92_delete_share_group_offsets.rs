//! DeleteShareGroupOffsets (key 92), version 0: deletes the share state that an empty share group has for some topics.
//!
//! It needs Delete on the group and Read on the topics. A member that subscribes later starts at `share.auto.offset.reset`. Duplicate
//! topics appear once in the response.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::share::{self, DeletedOffsets};
use uuid::Uuid;

use super::share_state::{error_fields, refusal_fields, standard_error};
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation};

pub(crate) static API: Api = Api {
    key: 92,
    name: "DeleteShareGroupOffsets",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: DeleteShareGroupOffsetsRequest = request.decode()?;
    let access = request.access(&services.authorizer);
    let response = if !services.metadata.image().features().share_groups {
        refuse(standard_error(ResponseError::UnsupportedVersion))
    } else if !access.allows_group(Operation::Delete, &body.group_id) {
        refuse(standard_error(ResponseError::GroupAuthorizationFailed))
    } else {
        delete(&services, &access, body).await
    };
    request.reply(&response)
}

async fn delete(
    services: &GroupServices,
    access: &Access,
    body: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let mut seen = HashSet::new();
    let names =
        body.topics.into_iter().map(|topic| topic.topic_name.0).filter(|name| seen.insert(name.clone()));
    let (allowed, refused): (Vec<_>, Vec<_>) =
        names.partition(|name| access.allows_topic(Operation::Read, name));
    let refused = refused.into_iter().map(|name| DeletedOffsets {
        name,
        id: Uuid::nil(),
        result: Err(ResponseError::TopicAuthorizationFailed.into()),
    });
    match share::delete_offsets(&services.groups, body.group_id.0, allowed).await {
        Ok(deleted) => DeleteShareGroupOffsetsResponse::default()
            .with_responses(refused.chain(deleted).map(topic).collect()),
        Err(refusal) => refuse(refusal_fields(refusal)),
    }
}

fn topic(deleted: DeletedOffsets) -> Topic {
    let (code, message) = error_fields(deleted.result.as_ref().err());
    Topic::default()
        .with_topic_name(TopicName(deleted.name))
        .with_topic_id(deleted.id)
        .with_error_code(code)
        .with_error_message(message)
}

fn refuse((code, message): (i16, Option<StrBytes>)) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message)
}
