//! How a request on any shard reaches this broker's cluster, which lives on shard 0, and what the controller makes of it.

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_metadata::{
    CONTROLLER_SHARD, ChangeError, Creation, CreationError, DeletionError, ElectionResult, Expansion,
    ExpansionError, Reassignment, ReassignmentTarget, TopicRef, TopicSpec,
};
use thalweg_protocol::control::{AlterPartitionRequest, AlterPartitionResponse};
use uuid::Uuid;

use super::member::ClusterMember;
use crate::cluster::Cluster;
use crate::controller::{ActiveController, Assignment, Election, MoveRefusal, TopicError};

/// Runs `work` with the cluster; None if this broker is alone, or is ending.
async fn in_cluster<R, Fut>(
    member: &ClusterMember,
    work: impl FnOnce(Rc<ClusterMember>, Rc<Cluster>) -> Fut + Send + 'static,
) -> Option<R>
where
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
{
    let _long = member.mesh().long_call(CONTROLLER_SHARD).await;
    let call = member.call_service(CONTROLLER_SHARD, move |there: Rc<ClusterMember>| async move {
        let cluster = there.cluster.get().map(Rc::clone)?;
        Some(work(there, cluster).await)
    });
    call.await.ok().flatten()
}

/// The controller, if it is this broker, once it has read brokers and topics: it answers nothing from a partial picture.
async fn active_controller(cluster: &Cluster) -> Option<Rc<ActiveController>> {
    let active = cluster.active()?;
    active.wait_until_loaded().await.then_some(active)
}

