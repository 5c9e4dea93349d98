//! Builds the requests to brokers when they are sent, so that they carry the latest state.

use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_protocol::control::{
    LeaderAndIsrPartition, LeaderAndIsrRequest, LeaderAndIsrTopic, LiveLeader, StopReplicaPartition,
    StopReplicaRequest, StopReplicaTopic, UpdateMetadataBroker, UpdateMetadataEndpoint,
    UpdateMetadataPartition, UpdateMetadataRequest, UpdateMetadataTopic,
};
use uuid::Uuid;

use super::super::UNWRITTEN;
use super::super::outbox::{Message, Name, Outbox, Subject};
use super::super::partition::{Broker, Partition};
use super::{State, Topic};

/// The leader id of a topic that is being deleted (`LeaderAndIsr.LeaderDuringDelete`).
const BEING_DELETED: i32 = -2;

impl State {
    /// The next request to a broker, with the broker's epoch and the request's partitions.
    pub(crate) fn next_message(&mut self, id: i32) -> Option<(i64, Subject, Message)> {
        let broker_epoch = self.brokers.get(&id).filter(|_| self.is_loaded)?.epoch;
        loop {
            let about = self.outboxes.get_mut(&id)?.take()?;
            let (message, is_empty) = match &about {
                Subject::Roles(roles) => {
                    let request = self.leader_and_isr(id, broker_epoch, roles);
                    let is_empty = request.topics.is_empty();
                    (Message::LeaderAndIsr(request), is_empty)
                }
                Subject::Metadata(names) => {
                    (Message::UpdateMetadata(self.update_metadata(broker_epoch, names)), false)
                }
                Subject::Stops(stops) => {
                    let request = self.stop_replica(broker_epoch, stops);
                    let is_empty = request.topics.is_empty();
                    (Message::StopReplica(request), is_empty)
                }
            };
            // The request is empty if its topics were deleted after it was queued.
            if !is_empty {
                return Some((broker_epoch, about, message));
            }
            self.note_success(id);
        }
    }

    /// The broker's epoch and all partitions, if the next request to it is the complete metadata. That is not limited in size, so the
    /// caller can build it in parts with [`update_metadata`](Self::update_metadata).
    pub(crate) fn take_complete_metadata(&mut self, id: i32) -> Option<(i64, Vec<Name>)> {
        let broker_epoch = self.brokers.get(&id).filter(|_| self.is_loaded)?.epoch;
        Some((broker_epoch, self.outboxes.get_mut(&id)?.take_complete_metadata()?))
    }

    /// Queues a failed request again, unless the broker has restarted.
    pub(crate) fn failed(&mut self, id: i32, broker_epoch: i64, about: Subject) {
        if self.is_current(id, broker_epoch)
            && let Some(outbox) = self.outboxes.get_mut(&id)
        {
            outbox.requeue(about);
        }
    }

    /// Notes that the last request to the broker has succeeded.
    pub(crate) fn note_success(&mut self, id: i32) {
        self.outboxes.get_mut(&id).into_iter().for_each(Outbox::note_success);
    }

    /// Whether every live broker has the latest metadata of a topic.
    pub(crate) fn is_propagated(&self, topic: &str) -> bool {
        let topic = Rc::from(topic);
        self.outboxes.values().all(|outbox| outbox.is_propagated(&topic))
    }

    /// Whether every live broker has the latest roles and metadata of all partitions.
    pub(crate) fn is_all_propagated(&self) -> bool {
        self.outboxes.values().all(|outbox| outbox.is_all_propagated())
    }

    /// Records that the broker has deleted the log of a replica.
    pub(crate) fn removed(&mut self, id: i32, name: &Name) {
        if let Some(replicas) = self.topics.get_mut(&name.0).and_then(|topic| topic.deletion.as_mut()) {
            replicas.remove(&(name.1, id));
        }
    }

    /// Queues all of a broker's roles again.
    pub(crate) fn queue_all_roles(&mut self, id: i32) {
        let mine = self.names().filter(|(_, there)| there.assigned.replicas.contains(&id));
        let mine: Vec<Name> =
            mine.filter(|(_, there)| there.leadership.is_some()).map(|(name, _)| name).collect();
        mine.iter().for_each(|name| self.repeat_role(id, name));
    }

    /// Queues a role again, unless its topic is being deleted: a role would cancel the pending StopReplica.
    fn repeat_role(&mut self, id: i32, name: &Name) {
        if !self.is_deleting(&name.0) {
            self.outboxes.get_mut(&id).into_iter().for_each(|outbox| outbox.role(name));
        }
    }

