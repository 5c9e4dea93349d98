//! Validates CreatePartitions for all control planes, and builds the records of partitions with one replica. No I/O.
//!
//! The order and wording of the checks follow `ZkAdminManager.createPartitions` of Kafka 3.2.0.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::format::metadata_record::MetadataRecord;

use crate::catalog::{Catalog, ReplicaLayout, check_cordons, check_replication_factor};
use crate::creation;
use crate::error::ChangeError;
use crate::image::{MetadataImage, Topic};

/// The requested partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expansion {
    pub topic: String,
    /// The total number of partitions afterwards.
    pub count: i32,
    /// Brokers of each new partition; None to let the server choose.
    pub assignments: Option<Vec<Vec<i32>>>,
}

/// Why a topic got no partitions: for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpansionError {
    #[error("The topic '{0}' does not exist.")]
    NoTopic(String),
    #[error(
        "The number of partitions of the internal topic {0} cannot be changed, because its keys are assigned to partitions \
         by hash."
    )]
    Internal(String),
    #[error("Topic currently has {there} partitions, which is higher than the requested {asked}.")]
    Fewer { there: usize, asked: i32 },
    #[error("Topic already has {0} partitions.")]
    Same(usize),
    #[error("{0}")]
    Assignment(String),
    #[error("A partition reassignment is in progress for the topic '{0}'.")]
    Reassigning(String),
    #[error("Excessively large number of partitions per request.")]
    TooMany,
    #[error("The topic is queued for deletion.")]
    Deleting,
    #[error("{0}")]
    ReplicationFactor(String),
    /// The assignment would not fit into its ZooKeeper node.
    #[error("{0}")]
    TooLarge(String),
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl ExpansionError {
    /// Kafka's code.
    pub fn code(&self) -> ResponseError {
        match self {
            ExpansionError::NoTopic(_) => ResponseError::UnknownTopicOrPartition,
            ExpansionError::Internal(_) => ResponseError::InvalidRequest,
            ExpansionError::Fewer { .. } | ExpansionError::Same(_) => ResponseError::InvalidPartitions,
            ExpansionError::Assignment(_) => ResponseError::InvalidReplicaAssignment,
            ExpansionError::Reassigning(_) => ResponseError::ReassignmentInProgress,
            ExpansionError::TooMany | ExpansionError::TooLarge(_) => ResponseError::PolicyViolation,
            ExpansionError::Deleting => ResponseError::InvalidTopicException,
            ExpansionError::ReplicationFactor(_) => ResponseError::InvalidReplicationFactor,
            ExpansionError::Change(error) => error.code(),
        }
    }
}

/// Validates one topic of a CreatePartitions request, and returns where the new partitions go. `room` is how many the request
/// may still ask for.
///
/// # Errors
/// The error that Kafka returns.
pub fn validate(
    expansion: &Expansion,
    catalog: &impl Catalog,
    room: usize,
) -> Result<ReplicaLayout, ExpansionError> {
    let name = || expansion.topic.clone();
    let topic = catalog.summary(&expansion.topic).ok_or_else(|| ExpansionError::NoTopic(name()))?;
    if topic.is_deleting {
        return Err(ExpansionError::Deleting);
    }
    if Topic::is_internal_name(&expansion.topic) {
        return Err(ExpansionError::Internal(name()));
    }
    if topic.is_reassigning {
        return Err(ExpansionError::Reassigning(name()));
    }
    let (there, replicas, brokers) = (topic.partitions, topic.replication_factor, catalog.live_brokers());
    let asked = usize::try_from(expansion.count).unwrap_or(0);
    let more = match asked.checked_sub(there) {
        None => return Err(ExpansionError::Fewer { there, asked: expansion.count }),
        Some(0) => return Err(ExpansionError::Same(there)),
        Some(more) => more,
    };
    let layout = match &expansion.assignments {
        Some(given) => {
            check_assignments(given, there..asked, replicas, |id| brokers.contains(&id))
                .and_then(|()| check_cordons(given, catalog))
                .map_err(ExpansionError::Assignment)?;
            ReplicaLayout::Given(given.clone())
        }
        None => {
            check_replication_factor(replicas, catalog).map_err(ExpansionError::ReplicationFactor)?;
            ReplicaLayout::Spread { partitions: more, replicas }
        }
    };
    if more > room { Err(ExpansionError::TooMany) } else { Ok(layout) }
}

