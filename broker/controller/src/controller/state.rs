//! The controller's state machine. It is pure: its owner reads ZooKeeper, writes the changes that it computes, and sends its
//! requests.

mod balancing;
mod deletion;
mod internal_topics;
mod members;
mod message;
mod reassignment;
mod request;
mod statistics;
#[cfg(test)]
mod tests;
mod topic_index;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use thalweg_balance::balancer::PlacementLimits;
use thalweg_metadata::OFFSETS_TOPIC;
use uuid::Uuid;

use super::super::node::BrokerNode;
use super::assignment::Assignment;
use super::outbox::{Name, Outbox};
use super::partition::{Broker, Brokers, Leadership, Partition};
use crate::bounds::PARTITIONS_PER_BATCH_MAX;

pub(crate) use balancing::name_of;
pub(crate) use internal_topics::MinIsrChange;
pub(crate) use reassignment::{ReassignmentError, ReassignmentStep};
pub(crate) use request::{Election, alteration_response, refused_alteration};

/// The controller's state of one topic.
#[derive(Clone, Debug, Default)]
pub(super) struct Topic {
    pub id: Uuid,
    pub partitions: BTreeMap<i32, Partition>,
    /// The replicas (partition index, broker) that have not confirmed their deletion yet. None unless the topic is being deleted.
    pub deletion: Option<BTreeSet<(i32, i32)>>,
    /// The topic's `unclean.leader.election.enable`. None until an election depends on it.
    pub allows_unclean: Option<bool>,
}

/// A change of a partition's leader or ISR, to be written to its `state` node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub name: Name,
    pub new: Leadership,
    /// The `state` node does not exist yet.
    pub is_first: bool,
    /// The leader has proposed the ISR: the leader epoch stays, and no role changes.
    pub by_leader: bool,
}

/// A change of the registered brokers, while it is applied to the partitions.
pub(super) struct BrokerChange {
    /// The brokers that have registered, for the first time or again.
    started: BTreeSet<i32>,
    /// Those, and the brokers that are gone.
    changed: BTreeSet<i32>,
}

/// The controller's state: brokers, topics, and the pending updates for each broker.
#[derive(Clone, Debug)]
pub(super) struct State {
    id: i32,
    epoch: i32,
    /// The name of the inter-broker listener.
    listener: String,
    brokers: Brokers,
    /// See [`Broker::is_demoted`].
    demoted: BTreeSet<i32>,
    members: members::Members,
    topics: BTreeMap<Rc<str>, Topic>,
    index: topic_index::TopicIndex,
    outboxes: BTreeMap<i32, Outbox>,
    /// Partitions whose leadership may have to change.
    unsettled: BTreeSet<Name>,
    /// Partitions that are being reassigned.
    reassigning: BTreeSet<Name>,
    /// Topics that are being deleted.
    deleting: BTreeSet<Rc<str>>,
    /// `__consumer_offsets` has records of consumer groups (KIP-848) or share groups.
    has_group_records: bool,
    /// All topics have been read. Until then no request is sent to any broker.
    is_loaded: bool,
    /// The cluster had no topic then.
    was_empty: bool,
    placement_limits: PlacementLimits,
    unclean_elections: u64,
}

impl State {
    /// The empty state of a controller that has just been elected.
    pub(super) fn new(id: i32, epoch: i32, listener: String) -> State {
        State {
            id,
            epoch,
            listener,
            brokers: Brokers::new(),
            demoted: BTreeSet::new(),
            members: members::Members::default(),
            topics: BTreeMap::new(),
            index: topic_index::TopicIndex::default(),
            outboxes: BTreeMap::new(),
            unsettled: BTreeSet::new(),
            reassigning: BTreeSet::new(),
            deleting: BTreeSet::new(),
            has_group_records: false,
            is_loaded: false,
            was_empty: false,
            placement_limits: PlacementLimits::default(),
            unclean_elections: 0,
        }
    }

    /// Records that brokers, topics and deletion marks have all been read once.
    pub(super) fn set_loaded(&mut self) {
        self.was_empty |= !self.is_loaded && self.topics.is_empty();
        self.is_loaded = true;
    }

