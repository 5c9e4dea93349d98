//! The controller's view of brokers and topics, used to validate admin requests and to assign the replicas of
//! new partitions.

use thalweg_config::{BrokerConfig, TopicConfig};
use thalweg_metadata::tiering::TieringError;
use thalweg_metadata::{Catalog, CreationError, CreationFault, MetadataImage, ReplicaLayout, TopicSummary};
use uuid::Uuid;

use super::placement::{BrokerRack, Members, Origin, place_on_members};
use super::state::State;

/// The brokers and topics against which the controller validates admin requests.
pub(super) struct ClusterCatalog<'a> {
    pub state: &'a State,
    /// This broker's image, which has the settings.
    pub image: &'a MetadataImage,
}

impl Catalog for ClusterCatalog<'_> {
    fn config(&self) -> &BrokerConfig {
        &self.image.config
    }

    fn tiered_topic(&self) -> Option<String> {
        self.image.tiered_topic()
    }

    fn live_brokers(&self) -> Vec<i32> {
        self.state.brokers().keys().copied().collect()
    }

    fn members(&self) -> Vec<i32> {
        self.state.members().into_keys().collect()
    }

    fn has_kafka_broker(&self) -> bool {
        self.state.has_kafka_broker()
    }

    fn is_cordoned(&self, broker: i32) -> bool {
        match self.state.brokers().get(&broker) {
            Some(running) => running.node.thalweg_cordoned,
            None => self.state.members_record().brokers.get(&broker).is_some_and(|member| member.cordoned),
        }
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
        self.state.name_of(id).map(str::to_owned)
    }
}

