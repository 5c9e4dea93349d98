//! A partition's name, and what the controller knows of it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::bounds::PARTITIONS_NAMED_MAX;
use crate::reason::Reason;

/// A partition of a topic. Shown as Kafka shows it, `topic-partition`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: i32,
}

impl TopicPartition {
    pub fn new(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.to_owned(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The first few of some partitions, and their number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionList {
    pub first: Vec<TopicPartition>,
    pub count: usize,
}

impl PartitionList {
    pub fn push(&mut self, name: &TopicPartition) {
        self.count += 1;
        if self.first.len() < PARTITIONS_NAMED_MAX {
            self.first.push(name.clone());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl<'a> FromIterator<&'a TopicPartition> for PartitionList {
    fn from_iter<I: IntoIterator<Item = &'a TopicPartition>>(names: I) -> PartitionList {
        let mut list = PartitionList::default();
        names.into_iter().for_each(|name| list.push(name));
        list
    }
}

impl fmt::Display for PartitionList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Vec::from_iter(self.first.iter().map(ToString::to_string)).join(", ");
        match self.count.saturating_sub(self.first.len()) {
            0 => f.write_str(&named),
            more => write!(f, "{named} and {more} more"),
        }
    }
}

/// A partition in the cluster's metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionState {
    pub name: TopicPartition,
    /// The replicas without those that are being added. The first is the preferred leader.
    pub replicas: Vec<i32>,
    /// The replicas after the reassignment in progress.
    pub target: Option<Vec<i32>>,
    /// Why the balancer has started that reassignment. None if someone else has.
    pub reason: Option<Reason>,
    pub leader: Option<i32>,
    pub isr: Vec<i32>,
    /// The replicas that are offline although their brokers run.
    pub failed: Vec<i32>,
    /// The effective `min.insync.replicas`.
    pub min_isr: usize,
    /// An operator has chosen the replicas.
    pub is_pinned: bool,
}

impl PartitionState {
    /// The replicas once the reassignment in progress has completed, if there is one.
    pub fn future_replicas(&self) -> &[i32] {
        self.target.as_deref().unwrap_or(&self.replicas)
    }

    pub fn adding(&self) -> impl Iterator<Item = i32> {
        self.target.iter().flatten().copied().filter(|id| !self.replicas.contains(id))
    }

    pub fn removing(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().filter(|id| !self.future_replicas().contains(id))
    }

    /// The replicas, including those that are being added.
    pub fn holders(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().chain(self.adding())
    }

    pub fn is_in_sync(&self) -> bool {
        self.replicas.iter().all(|id| self.isr.contains(id))
    }

    /// Whether a cancellation of the reassignment would delete an in-sync replica while an original one is out of sync.
    pub fn needs_new_replica(&self) -> bool {
        !self.is_in_sync() && self.adding().any(|id| self.isr.contains(&id))
    }
}
