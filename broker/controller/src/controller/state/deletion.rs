//! Topic deletion. The live brokers delete their logs before the nodes are removed. A broker that is down is waited for only if
//! it would not find out about the deletion by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::super::outbox::Outbox;
use super::State;

impl State {
    pub(crate) fn is_deleting(&self, name: &str) -> bool {
        self.topics.get(name).is_some_and(|topic| topic.deletion.is_some())
    }

    /// Begins to delete a topic.
    pub(crate) fn delete_topic(&mut self, name: &str) {
        let Some(topic) = self.topics.get_mut(name).filter(|topic| topic.deletion.is_none()) else { return };
        let replicas = topic.partitions.iter();
        let replicas =
            replicas.flat_map(|(index, there)| there.assigned.replicas.iter().map(move |id| (*index, *id)));
        topic.deletion = Some(replicas.collect());
        let indexes: Vec<i32> = topic.partitions.keys().copied().collect();
        let name: Rc<str> = Rc::from(name);
        self.deleting.insert(Rc::clone(&name));
        for index in indexes {
            self.outboxes.values_mut().for_each(|outbox| outbox.metadata(&(Rc::clone(&name), index)));
        }
        for (index, id) in topic.deletion.iter().flatten() {
            if let Some(outbox) = self.outboxes.get_mut(id) {
                outbox.stop(&(Rc::clone(&name), *index), true);
            }
        }
    }

    /// Queues StopReplica requests that delete these brokers' logs of topics that are being deleted.
    pub(super) fn resume_deletions(&mut self, brokers: &BTreeSet<i32>) {
        for (name, topic) in &self.topics {
            for (index, id) in topic.deletion.iter().flatten().filter(|(_, id)| brokers.contains(id)) {
                if let Some(outbox) = self.outboxes.get_mut(id) {
                    outbox.stop(&(Rc::clone(name), *index), true);
                }
            }
        }
    }

    /// The replicas (partition index, broker) of a topic that have not confirmed their deletion.
    fn undeleted(&self, name: &str) -> impl Iterator<Item = (i32, i32)> {
        self.topics.get(name).into_iter().flat_map(|topic| topic.deletion.iter().flatten().copied())
    }

    /// The partitions of a topic whose deletion each broker has not confirmed.
    pub(crate) fn undeleted_by_broker(&self, name: &str) -> BTreeMap<i32, Vec<i32>> {
        let mut partitions: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        self.undeleted(name).for_each(|(index, id)| partitions.entry(id).or_default().push(index));
        partitions
    }

    /// The brokers that hold up a deletion and are down. There are none while a live broker does not reconcile its logs: the
    /// cluster has Kafka brokers then, or is being upgraded, and the others may be of that kind too.
    pub(crate) fn absent_from_deletions(&self) -> BTreeSet<i32> {
        if !self.brokers.values().all(|broker| broker.node.thalweg_reconciles_logs) {
            return BTreeSet::new();
        }
        let awaited = self.deleting.iter().flat_map(|name| self.undeleted(name)).map(|(_, id)| id);
        awaited.filter(|id| !self.brokers.contains_key(id)).collect()
    }

    /// The topics whose nodes can be removed: all their logs are deleted, except those of the `excused` brokers, and every live
    /// broker has received the deletion.
    pub(crate) fn deleted(&self, excused: &BTreeSet<i32>) -> Vec<Rc<str>> {
        // A new group coordinator learns from the deletion marks which offsets its predecessor has failed to remove.
        if self.outboxes.values().any(Outbox::has_coordinator_roles) {
            return Vec::new();
        }
        let is_deleted = |name: &&Rc<str>| {
            self.undeleted(name).all(|(_, id)| excused.contains(&id)) && self.is_propagated(name)
        };
        self.deleting.iter().filter(is_deleted).cloned().collect()
    }
}