impl ClusterCatalog<'_> {
    /// Refuses a new tiered topic while a live broker lacks tiered storage.
    pub(super) fn check_tiering(&self, topic: &TopicConfig) -> Result<(), CreationError> {
        let lacking = self.state.brokers().iter().filter(|(_, broker)| !broker.node.thalweg_tiered);
        let lacking: Vec<i32> = lacking.map(|(id, _)| *id).collect();
        if !topic.tiering.is_requested || lacking.is_empty() {
            return Ok(());
        }
        Err(CreationError::new(CreationFault::Config, TieringError::NotOnAllBrokers(lacking).to_string()))
    }

    /// Splits off the brokers that the balancer avoids, and keeps as many of them in reserve as `replicas` takes.
    fn within_limits<'a>(
        &self,
        usable: Vec<BrokerRack<'a>>,
        replicas: usize,
    ) -> (Vec<BrokerRack<'a>>, Vec<BrokerRack<'a>>) {
        let limits = self.state.placement_limits();
        let (mut reserve, wanted): (Vec<_>, Vec<_>) =
            usable.iter().partition(|(id, _)| limits.avoided.contains(id));
        if !wanted.iter().any(|(id, _)| self.state.is_active(*id)) {
            return (usable, Vec::new());
        }
        reserve.sort_by_key(|(id, _)| (limits.full.contains(id), !self.state.is_active(*id)));
        reserve.truncate(replicas.saturating_sub(wanted.len()));
        (wanted, reserve)
    }

    /// Refuses new replicas on a broker whose disks refuse records. Clients cannot work without the internal topics, so those are exempt.
    ///
    /// # Errors
    /// The message for the client.
    pub(super) fn check_space(&self, topic: &str, assigned: &[Vec<i32>]) -> Result<(), String> {
        let full = &self.state.placement_limits().full;
        match assigned.iter().flatten().find(|id| full.contains(id) && !topic.starts_with("__")) {
            Some(id) => Err(format!(
                "The partitions would need a replica on broker {id}, whose disks are full. Free some space, add a broker, or use fewer replicas."
            )),
            None => Ok(()),
        }
    }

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
        let members = self.state.members();
        let usable = members.iter().filter(|(_, member)| !member.cordoned);
        let usable: Vec<BrokerRack<'_>> = usable.map(|(id, member)| (*id, member.rack.as_deref())).collect();
        let (usable, reserve) = self.within_limits(usable, replicas);
        // A broker in controlled shutdown counts as down, unless no other runs.
        let has_active = usable.iter().any(|(id, _)| self.state.is_active(*id));
        let is_live =
            |id| if has_active { self.state.is_active(id) } else { self.state.brokers().contains_key(&id) };
        let (brokers, mut down): (Vec<_>, Vec<_>) = usable.into_iter().partition(|(id, _)| is_live(*id));
        down.extend(reserve);
        let random = || usize::try_from(random() % brokers.len().max(1) as u64).unwrap_or(0);
        let origin = match self.state.topic(topic) {
            None => Origin { broker: random(), shift: random(), partition: 0 },
            // New partitions of an existing topic continue the round-robin that began at the first replica of
            // its first partition.
            Some(topic) => {
                let first =
                    topic.partitions.values().next().and_then(|first| first.assigned.replicas.first());
                let broker = brokers.iter().position(|(id, _)| first == Some(id)).unwrap_or(0);
                Origin { broker, shift: broker, partition: topic.partitions.len() }
            }
        };
        let placed = place_on_members(Members { live: &brokers, down: &down }, partitions, replicas, origin);
        placed.unwrap_or_else(|| unreachable!("validation has checked the replication factor"))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError;
    use thalweg_metadata::{MetricNames, TopicSpec, validate_creation};

    use super::*;
    use crate::node::BrokerNode;

    /// Three brokers with default settings kept one copy, and the loss of a disk lost the records.
    #[test]
    fn a_new_topic_gets_three_replicas_or_one_on_each_member() {
        let factor = |brokers: i32, kafkas: i32, settings: &[(&str, &str)]| {
            let mut state = State::new(1, 1, "PLAINTEXT".to_owned());
            let node = |id| {
                let mut node = BrokerNode::new(&[], None, 0);
                node.features.retain(|_, _| id > kafkas);
                node
            };
            state.set_brokers((1..=brokers).map(|id| (id, (1, node(id)))).collect());
            let catalog = ClusterCatalog { state: &state, image: &MetadataImage::sample(1, settings) };
            let spec = TopicSpec::with_defaults("t".into());
            let topic = validate_creation(&spec, &catalog, &MetricNames::default()).unwrap();
            catalog.assign("t", topic.layout, || 0)[0].len()
        };
        assert_eq!([1, 2, 3, 5].map(|brokers| factor(brokers, 0, &[])), [1, 2, 3, 3]);
        assert_eq!(factor(3, 0, &[("default.replication.factor", "1")]), 1);
        assert_eq!(factor(3, 1, &[]), 1);
    }

    #[test]
    fn a_fully_cordoned_broker_gets_no_new_partition() {
        let mut state = State::new(1, 1, "PLAINTEXT".to_owned());
        let broker =
            |id| (id, (1, BrokerNode { thalweg_cordoned: id == 2, ..BrokerNode::new(&[], None, 0) }));
        state.set_brokers((1..=3).map(broker).collect());
        let catalog = ClusterCatalog { state: &state, image: &MetadataImage::sample(1, &[]) };
        let create = |partitions, replication_factor, assignments| {
            let spec = TopicSpec {
                name: "t".into(),
                partitions,
                replication_factor,
                assignments,
                ..TopicSpec::default()
            };
            let topic = validate_creation(&spec, &catalog, &MetricNames::default());
            topic.map(|topic| catalog.assign("t", topic.layout, || 0)).map_err(|error| error.code())
        };
        assert_eq!(create(2, 2, vec![]), Ok(vec![vec![1, 3], vec![3, 1]]));
        assert_eq!(create(1, 3, vec![]), Err(ResponseError::InvalidReplicationFactor));
        assert_eq!(create(-1, -1, vec![(0, vec![1, 2])]), Err(ResponseError::InvalidReplicaAssignment));
    }
}
