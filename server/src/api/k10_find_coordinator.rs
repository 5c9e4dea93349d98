//! FindCoordinator (key 10), versions 0 to 6: the leader of the partition that stores a group, a transactional id or the
//! state of a share partition.
//!
//! From version 4 a request has several keys; duplicates appear once in the response. The key of a share partition (type 2,
//! from version 6) is `group:topicId:partition` and needs ClusterAction. The address is that of the
//! client's listener, or COORDINATOR_NOT_AVAILABLE if that listener is not advertised. The first request creates the
//! internal topic. Kafka returns COORDINATOR_NOT_AVAILABLE in that case; Thalweg creates the topic before it responds.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::share_state::ShareKey;
use thalweg_metadata::MetadataImage;

use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 10,
    name: "FindCoordinator",
    versions: (0, 6),
    flexible: 3,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First version with several keys per request.
const SEVERAL_FROM: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// First version with keys of share partitions.
const SHARE_FROM: i16 = 6;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let mut body: FindCoordinatorRequest = request.decode()?;
    remove_duplicates(&mut body);
    let (access, key_type) = (request.access(&services.authorizer), body.key_type);
    let allowed = |key: &str| match key_type {
        GROUP if !access.allows_group(Operation::Describe, key) => {
            Err(ResponseError::GroupAuthorizationFailed)
        }
        TRANSACTION if !access.allows_transaction(Operation::Describe, key) => {
            Err(ResponseError::TransactionalIdAuthorizationFailed)
        }
        SHARE if request.version < SHARE_FROM => Err(ResponseError::InvalidRequest),
        SHARE if !access.allows_cluster(Operation::ClusterAction) => {
            Err(ResponseError::ClusterAuthorizationFailed)
        }
        SHARE if ShareKey::parse(key).is_none() => Err(ResponseError::InvalidRequest),
        _ => Ok(()),
    };
    let mut keys = body.coordinator_keys.iter().chain((request.version < SEVERAL_FROM).then_some(&body.key));
    let is_refused = (access.is_restricted() || key_type == SHARE) && keys.all(|key| allowed(key).is_err());
    let kept_in = match body.key_type {
        // An unauthorized request does not create the topic.
        _ if is_refused => Err(ResponseError::CoordinatorNotAvailable),
        GROUP => match services.groups.ensure_topic().await {
            Ok(()) => Ok(thalweg_metadata::OFFSETS_TOPIC),
            Err(error) => Err(errors::of_group(error)),
        },
        TRANSACTION => match services.transactions.ensure_topic().await {
            Ok(()) => Ok(thalweg_metadata::TRANSACTIONS_TOPIC),
            Err(error) => Err(errors::of_transaction(error)),
        },
        SHARE if !services.metadata.image().features().share_groups => {
            Err(ResponseError::CoordinatorNotAvailable)
        }
        SHARE => match services.share_state.ensure_topic().await {
            Ok(()) => Ok(thalweg_metadata::SHARE_STATE_TOPIC),
            Err(error) => Err(error.error),
        },
        _ => Err(ResponseError::InvalidRequest),
    };
    let image = services.metadata.image();
    let find = |key: &str| {
        allowed(key)?;
        // Hash the canonical form of a share key, in which the partition has no sign or leading zero.
        let usual = (key_type == SHARE).then(|| ShareKey::parse(key)).flatten().map(|key| key.to_string());
        coordinator_of(&image, kept_in?, usual.as_deref().unwrap_or(key), &request.client.listener.name)
    };
    let response = respond(body, find, request.version);
    request.reply(&response)
}

fn respond(
    body: FindCoordinatorRequest,
    find: impl Fn(&str) -> Result<Node, ResponseError>,
    version: i16,
) -> FindCoordinatorResponse {
    if version < SEVERAL_FROM {
        return single(find(&body.key));
    }
    let coordinators = body.coordinator_keys.into_iter().map(|key| {
        let found = find(&key);
        coordinator(key, found)
    });
    FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
}

struct Node {
    id: i32,
    host: StrBytes,
    port: i32,
}

fn remove_duplicates(body: &mut FindCoordinatorRequest) {
    let mut seen = HashSet::new();
    body.coordinator_keys.retain(|key| seen.insert(key.clone()));
}

