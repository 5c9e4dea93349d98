//! The controller's view of brokers and topics, as admin requests are validated against it, and the brokers that new
//! partitions get.

use thalweg_config::BrokerConfig;
use thalweg_metadata::{Catalog, ReplicaLayout, TopicSummary};
use uuid::Uuid;

use super::placement::{Origin, Place, place};
use super::state::State;

/// See the module.
pub(super) struct ClusterCatalog<'a> {
    pub state: &'a State,
    pub config: &'a BrokerConfig,
}

impl Catalog for ClusterCatalog<'_> {
    fn config(&self) -> &BrokerConfig {
        self.config
    }

    fn live_brokers(&self) -> Vec<i32> {
        self.state.brokers().keys().copied().collect()
    }

    fn allows_offline_brokers(&self) -> bool {
        true
    }

    fn summary(&self, topic: &str) -> Option<TopicSummary> {
        let topic = self.state.topic(topic)?;
        let mut assignments = topic.partitions.values().map(|partition| &partition.assigned);
        Some(TopicSummary {
            id: topic.id,
            partitions: topic.partitions.len(),
            replication_factor: assignments.clone().next().map_or(0, |first| first.replicas.len()),
            is_reassigning: assignments.any(|assigned| assigned.is_reassigning()),
            is_deleting: topic.deletion.is_some(),
        })
    }

    fn name_of(&self, id: Uuid) -> Option<String> {
        self.state.topics().find(|(_, topic)| topic.id == id).map(|(name, _)| name.to_string())
    }
}

impl ClusterCatalog<'_> {
    /// The replicas of new partitions of `topic`, for a layout that was validated against this catalog.
    pub(super) fn assign(
        &self,
        topic: &str,
        layout: ReplicaLayout,
        random: impl Fn() -> u64,
    ) -> Vec<Vec<i32>> {
        let (partitions, replicas) = match layout {
            ReplicaLayout::Given(replicas) => return replicas,
            ReplicaLayout::Spread { partitions, replicas } => (partitions, replicas),
        };
        let brokers: Vec<Place<'_>> =
            self.state.brokers().iter().map(|(id, broker)| (*id, broker.node.rack.as_deref())).collect();
        let random = || usize::try_from(random() % brokers.len().max(1) as u64).unwrap_or(0);
        let origin = match self.state.topic(topic) {
            None => Origin { broker: random(), shift: random(), partition: 0 },
            // Continues from the first replica of the first partition.
            Some(topic) => {
                let first =
                    topic.partitions.values().next().and_then(|first| first.assigned.replicas.first());
                let broker = brokers.iter().position(|(id, _)| first == Some(id)).unwrap_or(0);
                Origin { broker, shift: broker, partition: topic.partitions.len() }
            }
        };
        let placed = place(&brokers, partitions, replicas, origin);
        placed.unwrap_or_else(|| unreachable!("validation has checked the replication factor"))
    }
}
