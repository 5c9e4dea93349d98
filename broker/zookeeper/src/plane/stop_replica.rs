//! Applies StopReplica: stops replicas, and deletes their logs if the request says so.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::TopicPartition;
use thalweg_protocol::control::{StopReplicaPartitionError, StopReplicaRequest};
use thalweg_replication::RoleChange;

use super::fencing;
use super::member::ClusterMember;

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
    let stored = replicas.stored_partitions(named).await;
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
    let mut outcomes = replicas.apply_all(stops).await.into_iter();
    let partitions = partitions.into_iter().map(|(mut place, is_here)| {
        if is_here {
            let outcome = outcomes.next().unwrap_or(Err(ResponseError::KafkaStorageError));
            place.error_code = outcome.err().map_or(0, |error| error.code());
        }
        place
    });
    Ok(partitions.collect())
}
