//! Metadata (key 3), versions 0 to 13: brokers, topics and partition leaders.
//!
//! A missing topic is created if the client (version 4 and above) and `auto.create.topics.enable` allow it. Kafka
//! returns a retriable error in that case and lets the client retry; Thalweg creates the topic first and includes it
//! in the response. Topics can be named by id from version 12. Each broker's address is that of the listener with the
//! same name as the client's. A broker without that listener is omitted, and the partitions that it leads have an
//! error.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{
    Broker, CreationError, CreationFault, Endpoint, MetadataImage, Partition, REMOTE_LOG_METADATA_TOPIC,
    Topic, TopicSpec, check_topic_name,
};
use thalweg_runtime::{EventLoop, InTurns, Turns};
use uuid::Uuid;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, CLUSTER, Operation, ResourceKind};
use crate::bounds::AUTO_CREATIONS_MAX;

pub(crate) static API: Api = Api {
    key: 3,
    name: "Metadata",
    versions: (0, 13),
    flexible: 9,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// The value of an authorized operations field that the client did not request.
pub(crate) const NO_OPERATIONS: i32 = i32::MIN;

/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 12;

/// First version in which a listener that is not advertised has an error of its own.
const LISTENER_ERROR_FROM: i16 = 6;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut MetadataRequest) -> &mut Vec<_> = |body| body.topics.get_or_insert_default();
    let mut requested = request.decode_in_turns(&services.io, request.version, list).await?;
    clear_names_of_topics_with_ids(&mut requested, request.version);
    remove_duplicates(&services.io, &mut requested).await;
    let access = request.access(&services.authorizer);
    let wanted = wanted(&requested, request.version);
    let may_create = requested.allow_auto_topic_creation && services.config.auto_create_topics;
    let refusals = match wanted {
        Wanted::Listed(topics) if may_create => create_missing(&services, &access, &request, topics).await,
        _ => HashMap::new(),
    };
    let image = services.metadata.snapshot();
    let operations = match requested.include_cluster_authorized_operations {
        true => cluster_operations(&access),
        false => NO_OPERATIONS,
    };
    let response = MetadataResponse::default()
        .with_brokers(brokers(&image, &request.client.listener.name))
        .with_cluster_id(Some(StrBytes::from_string(image.broker.cluster_id.clone())))
        .with_controller_id(controller_id(&services, &image, &request.client.listener.name))
        .with_cluster_authorized_operations(if request.version <= 10 { operations } else { NO_OPERATIONS });
    let reply = |topics| request.reply(&response.clone().with_topics(topics));
    match wanted {
        Wanted::All => {
            let topics = image.topics().map(|topic| {
                let is_seen = access.would_allow(Operation::Describe, ResourceKind::Topic, &topic.name);
                is_seen.then(|| described(&image, topic, &access, &request, &requested))
            });
            request.reply_in_turns(&services.io, topics, reply).await
        }
        Wanted::Listed(topics) => {
            let listed = |topic| Some(listed(&image, topic, &access, &request, &requested, &refusals));
            request.reply_in_turns(&services.io, topics.iter().map(listed), reply).await
        }
        Wanted::Malformed(topics) => {
            let refused = |topic| Some(refused(topic, ResponseError::InvalidRequest, request.version));
            request.reply_in_turns(&services.io, topics.iter().map(refused), reply).await
        }
    }
}

/// The broker to which clients send admin requests. Where every broker forwards them, that is this one, unless it is fenced and
/// so hidden from clients.
pub(super) fn controller_id(services: &AdminServices, image: &MetadataImage, listener: &str) -> BrokerId {
    let id = match services.control_plane.forwarding() {
        None => image.controller(),
        Some(_) if image.endpoint_on(image.broker.id, listener).is_some() => Some(image.broker.id),
        Some(_) => image.nodes(listener).next().map(|(broker, _)| broker.id),
    };
    BrokerId(id.unwrap_or(-1))
}

/// The client's authorized operations on the cluster; none unless it has Describe.
pub(crate) fn cluster_operations(access: &Access) -> i32 {
    match access.allows_cluster(Operation::Describe) {
        true => access.operations(ResourceKind::Cluster, CLUSTER),
        false => 0,
    }
}

/// An id takes precedence over a name. The Java client sends an empty name beside it, and not a null.
fn clear_names_of_topics_with_ids(requested: &mut MetadataRequest, version: i16) {
    let topics = requested.topics.iter_mut().flatten();
    for topic in topics.filter(|topic| version >= TOPIC_IDS_FROM && !topic.topic_id.is_nil()) {
        topic.name = None;
    }
}

