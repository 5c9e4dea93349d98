//! Sends this broker's requests to the active controller, whichever broker that is. Runs on the controller shard.

use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerId, CreateTopicsRequest,
    CreateTopicsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_lifecycle::take_producer_ids;
use thalweg_metadata::{Creation, CreationError, CreationFault, TopicSpec};
use thalweg_net::Peer;
use thalweg_protocol::control::ControlledShutdownRequest;

use super::fencing::broker_epoch_on;
use super::member::ClusterMember;
use super::outage::abandon_if_down;
use crate::bounds::{
    CLIENT_WAIT_MAX, CONTROLLED_SHUTDOWN_ATTEMPTS, CONTROLLED_SHUTDOWN_BACKOFF, CONTROLLER_BACKOFF,
    CONTROLLER_REQUEST_TIMEOUT,
};

/// The error code of a successful response.
pub(super) const NO_ERROR: i16 = 0;

/// A connection to the controller, which is replaced after a failover.
#[derive(Default)]
pub(super) struct ControllerChannel(Option<(i32, Peer)>);

impl ControllerChannel {
    /// The connection, opened if necessary.
    ///
    /// # Errors
    /// If no controller is known, or it cannot be reached.
    pub(super) async fn peer(&mut self, member: &ClusterMember) -> io::Result<&mut Peer> {
        let unknown = || io::Error::other("no controller is known");
        let image = member.metadata.snapshot();
        let controller = image.controller().ok_or_else(unknown)?;
        if self.0.as_ref().is_none_or(|(id, _)| *id != controller) {
            let at = image.endpoint(controller, member.config.inter_broker_listener).ok_or_else(unknown)?;
            let name = format!("broker-{}-to-controller", image.broker.id);
            let peer =
                Peer::connect(&member.io, &member.context.connector, at, &name, CONTROLLER_REQUEST_TIMEOUT)
                    .await?;
            self.0 = Some((controller, peer));
        }
        self.0.as_mut().map(|(_, peer)| peer).ok_or_else(unknown)
    }

    /// Drops the connection after an error.
    pub(super) fn forget(&mut self) {
        self.0 = None;
    }
}

/// The result of an `exchange` with the controller, unless another one is elected first.
pub(super) fn unless_replaced<T>(
    member: &ClusterMember,
    exchange: impl Future<Output = io::Result<T>>,
) -> impl Future<Output = io::Result<T>> {
    let addressed = member.metadata.image().controller();
    thalweg_runtime::unless_replaced(
        &member.io,
        move || member.metadata.image().controller() != addressed,
        exchange,
    )
}

/// The block of producer ids that the controller has allocated to this broker.
pub(super) struct ProducerIds {
    /// The unused producer ids: the next one, and the exclusive end of the block.
    left: std::cell::Cell<(i64, i64)>,
    lock: Semaphore,
}

impl Default for ProducerIds {
    fn default() -> ProducerIds {
        ProducerIds { left: std::cell::Cell::new((0, 0)), lock: Semaphore::new(1) }
    }
}

/// Takes between one and `count` unused producer ids. None if the controller allocates no block within the
/// client's timeout, or cannot because the store is down.
pub(super) async fn next_producer_ids(member: &Rc<ClusterMember>, count: i64) -> Option<Range<i64>> {
    let ids = &member.producer_ids;
    let _lock = ids.lock.acquire(1).await;
    let deadline = member.io.now().after(CLIENT_WAIT_MAX);
    let mut controller = ControllerChannel::default();
    loop {
        if let Some(taken) = take_producer_ids(&ids.left, count) {
            return Some(taken);
        }
        match abandon_if_down(member, unless_replaced(member, allocate(member, &mut controller)))
            .await
            .ok()?
        {
            Ok(block) => ids.left.set(block),
            Err(error) if member.io.now() >= deadline => {
                tracing::warn!("Failed to get a block of producer ids from the controller: {error}");
                return None;
            }
            Err(_) => {
                controller.forget();
                member.io.sleep(CONTROLLER_BACKOFF).await;
            }
        }
    }
}

