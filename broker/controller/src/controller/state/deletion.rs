//! Topic deletion. The logs are deleted before the nodes, so that a broker that is down learns of the deletion later.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::{State, Topic};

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

    /// The topics whose nodes can be removed: all their logs are deleted, and every live broker has received
    /// the deletion.
    pub(crate) fn deleted(&self) -> Vec<Rc<str>> {
        let is_deleted = |topic: &Topic| topic.deletion.as_ref().is_some_and(BTreeSet::is_empty);
        let gone = self.topics.iter().filter(|(name, topic)| is_deleted(topic) && self.is_propagated(name));
        gone.map(|(name, _)| Rc::clone(name)).collect()
    }
}