/// Removes duplicate topics, as Kafka does, because a topic's response is much longer than its name.
async fn remove_duplicates(event_loop: &impl EventLoop, requested: &mut MetadataRequest) {
    if let Some(topics) = requested.topics.take() {
        let mut seen = HashSet::with_capacity(topics.len());
        let is_first = |topic: &MetadataRequestTopic| seen.insert((topic.name.clone(), topic.topic_id));
        requested.topics = Some(topics.into_iter().filter_in_turns(event_loop, is_first).await);
    }
}

#[derive(Clone, Copy)]
enum Wanted<'a> {
    All,
    Listed(&'a [MetadataRequestTopic]),
    /// The request has a topic id or a null name in a version without topic ids.
    Malformed(&'a [MetadataRequestTopic]),
}

fn wanted(requested: &MetadataRequest, version: i16) -> Wanted<'_> {
    let by_id = |topic: &MetadataRequestTopic| topic.name.is_none() || !topic.topic_id.is_nil();
    match requested.topics.as_deref() {
        None => Wanted::All,
        // Version 0 has no null list: an empty list means all topics.
        Some([]) if version == 0 => Wanted::All,
        Some(topics) if version < TOPIC_IDS_FROM && topics.iter().any(by_id) => Wanted::Malformed(topics),
        Some(topics) => Wanted::Listed(topics),
    }
}

fn brokers(image: &MetadataImage, listener: &str) -> Vec<MetadataResponseBroker> {
    let reported = |(broker, endpoint): (&Broker, &Endpoint)| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(broker.id))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(i32::from(endpoint.port))
            .with_rack(broker.rack.clone().map(StrBytes::from_string))
    };
    image.nodes(listener).map(reported).collect()
}

/// A topic that the request names. `refusals` are those of [`create_missing`].
fn listed(
    image: &MetadataImage,
    topic: &MetadataRequestTopic,
    access: &Access,
    request: &Request,
    requested: &MetadataRequest,
    refusals: &HashMap<String, ResponseError>,
) -> MetadataResponseTopic {
    let seen = |name: &str| match access.allows_topic(Operation::Describe, name) {
        true => Ok(()),
        false => Err(ResponseError::TopicAuthorizationFailed),
    };
    let found = match &topic.name {
        Some(name) => seen(name).and_then(|()| image.topic(name).ok_or_else(|| missing(name, refusals))),
        None => {
            let found = image.topic_by_id(topic.topic_id).ok_or(ResponseError::UnknownTopicId);
            found.and_then(|found| seen(&found.name).map(|()| found))
        }
    };
    match found {
        Ok(found) => described(image, found, access, request, requested),
        Err(error) => {
            let is_visible = error != ResponseError::TopicAuthorizationFailed;
            let name =
                topic.name.as_ref().filter(|_| is_visible && requested.include_topic_authorized_operations);
            let operations = name.map_or(NO_OPERATIONS, |name| access.operations(ResourceKind::Topic, name));
            refused(topic, error, request.version).with_topic_authorized_operations(operations)
        }
    }
}

/// Auto-creates the requested topics that do not exist, where that is allowed. Returns the errors of those
/// that were not created.
async fn create_missing(
    services: &AdminServices,
    access: &Access,
    request: &Request,
    topics: &[MetadataRequestTopic],
) -> HashMap<String, ResponseError> {
    let (mut specs, mut refusals): (Vec<TopicSpec>, _) = (Vec::new(), HashMap::new());
    {
        let (image, mut turns) = (services.metadata.snapshot(), Turns::new(&services.io));
        let creatable = |name: &str| {
            // The broker's defaults would give the list of remote segments too few replicas, and a retention.
            let is_reserved = Topic::is_internal_name(name) || name == REMOTE_LOG_METADATA_TOPIC;
            image.topic(name).is_none() && check_topic_name(name).is_ok() && !is_reserved
        };
        let is_seen = |name: &str| access.would_allow(Operation::Describe, ResourceKind::Topic, name);
        let creates_all = access.would_allow(Operation::Create, ResourceKind::Cluster, CLUSTER);
        let mut seen = HashSet::new();
        for name in topics.iter().filter_map(|topic| topic.name.as_ref()) {
            turns.step().await;
            if specs.len() == AUTO_CREATIONS_MAX {
                break;
            }
            if !creatable(name) || !is_seen(name) || !seen.insert(name) {
                continue;
            }
            if creates_all || access.allows_topic(Operation::Create, name) {
                specs.push(TopicSpec::with_defaults(name.to_string()));
            } else {
                refusals.insert(name.to_string(), ResponseError::TopicAuthorizationFailed);
            }
        }
    }
    if specs.is_empty() {
        return refusals;
    }
    let names: Vec<String> = specs.iter().map(|spec| spec.name.clone()).collect();
    let results = match services.control_plane.forwarding() {
        Some(forwarding) => forwarding.auto_create_topics_for(request.caller(), specs).await,
        None => services.control_plane.auto_create_topics(specs).await,
    };
    let refusal = |(name, result): (String, Result<_, CreationError>)| match result {
        Ok(_) => None,
        // Another request created the topic first.
        Err(error) if error.fault == CreationFault::Exists => None,
        Err(error) if error.fault == CreationFault::InProgress => None,
        Err(error) => Some((name, error)),
    };
    let refused: Vec<_> = names.into_iter().zip(results).filter_map(refusal).collect();
    if let Some((topic, error)) = refused.first() {
        tracing::info!(topic, others = refused.len() - 1, "Automatic topic creation failed: {error}");
    }
    refusals.extend(refused.into_iter().map(|(name, error)| (name, refusal_code(&error))));
    refusals
}