/// Controlled shutdown: requests that the controller move this broker's leaderships. A partition without
/// another in-sync replica goes offline.
pub(super) async fn controlled_shutdown(member: &Rc<ClusterMember>) {
    let mut controller = ControllerChannel::default();
    for _ in 0..CONTROLLED_SHUTDOWN_ATTEMPTS {
        // Either the controller cannot write, or this broker's session has expired and its partitions have moved.
        let expires = member.cluster.get().and_then(|cluster| cluster.connection_state().expires);
        if expires.is_some_and(|at| at <= member.io.now()) {
            break;
        }
        let request = ControlledShutdownRequest {
            broker_id: member.metadata.image().broker.id,
            broker_epoch: broker_epoch_on(member),
        };
        let sent = async { controller.peer(member).await?.request(&request).await };
        match unless_replaced(member, sent).await {
            Ok(response) if response.error_code == NO_ERROR => {
                let left = response.remaining_partitions.len();
                match left {
                    0 => {
                        return tracing::info!(
                            "Controlled shutdown succeeded: other brokers lead this broker's partitions"
                        );
                    }
                    _ => {
                        tracing::warn!(
                            "Controlled shutdown: {left} partitions that this broker leads have no other in-sync replica"
                        )
                    }
                }
            }
            Ok(response) => {
                tracing::debug!(
                    "The controller rejected ControlledShutdown with error code {}",
                    response.error_code
                )
            }
            Err(error) => tracing::debug!("Failed to send ControlledShutdown to the controller: {error}"),
        }
        controller.forget();
        member.io.sleep(CONTROLLED_SHUTDOWN_BACKOFF).await;
    }
    tracing::warn!(
        "Controlled shutdown did not complete. Partitions that this broker still leads are offline until the controller \
         elects another leader."
    );
}

/// The API key and version of CreateTopics, as in Kafka 3.2.0.
const CREATE_TOPICS: (i16, i16) = (19, 7);

/// Sends CreateTopics to the controller, for topics that a client or a coordinator needs now. Returns one
/// result for each, in order.
pub(super) async fn create_topics(
    member: &Rc<ClusterMember>,
    specs: &[TopicSpec],
) -> Vec<Result<Creation, CreationError>> {
    let topics = specs.iter().map(|spec| {
        let config = |(name, value): &(String, Option<String>)| {
            let value = value.clone().map(StrBytes::from_string);
            CreatableTopicConfig::default().with_name(StrBytes::from_string(name.clone())).with_value(value)
        };
        CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_string(spec.name.clone())))
            .with_num_partitions(spec.partitions)
            .with_replication_factor(spec.replication_factor)
            .with_configs(spec.configs.iter().map(config).collect())
    });
    let request = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(i32::try_from(CLIENT_WAIT_MAX.as_millis()).unwrap_or(i32::MAX));
    let (key, version) = CREATE_TOPICS;
    let mut controller = ControllerChannel::default();
    let sent = async { controller.peer(member).await?.client_request(key, version, &request).await };
    let response: CreateTopicsResponse = match abandon_if_down(member, unless_replaced(member, sent)).await {
        Ok(Ok(response)) => response,
        Err(outage) => return vec![Err(outage.into()); specs.len()],
        Ok(Err(error)) => {
            let refused = CreationError::new(CreationFault::Closing, error.to_string());
            return vec![Err(refused); specs.len()];
        }
    };
    specs.iter().map(|spec| creation(member, spec, &response)).collect()
}

fn creation(
    member: &ClusterMember,
    spec: &TopicSpec,
    response: &CreateTopicsResponse,
) -> Result<Creation, CreationError> {
    let refused = |fault, message: &str| CreationError::new(fault, message);
    let found = response.topics.iter().find(|topic| *topic.name.0 == *spec.name);
    let found =
        found.ok_or_else(|| refused(CreationFault::Closing, "the controller's response lacks the topic"))?;
    let message = found.error_message.as_deref().unwrap_or_default();
    match ResponseError::try_from_code(found.error_code) {
        None => Ok(Creation {
            id: found.topic_id,
            partitions: usize::try_from(found.num_partitions).unwrap_or(0),
            config: Arc::clone(&member.metadata.image().config.topic_defaults),
        }),
        Some(ResponseError::TopicAlreadyExists) => Err(refused(CreationFault::Exists, message)),
        Some(ResponseError::InvalidReplicationFactor) => {
            Err(refused(CreationFault::ReplicationFactor, message))
        }
        Some(ResponseError::NotController) => Err(refused(CreationFault::Closing, message)),
        Some(_) => Err(refused(CreationFault::Storage, message)),
    }
}

/// The API key of AllocateProducerIds, and its only version in Kafka 3.2.0.
const ALLOCATE_PRODUCER_IDS: (i16, i16) = (67, 0);

async fn allocate(member: &ClusterMember, controller: &mut ControllerChannel) -> io::Result<(i64, i64)> {
    let request = AllocateProducerIdsRequest::default()
        .with_broker_id(BrokerId(member.metadata.image().broker.id))
        .with_broker_epoch(broker_epoch_on(member));
    let (key, version) = ALLOCATE_PRODUCER_IDS;
    let response: AllocateProducerIdsResponse =
        controller.peer(member).await?.client_request(key, version, &request).await?;
    if response.error_code != NO_ERROR {
        return Err(io::Error::other(format!(
            "the controller responded with error code {}",
            response.error_code
        )));
    }
    let first = response.producer_id_start.0;
    Ok((first, first + i64::from(response.producer_id_len)))
}