/// The leader of the partition of `topic` that stores `key`. While that partition has no leader, this broker
/// names itself, and returns a more specific error to the client's next request.
fn coordinator_of(
    image: &MetadataImage,
    topic: &str,
    key: &str,
    listener: &str,
) -> Result<Node, ResponseError> {
    let topic = image.topic(topic).ok_or(ResponseError::CoordinatorNotAvailable)?;
    let owner = topic.state(thalweg_coordinator::partition_of(key, topic.partitions.len()));
    let leader = owner.filter(|owner| owner.has_leader()).map_or(image.broker.id, |owner| owner.leader);
    let endpoint = image.endpoint_on(leader, listener).ok_or(ResponseError::CoordinatorNotAvailable)?;
    Ok(Node {
        id: leader,
        host: StrBytes::from_string(endpoint.host.clone()),
        port: i32::from(endpoint.port),
    })
}

/// The error message for an error code.
fn reason(error: ResponseError) -> StrBytes {
    StrBytes::from_static_str(match error {
        ResponseError::CoordinatorNotAvailable => {
            "The coordinator is not available: this listener is not advertised, or the internal topic cannot be \
             created. See the broker's log."
        }
        ResponseError::GroupAuthorizationFailed => "Group authorization failed.",
        ResponseError::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        ResponseError::ClusterAuthorizationFailed => "Cluster authorization failed.",
        _ => "Unknown coordinator type, or invalid share partition key (expected group:topicId:partition).",
    })
}

fn coordinator(key: StrBytes, found: Result<Node, ResponseError>) -> Coordinator {
    let coordinator = Coordinator::default().with_key(key);
    match found {
        Ok(node) => coordinator
            .with_node_id(BrokerId(node.id))
            .with_host(node.host)
            .with_port(node.port)
            .with_error_message(Some(StrBytes::new())),
        Err(error) => coordinator
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(error.code())
            .with_error_message(Some(reason(error))),
    }
}

fn single(found: Result<Node, ResponseError>) -> FindCoordinatorResponse {
    match found {
        Ok(node) => FindCoordinatorResponse::default()
            .with_node_id(BrokerId(node.id))
            .with_host(node.host)
            .with_port(node.port)
            // Kafka sends this message on success.
            .with_error_message(Some(StrBytes::from_static_str("NONE"))),
        Err(error) => FindCoordinatorResponse::default()
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(error.code())
            .with_error_message(Some(reason(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::encode_reply;
    use super::*;

    #[test]
    fn every_version_can_be_encoded() {
        for is_there in [true, false] {
            let node = |_: &str| match is_there {
                true => Ok(Node { id: 1, host: StrBytes::from_static_str("h"), port: 9092 }),
                false => Err(ResponseError::CoordinatorNotAvailable),
            };
            for version in API.versions.0..=API.versions.1 {
                let body = FindCoordinatorRequest::default().with_coordinator_keys(vec![StrBytes::new()]);
                let encoded = encode_reply(1, false, &respond(body, node, version), version);
                assert!(encoded.is_ok(), "version {version}");
            }
        }
    }

    #[test]
    fn a_duplicate_key_appears_once_in_the_response() {
        let keys = ["a", "b", "a"].map(StrBytes::from_static_str).to_vec();
        let mut body = FindCoordinatorRequest::default().with_coordinator_keys(keys);
        remove_duplicates(&mut body);
        assert_eq!(body.coordinator_keys, ["a", "b"].map(StrBytes::from_static_str));
    }

    #[test]
    fn a_coordinator_leads_the_partition_and_has_the_clients_listener() {
        let image = MetadataImage::sample_cluster();
        let found = |key: &str, listener: usize| {
            coordinator_of(&image, "t", key, ["A", "B"][listener]).map(|node| node.id)
        };
        let nobody = Err(ResponseError::CoordinatorNotAvailable);
        // These keys hash to partitions 0 to 3.
        let led = ["d", "a", "b", "c"].map(|key| found(key, 0));
        assert_eq!(led, [Ok(1), Ok(2), nobody, Ok(1)]);
        assert_eq!((found("d", 1), found("a", 1)), (Ok(1), nobody));
    }
}