    pub(super) fn was_empty(&self) -> bool {
        self.was_empty
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(super) fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    pub(super) fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (&Rc<str>, &Topic)> {
        self.topics.iter()
    }

    /// A partition's leader.
    pub(super) fn leader(&self, name: &Name) -> Option<i32> {
        self.partition(name)?.leadership.as_ref().map(|there| there.leader)
    }

    /// A partition's replica assignment.
    pub(super) fn assigned(&self, name: &Name) -> Option<&Assignment> {
        self.partition(name).map(|partition| &partition.assigned)
    }

    fn partition(&self, name: &Name) -> Option<&Partition> {
        self.topics.get(&name.0)?.partitions.get(&name.1)
    }

    fn names(&self) -> impl Iterator<Item = (Name, &Partition)> {
        self.topics.iter().flat_map(|(topic, there)| {
            there.partitions.iter().map(move |(index, partition)| ((Rc::clone(topic), *index), partition))
        })
    }

    /// Sets the brokers that should not lead.
    pub(super) fn set_demoted(&mut self, demoted: BTreeSet<i32>) {
        self.brokers.iter_mut().for_each(|(id, broker)| broker.is_demoted = demoted.contains(id));
        let is_affected = |partition: &Partition| {
            partition.leadership.as_ref().is_some_and(|it| demoted.contains(&it.leader))
        };
        let affected = Vec::from_iter(self.names().filter(|(_, it)| is_affected(it)).map(|(name, _)| name));
        self.unsettled.extend(affected);
        self.demoted = demoted;
    }

    /// A whole change of the brokers, at once.
    #[cfg(test)]
    pub(super) fn set_brokers(&mut self, found: BTreeMap<i32, (i64, BrokerNode)>) {
        let Some(change) = self.begin_broker_change(found) else { return };
        let names: Vec<Name> = self.names().map(|(name, _)| name).collect();
        names.into_iter().for_each(|name| self.apply_broker_change(&change, name));
        self.end_broker_change(&change);
    }

    /// Sets the registered brokers, each with its broker epoch: the transaction that registered it. The caller applies the
    /// change to every partition and ends it, before it asks for any decision.
    pub(super) fn begin_broker_change(
        &mut self,
        found: BTreeMap<i32, (i64, BrokerNode)>,
    ) -> Option<BrokerChange> {
        let is_same = |id: &i32, epoch: i64| self.brokers.get(id).is_some_and(|known| known.epoch == epoch);
        let started: BTreeSet<i32> =
            found.iter().filter(|(id, (epoch, _))| !is_same(id, *epoch)).map(|(id, _)| *id).collect();
        let gone = self.brokers.keys().filter(|id| !found.contains_key(id));
        let changed: BTreeSet<i32> = started.iter().chain(gone).copied().collect();
        let is_renamed = |(id, (_, node)): (&i32, &(i64, BrokerNode))| {
            self.brokers.get(id).is_some_and(|known| known.node != *node)
        };
        if changed.is_empty() && !found.iter().any(is_renamed) {
            return None;
        }
        let broker = |(id, (epoch, node)): (i32, (i64, BrokerNode))| {
            let stopping = self.brokers.get(&id).is_some_and(|known| known.epoch == epoch && known.stopping);
            (id, Broker { epoch, node, stopping, is_demoted: self.demoted.contains(&id) })
        };
        self.brokers = found.into_iter().map(broker).collect();
        self.outboxes.retain(|id, _| self.brokers.contains_key(id) && !changed.contains(id));
        for id in self.brokers.keys() {
            self.outboxes.entry(*id).or_default().brokers();
        }
        Some(BrokerChange { started, changed })
    }

    pub(super) fn apply_broker_change(
        &mut self,
        BrokerChange { started, changed }: &BrokerChange,
        name: Name,
    ) {
        let Some(there) = self.partition(&name) else { return };
        let (replicas, has_had_leader) = (there.assigned.replicas.clone(), there.has_state());
        let registered = replicas.iter().filter(|id| started.contains(id));
        let registered = registered.filter_map(|id| Some(self.brokers.get(id)?.epoch)).min();
        if let Some(partition) = self.partition_mut(&name) {
            partition.failed.retain(|id| !changed.contains(id));
            partition.confirmed.retain(|id| !changed.contains(id));
            // The last write may be later than the registration, and still have been made without knowledge of it.
            if let Some((now, epoch)) = partition.leadership.as_mut().zip(registered) {
                now.as_of = now.as_of.min(epoch - 1);
            }
        }
        for id in started {
            let Some(outbox) = self.outboxes.get_mut(id).filter(|_| has_had_leader) else { continue };
            outbox.metadata(&name);
            if replicas.contains(id) {
                outbox.role(&name);
            }
        }
        if replicas.iter().any(|replica| changed.contains(replica)) {
            self.queue_metadata(&name);
            self.unsettled.insert(name);
        }
    }

    pub(super) fn end_broker_change(&mut self, change: &BrokerChange) {
        self.resume_deletions(&change.started);
    }

    /// Adds a topic as read from ZooKeeper, or updates its partitions. Leaders and ISRs that are already
    /// known are kept.
    pub(super) fn set_topic(&mut self, name: &str, id: Uuid, partitions: BTreeMap<i32, Partition>) {
        if self.topics.get(name).is_some_and(|known| known.id != id) {
            // The topic's nodes were removed manually, and another topic was created with the same name.
            self.forget_topic(name);
        }
        let name: Rc<str> = Rc::from(name);
        self.index.insert(&name, id);
        let topic = self.topics.entry(Rc::clone(&name)).or_default();
        topic.id = id;
        let (mut new, mut moved) = (Vec::new(), Vec::new());
        for (index, found) in partitions {
            let known = topic.partitions.entry(index).or_default();
            known.has_group_records = self.has_group_records && *name == *OFFSETS_TOPIC;
            let before = std::mem::replace(&mut known.assigned, found.assigned);
            if known.leadership.is_none() {
                (known.leadership, known.is_unreadable) = (found.leadership, found.is_unreadable);
                new.push((Rc::clone(&name), index));
            } else if known.assigned != before {
                moved.push(((Rc::clone(&name), index), before));
            }
            self.reassigning.remove(&(Rc::clone(&name), index));
            if known.assigned.is_reassigning() {
                self.reassigning.insert((Rc::clone(&name), index));
            }
        }
        for name in new {
            self.queue_roles(&name, None);
            self.unsettled.insert(name);
        }
        moved.iter().for_each(|(name, before)| self.queue_reassignment(name, before, None));
    }

    /// Sets whether only brokers that can read the records of the new group types may lead `__consumer_offsets`.
    pub(super) fn set_group_records(&mut self, has_records: bool) {
        if std::mem::replace(&mut self.has_group_records, has_records) == has_records {
            return;
        }
        let Some(topic) = self.topics.get_mut(OFFSETS_TOPIC) else { return };
        for (index, partition) in &mut topic.partitions {
            partition.has_group_records = has_records;
            self.unsettled.insert((Rc::from(OFFSETS_TOPIC), *index));
        }
    }

    /// Removes a topic whose nodes are gone.
    pub(super) fn forget_topic(&mut self, name: &str) {
        let Some((name, topic)) = self.topics.remove_entry(name) else { return };
        self.index.remove(&name, topic.id);
        self.deleting.remove(&name);
        for names in [&mut self.unsettled, &mut self.reassigning] {
            let of_topic = (Rc::clone(&name), i32::MIN)..=(Rc::clone(&name), i32::MAX);
            names.extract_if(of_topic, |_| true).for_each(drop);
        }
    }

    /// The topics whose `unclean.leader.election.enable` has to be read before [`due`](Self::due) is called.
    pub(super) fn unknown_unclean_settings(&self) -> BTreeSet<Rc<str>> {
        let is_undecided = |(topic, index): &&Name| {
            let Some(there) = self.topics.get(topic).filter(|there| there.allows_unclean.is_none()) else {
                return false;
            };
            let partition = there.partitions.get(index);
            partition.is_some_and(|partition| partition.unclean_election(&self.brokers, self.epoch).is_some())
        };
        self.unsettled
            .iter()
            .take(PARTITIONS_PER_BATCH_MAX)
            .filter(is_undecided)
            .map(|(topic, _)| Rc::clone(topic))
            .collect()
    }

    /// Sets a topic's `unclean.leader.election.enable`.
    pub(super) fn set_unclean_allowed(&mut self, topic: &str, allows_unclean: bool) {
        if let Some(there) = self.topics.get_mut(topic) {
            there.allows_unclean = Some(allows_unclean);
        }
    }

    /// Forgets the cached setting of a topic, or with None of all topics.
    pub(super) fn forget_settings(&mut self, of: Option<&str>) {
        let bound = of.map_or(Bound::Unbounded, Bound::Included);
        for (name, topic) in self.topics.range_mut::<str, _>((bound, bound)) {
            topic.allows_unclean = None;
            let leaderless = topic
                .partitions
                .iter()
                .filter(|(_, there)| there.leadership.as_ref().is_some_and(|there| there.leader == -1));
            self.unsettled.extend(leaderless.map(|(index, _)| (Rc::clone(name), *index)));
        }
    }

    /// Whether [`due`](Self::due) has more partitions to look at.
    pub(super) fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// The changes to write for the next batch of partitions. One whose write fails is returned again after [`State::reread`].
    pub(super) fn due(&mut self) -> Vec<Change> {
        let unsettled: Vec<Name> =
            std::iter::from_fn(|| self.unsettled.pop_first()).take(PARTITIONS_PER_BATCH_MAX).collect();
        let change = |name: Name| {
            let partition = self.partition(&name).filter(|_| self.topics[&name.0].deletion.is_none())?;
            let unclean_election = (self.topics[&name.0].allows_unclean == Some(true))
                .then(|| partition.unclean_election(&self.brokers, self.epoch))
                .flatten();
            let new = unclean_election.or_else(|| partition.settled(&self.brokers, self.epoch))?;
            Some(Change { name, new, is_first: partition.leadership.is_none(), by_leader: false })
        };
        unsettled.into_iter().filter_map(change).collect()
    }

    /// Applies a change that was written to ZooKeeper, where its node now has `version`.
    pub(super) fn written(&mut self, change: Change, version: i32) {
        self.count_unclean_election(&change);
        let Change { name, new, by_leader, .. } = change;
        let Some(partition) = self.partition_mut(&name) else { return };
        if !by_leader {
            // An unclean election may choose a failed replica, which then reports its state again.
            partition.failed.remove(&new.leader);
        }
        let before = partition.leadership.replace(Leadership { version, ..new });
        if by_leader {
            self.queue_metadata(&name);
            self.retry_failed(&name);
        } else {
            self.queue_roles(&name, before.map(|before| before.leader));
        }
        // Check the partition again, because brokers may have registered or failed during the write.
        self.unsettled.insert(name);
    }

    /// Applies a `state` node that was read again, and may differ from the known state.
    pub(super) fn reread(&mut self, name: &Name, mut found: Option<Leadership>) {
        let Some(partition) = self.partition_mut(name) else { return };
        if let Some((found, known)) = found.as_mut().zip(partition.leadership.as_ref()) {
            // Keep the known `as_of`: the zxid of the node's last write does not show which registrations its
            // writer had seen.
            found.as_of = known.as_of;
        }
        let is_known = partition.leadership == found;
        (partition.leadership, partition.is_unreadable) = (found, false);
        if !is_known {
            self.queue_roles(name, None);
        }
        self.unsettled.insert(name.clone());
    }

    /// Records that the partition's `state` node cannot be parsed.
    pub(super) fn set_unreadable(&mut self, name: &Name) {
        let Some(partition) = self.partition_mut(name) else { return };
        (partition.leadership, partition.is_unreadable) = (None, true);
        self.queue_metadata(name);
    }

    fn partition_mut(&mut self, name: &Name) -> Option<&mut Partition> {
        self.topics.get_mut(&name.0)?.partitions.get_mut(&name.1)
    }

    /// Queues the role for every replica, and the metadata for every broker. A broker in controlled shutdown
    /// gets a StopReplica instead, unless it was the leader: then it needs the role that names its successor.
    fn queue_roles(&mut self, name: &Name, leader_before: Option<i32>) {
        self.queue_metadata(name);
        // Queue no role for a topic that is being deleted: it would cancel the StopReplica that deletes the log.
        let Some(partition) = self.partition(name).filter(|_| !self.is_deleting(&name.0)) else { return };
        let Some(leader) = partition.leadership.as_ref().map(|there| there.leader) else { return };
        for id in partition.assigned.replicas.clone() {
            let is_stopping = self.brokers.get(&id).is_some_and(|broker| broker.stopping);
            let Some(outbox) = self.outboxes.get_mut(&id) else { continue };
            if is_stopping && id != leader && leader_before != Some(id) {
                outbox.stop(name, false);
            } else {
                outbox.role(name);
            }
        }
    }

    fn queue_metadata(&mut self, name: &Name) {
        if self.partition(name).is_some_and(Partition::has_state) {
            self.outboxes.values_mut().for_each(|outbox| outbox.metadata(name));
        }
    }

    /// Moves leadership back to the preferred leaders, for each broker whose leader imbalance exceeds
    /// `percent_max`. Beside Kafka 3.2 it does nothing while any partition is being reassigned.
    pub(super) fn rebalance(&self, percent_max: usize) -> Vec<Change> {
        if self.has_kafka_broker() && self.reassigning.iter().any(|(topic, _)| !self.is_deleting(topic)) {
            return Vec::new();
        }
        let mut wanted: BTreeMap<i32, (usize, usize, Vec<Change>)> = BTreeMap::new();
        for (name, partition) in self.names().filter(|(name, _)| self.topics[&name.0].deletion.is_none()) {
            let Some(first) = partition.assigned.replicas.first() else { continue };
            let (all, elsewhere, changes) = wanted.entry(*first).or_default();
            *all += 1;
            *elsewhere +=
                usize::from(partition.leadership.as_ref().is_some_and(|there| there.leader != *first));
            let new = partition
                .preferred(&self.brokers, self.epoch)
                .filter(|_| !partition.assigned.is_reassigning());
            changes.extend(new.map(|new| Change { name, new, is_first: false, by_leader: false }));
        }
        let is_uneven =
            |(all, elsewhere, _): &(usize, usize, Vec<Change>)| elsewhere * 100 > all * percent_max;
        wanted.into_values().filter(is_uneven).flat_map(|(_, _, changes)| changes).collect()
    }
}
