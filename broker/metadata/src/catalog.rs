//! What CreateTopics, CreatePartitions and DeleteTopics are validated against.
//!
//! The rules are in [`creation`](crate::creation), [`expansion`](crate::expansion) and `deletion`, once for all control planes.
//! A standalone broker passes its image, and a cluster's controller its own state.

use thalweg_config::BrokerConfig;
use uuid::Uuid;

use crate::image::MetadataImage;

/// The brokers and topics that exist.
pub trait Catalog {
    fn config(&self) -> &BrokerConfig;
    /// The ids of the registered brokers.
    fn live_brokers(&self) -> Vec<i32>;
    /// Whether all log directories of a live broker are cordoned, so that it gets no new partitions.
    fn is_cordoned(&self, broker: i32) -> bool;
    /// Whether a broker that is not live may register later.
    fn allows_offline_brokers(&self) -> bool;
    fn summary(&self, topic: &str) -> Option<TopicSummary>;
    fn name_of(&self, id: Uuid) -> Option<String>;
}

/// What validation needs to know of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicSummary {
    pub id: Uuid,
    pub partitions: usize,
    /// Of its first partition.
    pub replication_factor: usize,
    pub is_reassigning: bool,
    pub is_deleting: bool,
}

/// Where the replicas of new partitions go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaLayout {
    /// The controller chooses the brokers.
    Spread { partitions: usize, replicas: usize },
    /// Brokers by partition, the preferred leader first.
    Given(Vec<Vec<i32>>),
}

impl ReplicaLayout {
    pub fn partitions(&self) -> usize {
        match self {
            ReplicaLayout::Spread { partitions, .. } => *partitions,
            ReplicaLayout::Given(replicas) => replicas.len(),
        }
    }
}

/// Kafka's message for a manual assignment with a broker that takes no new partitions, if it has one.
pub(crate) fn check_cordons(assignments: &[Vec<i32>], catalog: &impl Catalog) -> Result<(), String> {
    assignments.iter().flatten().find(|id| catalog.is_cordoned(**id)).map_or(Ok(()), |id| {
        Err(format!(
            "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
        ))
    })
}

/// Kafka's message for a replication factor that the live brokers cannot hold, if they cannot.
pub(crate) fn check_replication_factor(replicas: usize, catalog: &impl Catalog) -> Result<(), String> {
    let (cordoned, usable): (Vec<i32>, Vec<i32>) =
        catalog.live_brokers().into_iter().partition(|id| catalog.is_cordoned(*id));
    match (replicas, usable.len()) {
        (_, live) if replicas > live && !cordoned.is_empty() => Err(format!(
            "Replication factor: {replicas} larger than available brokers: {live}. Brokers {cordoned:?} have all their log \
             directories cordoned (cordoned.log.dirs)."
        )),
        (0, _) => Err("Replication factor must be larger than 0.".to_owned()),
        (_, live) if replicas > live => {
            Err(format!("Replication factor: {replicas} larger than available brokers: {live}."))
        }
        _ => Ok(()),
    }
}

/// The image of a standalone broker.
impl Catalog for MetadataImage {
    fn config(&self) -> &BrokerConfig {
        &self.config
    }

    fn live_brokers(&self) -> Vec<i32> {
        vec![self.broker.id]
    }

    fn is_cordoned(&self, broker: i32) -> bool {
        broker == self.broker.id && self.config.is_fully_cordoned()
    }

    fn allows_offline_brokers(&self) -> bool {
        false
    }

    fn summary(&self, topic: &str) -> Option<TopicSummary> {
        self.topic(topic).map(|topic| TopicSummary {
            id: topic.id,
            partitions: topic.partitions.len(),
            replication_factor: 1,
            is_reassigning: false,
            is_deleting: false,
        })
    }

    fn name_of(&self, id: Uuid) -> Option<String> {
        self.topic_by_id(id).map(|topic| topic.name.clone())
    }
}
