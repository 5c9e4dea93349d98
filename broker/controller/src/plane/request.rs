//! Passes a request from any shard to the active controller, if that runs on this broker.

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_metadata::{
    CONTROLLER_SHARD, ChangeError, Creation, CreationError, DeletionError, ElectionResult, Expansion,
    ExpansionError, Reassignment, ReassignmentTarget, TopicRef, TopicSpec,
};
use thalweg_protocol::control::{AlterPartitionRequest, AlterPartitionResponse};
use thalweg_runtime::call_on;
use uuid::Uuid;

use super::member::ClusterMember;
use super::outage;
use crate::cluster::Cluster;
use crate::controller::{ActiveController, Assignment, Election, ReassignmentError};

/// Runs `work` on the controller shard. None if the broker is shutting down.
async fn in_cluster<R, Fut>(
    member: &Rc<ClusterMember>,
    work: impl FnOnce(Rc<ClusterMember>, Rc<Cluster>) -> Fut + Send + 'static,
) -> Option<R>
where
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
{
    let _long = member.mesh().long_call(CONTROLLER_SHARD).await;
    let call = call_on(member, CONTROLLER_SHARD, move |there| async move {
        let cluster = there.cluster.get().map(Rc::clone)?;
        Some(work(there, cluster).await)
    });
    call.await.ok().flatten()
}

/// As [`in_cluster`], for a client's request that writes to the store. It fails at once while that is down.
async fn with_store<R, Fut>(
    member: &Rc<ClusterMember>,
    work: impl FnOnce(Rc<ClusterMember>, Rc<Cluster>) -> Fut + Send + 'static,
) -> Result<R, ChangeError>
where
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
{
    let guarded = |there: Rc<ClusterMember>, cluster| async move {
        outage::unless_down(&there, work(Rc::clone(&there), cluster)).await
    };
    in_cluster(member, guarded).await.unwrap_or(Err(ChangeError::Closing))
}

/// As [`with_store`], with the active controller.
async fn as_controller_with_store<R, Fut>(
    member: &Rc<ClusterMember>,
    work: impl FnOnce(Rc<ActiveController>) -> Fut + Send + 'static,
) -> Result<R, ResponseError>
where
    R: Send + 'static,
    Fut: Future<Output = Result<R, ResponseError>> + 'static,
{
    let run = |_, cluster: Rc<Cluster>| async move {
        work(active_controller(&cluster).await.ok_or(ResponseError::NotController)?).await
    };
    with_store(member, run).await.map_err(|error| error.code())?
}

/// The active controller, if it runs on this broker. Waits until it has loaded all brokers and topics, so
/// that no decision is based on partial state.
async fn active_controller(cluster: &Cluster) -> Option<Rc<ActiveController>> {
    let active = cluster.active()?;
    active.wait_until_loaded().await.then_some(active)
}

/// As [`in_cluster`], with the active controller. Returns NOT_CONTROLLER if this broker is not the controller.
async fn as_controller<R, Fut>(
    member: &Rc<ClusterMember>,
    work: impl FnOnce(Rc<ActiveController>) -> Fut + Send + 'static,
) -> Result<R, ResponseError>
where
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
{
    let run = |_, cluster: Rc<Cluster>| async move {
        match active_controller(&cluster).await {
            Some(active) => Ok(work(active).await),
            None => Err(ResponseError::NotController),
        }
    };
    in_cluster(member, run).await.unwrap_or(Err(ResponseError::NotController))
}

/// Handles AlterPartition on the active controller.
pub(super) async fn alter_partition(
    member: &Rc<ClusterMember>,
    request: AlterPartitionRequest,
) -> Result<AlterPartitionResponse, ResponseError> {
    as_controller(member, |active| async move { active.alter_partition(request).await }).await
}

/// Handles ControlledShutdown. Returns the partitions that the broker still leads.
///
/// # Errors
/// The error code of the response.
pub(super) async fn stop_broker(
    member: &Rc<ClusterMember>,
    id: i32,
    epoch: i64,
) -> Result<Vec<(String, i32)>, ResponseError> {
    let stop = move |active: Rc<ActiveController>| async move {
        let remaining = active.stop_broker(id, epoch).await?;
        Ok(remaining.into_iter().map(|(topic, index)| (topic.to_string(), index)).collect())
    };
    as_controller(member, stop).await?
}

/// Handles AllocateProducerIds. Returns the first id of a block, and its length.
///
/// # Errors
/// The error code of the response.
pub(super) async fn next_producer_ids(
    member: &Rc<ClusterMember>,
    id: i32,
    epoch: i64,
) -> Result<(i64, i32), ResponseError> {
    let take = move |active: Rc<ActiveController>| async move {
        if !active.is_current(id, epoch) {
            return Err(ResponseError::StaleBrokerEpoch);
        }
        active.next_producer_ids(id).await.map_err(|error| {
            tracing::warn!("Failed to allocate a block of producer ids for broker {id}: {error}");
            // Kafka brokers retry the request after this error, and pass any other on to the producer.
            ResponseError::NotController
        })
    };
    as_controller(member, take).await?
}

