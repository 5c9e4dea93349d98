//! The cluster state that results from replaying the metadata log.

use std::collections::BTreeMap;

use thalweg_messages::metadata::*;
use uuid::Uuid;

use crate::settings::{ELR_VERSION, METADATA_VERSION};
use crate::wire::text;

pub(crate) const NO_LEADER: i32 = -1;
pub(crate) const MIN_ISR: &str = "min.insync.replicas";

/// Types of configuration resources.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;

/// Directory ids below this one are reserved.
const FIRST_DIRECTORY: u128 = 100;
const UNASSIGNED: Uuid = Uuid::from_u128(1);

pub type Config = BTreeMap<String, String>;

/// The state of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    pub replicas: Vec<i32>,
    /// The log directory of each replica.
    pub directories: Vec<Uuid>,
    pub isr: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    pub elr: Vec<i32>,
    /// The last leader, while the partition has none.
    pub last_known_elr: Vec<i32>,
    pub leader: i32,
    pub is_recovering: bool,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
}

/// A topic and its partitions, by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub id: Uuid,
    pub partitions: Vec<Partition>,
}

/// The cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub features: BTreeMap<String, i16>,
    /// Each broker's registration, with the later changes applied.
    pub brokers: BTreeMap<i32, RegisterBrokerRecord>,
    pub topics: BTreeMap<String, Topic>,
    configs: BTreeMap<(i8, String), Config>,
    pub(crate) next_producer_id: i64,
}

impl State {
    pub(crate) fn replay(&mut self, record: &Record) {
        match record {
            Record::FeatureLevel(feature) => {
                self.features.insert(feature.name.to_string(), feature.feature_level);
                self.features.retain(|_, level| *level > 0);
            }
            Record::RegisterBroker(broker) => drop(self.brokers.insert(broker.broker_id, broker.clone())),
            Record::UnregisterBroker(broker) => drop(self.brokers.remove(&broker.broker_id)),
            Record::BrokerRegistrationChange(change) => self.change_broker(change),
            Record::Topic(topic) => {
                let empty = Topic { id: topic.topic_id, partitions: Vec::new() };
                self.topics.insert(topic.name.to_string(), empty);
            }
            Record::RemoveTopic(topic) => {
                let name = self.topic_by_id(topic.topic_id).expect("a removed topic exists").0.to_owned();
                self.topics.remove(&name);
                self.configs.remove(&(TOPIC, name));
            }
            Record::Partition(partition) => {
                *self.slot(partition.topic_id, partition.partition_id) = partition.into()
            }
            Record::PartitionChange(change) => self.slot(change.topic_id, change.partition_id).merge(change),
            Record::ClearElr(clear) => self.clear_elr(&clear.topic_name),
            Record::Config(config) => self.configure(config),
            Record::ProducerIds(block) => self.next_producer_id = block.next_producer_id,
            _ => (),
        }
    }

    fn change_broker(&mut self, change: &BrokerRegistrationChangeRecord) {
        let broker = self.brokers.get_mut(&change.broker_id).expect("a changed broker is registered");
        if change.fenced != 0 {
            broker.fenced = change.fenced > 0;
        }
        broker.in_controlled_shutdown |= change.in_controlled_shutdown > 0;
        if !change.log_dirs.is_empty() {
            broker.log_dirs.clone_from(&change.log_dirs);
        }
    }

    fn slot(&mut self, topic: Uuid, index: i32) -> &mut Partition {
        let topic =
            self.topics.values_mut().find(|found| found.id == topic).expect("a partition has a topic");
        let count = topic.partitions.len().max(index as usize + 1);
        topic.partitions.resize_with(count, Partition::default);
        &mut topic.partitions[index as usize]
    }

    fn clear_elr(&mut self, name: &str) {
        let topics = self.topics.iter_mut().filter(|(found, _)| name.is_empty() || *found == name);
        for partition in topics.flat_map(|(_, topic)| &mut topic.partitions) {
            if !partition.elr.is_empty() || !partition.last_known_elr.is_empty() {
                partition.elr.clear();
                partition.last_known_elr.clear();
                partition.partition_epoch += 1;
            }
        }
    }

    fn configure(&mut self, record: &ConfigRecord) {
        let config =
            self.configs.entry((record.resource_type, record.resource_name.to_string())).or_default();
        match &record.value {
            Some(value) => config.insert(record.name.to_string(), value.to_string()),
            None => config.remove(record.name.as_str()),
        };
        self.configs.retain(|_, config| !config.is_empty());
    }