    /// Records from a broker's LeaderAndIsr response whether it has a usable log. Returns whether the replica
    /// failed or recovered.
    pub(crate) fn set_served(&mut self, id: i32, name: &Name, is_served: bool) -> bool {
        let partition = self.topics.get_mut(&name.0).and_then(|topic| topic.partitions.get_mut(&name.1));
        let Some(partition) = partition.filter(|there| there.assigned.replicas.contains(&id)) else {
            return false;
        };
        let has_changed = if is_served { partition.failed.remove(&id) } else { partition.failed.insert(id) };
        if !is_served {
            partition.confirmed.remove(&id);
        } else if partition.confirmed.insert(id) && partition.settled(&self.brokers, self.epoch).is_some() {
            self.unsettled.insert(name.clone());
        }
        if has_changed {
            self.queue_metadata(name);
            self.unsettled.insert(name.clone());
        }
        has_changed
    }

    /// Queues the roles of offline replicas again, because they may have recovered.
    pub(crate) fn retry_failed_replicas(&mut self) {
        let failed = self.names().filter(|(_, there)| !there.failed.is_empty());
        let failed: Vec<Name> = failed.map(|(name, _)| name).collect();
        failed.iter().for_each(|name| self.retry_failed(name));
    }

    /// Resends the role to the partition's offline replicas. One that has lost its log recovers once it
    /// receives an ISR without it.
    pub(super) fn retry_failed(&mut self, name: &Name) {
        for id in self.partition(name).map(|there| there.failed.clone()).unwrap_or_default() {
            self.repeat_role(id, name);
        }
    }

    /// Queues the roles of offline replicas again where the ISR has changed while `request` was in flight.
    pub(crate) fn retry_if_outdated(&mut self, request: &LeaderAndIsrRequest) {
        for topic in &request.topics {
            let topic_name: Rc<str> = Rc::from(&*topic.name);
            for role in &topic.partitions {
                let name = (Rc::clone(&topic_name), role.index);
                let now = self.partition(&name).and_then(|there| there.leadership.as_ref());
                if now.is_some_and(|now| now.version != role.partition_epoch) {
                    self.retry_failed(&name);
                }
            }
        }
    }

    /// Groups the named partitions by topic, leaving out those that no longer exist.
    fn by_topic<'a, T, R>(
        &'a self,
        names: &'a [T],
        name: impl Fn(&T) -> &Name,
        mut part: impl FnMut(&'a T, &'a Topic, i32, &'a Partition) -> Option<R>,
    ) -> Vec<(String, Uuid, Vec<R>)> {
        let mut topics: Vec<(String, Uuid, Vec<R>)> = Vec::new();
        for about in names {
            let (topic, index) = name(about);
            let Some(there) = self.topics.get(topic) else { continue };
            let Some(part) = there.partitions.get(index).and_then(|found| part(about, there, *index, found))
            else {
                continue;
            };
            match topics.last_mut().filter(|(last, ..)| **last == **topic) {
                Some((_, _, parts)) => parts.push(part),
                None => topics.push((topic.to_string(), there.id, vec![part])),
            }
        }
        topics
    }

    fn leader_and_isr(&self, id: i32, broker_epoch: i64, roles: &[Name]) -> LeaderAndIsrRequest {
        let mut leaders = BTreeSet::new();
        let topics = self.by_topic(
            roles,
            |name| name,
            |_, topic, index, partition| {
                let now = partition.leadership.as_ref().filter(|_| topic.deletion.is_none())?;
                // Do not send a restarted broker a role from before its restart. It gets its role after the next write.
                if broker_epoch > now.as_of {
                    return None;
                }
                leaders.insert(now.leader);
                Some(LeaderAndIsrPartition {
                    index,
                    controller_epoch: now.controller_epoch,
                    leader: now.leader,
                    leader_epoch: now.leader_epoch,
                    isr: now.isr.clone(),
                    partition_epoch: now.version,
                    replicas: partition.assigned.replicas.clone(),
                    adding_replicas: partition.assigned.adding.clone(),
                    removing_replicas: partition.assigned.removing.clone(),
                    is_new: partition.is_new_replica(id, &self.brokers),
                    leader_recovery_state: now.recovery,
                })
            },
        );
        let live = |id: i32| {
            let (host, port) = self.address(id)?;
            Some(LiveLeader { broker_id: id, host, port: port.into() })
        };
        LeaderAndIsrRequest {
            controller_id: self.id,
            controller_epoch: self.epoch,
            broker_epoch,
            kind: 0,
            topics: topics
                .into_iter()
                .map(|(name, id, partitions)| LeaderAndIsrTopic { name, id, partitions })
                .collect(),
            live_leaders: leaders.into_iter().filter_map(live).collect(),
        }
    }

