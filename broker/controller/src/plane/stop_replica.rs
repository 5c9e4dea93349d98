//! Applies StopReplica: stops replicas, and deletes their logs if the request says so.

use std::collections::HashMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_node_store::StoreError;
use thalweg_protocol::control::{StopReplicaPartitionError, StopReplicaRequest};
use thalweg_replication::RoleChange;
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on};

use super::fencing;
use super::late::DELETED;
use super::member::ClusterMember;
use crate::error::ClusterError;

/// Resolves when all replicas of the request are stopped.
pub(super) async fn handle(
    member: Rc<ClusterMember>,
    request: StopReplicaRequest,
) -> Result<Vec<StopReplicaPartitionError>, ResponseError> {
    fencing::check(&member, request.controller_epoch, request.broker_epoch).await?;
    let replicas = member.replicas()?;
    let mut partitions = Vec::new();
    let mut stops = Vec::new();
    let named = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let mut stored = replicas.stored_partitions(named).await;
    exclude_recreated(&member, &request, &mut stored).await?;
    for topic in &request.topics {
        for partition in &topic.partitions {
            let id = stored
                .get(&TopicPartition { topic: topic.name.clone(), partition: partition.index })
                .copied();
            let place = StopReplicaPartitionError {
                topic: topic.name.clone(),
                index: partition.index,
                error_code: 0,
            };
            partitions.push((place, id.is_some()));
            // A replica that this broker does not have counts as stopped.
            let Some(id) = id else { continue };
            let stop =
                RoleChange::Stop { id, leader_epoch: partition.leader_epoch, deletes: partition.delete };
            stops.push(stop);
        }
    }
    let mut outcomes = replicas.obey(stops).await.into_iter();
    let partitions = partitions.into_iter().map(|(mut place, is_here)| {
        if is_here {
            let outcome = outcomes.next().unwrap_or(Err(ResponseError::KafkaStorageError));
            place.error_code = outcome.err().map_or(0, |error| error.code());
        }
        place
    });
    Ok(partitions.collect())
}

/// StopReplica has no topic ids, so a delayed request may refer to an earlier topic of the same name. Removes
/// from `stored` the replicas that it cannot refer to: in ZooKeeper their topic is not being deleted, or has
/// not reached the request's leader epoch.
async fn exclude_recreated(
    member: &Rc<ClusterMember>,
    request: &StopReplicaRequest,
    stored: &mut HashMap<TopicPartition, PartitionId>,
) -> Result<(), ResponseError> {
    for topic in &request.topics {
        for partition in &topic.partitions {
            let name = TopicPartition { topic: topic.name.clone(), partition: partition.index };
            let Some(id) = stored.get(&name).copied() else { continue };
            if !member.ensemble.announced().is_recreated(request.controller_epoch, &topic.name, id.topic) {
                continue;
            }
            let current = leader_epoch(member, topic.name.clone(), id).await?;
            if current
                .is_some_and(|current| partition.leader_epoch == DELETED || partition.leader_epoch > current)
            {
                stored.remove(&name);
            }
        }
    }
    // Check the controller epoch again, because the ZooKeeper reads may have taken a long time.
    member.ensemble.epochs.check(request.controller_epoch)
}

async fn leader_epoch(
    member: &Rc<ClusterMember>,
    topic: String,
    id: PartitionId,
) -> Result<Option<i32>, ResponseError> {
    let read = detached_call_on(member, CONTROLLER_SHARD, move |there| async move {
        let epoch = there.cluster.get()?.leader_epoch(&topic, id.topic, id.index).await;
        Some(epoch.map_err(|error| {
            tracing::warn!("Cannot check a StopReplica request for topic {topic}: {error}");
            refusal(&error)
        }))
    });
    read.await.ok().flatten().unwrap_or(Err(ResponseError::BrokerNotAvailable))
}

/// The error code for a failed ZooKeeper read. After BROKER_NOT_AVAILABLE the controller retries the request,
/// and sends nothing else meanwhile.
fn refusal(error: &ClusterError) -> ResponseError {
    match error {
        ClusterError::Store(StoreError::Closed) => ResponseError::BrokerNotAvailable,
        _ => ResponseError::UnknownServerError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_znode_does_not_make_the_controller_retry_its_request() {
        let malformed = ClusterError::Malformed { path: String::new(), what: String::new() };
        assert_eq!(refusal(&malformed), ResponseError::UnknownServerError);
        assert_eq!(refusal(&StoreError::Closed.into()), ResponseError::BrokerNotAvailable);
    }
}