/// Under KRaft controllers, Kafka's brokers report a topic that could not be created as unknown, and clients retry. With
/// ZooKeeper, they report a creation that has not completed as LEADER_NOT_AVAILABLE.
fn refusal_code(error: &CreationError) -> ResponseError {
    match error.fault {
        CreationFault::Controller(code) if code != ResponseError::TopicAuthorizationFailed => {
            ResponseError::UnknownTopicOrPartition
        }
        CreationFault::Closing | CreationFault::Storage => ResponseError::LeaderNotAvailable,
        _ => error.code(),
    }
}

fn missing(name: &str, refusals: &HashMap<String, ResponseError>) -> ResponseError {
    match refusals.get(name) {
        Some(refusal) => *refusal,
        None if check_topic_name(name).is_err() => ResponseError::InvalidTopicException,
        None => ResponseError::UnknownTopicOrPartition,
    }
}

fn refused(topic: &MetadataRequestTopic, error: ResponseError, version: i16) -> MetadataResponseTopic {
    // The name may be null only in versions with topic ids.
    let nameless = (version < TOPIC_IDS_FROM).then(TopicName::default);
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(topic.name.clone().or(nameless))
        .with_topic_id(topic.topic_id)
        .with_is_internal(topic.name.as_ref().is_some_and(|name| Topic::is_internal_name(name)))
        .with_topic_authorized_operations(NO_OPERATIONS)
}

fn described(
    image: &MetadataImage,
    topic: &Topic,
    access: &Access,
    request: &Request,
    requested: &MetadataRequest,
) -> MetadataResponseTopic {
    let (listener, version) = (request.client.listener.name.as_str(), request.version);
    let partitions = (0..).zip(&topic.partitions);
    let partitions =
        partitions.map(|(index, partition)| described_partition(image, listener, index, partition, version));
    let operations = match requested.include_topic_authorized_operations {
        true => access.operations(ResourceKind::Topic, &topic.name),
        false => NO_OPERATIONS,
    };
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(topic.name.clone()))))
        .with_topic_id(if request.version >= 10 { topic.id } else { Uuid::nil() })
        .with_is_internal(topic.is_internal())
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(operations)
}

fn described_partition(
    image: &MetadataImage,
    listener: &str,
    index: i32,
    partition: &Partition,
    version: i16,
) -> MetadataResponsePartition {
    let described = MetadataResponsePartition::default()
        .with_partition_index(index)
        .with_replica_nodes(broker_ids(&partition.placement.replicas))
        .with_isr_nodes(broker_ids(&partition.placement.isr))
        .with_offline_replicas(image.offline_replicas(partition).map(BrokerId).collect());
    if image.endpoint_on(partition.leader, listener).is_some() {
        return described
            .with_leader_id(BrokerId(partition.leader))
            .with_leader_epoch(partition.leader_epoch);
    }
    let nobody = described.with_leader_id(BrokerId(-1));
    match image.live_broker(partition.leader) {
        Some(_) if version >= LISTENER_ERROR_FROM => {
            nobody.with_error_code(ResponseError::ListenerNotFound.code())
        }
        Some(_) => nobody.with_error_code(ResponseError::LeaderNotAvailable.code()),
        None => nobody
            .with_error_code(ResponseError::LeaderNotAvailable.code())
            .with_leader_epoch(partition.leader_epoch),
    }
}

