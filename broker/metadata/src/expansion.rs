//! Validates CreatePartitions for all control planes, and builds the records of partitions with one replica. No I/O.
//!
//! The order of the checks follows `ZkAdminManager.createPartitions` of Kafka 3.2.0.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::format::metadata_record::MetadataRecord;

use crate::catalog::{
    Catalog, ReplicaLayout, check_cordons, check_leaders, check_replicas, check_replication_factor,
};
use crate::creation;
use crate::dialect::{Dialect, ErrorMessage};
use crate::error::ChangeError;
use crate::image::{MetadataImage, Topic};
use crate::tiering::{self, ListInUse};

/// The requested partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expansion {
    pub topic: String,
    /// The total number of partitions afterwards.
    pub count: i32,
    /// Brokers of each new partition; None to let the server choose.
    pub assignments: Option<Vec<Vec<i32>>>,
}

/// Why CreatePartitions failed for a topic, as reported to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpansionError {
    #[error("The topic '{0}' does not exist.")]
    NoTopic(String),
    #[error(
        "The number of partitions of the internal topic {0} cannot be changed, because its keys are assigned to partitions \
         by hash."
    )]
    Internal(String),
    #[error(transparent)]
    List(#[from] ListInUse),
    #[error("Topic currently has {there} partitions, which is higher than the requested {requested}.")]
    Fewer { there: usize, requested: i32 },
    #[error("Topic already has {0} partitions.")]
    Same(usize),
    #[error("{0}")]
    Assignment(ErrorMessage),
    #[error("A partition reassignment is in progress for the topic '{0}'.")]
    Reassigning(String),
    #[error("Excessively large number of partitions per request.")]
    TooMany,
    #[error("The topic is queued for deletion.")]
    Deleting,
    #[error("{0}")]
    ReplicationFactor(ErrorMessage),
    /// The assignment would not fit into its ZooKeeper node.
    #[error("{0}")]
    TooLarge(String),
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl ExpansionError {
    /// Kafka's message for a request about `topic`, if it sends one.
    pub fn message(self, topic: &str, dialect: Dialect) -> Option<String> {
        Some(match self {
            ExpansionError::Assignment(message) | ExpansionError::ReplicationFactor(message) => {
                message.in_dialect(dialect)
            }
            _ if dialect == Dialect::Kafka3 => self.to_string(),
            ExpansionError::NoTopic(_) => return None,
            ExpansionError::Fewer { there, requested } => {
                format!(
                    "The topic {topic} currently has {there} partition(s); {requested} would not be an increase."
                )
            }
            ExpansionError::Same(there) => format!("Topic already has {there} partition(s)."),
            ExpansionError::TooMany => {
                "Excessively large number of additional partitions per request.".to_owned()
            }
            _ => self.to_string(),
        })
    }

    /// Kafka's error code.
    pub fn code(&self) -> ResponseError {
        match self {
            ExpansionError::NoTopic(_) => ResponseError::UnknownTopicOrPartition,
            ExpansionError::Internal(_) | ExpansionError::List(_) => ResponseError::InvalidRequest,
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

/// Validates one topic of a CreatePartitions request, and returns the placement of the new partitions. `room`
/// is the number of partitions that the request may still add.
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
    tiering::check_list_is_unused(&expansion.topic, catalog)?;
    if topic.is_reassigning {
        return Err(ExpansionError::Reassigning(name()));
    }
    let (there, replicas, brokers) = (topic.partitions, topic.replication_factor, catalog.live_brokers());
    let requested = usize::try_from(expansion.count).unwrap_or(0);
    let more = match requested.checked_sub(there) {
        None => return Err(ExpansionError::Fewer { there, requested: expansion.count }),
        Some(0) => return Err(ExpansionError::Same(there)),
        Some(more) => more,
    };
    let layout = match &expansion.assignments {
        Some(given) => {
            let members = catalog.members();
            check_assignments(given, there..requested, replicas, |id| {
                brokers.contains(&id) || members.contains(&id)
            })
            .and_then(|()| Ok(check_cordons(given, catalog)?))
            .and_then(|()| Ok(check_leaders(given, there, &brokers)?))
            .map_err(ExpansionError::Assignment)?;
            ReplicaLayout::Given(given.clone())
        }
        None => {
            check_replication_factor(replicas, catalog, "").map_err(ExpansionError::ReplicationFactor)?;
            ReplicaLayout::Spread { partitions: more, replicas }
        }
    };
    if more > room { Err(ExpansionError::TooMany) } else { Ok(layout) }
}

/// Returns the current topic and the records of its new partitions, on a standalone broker.
///
/// # Errors
/// The same as for [`validate`].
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
    is_known: impl Fn(i32) -> bool,
) -> Result<(), ErrorMessage> {
    let (more, given) = (new.len(), assignments.len());
    let checked = if given == more {
        assignments.iter().try_for_each(|ids| check_replicas(ids, replicas, &is_known))
    } else {
        Err(format!(
            "Attempted to add {more} additional partition(s), but only {given} assignment(s) were specified."
        ))
    };
    checked.map_err(|kafka4| ErrorMessage::new(kafka3_message(assignments, new, replicas, is_known), kafka4))
}

/// Kafka 3.2.0's error message for invalid assignments.
fn kafka3_message(
    assignments: &[Vec<i32>],
    new: Range<usize>,
    replicas: usize,
    is_known: impl Fn(i32) -> bool,
) -> String {
    let list = |numbers: &mut dyn Iterator<Item = usize>| -> String {
        numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
    };
    let brokers = |ids: &mut dyn Iterator<Item = i32>| -> String {
        ids.map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
    };
    let unknown: BTreeSet<i32> = assignments.iter().flatten().copied().filter(|id| !is_known(*id)).collect();
    if !unknown.is_empty() {
        return format!("Unknown broker(s) in replica assignment: {}.", brokers(&mut unknown.into_iter()));
    }
    if assignments.len() != new.len() {
        return format!(
            "Increasing the number of partitions by {} but {} assignments provided.",
            new.len(),
            assignments.len()
        );
    }
    for (ids, partition) in assignments.iter().zip(new.clone()) {
        if ids.is_empty() {
            return format!("Cannot have replication factor of 0 for partition id {partition}.");
        }
        if ids.iter().collect::<BTreeSet<_>>().len() < ids.len() {
            let ids = brokers(&mut ids.iter().copied());
            return format!(
                "Duplicate brokers not allowed in replica assignment: {ids} for partition id {partition}."
            );
        }
    }
    let others = || assignments.iter().zip(new.clone()).filter(|(ids, _)| ids.len() != replicas);
    format!(
        "Inconsistent replication factor between partitions, partition 0 has {replicas} while partitions [{}] have \
         replication factors [{}], respectively.",
        list(&mut others().map(|(_, partition)| partition)),
        list(&mut others().map(|(ids, _)| ids.len()))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_partitions_have_as_many_replicas_as_the_first() {
        let error_text = |assignments: &[&[i32]]| {
            let assignments: Vec<Vec<i32>> = assignments.iter().map(|replicas| replicas.to_vec()).collect();
            check_assignments(&assignments, 2..4, 2, |id| (1..4).contains(&id))
                .map_err(|message| message.to_string())
        };
        assert_eq!(error_text(&[&[1, 2], &[3, 1]]), Ok(()));
        assert_eq!(
            error_text(&[&[1], &[3, 2, 1]]).unwrap_err(),
            "Inconsistent replication factor between partitions, partition 0 has 2 while partitions [2, 3] have \
             replication factors [1, 3], respectively."
        );
        assert_eq!(
            error_text(&[&[1, 2]]).unwrap_err(),
            "Increasing the number of partitions by 2 but 1 assignments provided."
        );
    }
}