/// Creates topics, and returns each with its replication factor. Waits up to `limit` for their leaders.
pub(super) async fn create_topics(
    member: &Rc<ClusterMember>,
    specs: Vec<TopicSpec>,
    validate_only: bool,
    limit: Duration,
) -> Result<Vec<Result<(Creation, i16), CreationError>>, ChangeError> {
    let create = move |there: Rc<ClusterMember>, cluster: Rc<Cluster>| async move {
        let deadline = there.io.now().after(limit);
        let Some(active) = active_controller(&cluster).await else {
            return vec![Err(ChangeError::Closing.into()); specs.len()];
        };
        let results = active.create_topics(&specs, &there.metadata.snapshot(), validate_only).await;
        for (spec, result) in specs.iter().zip(&results) {
            if let (Ok((created, _)), false) = (result, validate_only) {
                active.wait_until_usable(&spec.name, created.partitions, deadline).await;
            }
        }
        results
    };
    with_store(member, create).await
}

/// Elects leaders for these partitions, or for all.
pub(super) async fn elect_leaders(
    member: &Rc<ClusterMember>,
    election: Election,
    requested: Option<Vec<(String, i32)>>,
) -> Option<Result<Vec<ElectionResult>, ResponseError>> {
    let elect = move |active: Rc<ActiveController>| async move {
        let elected = active.elect(election, requested).await?;
        Ok(elected.into_iter().map(|((topic, index), done)| ((topic.to_string(), index), done)).collect())
    };
    Some(as_controller_with_store(member, elect).await)
}

/// Starts or cancels reassignments. One result for each, in order.
pub(super) async fn reassign(
    member: &Rc<ClusterMember>,
    requested: Vec<ReassignmentTarget>,
) -> Option<Result<Vec<Result<(), ReassignmentError>>, ResponseError>> {
    let reassign = move |active: Rc<ActiveController>| async move {
        let named = |((topic, index), target): ReassignmentTarget| ((Rc::from(topic), index), target);
        active.reassign(requested.into_iter().map(named).collect()).await
    };
    Some(as_controller_with_store(member, reassign).await)
}

/// The reassignments in progress, of these partitions or of all.
pub(super) async fn reassignments(
    member: &Rc<ClusterMember>,
    requested: Option<Vec<(String, i32)>>,
) -> Option<Result<Vec<Reassignment>, ResponseError>> {
    let list = move |active: Rc<ActiveController>| async move {
        let reassignments = active.reassignments(requested.as_deref()).into_iter();
        let described = |((topic, index), Assignment { replicas, adding, removing, .. }): (
            (Rc<str>, i32),
            Assignment,
        )| {
            Reassignment { partition: (topic.to_string(), index), replicas, adding, removing }
        };
        reassignments.map(described).collect()
    };
    Some(as_controller(member, list).await)
}

/// Deletes topics, and waits up to `limit` until they are gone. A broker that is down deletes its replicas when it is back.
pub(super) async fn delete_topics(
    member: &Rc<ClusterMember>,
    topics: Vec<TopicRef>,
    limit: Duration,
) -> Result<Vec<Result<(String, Uuid), DeletionError>>, ChangeError> {
    let delete = move |there: Rc<ClusterMember>, cluster: Rc<Cluster>| async move {
        let Some(active) = active_controller(&cluster).await else {
            return vec![Err(ChangeError::Closing.into()); topics.len()];
        };
        let results = active.delete_topics(&topics, &there.metadata.snapshot()).await;
        let deadline = there.io.now().after(limit);
        for (name, _) in results.iter().flatten() {
            active.is_gone(name, deadline.since(there.io.now())).await;
        }
        results
    };
    with_store(member, delete).await
}

/// Adds partitions to topics, and waits up to `limit` for their leaders.
pub(super) async fn create_partitions(
    member: &Rc<ClusterMember>,
    expansions: Vec<Expansion>,
    validate_only: bool,
    limit: Duration,
) -> Result<Vec<Result<(), ExpansionError>>, ChangeError> {
    let expand = move |there: Rc<ClusterMember>, cluster: Rc<Cluster>| async move {
        let deadline = there.io.now().after(limit);
        let Some(active) = active_controller(&cluster).await else {
            return vec![Err(ChangeError::Closing.into()); expansions.len()];
        };
        let results = active.create_partitions(&expansions, &there.metadata.snapshot(), validate_only).await;
        for (Expansion { topic, count, .. }, result) in expansions.iter().zip(&results) {
            if result.is_ok() && !validate_only {
                active.wait_until_usable(topic, usize::try_from(*count).unwrap_or(0), deadline).await;
            }
        }
        results
    };
    with_store(member, expand).await
}
