//! Applies LeaderAndIsr, in which the controller assigns the partitions that this broker leads and follows.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::LogOptions;
use thalweg_lifecycle::bounds::LOG_CHANGES_MAX;
use thalweg_metadata::Endpoint;
use thalweg_protocol::control::{
    LeaderAndIsrPartition, LeaderAndIsrPartitionError, LeaderAndIsrRequest, LeaderAndIsrTopic,
    LeaderAndIsrTopicErrors,
};
use thalweg_replication::{Assignment, Reassigning, RoleAssignment, RoleChange};
use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;
use thalweg_runtime::join_in_batches;

use super::member::ClusterMember;
use super::{fencing, orphaned_offsets, reconciliation};

/// Resolves when this broker has taken all roles of the request.
pub(super) async fn handle(
    member: Rc<ClusterMember>,
    mut request: LeaderAndIsrRequest,
) -> Result<Vec<LeaderAndIsrTopicErrors>, ResponseError> {
    let options = log_options(&member, &request).await?;
    // Skip deleted topics: a delayed request would create a log that is never deleted. The controller no
    // longer waits for its response.
    for topic in &mut request.topics {
        if member.ensemble.announced().is_deleted(request.controller_epoch, &topic.name, topic.id) {
            topic.partitions.clear();
        }
    }
    let changes = role_changes(&request, &options);
    let mut outcomes = member.replicas()?.obey(changes).await.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(outcomes.by_ref()).map(|(partition, outcome)| {
            let error_code = outcome.err().map_or(0, |error| error.code());
            LeaderAndIsrPartitionError { index: partition.index, error_code }
        });
        LeaderAndIsrTopicErrors { id: topic.id, partitions: partitions.collect() }
    });
    let topics = topics.collect();
    orphaned_offsets::remove(&member, &request).await;
    fencing::note_roles(&member, request.controller_epoch, request.broker_epoch).await;
    Ok(topics)
}

/// The options of each topic's logs, if the request is current.
async fn log_options(
    member: &Rc<ClusterMember>,
    request: &LeaderAndIsrRequest,
) -> Result<Vec<Arc<LogOptions>>, ResponseError> {
    fencing::check(member, request.controller_epoch, request.broker_epoch).await?;
    reconciliation::await_first(member).await;
    let options =
        request.topics.iter().map(|topic| super::settings::log_options(member, &topic.name, topic.id));
    let options = join_in_batches(options, LOG_CHANGES_MAX).await;
    // Check the epochs again: while waiting for ZooKeeper, this broker may have registered again, and a topic
    // of the request may have been deleted.
    fencing::check(member, request.controller_epoch, request.broker_epoch).await?;
    Ok(options)
}

/// Converts the request to role changes. `options` has the log options of each topic.
fn role_changes(request: &LeaderAndIsrRequest, options: &[Arc<LogOptions>]) -> Vec<RoleChange> {
    // Ignore host names that are longer than DNS allows, because the name is copied for each partition.
    let reachable = request.live_leaders.iter().filter(|live| live.host.len() <= USUAL_NAME_BYTES_MAX);
    let leaders: HashMap<_, _> = reachable.map(|live| (live.broker_id, live)).collect();
    let leader_at = |leader: i32| {
        let live = leaders.get(&leader)?;
        Some(Endpoint { host: live.host.clone(), port: u16::try_from(live.port).ok()? })
    };
    let topics = request.topics.iter().zip(options);
    let partitions =
        topics.flat_map(|(topic, options)| topic.partitions.iter().map(move |p| (topic, options, p)));
    let order =
        |(topic, options, partition): (&LeaderAndIsrTopic, &Arc<LogOptions>, &LeaderAndIsrPartition)| {
            let id = PartitionId { topic: topic.id, index: partition.index };
            let role = RoleAssignment {
                id,
                name: TopicPartition { topic: topic.name.clone(), partition: partition.index },
                assignment: Assignment {
                    leader: partition.leader,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    isr: partition.isr.clone(),
                    replicas: partition.replicas.clone(),
                },
                reassigning: Reassigning::of(&partition.adding_replicas, &partition.removing_replicas),
                is_new: partition.is_new,
                is_unclean: partition.leader_recovery_state != 0,
                leader_endpoint: leader_at(partition.leader),
                log_options: Arc::clone(options),
            };
            RoleChange::Assign(role)
        };
    partitions.map(order).collect()
}
