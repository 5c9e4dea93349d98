//! Gives internal topics the replicas that a smaller cluster could not give them, by ordinary reassignments.
//!
//! Invariants: no replica is removed, and no reassignment is replaced. A topic whose replication factor an operator has lowered,
//! also by cancelling one of these reassignments, is left alone. Everything follows from the assignments and the record of members,
//! so the next controller continues.

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_engine_core::format::topic_id;
use thalweg_metadata::{InternalReplication, default_min_isr};
use uuid::Uuid;

use super::super::partition::Partition;
use super::{ReassignmentStep, State, Topic};
use crate::members::{InternalTopicRecord, Member};

/// A `min.insync.replicas` that has to follow its topic's replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MinIsrChange {
    pub topic: &'static str,
    pub from: i16,
    pub to: i16,
}

/// The replicas and the preferred leaderships that each broker has in one topic.
#[derive(Default)]
struct Load {
    replicas: BTreeMap<i32, usize>,
    leaders: BTreeMap<i32, usize>,
}

impl State {
    pub(crate) fn set_internal_topics(&mut self, wanted: Vec<InternalReplication>) {
        self.members.internal_topics = wanted;
    }

    /// Notes that an operator has chosen the replicas of a new topic.
    pub(crate) fn note_manual_assignment(&mut self, name: &str, id: Uuid) {
        if self.members.internal_topics.iter().any(|wanted| wanted.topic == name) {
            self.members.manually_assigned.insert(id);
        }
    }

    fn existing_internal_topics(&self) -> impl Iterator<Item = (&InternalReplication, &Topic)> {
        let existing = |wanted: &InternalReplication| {
            self.topic(wanted.topic).filter(|_| !self.is_deleting(wanted.topic))
        };
        self.members.internal_topics.iter().filter_map(move |wanted| Some((wanted, existing(wanted)?)))
    }

    pub(super) fn update_internal_topic_records(&mut self) {
        let updated = |(wanted, topic): (&InternalReplication, &Topic)| {
            let (topic_id, factor) = (topic_id::format(topic.id), replication_factor(topic));
            let known = self.members.record.internal_topics.get(wanted.topic);
            let mut record = known.filter(|known| known.topic_id == topic_id).cloned().unwrap_or_else(|| {
                let min_isr = default_min_isr(factor);
                let is_lowered =
                    wanted.has_default_min_isr && min_isr < default_min_isr(wanted.replication_factor);
                InternalTopicRecord {
                    topic_id,
                    replication_factor: 0,
                    min_isr: is_lowered.then_some(min_isr),
                }
            });
            let is_manual = self.members.manually_assigned.contains(&topic.id);
            let reached = if is_manual { factor.max(wanted.replication_factor) } else { factor };
            record.replication_factor = record.replication_factor.max(reached);
            (wanted.topic.to_owned(), record)
        };
        let updated: Vec<_> = self.existing_internal_topics().map(updated).collect();
        self.members.record.internal_topics.extend(updated);
    }

    /// The reassignments that add missing replicas on running brokers. The record must be up to date.
    pub(crate) fn missing_internal_replicas(&self) -> Vec<ReassignmentStep> {
        let is_short = |(wanted, topic): &(&InternalReplication, &Topic)| {
            let (factor, record) =
                (replication_factor(topic), self.members.record.internal_topics.get(wanted.topic));
            factor < wanted.replication_factor
                && record.is_some_and(|record| factor >= record.replication_factor)
        };
        let short = self.existing_internal_topics().filter(is_short).filter(|_| !self.has_kafka_broker());
        short.flat_map(|(wanted, topic)| self.raise(wanted, topic)).collect()
    }

    fn raise(&self, wanted: &InternalReplication, topic: &Topic) -> Vec<ReassignmentStep> {
        let members = self.members();
        let usable = members.iter().filter(|(id, member)| self.is_active(**id) && !member.cordoned);
        let usable: Vec<i32> = usable.map(|(id, _)| *id).collect();
        let can_grow = |partition: &Partition| {
            let replicas = &partition.assigned.replicas;
            replicas.len() < wanted.replication_factor
                && !partition.assigned.is_reassigning()
                && usable.iter().any(|id| !replicas.contains(id))
                && partition
                    .leadership
                    .as_ref()
                    .is_some_and(|now| partition.is_live(now.leader, &self.brokers))
        };
        if !topic.partitions.values().any(can_grow) {
            return Vec::new();
        }
        let mut load = Load::default();
        for partition in topic.partitions.values() {
            let target = partition.assigned.target();
            target.iter().for_each(|id| *load.replicas.entry(*id).or_default() += 1);
            if let Some(first) = target.first().filter(|_| !can_grow(partition)) {
                *load.leaders.entry(*first).or_default() += 1;
            }
        }
        let name: Rc<str> = Rc::from(wanted.topic);
        let step = |(index, partition): (&i32, &Partition)| {
            let target =
                load.grow(&partition.assigned.replicas, wanted.replication_factor, &usable, &members);
            self.reassign(&(Rc::clone(&name), *index), Some(&target)).ok()
        };
        topic.partitions.iter().filter(|(_, partition)| can_grow(partition)).filter_map(step).collect()
    }

    /// The settings to change, because a replication factor has crossed the size at which the default differs.
    pub(crate) fn min_isr_changes(&self) -> Vec<MinIsrChange> {
        let change = |(wanted, topic): (&InternalReplication, &Topic)| {
            let from = self.members.record.internal_topics.get(wanted.topic)?.min_isr?;
            let to = default_min_isr(replication_factor(topic));
            let is_settled =
                || !topic.partitions.values().any(|partition| partition.assigned.is_reassigning());
            (wanted.has_default_min_isr && from != to && is_settled() && !self.has_kafka_broker())
                .then_some(MinIsrChange { topic: wanted.topic, from, to })
        };
        self.existing_internal_topics().filter_map(change).collect()
    }
}

impl Load {
    /// `replicas` with more of the `usable` brokers, those in other racks first. The one that leads least becomes the preferred leader.
    fn grow(
        &mut self,
        replicas: &[i32],
        factor: usize,
        usable: &[i32],
        members: &BTreeMap<i32, Member>,
    ) -> Vec<i32> {
        let rack = |id: &i32| members.get(id).map(|member| &member.rack);
        let mut target = replicas.to_vec();
        while target.len() < factor {
            let cost = |id: &&i32| {
                (
                    target.iter().filter(|other| rack(other) == rack(id)).count(),
                    self.replicas.get(id).copied(),
                )
            };
            let Some(&id) = usable.iter().filter(|id| !target.contains(id)).min_by_key(cost) else { break };
            *self.replicas.entry(id).or_default() += 1;
            target.push(id);
        }
        let first = (0..target.len()).min_by_key(|at| self.leaders.get(&target[*at]).copied());
        target.rotate_left(first.unwrap_or(0));
        *self.leaders.entry(target[0]).or_default() += 1;
        target
    }
}

/// The fewest replicas that a partition has once its reassignment has ended.
fn replication_factor(topic: &Topic) -> usize {
    let factor = |partition: &Partition| {
        partition.assigned.replicas.len().saturating_sub(partition.assigned.removing.len())
    };
    topic.partitions.values().map(factor).min().unwrap_or(0)
}