/// A standalone broker's topic as it is, and the records of its new partitions.
///
/// # Errors
/// As [`validate`].
pub fn plan(
    expansion: &Expansion,
    image: &MetadataImage,
    room: usize,
) -> Result<(Arc<Topic>, Vec<MetadataRecord>), ExpansionError> {
    validate(expansion, image, room)?;
    let topic =
        image.topic(&expansion.topic).ok_or_else(|| ExpansionError::NoTopic(expansion.topic.clone()))?;
    let new = (0..expansion.count).skip(topic.partitions.len());
    let record = |index| creation::partition_record(index, topic.id, image.broker.id).into();
    Ok((Arc::clone(topic), new.map(record).collect()))
}

/// Validates the assignments of the `new` partitions of a topic with the replication factor `replicas`.
///
/// # Errors
/// Kafka's message.
fn check_assignments(
    assignments: &[Vec<i32>],
    new: Range<usize>,
    replicas: usize,
    is_live: impl Fn(i32) -> bool,
) -> Result<(), String> {
    let list = |numbers: &mut dyn Iterator<Item = usize>| -> String {
        numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
    };
    let brokers = |ids: &mut dyn Iterator<Item = i32>| -> String {
        ids.map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
    };
    let unknown: BTreeSet<i32> = assignments.iter().flatten().copied().filter(|id| !is_live(*id)).collect();
    if !unknown.is_empty() {
        return Err(format!(
            "Unknown broker(s) in replica assignment: {}.",
            brokers(&mut unknown.into_iter())
        ));
    }
    if assignments.len() != new.len() {
        return Err(format!(
            "Increasing the number of partitions by {} but {} assignments provided.",
            new.len(),
            assignments.len()
        ));
    }
    for (ids, partition) in assignments.iter().zip(new.clone()) {
        if ids.is_empty() {
            return Err(format!("Cannot have replication factor of 0 for partition id {partition}."));
        }
        if ids.iter().collect::<BTreeSet<_>>().len() < ids.len() {
            let ids = brokers(&mut ids.iter().copied());
            return Err(format!(
                "Duplicate brokers not allowed in replica assignment: {ids} for partition id {partition}."
            ));
        }
    }
    let others = || assignments.iter().zip(new.clone()).filter(|(ids, _)| ids.len() != replicas);
    if others().next().is_some() {
        return Err(format!(
            "Inconsistent replication factor between partitions, partition 0 has {replicas} while partitions [{}] have \
             replication factors [{}], respectively.",
            list(&mut others().map(|(_, partition)| partition)),
            list(&mut others().map(|(ids, _)| ids.len()))
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_partitions_have_as_many_replicas_as_the_first() {
        let said = |assignments: &[&[i32]]| {
            let assignments: Vec<Vec<i32>> = assignments.iter().map(|replicas| replicas.to_vec()).collect();
            check_assignments(&assignments, 2..4, 2, |id| (1..4).contains(&id))
        };
        assert_eq!(said(&[&[1, 2], &[3, 1]]), Ok(()));
        assert_eq!(
            said(&[&[1], &[3, 2, 1]]).unwrap_err(),
            "Inconsistent replication factor between partitions, partition 0 has 2 while partitions [2, 3] have \
             replication factors [1, 3], respectively."
        );
        assert_eq!(
            said(&[&[1, 2]]).unwrap_err(),
            "Increasing the number of partitions by 2 but 1 assignments provided."
        );
    }
}
