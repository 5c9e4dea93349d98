//! Questions to the cluster's controller, wherever it is now. On the shard that knows the cluster.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerId, CreateTopicsRequest,
    CreateTopicsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::reactor::sync::Semaphore;
use thalweg_metadata::{Creation, CreationError, CreationFault, TopicSpec};
use thalweg_net::Peer;
use thalweg_protocol::control::ControlledShutdownRequest;

use super::fencing::broker_epoch_on;
use super::member::ClusterMember;
use crate::bounds::{
    CONTROLLER_PATIENCE, CONTROLLER_PAUSE, HAND_OVER_PAUSE, HAND_OVER_TRIES, OWN_APPEND_PATIENCE,
};

/// The error code of a successful response.
pub const NO_ERROR: i16 = 0;

/// A connection to the controller, made anew when another one rules.
#[derive(Default)]
pub struct ToController(Option<(i32, Peer)>);

impl ToController {
    /// # Errors
    /// When no controller is known, or it does not answer.
    pub async fn peer(&mut self, member: &ClusterMember) -> io::Result<&mut Peer> {
        let unknown = || io::Error::other("no controller is known");
        let image = member.metadata.snapshot();
        let controller = image.controller().ok_or_else(unknown)?;
        if self.0.as_ref().is_none_or(|(id, _)| *id != controller) {
            let at = image.endpoint(controller, member.config.inter_broker_listener).ok_or_else(unknown)?;
            let name = format!("broker-{}-to-controller", image.broker.id);
            let peer =
                Peer::connect(&member.io, &member.context.connector, at, &name, CONTROLLER_PATIENCE).await?;
            self.0 = Some((controller, peer));
        }
        self.0.as_mut().map(|(_, peer)| peer).ok_or_else(unknown)
    }

    /// The last answer was none, or not a controller's.
    pub fn forget(&mut self) {
        self.0 = None;
    }
}

/// Producer ids that the controller has given this broker, of which nobody else gives one out.
pub struct ProducerIds {
    /// The next one, and the one behind the last.
    left: std::cell::Cell<(i64, i64)>,
    turn: Semaphore,
}

impl Default for ProducerIds {
    fn default() -> ProducerIds {
        ProducerIds { left: std::cell::Cell::new((0, 0)), turn: Semaphore::new(1) }
    }
}

/// A producer id that nobody has had. None if the controller gives none out within the time that a client waits.
pub async fn next_producer_id(member: &Rc<ClusterMember>) -> Option<i64> {
    let ids = &member.producer_ids;
    let _turn = ids.turn.acquire(1).await;
    let deadline = member.io.now().after(OWN_APPEND_PATIENCE);
    let mut controller = ToController::default();
    loop {
        let (next, end) = ids.left.get();
        if next < end {
            ids.left.set((next + 1, end));
            return Some(next);
        }
        match allocate(member, &mut controller).await {
            Ok(block) => ids.left.set(block),
            Err(error) if member.io.now() >= deadline => {
                tracing::warn!("The controller gives out no producer ids: {error}");
                return None;
            }
            Err(_) => {
                controller.forget();
                member.io.sleep(CONTROLLER_PAUSE).await;
            }
        }
    }
}

/// Has others lead what this broker leads, before it stops. What nobody else is in sync for stays without a leader.
pub async fn hand_over_leadership(member: &Rc<ClusterMember>) {
    let mut controller = ToController::default();
    for _ in 0..HAND_OVER_TRIES {
        let request = ControlledShutdownRequest {
            broker_id: member.metadata.image().broker.id,
            broker_epoch: broker_epoch_on(member),
        };
        let asked = async { controller.peer(member).await?.ask(&request).await };
        match asked.await {
            Ok(answer) if answer.error_code == NO_ERROR => {
                let left = answer.remaining_partitions.len();
                match left {
                    0 => return tracing::info!("Other brokers lead what this one led"),
                    _ => {
                        tracing::warn!("Nobody else is in sync for {left} partitions that this broker leads")
                    }
                }
            }
            Ok(answer) => {
                tracing::debug!("The controller answers ControlledShutdown with {}", answer.error_code)
            }
            Err(error) => tracing::debug!("The controller cannot be asked to take over: {error}"),
        }
        controller.forget();
        member.io.sleep(HAND_OVER_PAUSE).await;
    }
    tracing::warn!(
        "This broker stops while it may lead partitions: they have a leader again once that is noticed"
    );
}

/// Of Kafka 3.2.0.
const CREATE_TOPICS: (i16, i16) = (19, 7);

/// Has the controller create topics, for a client or a coordinator that needs them now. One answer for each, in their order.
pub async fn create_topics(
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
        .with_timeout_ms(i32::try_from(OWN_APPEND_PATIENCE.as_millis()).unwrap_or(i32::MAX));
    let (key, version) = CREATE_TOPICS;
    let mut controller = ToController::default();
    let asked = async { controller.peer(member).await?.ask_as_client(key, version, &request).await };
    let answer: CreateTopicsResponse = match asked.await {
        Ok(answer) => answer,
        Err(error) => {
            let refused = CreationError { fault: CreationFault::Closing, message: error.to_string() };
            return vec![Err(refused); specs.len()];
        }
    };
    specs.iter().map(|spec| creation(member, spec, &answer)).collect()
}

fn creation(
    member: &ClusterMember,
    spec: &TopicSpec,
    answer: &CreateTopicsResponse,
) -> Result<Creation, CreationError> {
    let refused = |fault, message: &str| CreationError { fault, message: message.to_owned() };
    let found = answer.topics.iter().find(|topic| *topic.name.0 == *spec.name);
    let found =
        found.ok_or_else(|| refused(CreationFault::Closing, "the controller does not answer for it"))?;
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

/// Kafka 3.2.0's only version.
const ALLOCATE_PRODUCER_IDS: (i16, i16) = (67, 0);

async fn allocate(member: &ClusterMember, controller: &mut ToController) -> io::Result<(i64, i64)> {
    let request = AllocateProducerIdsRequest::default()
        .with_broker_id(BrokerId(member.metadata.image().broker.id))
        .with_broker_epoch(broker_epoch_on(member));
    let (key, version) = ALLOCATE_PRODUCER_IDS;
    let answer: AllocateProducerIdsResponse =
        controller.peer(member).await?.ask_as_client(key, version, &request).await?;
    if answer.error_code != NO_ERROR {
        return Err(io::Error::other(format!("it answers with error {}", answer.error_code)));
    }
    let first = answer.producer_id_start.0;
    Ok((first, first + i64::from(answer.producer_id_len)))
}
