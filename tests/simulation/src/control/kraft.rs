//! The cluster state according to the committed records of the metadata log.

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_controller_model::SimulatedQuorum;
use thalweg_engine_core::format::metadata_record::PartitionRecord;
use uuid::Uuid;

use super::observer::{Revision, State, View};
use crate::history::Partition;

impl View for Rc<SimulatedQuorum> {
    fn version(&self) -> i64 {
        self.high_watermark()
    }

    fn revisions(&self) -> Vec<(Partition, Revision)> {
        let mut revisions = Vec::new();
        for (name, topic) in &self.state().topics {
            for (partition, state) in (0..).zip(&topic.partitions) {
                let revision =
                    Revision { created: topic.id.as_u128(), written: state.partition_epoch.into() };
                revisions.push((Partition { topic: name.clone(), partition }, revision));
            }
        }
        revisions
    }

    fn read_state(&self, partition: &Partition) -> State {
        let found = &self.state().topics[&partition.topic].partitions[partition.partition as usize];
        let lost =
            found.replicas.iter().zip(&found.directories).filter(|(_, id)| **id == PartitionRecord::LOST);
        State {
            lost: lost.map(|(replica, _)| *replica).collect(),
            leader: found.leader,
            leader_epoch: found.leader_epoch,
            isr: found.isr.clone(),
            elr: found.elr.clone(),
            ..State::default()
        }
    }

    fn topics(&self) -> Vec<String> {
        self.state().topics.keys().cloned().collect()
    }

    fn topic_id(&self, topic: &str) -> Option<Uuid> {
        Some(self.state().topics.get(topic)?.id)
    }

    fn deletions(&self) -> Vec<String> {
        Vec::new()
    }

    fn topic_setting(&self, topic: &str, key: &str) -> Option<String> {
        self.state().topic_setting(topic, key).map(str::to_owned)
    }

    fn assignments(&self, topic: &str) -> Option<(BTreeMap<i32, Vec<i32>>, bool)> {
        let state = self.state();
        let partitions = &state.topics.get(topic)?.partitions;
        let replicas = (0..).zip(partitions.iter().map(|partition| partition.replicas.clone()));
        Some((
            replicas.collect(),
            partitions.iter().any(|partition| partition.is_moving() && !partition.is_stuck()),
        ))
    }

    fn registration(&self, broker: i32) -> Option<i64> {
        self.state().brokers.get(&broker).map(|registered| registered.broker_epoch)
    }

    fn is_live(&self, broker: i32) -> bool {
        self.state().is_active(broker)
    }
}
