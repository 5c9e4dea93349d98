//! A broker's requests that depend on who the members are: unregistration, and the creation of internal topics. Runs on the
//! controller shard.

use std::rc::Rc;

use thalweg_metadata::{
    Creation, CreationError, CreationFault, Endpoint, InternalTopic, REMOTE_LOG_METADATA_TOPIC, TopicSpec,
    UnregistrationError, remote_log_metadata_spec,
};

use super::member::ClusterMember;
use super::{tiering, to_controller};
use crate::bounds::{CONTROLLER_REQUEST_TIMEOUT, REFRESH_MAX};
use crate::members::MembersNode;
use crate::node::path;

/// A member's inter-broker address, as it was last registered.
pub(super) async fn last_endpoint(member: &ClusterMember, id: i32) -> Option<Endpoint> {
    let read = member.io.timeout(REFRESH_MAX, member.cluster.get()?.session().get(path::MEMBERS, false));
    let (data, _) = read.await.ok()?.ok()??;
    MembersNode::read(&data).ok()?.brokers.get(&id)?.endpoint(member.context.connector.listener())
}

/// Handles UnregisterBroker.
pub(super) async fn unregister(member: &ClusterMember, id: i32) -> Result<(), UnregistrationError> {
    let not_stored = |cause: &str| UnregistrationError::NotStored(cause.to_owned());
    let cluster = member.cluster.get().ok_or_else(|| not_stored("this broker has not joined its cluster"))?;
    if cluster.connection_state().expires.is_some_and(|at| at <= member.io.now()) {
        return Err(not_stored("the metadata store is unavailable"));
    }
    let image = member.metadata.snapshot();
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
    let holds_replicas = partitions.any(|partition| partition.placement.replicas.contains(&id));
    let done = member.io.timeout(CONTROLLER_REQUEST_TIMEOUT, cluster.unregister(id, holds_replicas)).await;
    done.map_err(|_elapsed| not_stored("the metadata store did not respond in time"))??;
    tracing::info!("Unregistered broker {id}. It is a member again if it is restarted.");
    Ok(())
}

/// Creates topics that a client or a coordinator needs now. Only the controller knows the members, so an internal topic whose
/// replication factor is not configured is requested with ever fewer replicas until the controller accepts it.
pub(super) async fn auto_create_topics(
    member: &Rc<ClusterMember>,
    specs: Vec<TopicSpec>,
) -> Vec<Result<Creation, CreationError>> {
    let mut results = to_controller::create_topics(member, &specs).await;
    for (mut spec, result) in specs.into_iter().zip(&mut results) {
        let wanted = spec.replication_factor;
        while result.as_ref().is_err_and(|error| error.fault == CreationFault::ReplicationFactor)
            && let Some(smaller) = with_fewer_replicas(member, &spec)
            && let Some(retried) =
                to_controller::create_topics(member, std::slice::from_ref(&smaller)).await.pop()
        {
            (spec, *result) = (smaller, retried);
        }
        if result.is_ok() && spec.replication_factor < wanted {
            tracing::warn!(
                event = "internal_topic_factor_lowered",
                "Created {} with replication factor {} instead of {wanted}, because the cluster has too few brokers. The controller \
                 adds replicas when more brokers join, unless the cluster has a Kafka broker.",
                spec.name,
                spec.replication_factor
            );
        }
    }
    results
}

/// The internal topic with one replica less, if its settings allow that.
fn with_fewer_replicas(member: &ClusterMember, spec: &TopicSpec) -> Option<TopicSpec> {
    let brokers = usize::try_from(spec.replication_factor).ok()?.checked_sub(1)?;
    let smaller = match InternalTopic::named(&spec.name) {
        Some(topic) => topic.replicated_spec(&member.config, brokers),
        None if spec.name == REMOTE_LOG_METADATA_TOPIC => {
            let config = member.config.tiered.config()?.list_topic;
            remote_log_metadata_spec(&tiering::list_config(&member.metadata.image(), config, brokers), true)
        }
        None => return None,
    };
    (smaller.replication_factor < spec.replication_factor).then_some(smaller)
}
