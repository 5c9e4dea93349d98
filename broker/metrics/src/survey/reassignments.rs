//! Requests the reassignments in progress from the controller, because a ZooKeeper controller's metadata does
//! not include them. Under KRaft controllers the metadata does, and the control plane lists them.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ApiKey, BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use thalweg_metadata::Reassignment;

use super::Peers;
use crate::findings::Reassignments;

const LIST_PARTITION_REASSIGNMENTS: (i16, i16) = (ApiKey::ListPartitionReassignments as i16, 0);

pub(super) async fn list(peers: &Peers<'_>) -> Reassignments {
    let control_plane = &peers.surveyor.control_plane;
    let Some(controller) = peers.surveyor.metadata.image().controller() else {
        return Reassignments::NoController;
    };
    let listed = if control_plane.is_controller() || control_plane.forwarding().is_some() {
        control_plane.reassignments(None).await.unwrap_or(Ok(Vec::new()))
    } else {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        match peers.request(controller, LIST_PARTITION_REASSIGNMENTS, &request).await {
            Ok(response) => read(&response),
            Err(error) => return Reassignments::Failed(controller, Arc::new(error)),
        }
    };
    match listed {
        Ok(moving) => Reassignments::Known(Arc::new(moving)),
        Err(error) => Reassignments::Refused(controller, error),
    }
}

fn read(response: &ListPartitionReassignmentsResponse) -> Result<Vec<Reassignment>, ResponseError> {
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(error);
    }
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
    let moving = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |partition| Reassignment {
            partition: (topic.name.to_string(), partition.partition_index),
            replicas: ids(&partition.replicas),
            adding: ids(&partition.adding_replicas),
            removing: ids(&partition.removing_replicas),
        })
    });
    Ok(moving.collect())
}
