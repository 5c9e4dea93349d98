//! Keeps a forwarded request from deleting `__remote_log_metadata`, or from adding partitions to it, while tiered topics need it.
//! Kafka's controllers allow both. The request's other topics are forwarded without it.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    ApiKey, CreatePartitionsRequest, CreatePartitionsResponse, DeleteTopicsResponse, ResponseHeader,
    TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_metadata::{ForwardError, Forwarding, REMOTE_LOG_METADATA_TOPIC as LIST, tiering};
use uuid::Uuid;

use super::refusal::Refusal;
use crate::api::{AdminServices, Reply, Request, RequestError, k20_delete_topics};
use crate::authorizer::Operation;

type Exchanged = Result<Reply, ForwardError>;

/// Handles a request that would harm the list. None for any other request.
pub(super) async fn exchange(
    services: &AdminServices,
    forwarding: &dyn Forwarding,
    request: &Request,
) -> Result<Option<Exchanged>, RequestError> {
    let operation = match ApiKey::try_from(request.api.key) {
        Ok(ApiKey::DeleteTopics) => Operation::Delete,
        Ok(ApiKey::CreatePartitions) => Operation::Alter,
        _ => return Ok(None),
    };
    let image = services.metadata.snapshot();
    let Some(id) = image.topic(LIST).map(|list| list.id) else { return Ok(None) };
    let Err(in_use) = tiering::check_list_is_unused(LIST, &*image) else { return Ok(None) };
    drop(image);
    // The message names another topic, which not every client may know.
    let refusal = || match request.access(&services.authorizer).allows_topic(operation, LIST) {
        true => Refusal { error: ResponseError::InvalidRequest, message: Some(in_use.to_string().into()) },
        false => Refusal { error: ResponseError::TopicAuthorizationFailed, message: None },
    };
    match operation {
        Operation::Delete => delete_topics(forwarding, request, id, refusal).await,
        _ => create_partitions(forwarding, request, refusal).await,
    }
}

async fn delete_topics(
    forwarding: &dyn Forwarding,
    request: &Request,
    list_id: Uuid,
    refusal: impl FnOnce() -> Refusal,
) -> Result<Option<Exchanged>, RequestError> {
    let mut others = k20_delete_topics::decode(request)?;
    let by_name =
        others.topic_names.extract_if(.., |name| is_list(name)).map(|name| (Some(name), Uuid::nil()));
    let by_either = others
        .topics
        .extract_if(.., |topic| topic.topic_id == list_id || topic.name.as_ref().is_some_and(is_list));
    let mut refused: Vec<_> = by_name.chain(by_either.map(|topic| (topic.name, topic.topic_id))).collect();
    refused.sort();
    refused.dedup();
    if refused.is_empty() {
        return Ok(None);
    }
    let mut response = DeleteTopicsResponse::default();
    if !(others.topics.is_empty() && others.topic_names.is_empty()) {
        // Version 0 is version 1 without the throttle time of the response.
        let missing: &[u8] = if request.version == 0 { &[0; 4] } else { &[] };
        match forward(forwarding, request, &others, request.version.max(1), missing).await? {
            Ok(forwarded) => response = forwarded,
            Err(error) => return Ok(Some(Err(error))),
        }
    }
    let Refusal { error, message } = refusal();
    let result = DeletableTopicResult::default().with_error_code(error.code()).with_error_message(message);
    response
        .responses
        .extend(refused.into_iter().map(|(name, id)| result.clone().with_name(name).with_topic_id(id)));
    k20_delete_topics::reply(request, &response).map(|reply| Some(Ok(reply)))
}

async fn create_partitions(
    forwarding: &dyn Forwarding,
    request: &Request,
    refusal: impl FnOnce() -> Refusal,
) -> Result<Option<Exchanged>, RequestError> {
    let mut others: CreatePartitionsRequest = request.decode()?;
    if others.topics.extract_if(.., |topic| is_list(&topic.name)).count() == 0 {
        return Ok(None);
    }
    let mut response = CreatePartitionsResponse::default();
    if !others.topics.is_empty() {
        match forward(forwarding, request, &others, request.version, &[]).await? {
            Ok(forwarded) => response = forwarded,
            Err(error) => return Ok(Some(Err(error))),
        }
    }
    let Refusal { error, message } = refusal();
    let result = CreatePartitionsTopicResult::default().with_name(TopicName(StrBytes::from_static_str(LIST)));
    response.results.push(result.with_error_code(error.code()).with_error_message(message));
    request.reply(&response).map(|reply| Some(Ok(reply)))
}

fn is_list(name: &TopicName) -> bool {
    name.as_str() == LIST
}

/// Forwards `body` under the header of `request`. Both bodies are coded as `version`, for which the response lacks the leading
/// bytes `missing`.
async fn forward<A: Decodable>(
    forwarding: &dyn Forwarding,
    request: &Request,
    body: &impl Encodable,
    version: i16,
    missing: &[u8],
) -> Result<Result<A, ForwardError>, RequestError> {
    let mut frame = BytesMut::new();
    frame.put_slice(&request.frame[..request.body_at]);
    body.encode(&mut frame, version).map_err(|error| RequestError::Encode(format!("{error:#}")))?;
    let header_version = i16::from(request.api.is_flexible(request.version));
    let decode = |mut response: Bytes| {
        ResponseHeader::decode(&mut response, header_version)
            .and_then(|_| A::decode(&mut Bytes::from([missing, &response].concat()), version))
            .map_err(|error| ForwardError::Failed(format!("its response is malformed: {error:#}")))
    };
    Ok(forwarding.forward(request.caller(), frame.freeze()).await.and_then(decode))
}