/// As [`in_cluster`], with the active controller; NOT_CONTROLLER if this broker is not it.
async fn as_controller<R, Fut>(
    member: &ClusterMember,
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

/// AlterPartition, on the active controller.
pub async fn alter_partition(
    member: &ClusterMember,
    request: AlterPartitionRequest,
) -> Result<AlterPartitionResponse, ResponseError> {
    as_controller(member, |active| async move { active.alter_partition(request).await }).await
}

/// A broker's wish to stop; returns the partitions that it still leads.
///
/// # Errors
/// Kafka's, for the answer.
pub async fn stop_broker(
    member: &ClusterMember,
    id: i32,
    epoch: i64,
) -> Result<Vec<(String, i32)>, ResponseError> {
    let stop = move |active: Rc<ActiveController>| async move {
        let remaining = active.stop_broker(id, epoch).await?;
        Ok(remaining.into_iter().map(|(topic, index)| (topic.to_string(), index)).collect())
    };
    as_controller(member, stop).await?
}

/// Producer ids for a broker: the first, and how many.
///
/// # Errors
/// Kafka's, for the answer.
pub async fn next_producer_ids(
    member: &ClusterMember,
    id: i32,
    epoch: i64,
) -> Result<(i64, i32), ResponseError> {
    let take = move |active: Rc<ActiveController>| async move {
        if !active.is_current(id, epoch) {
            return Err(ResponseError::StaleBrokerEpoch);
        }
        active.next_producer_ids(id).await.map_err(|error| {
            tracing::warn!("Broker {id} gets no producer ids: {error}");
            match error {
                TopicError::NotController => ResponseError::NotController,
                _ => ResponseError::CoordinatorLoadInProgress,
            }
        })
    };
    as_controller(member, take).await?
}

/// Creates topics in the cluster, with the number of their replicas; None if this broker is alone. Waits up to `limit` for
/// their leaders.
pub async fn create_topics(
    member: &ClusterMember,
    specs: Vec<TopicSpec>,
    validate_only: bool,
    limit: Duration,
) -> Option<Vec<Result<(Creation, i16), CreationError>>> {
    let create = move |there: Rc<ClusterMember>, cluster: Rc<Cluster>| async move {
        let deadline = there.io.now().after(limit);
        let Some(active) = active_controller(&cluster).await else {
            return vec![Err(ChangeError::Closing.into()); specs.len()];
        };
        let answers = active.create_topics(&specs, &there.metadata.snapshot().config, validate_only).await;
        for (spec, answer) in specs.iter().zip(&answers) {
            if let (Ok((created, _)), false) = (answer, validate_only) {
                active.wait_until_usable(&spec.name, created.partitions, deadline).await;
            }
        }
        answers
    };
    in_cluster(member, create).await
}

/// Has others lead, of these partitions or of all; None if this broker is alone.
pub async fn elect_leaders(
    member: &ClusterMember,
    election: Election,
    asked: Option<Vec<(String, i32)>>,
) -> Option<Result<Vec<ElectionResult>, ResponseError>> {
    let elect = move |active: Rc<ActiveController>| async move {
        let elected = active.elect(election, asked).await?;
        Ok(elected.into_iter().map(|((topic, index), done)| ((topic.to_string(), index), done)).collect())
    };
    Some(as_controller(member, elect).await.and_then(|elected| elected))
}

/// Has partitions move to other brokers, or back; None if this broker is alone. One answer for each, in their order.
pub async fn reassign(
    member: &ClusterMember,
    asked: Vec<ReassignmentTarget>,
) -> Option<Result<Vec<Result<(), MoveRefusal>>, ResponseError>> {
    let reassign = move |active: Rc<ActiveController>| async move {
        let named = |((topic, index), target): ReassignmentTarget| ((Rc::from(topic), index), target);
        active.reassign(asked.into_iter().map(named).collect()).await
    };
    Some(as_controller(member, reassign).await.and_then(|answers| answers))
}

/// What is on its way to other brokers, of these partitions or of all; None if this broker is alone.
pub async fn moving(
    member: &ClusterMember,
    asked: Option<Vec<(String, i32)>>,
) -> Option<Result<Vec<Reassignment>, ResponseError>> {
    let list = move |active: Rc<ActiveController>| async move {
        let moving = active.reassignments(asked.as_deref()).into_iter();
        let described =
            |((topic, index), Assignment { replicas, adding, removing }): ((Rc<str>, i32), Assignment)| {
                Reassignment { partition: (topic.to_string(), index), replicas, adding, removing }
            };
        moving.map(described).collect()
    };
    Some(as_controller(member, list).await)
}

/// Deletes topics of the cluster; None if this broker is alone. Waits up to `limit` until they are gone: what a broker has that is
/// not there now goes when it is back.
pub async fn delete_topics(
    member: &ClusterMember,
    topics: Vec<TopicRef>,
    limit: Duration,
) -> Option<Vec<Result<(String, Uuid), DeletionError>>> {
    let delete = move |there: Rc<ClusterMember>, cluster: Rc<Cluster>| async move {
        let Some(active) = active_controller(&cluster).await else {
            return vec![Err(ChangeError::Closing.into()); topics.len()];
        };
        let answers = active.delete_topics(&topics, &there.metadata.snapshot().config).await;
        let deadline = there.io.now().after(limit);
        for (name, _) in answers.iter().flatten() {
            active.is_gone(name, deadline.since(there.io.now())).await;
        }
        answers
    };
    in_cluster(member, delete).await
}

/// Gives topics of the cluster more partitions; None if this broker is alone. Waits up to `limit` for their leaders.
pub async fn create_partitions(
    member: &ClusterMember,
    expansions: Vec<Expansion>,
    validate_only: bool,
    limit: Duration,
) -> Option<Vec<Result<(), ExpansionError>>> {
    let expand = move |there: Rc<ClusterMember>, cluster: Rc<Cluster>| async move {
        let deadline = there.io.now().after(limit);
        let Some(active) = active_controller(&cluster).await else {
            return vec![Err(ChangeError::Closing.into()); expansions.len()];
        };
        let config = &there.metadata.snapshot().config;
        let answers = active.create_partitions(&expansions, config, validate_only).await;
        for (Expansion { topic, count, .. }, answer) in expansions.iter().zip(&answers) {
            if answer.is_ok() && !validate_only {
                active.wait_until_usable(topic, usize::try_from(*count).unwrap_or(0), deadline).await;
            }
        }
        answers
    };
    in_cluster(member, expand).await
}