    /// The partitions of a topic that have no state yet, if the last is one of them. Keys are hashed by the number of partitions, those
    /// of groups and transactions too, so no broker may see a topic without its last one.
    fn unwritten_partitions(&self, topic: &str) -> Vec<UpdateMetadataPartition> {
        let ends_unwritten = |topic: &&Topic| {
            topic.deletion.is_none()
                && topic.partitions.values().next_back().is_some_and(|last| !last.has_state())
        };
        let all =
            self.topics.get(topic).filter(ends_unwritten).into_iter().flat_map(|topic| &topic.partitions);
        let unwritten = all.filter(|(_, partition)| !partition.has_state());
        let describe = |(index, partition): (&i32, &Partition)| UpdateMetadataPartition {
            index: *index,
            controller_epoch: UNWRITTEN,
            leader: -1,
            leader_epoch: -1,
            isr: Vec::new(),
            partition_epoch: -1,
            replicas: partition.assigned.replicas.clone(),
            offline_replicas: Vec::new(),
        };
        unwritten.map(describe).collect()
    }

    pub(crate) fn update_metadata(&self, broker_epoch: i64, names: &[Name]) -> UpdateMetadataRequest {
        let mut topics = self.by_topic(
            names,
            |name| name,
            |_, topic, index, partition| {
                let now = partition.leadership.as_ref();
                let leader = now.map_or(-1, |now| now.leader);
                let replicas = &partition.assigned.replicas;
                let offline = replicas.iter().filter(|id| !partition.is_live(**id, &self.brokers));
                partition.has_state().then(|| UpdateMetadataPartition {
                    index,
                    controller_epoch: now.map_or(self.epoch, |now| now.controller_epoch),
                    leader: if topic.deletion.is_some() { BEING_DELETED } else { leader },
                    leader_epoch: now.map_or(-1, |now| now.leader_epoch),
                    isr: now.map(|now| now.isr.clone()).unwrap_or_default(),
                    partition_epoch: now.map_or(-1, |now| now.version),
                    replicas: replicas.clone(),
                    offline_replicas: offline.copied().collect(),
                })
            },
        );
        topics
            .iter_mut()
            .for_each(|(name, _, partitions)| partitions.extend(self.unwritten_partitions(name)));
        let broker = |(id, broker): (&i32, &Broker)| {
            let endpoints = broker.node.endpoints().into_iter().map(|endpoint| UpdateMetadataEndpoint {
                port: endpoint.port.into(),
                host: endpoint.host,
                listener: endpoint.listener,
                security_protocol: endpoint.protocol.number(),
            });
            UpdateMetadataBroker { id: *id, endpoints: endpoints.collect(), rack: broker.node.rack.clone() }
        };
        UpdateMetadataRequest {
            controller_id: self.id,
            controller_epoch: self.epoch,
            broker_epoch,
            topics: topics
                .into_iter()
                .map(|(name, id, partitions)| UpdateMetadataTopic { name, id, partitions })
                .collect(),
            live_brokers: self.brokers.iter().map(broker).collect(),
        }
    }

    fn stop_replica(&self, broker_epoch: i64, stops: &[(Name, bool)]) -> StopReplicaRequest {
        let topics = self.by_topic(
            stops,
            |(name, _)| name,
            |(_, delete), topic, index, partition| {
                let epoch = partition.leadership.as_ref().map_or(-1, |now| now.leader_epoch);
                let leader_epoch = if topic.deletion.is_some() { BEING_DELETED } else { epoch };
                Some(StopReplicaPartition { index, leader_epoch, delete: *delete })
            },
        );
        StopReplicaRequest {
            controller_id: self.id,
            controller_epoch: self.epoch,
            broker_epoch,
            topics: topics
                .into_iter()
                .map(|(name, _, partitions)| StopReplicaTopic { name, partitions })
                .collect(),
        }
    }

    /// A broker's inter-broker endpoint.
    pub(crate) fn address(&self, id: i32) -> Option<(String, u16)> {
        let endpoints = self.brokers.get(&id)?.node.endpoints();
        let endpoint = endpoints.into_iter().find(|endpoint| endpoint.listener == self.listener)?;
        Some((endpoint.host, endpoint.port))
    }
}
