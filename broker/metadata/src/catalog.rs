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
    /// The ids of the brokers that can get replicas.
    fn live_brokers(&self) -> Vec<i32>;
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

/// Kafka's message for a replication factor that `brokers` cannot hold, if they cannot.
pub(crate) fn check_replication_factor(replicas: usize, brokers: &[i32]) -> Result<(), String> {
    match (replicas, brokers.len()) {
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