    /// The records of a snapshot, in Kafka's order.
    pub(crate) fn records(&self) -> Vec<Record> {
        let mut features: Vec<_> = self.features.iter().collect();
        features.sort_by_key(|(name, _)| *name != METADATA_VERSION);
        let mut records: Vec<Record> =
            features.into_iter().map(|(name, level)| feature(name, *level)).collect();
        records.extend(self.brokers.values().cloned().map(Record::from));
        for (name, topic) in &self.topics {
            records.push(TopicRecord { name: text(name), topic_id: topic.id }.into());
            records.extend(
                (0..).zip(&topic.partitions).map(|(index, partition)| partition.record(topic.id, index)),
            );
        }
        for ((kind, name), values) in &self.configs {
            records.extend(values.iter().map(|(key, value)| config(*kind, name, key, Some(value))));
        }
        let next_producer_id = self.next_producer_id;
        if next_producer_id > 0 {
            records.push(ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into());
        }
        records
    }

    pub fn has_elr(&self) -> bool {
        self.features.contains_key(ELR_VERSION)
    }

    /// Whether a broker is registered, and neither fenced nor shutting down.
    pub fn is_active(&self, broker: i32) -> bool {
        self.brokers.get(&broker).is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown)
    }

    pub fn topic_setting(&self, topic: &str, key: &str) -> Option<&str> {
        self.setting(TOPIC, topic, key)
    }

    pub(crate) fn setting(&self, kind: i8, name: &str, key: &str) -> Option<&str> {
        self.configs.get(&(kind, name.to_owned()))?.get(key).map(String::as_str)
    }

    pub(crate) fn topic_by_id(&self, id: Uuid) -> Option<(&str, &Topic)> {
        self.topics.iter().find(|(_, topic)| topic.id == id).map(|(name, topic)| (name.as_str(), topic))
    }

    /// The directory of a new replica: the broker's only directory, or else unassigned.
    pub(crate) fn default_directory(&self, broker: i32) -> Uuid {
        match self.brokers.get(&broker).map(|broker| &broker.log_dirs[..]) {
            Some([only]) => *only,
            _ => UNASSIGNED,
        }
    }

    /// A replica that is "migrating" or "unassigned" counts as online.
    pub(crate) fn is_online(&self, broker: i32, directory: Uuid) -> bool {
        let has =
            |broker: &RegisterBrokerRecord| directory <= UNASSIGNED || broker.log_dirs.contains(&directory);
        self.brokers.get(&broker).is_some_and(has)
    }
}

impl Topic {
    pub(crate) fn partition(&self, index: i32) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index).ok()?)
    }
}

impl Partition {
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Whether a reassignment has replaced another, and removes a replica that the other was adding. Kafka
    /// never completes such a reassignment.
    pub fn is_stuck(&self) -> bool {
        self.adding.iter().any(|replica| self.removing.contains(replica))
    }

    pub(crate) fn directory(&self, replica: i32) -> Option<Uuid> {
        self.replicas.iter().position(|id| *id == replica).map(|at| self.directories[at])
    }

    pub(crate) fn merge(&mut self, change: &PartitionChangeRecord) {
        let lists = [
            (&mut self.replicas, &change.replicas),
            (&mut self.isr, &change.isr),
            (&mut self.adding, &change.adding_replicas),
            (&mut self.removing, &change.removing_replicas),
            (&mut self.elr, &change.eligible_leader_replicas),
            (&mut self.last_known_elr, &change.last_known_elr),
        ];
        for (list, changed) in lists {
            changed.iter().for_each(|changed| list.clone_from(changed));
        }
        change.directories.iter().for_each(|changed| self.directories.clone_from(changed));
        if change.leader != NO_LEADER_CHANGE {
            (self.leader, self.leader_epoch) = (change.leader, self.leader_epoch + 1);
        }
        if change.leader_recovery_state >= 0 {
            self.is_recovering = change.leader_recovery_state > 0;
        }
        self.partition_epoch += 1;
    }

    pub(crate) fn record(&self, topic_id: Uuid, partition_id: i32) -> Record {
        let unless_empty = |list: &Vec<i32>| Some(list.clone()).filter(|list| !list.is_empty());
        Record::from(PartitionRecord {
            partition_id,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing.clone(),
            adding_replicas: self.adding.clone(),
            leader: self.leader,
            leader_recovery_state: self.is_recovering.into(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: self.directories.clone(),
            eligible_leader_replicas: unless_empty(&self.elr),
            last_known_elr: unless_empty(&self.last_known_elr),
        })
    }
}

impl From<&PartitionRecord> for Partition {
    fn from(record: &PartitionRecord) -> Partition {
        Partition {
            replicas: record.replicas.clone(),
            directories: record.directories.clone(),
            isr: record.isr.clone(),
            adding: record.adding_replicas.clone(),
            removing: record.removing_replicas.clone(),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            leader: record.leader,
            is_recovering: record.leader_recovery_state > 0,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        }
    }
}

pub(crate) fn is_reserved(directory: Uuid) -> bool {
    directory.as_u128() < FIRST_DIRECTORY
}

pub(crate) fn feature(name: &str, feature_level: i16) -> Record {
    FeatureLevelRecord { name: text(name), feature_level }.into()
}

pub(crate) fn config(resource_type: i8, name: &str, key: &str, value: Option<&str>) -> Record {
    ConfigRecord { resource_type, resource_name: text(name), name: text(key), value: value.map(text) }.into()
}
