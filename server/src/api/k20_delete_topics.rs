//! DeleteTopics (key 20), versions 0 to 6: by name, and from version 6 by id.
//!
//! All topics of a request are deleted in one durable change before the response is sent, regardless of `timeout`. In a
//! cluster `timeout` limits the wait, and a broker that is down deletes its replicas when it returns. Version 0 is
//! version 1 without a throttle time. With `delete.topic.enable=false` the error is TOPIC_DELETION_DISABLED
//! (INVALID_REQUEST before version 3).

use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{ChangeError, DeletionError, TopicRef};
use thalweg_runtime::{InTurns, Turns};
use uuid::Uuid;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, oldest};
use crate::authorizer::{Access, Operation};

pub(crate) static API: Api = Api {
    key: 20,
    name: "DeleteTopics",
    versions: (0, 6),
    flexible: 4,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

pub(crate) fn decode(request: &Request) -> Result<DeleteTopicsRequest, RequestError> {
    request.decode_as(request.version.max(OLDEST))
}

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let io = &services.io;
    let requested = match request.version.max(OLDEST) {
        version @ ..6 => {
            request
                .decode_in_turns(io, version, |body: &mut DeleteTopicsRequest| &mut body.topic_names)
                .await?
        }
        version => {
            request.decode_in_turns(io, version, |body: &mut DeleteTopicsRequest| &mut body.topics).await?
        }
    };
    let named =
        requested.topic_names.into_iter().map(|name| DeleteTopicState::default().with_name(Some(name)));
    let topics = requested.topics.into_iter().chain(named);
    let (mut seen, mut repeated) = (HashSet::with_capacity(topics.size_hint().0), HashSet::new());
    let topics = topics.filter_in_turns(io, |topic| {
        let key = (topic.name.clone(), topic.topic_id);
        let is_first = seen.insert(key.clone());
        // Clients of the older versions may rely on Kafka 3.2.0, which deletes a topic that is named twice.
        repeated.extend((!is_first && request.version >= 6).then_some(key));
        is_first
    });
    let (topics, mut turns) = (topics.await, Turns::new(io));
    let (mut wanted, mut refusals) = (Vec::new(), Vec::with_capacity(topics.len()));
    let access = request.access(&services.authorizer);
    for topic in &topics {
        turns.step().await;
        let is_repeated = repeated.contains(&(topic.name.clone(), topic.topic_id));
        let checked = checked(&services, topic, is_repeated, request.version).and_then(|topic| {
            if !may_delete(&services, &access, &topic) {
                return Err((ResponseError::TopicAuthorizationFailed, "Topic authorization failed."));
            }
            let (quota_state, is_strict) = (&request.client.quota_state, request.version >= STRICT_FROM);
            let count = partitions(&services, &topic);
            let paid = count == 0 || quota_state.charge_mutations(count, is_strict, services.io.now());
            paid.then_some(topic)
                .ok_or((ResponseError::ThrottlingQuotaExceeded, "The throttling quota has been exceeded."))
        });
        refusals.push(checked.map(|topic| wanted.push(topic)).err());
    }
    let limit = Duration::from_millis(u64::try_from(requested.timeout_ms).unwrap_or(0));
    let mut outcomes = services.control_plane.delete_topics(wanted, limit).await.into_iter();
    let results = topics.into_iter().zip(refusals).map(|(topic, refusal)| match refusal {
        Some((error, message)) => refused(topic, error, message.to_owned()),
        None => result(topic, outcomes.next().unwrap_or(Err(ChangeError::Closing.into()))),
    });
    let reply = |results| reply(&request, &DeleteTopicsResponse::default().with_responses(results));
    request.reply_in_turns(io, results.map(Some), reply).await
}

pub(crate) fn reply(request: &Request, response: &DeleteTopicsResponse) -> Result<Reply, RequestError> {
    match request.version {
        0 => oldest::reply_without_throttle(request, response, OLDEST),
        _ => request.reply(response),
    }
}

/// Whether the client may delete the topic. An unknown topic id has no name, so it reveals nothing.
fn may_delete(services: &AdminServices, access: &Access, topic: &TopicRef) -> bool {
    match topic {
        TopicRef::Name(name) => access.allows_topic(Operation::Delete, name),
        TopicRef::Id(id) => {
            let image = services.metadata.image();
            // Describe is needed too, because the response reveals the topic's name.
            let needed = [Operation::Describe, Operation::Delete];
            image.topic_by_id(*id).is_none_or(|topic| {
                needed.iter().all(|operation| access.allows_topic(*operation, &topic.name))
            })
        }
    }
}

/// First version that supports THROTTLING_QUOTA_EXCEEDED.
const STRICT_FROM: i16 = 5;

/// The number of partitions that deleting a topic removes; 0 if the topic does not exist or this broker is
/// not the controller.
fn partitions(services: &AdminServices, topic: &TopicRef) -> usize {
    let image = services.metadata.image();
    let topic = match topic {
        TopicRef::Name(name) => image.topic(name),
        TopicRef::Id(id) => image.topic_by_id(*id),
    };
    topic.filter(|_| services.control_plane.is_controller()).map_or(0, |topic| topic.partitions.len())
}

/// The oldest version that `kafka-protocol` supports.
const OLDEST: i16 = 1;

/// Applies this broker's `delete.topic.enable`, also to a request that a KRaft controller would carry out.
pub(crate) fn check_enabled(
    services: &AdminServices,
    version: i16,
) -> Result<(), (ResponseError, &'static str)> {
    if services.config.delete_topics {
        return Ok(());
    }
    let error =
        if version < 3 { ResponseError::InvalidRequest } else { ResponseError::TopicDeletionDisabled };
    Err((error, "Topic deletion is disabled."))
}

/// Validates one entry of the request, and returns the topic to delete.
fn checked(
    services: &AdminServices,
    topic: &DeleteTopicState,
    is_repeated: bool,
    version: i16,
) -> Result<TopicRef, (ResponseError, &'static str)> {
    check_enabled(services, version)?;
    let invalid = |message| Err((ResponseError::InvalidRequest, message));
    match (&topic.name, topic.topic_id.is_nil()) {
        (Some(_), false) => invalid("You may not specify both topic name and topic id."),
        (None, true) => invalid("Neither topic name nor id were specified."),
        (Some(_), true) if is_repeated => invalid("Duplicate topic name."),
        (None, false) if is_repeated => invalid("Duplicate topic id."),
        (Some(name), true) => Ok(TopicRef::Name(name.to_string())),
        (None, false) => Ok(TopicRef::Id(topic.topic_id)),
    }
}

fn result(topic: DeleteTopicState, outcome: Result<(String, Uuid), DeletionError>) -> DeletableTopicResult {
    match outcome {
        Ok((name, id)) => DeletableTopicResult::default()
            .with_name(Some(TopicName(StrBytes::from_string(name))))
            .with_topic_id(id)
            .with_error_message(None),
        Err(error) => refused(topic, error.code(), error.to_string()),
    }
}

fn refused(topic: DeleteTopicState, error: ResponseError, message: String) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(topic.name)
        .with_topic_id(topic.topic_id)
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// AdminClient matches the result of a deletion by id on that id, so an error result must include it.
    #[test]
    fn a_refusal_names_the_topic_as_the_request_did() {
        let id = Uuid::from_u128(7);
        let outcome = refused(
            DeleteTopicState::default().with_topic_id(id),
            ResponseError::TopicDeletionDisabled,
            "Topic deletion is disabled.".to_owned(),
        );
        assert_eq!((outcome.name, outcome.topic_id), (None, id));
    }
}
