//! The cluster state that CreateTopics, CreatePartitions and DeleteTopics are validated against.
//!
//! The rules are in [`creation`](crate::creation), [`expansion`](crate::expansion) and `deletion`, once for all control planes.
//! A standalone broker passes its image, and a cluster's controller its own state.

use std::sync::Arc;

use thalweg_config::BrokerConfig;
use uuid::Uuid;

use crate::dialect::ErrorMessage;
use crate::image::{MetadataImage, Topic};
use crate::internal_topic::is_never_tiered;

/// The brokers and topics that exist.
pub trait Catalog {
    fn config(&self) -> &BrokerConfig;
    /// The ids of the registered brokers.
    fn live_brokers(&self) -> Vec<i32>;
    /// The brokers among which replicas are placed. Some may be down.
    fn members(&self) -> Vec<i32> {
        self.live_brokers()
    }
    /// Whether a member runs Kafka, whose defaults then apply.
    fn has_kafka_broker(&self) -> bool {
        false
    }
    /// Whether all log directories of a broker are cordoned, so that it gets no new partitions.
    fn is_cordoned(&self, broker: i32) -> bool;
    /// Whether a broker that is not live may register later.
    fn allows_offline_brokers(&self) -> bool;
    fn summary(&self, topic: &str) -> Option<TopicSummary>;
    fn name_of(&self, id: Uuid) -> Option<String>;
    /// The name of a topic that may have remote segments, if there is one.
    fn tiered_topic(&self) -> Option<String> {
        None
    }
}

/// The properties of a topic that validation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicSummary {
    pub id: Uuid,
    pub partitions: usize,
    /// The replication factor of the topic's first partition.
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

/// Fails with Kafka's message if a manual assignment includes a broker whose log directories are all cordoned.
pub(crate) fn check_cordons(assignments: &[Vec<i32>], catalog: &impl Catalog) -> Result<(), String> {
    assignments.iter().flatten().find(|id| catalog.is_cordoned(**id)).map_or(Ok(()), |id| {
        Err(format!(
            "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
        ))
    })
}

/// Fails with Kafka's message if a partition would have no leader, because all its brokers are down. `first` is the index of the
/// first partition.
pub(crate) fn check_leaders(assignments: &[Vec<i32>], first: usize, live: &[i32]) -> Result<(), String> {
    let leaderless = assignments.iter().position(|replicas| !replicas.iter().any(|id| live.contains(id)));
    leaderless.map_or(Ok(()), |at| {
        Err(format!(
            "All brokers specified in the manual partition assignment for partition {} are fenced or in controlled shutdown.",
            first + at
        ))
    })
}

/// Validates the manual assignment of one partition, which must have `factor` replicas.
///
/// # Errors
/// The message of Kafka 4.4.0.
pub fn check_replicas(replicas: &[i32], factor: usize, is_known: impl Fn(i32) -> bool) -> Result<(), String> {
    let includes = |what: &str| Err(format!("The manual partition assignment includes {what}."));
    let (mut sorted, mut previous) = (replicas.to_vec(), None);
    sorted.sort_unstable();
    for id in sorted {
        if !is_known(id) {
            return includes(&format!("broker {id}, but no such broker is registered"));
        }
        if previous.replace(id) == Some(id) {
            return includes(&format!("the broker {id} more than once"));
        }
    }
    match replicas.len() {
        0 => includes("an empty replica list"),
        count if count != factor => includes(&format!(
            "a partition with {count} replica(s), but this is not consistent with previous partitions, which have {factor} \
             replica(s)"
        )),
        _ => Ok(()),
    }
}

/// Fails with Kafka's message if there are too few brokers for the replication factor, or none is live. Kafka 4's message
/// begins with `prefix`.
pub(crate) fn check_replication_factor(
    replicas: usize,
    catalog: &impl Catalog,
    prefix: &str,
) -> Result<(), ErrorMessage> {
    if replicas == 0 {
        return Err(ErrorMessage::new(
            "Replication factor must be larger than 0.",
            "Replication factor must be larger than 0, or -1 to use the default value.",
        ));
    }
    let (cordoned, usable): (Vec<i32>, Vec<i32>) =
        catalog.members().into_iter().partition(|id| catalog.is_cordoned(*id));
    let has_leader = catalog.live_brokers().iter().any(|id| usable.contains(id));
    let count = if has_leader { usable.len() } else { 0 };
    if replicas <= count {
        return Ok(());
    }
    let cordons = match cordoned.is_empty() {
        true => String::new(),
        false => {
            format!(" Brokers {cordoned:?} have all their log directories cordoned (cordoned.log.dirs).")
        }
    };
    let kafka4 = match count {
        0 => format!("{prefix}All brokers are currently fenced, or have all their log directories cordoned."),
        _ => format!(
            "{prefix}The target replication factor of {replicas} cannot be reached because only {count} broker(s) are registered \
             or some brokers have all their log directories cordoned."
        ),
    };
    let kafka3 = format!("Replication factor: {replicas} larger than available brokers: {count}.{cordons}");
    Err(ErrorMessage::new(kafka3, kafka4))
}

/// The image of a standalone broker.
impl Catalog for MetadataImage {
    fn config(&self) -> &BrokerConfig {
        &self.config
    }

    /// Also while tiered storage is off, because it may have been on before.
    fn tiered_topic(&self) -> Option<String> {
        let may_be_tiered =
            |topic: &&Arc<Topic>| topic.config.tiering.is_requested && !is_never_tiered(&topic.name);
        self.topics().find(may_be_tiered).map(|topic| topic.name.clone())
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
