//! The members of the cluster: the brokers that run, and those that have run and were not unregistered since.
//!
//! Replicas are placed on members, as in Kafka 4. While a Kafka broker runs or holds replicas, only running brokers count, as in
//! Kafka 3.2.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_metadata::InternalReplication;
use uuid::Uuid;

use super::State;
use crate::members::{Member, MembersNode};

/// The controller's record of the members, and what it wants for the internal topics.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    pub record: MembersNode,
    pub internal_topics: Vec<InternalReplication>,
    /// The internal topics that were created through this controller with a manual assignment.
    pub manually_assigned: BTreeSet<Uuid>,
}

impl State {
    pub(crate) fn members_record(&self) -> &MembersNode {
        &self.members.record
    }

    pub(crate) fn set_members_record(&mut self, record: MembersNode) {
        self.members.record = record;
    }

    /// Adds the brokers that hold replicas, for a cluster that has no record.
    pub(crate) fn adopt_replica_holders(&mut self, is_thalweg: impl Fn(i32) -> bool) {
        let partitions = self.topics.values().flat_map(|topic| topic.partitions.values());
        for id in partitions.flat_map(|partition| &partition.assigned.replicas) {
            let unseen = || Member { kafka: !is_thalweg(*id), ..Member::default() };
            self.members.record.brokers.entry(*id).or_insert_with(unseen);
        }
    }

    /// Brings the record up to date with the registrations and the internal topics.
    pub(crate) fn update_members_record(&mut self) {
        let stopped = self.members.record.brokers.iter().filter(|(id, _)| !self.brokers.contains_key(id));
        // Nobody unregisters a Kafka broker, so it is forgotten once it is gone and empty.
        let stays = |(id, member): &(&i32, &Member)| {
            !member.kafka && member.unregistered_epoch.is_none() || self.holds_replicas(**id)
        };
        let stopped = stopped
            .filter(stays)
            .map(|(id, member)| (*id, Member { unregistered_epoch: None, ..member.clone() }));
        let running = self.brokers.iter().map(|(id, broker)| {
            let unregistered_epoch = self.is_unregistered(*id).then_some(broker.epoch);
            (*id, Member { unregistered_epoch, ..Member::of(&broker.node) })
        });
        self.members.record.brokers = stopped.chain(running).collect();
        let brokers = &self.brokers;
        self.members
            .record
            .retired
            .retain(|id, started| brokers.get(id).is_none_or(|broker| broker.node.timestamp == *started));
        self.update_internal_topic_records();
    }

    fn holds_replicas(&self, id: i32) -> bool {
        let mut partitions = self.topics.values().flat_map(|topic| topic.partitions.values());
        partitions.any(|partition| partition.assigned.replicas.contains(&id))
    }

    /// Whether a broker was unregistered, and has not restarted since.
    fn is_unregistered(&self, id: i32) -> bool {
        let (record, running) = (&self.members.record, self.brokers.get(&id));
        let epoch = record.brokers.get(&id).and_then(|member| member.unregistered_epoch);
        epoch.is_some_and(|epoch| running.is_none_or(|broker| broker.epoch == epoch))
            || running.is_some_and(|broker| record.retired.get(&id) == Some(&broker.node.timestamp))
    }

    /// Whether the rules are those of Kafka 3.2, whose brokers may become the controller.
    pub(crate) fn has_kafka_broker(&self) -> bool {
        let mut recorded = self.members.record.brokers.iter();
        self.brokers.values().any(|broker| broker.node.is_kafka())
            || recorded.any(|(id, member)| member.kafka && !self.brokers.contains_key(id))
    }

    /// The brokers among which new replicas are placed, including cordoned ones.
    pub(crate) fn members(&self) -> BTreeMap<i32, Member> {
        let mut members =
            if self.has_kafka_broker() { BTreeMap::new() } else { self.members.record.brokers.clone() };
        members.extend(self.brokers.iter().map(|(id, broker)| (*id, Member::of(&broker.node))));
        members.retain(|id, _| !self.is_unregistered(*id));
        members
    }

    /// Whether a broker runs, and is not in controlled shutdown.
    pub(crate) fn is_active(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.stopping)
    }

    /// Whether an assignment may add a replica on this broker.
    pub(super) fn is_assignable(&self, id: i32) -> bool {
        self.brokers.contains_key(&id)
            || self.members.record.brokers.contains_key(&id)
                && !self.is_unregistered(id)
                && !self.has_kafka_broker()
    }

    /// The running brokers that have no rack, if others have one.
    pub(crate) fn brokers_without_rack(&self) -> Vec<i32> {
        let without = self.brokers.iter().filter(|(_, broker)| broker.node.rack.is_none());
        let without: Vec<i32> = without.map(|(id, _)| *id).collect();
        if without.len() == self.brokers.len() { Vec::new() } else { without }
    }
}