/// Converts broker ids for a list in a response.
pub(crate) fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

#[cfg(test)]
mod tests {
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::*;

    #[test]
    fn an_automatic_creation_without_a_controller_or_its_storage_is_retriable() {
        use thalweg_metadata::ChangeError;
        for error in [ChangeError::NotController, ChangeError::Storage("connection loss".to_owned())] {
            assert_eq!(refusal_code(&error.into()), ResponseError::LeaderNotAvailable);
        }
    }

    fn named(name: &'static str) -> MetadataRequestTopic {
        MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(name))))
    }

    fn request_for(topics: Option<Vec<MetadataRequestTopic>>) -> MetadataRequest {
        MetadataRequest::default().with_topics(topics)
    }

    #[test]
    fn an_empty_list_is_all_topics_in_version_0_only() {
        assert!(matches!(wanted(&request_for(Some(vec![])), 0), Wanted::All));
        assert!(matches!(wanted(&request_for(Some(vec![])), 1), Wanted::Listed([])));
        assert!(matches!(wanted(&request_for(None), 1), Wanted::All));
    }

    #[test]
    fn ids_are_refused_before_the_version_that_has_them() {
        let by_id = request_for(Some(vec![
            named("a"),
            MetadataRequestTopic::default().with_topic_id(Uuid::from_u128(9)),
        ]));
        assert!(matches!(wanted(&by_id, 11), Wanted::Malformed([_, _])));
        assert!(matches!(wanted(&by_id, 12), Wanted::Listed([_, _])));
    }

    /// A Java consumer with a regular expression of KIP-848 knows its topics only by id.
    #[test]
    fn an_id_takes_precedence_over_the_empty_name_beside_it() {
        let by_id = named("").with_topic_id(Uuid::from_u128(9));
        let mut requested = request_for(Some(vec![named("a"), by_id.clone()]));
        clear_names_of_topics_with_ids(&mut requested, 12);
        assert_eq!(requested.topics, Some(vec![named("a"), by_id.with_name(None)]));
    }

    #[test]
    fn a_duplicate_topic_appears_once_in_the_response() {
        let by_id = |id| MetadataRequestTopic::default().with_topic_id(Uuid::from_u128(id));
        let mut requested =
            request_for(Some(vec![named("a"), by_id(1), named("b"), named("a"), by_id(1), by_id(2)]));
        at_once(remove_duplicates(&FakeLoop::default(), &mut requested));
        assert_eq!(requested.topics, Some(vec![named("a"), by_id(1), named("b"), by_id(2)]));
    }

    #[test]
    fn only_brokers_with_the_clients_listener_are_listed() {
        let image = MetadataImage::sample_cluster();
        let reported = |listener: usize| -> Vec<_> {
            let brokers = brokers(&image, ["A", "B"][listener]).into_iter();
            brokers.map(|broker| (broker.node_id.0, broker.host.to_string(), broker.port)).collect()
        };
        assert_eq!(reported(0), [(1, "b1".to_owned(), 9092), (2, "b2".to_owned(), 9092)]);
        assert_eq!(reported(1), [(1, "b1".to_owned(), 9093)]);
    }

    #[test]
    fn a_partition_has_its_leader_or_an_error() {
        let image = MetadataImage::sample_cluster();
        let partition = |index, listener: usize, version| {
            let partition = image.topic("t").unwrap().state(index).unwrap();
            described_partition(&image, ["A", "B"][listener], index, partition, version)
        };
        let reported = |index, listener, version| {
            let reported = partition(index, listener, version);
            (reported.error_code, reported.leader_id.0, reported.leader_epoch)
        };
        let (no_leader, no_listener) =
            (ResponseError::LeaderNotAvailable.code(), ResponseError::ListenerNotFound.code());
        assert_eq!([reported(0, 0, 12), reported(1, 0, 12)], [(0, 1, 4), (0, 2, 4)]);
        assert_eq!([reported(2, 0, 12), reported(3, 0, 12)], [(no_leader, -1, 4); 2]);
        assert_eq!([reported(1, 1, 12), reported(1, 1, 5)], [(no_listener, -1, -1), (no_leader, -1, -1)]);
        let led = partition(0, 0, 12);
        assert_eq!((led.replica_nodes, led.isr_nodes), (broker_ids(&[1, 2, 3]), broker_ids(&[1, 2])));
        assert_eq!(led.offline_replicas, broker_ids(&[3]));
    }
}
