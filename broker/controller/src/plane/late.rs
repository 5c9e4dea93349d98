//! Detects the outdated parts of a delayed request from the current controller. Pure.
//!
//! When a request fails, the controller resends it on a new connection and continues. The first copy may
//! still arrive later, and has the same epochs, so [`fencing`](super::fencing) accepts it. It can be
//! recognized as stale only by comparing it with the controller's later requests.

use std::collections::{BTreeSet, HashMap, VecDeque};

use thalweg_protocol::control::{
    UpdateMetadataBroker, UpdateMetadataPartition, UpdateMetadataRequest, UpdateMetadataTopic,
};
use uuid::Uuid;

use crate::bounds::DELETED_TOPICS_KEPT;
use crate::canary::Canary;

/// The value of a leader id or leader epoch which means that the topic is being deleted.
pub(super) const DELETED: i32 = -2;

/// The state that one controller has sent in UpdateMetadata requests. It is reset for the next controller,
/// which may have found a deletion cancelled, or ZooKeeper restored from a backup.
#[derive(Default)]
pub(super) struct Announced {
    controller_epoch: i32,
    /// The leader epoch and the partition epoch, by topic id and partition.
    epochs: HashMap<Uuid, HashMap<i32, (i32, i32)>>,
    deleted: BTreeSet<(String, Uuid)>,
    /// The deleted topics, oldest first, for eviction.
    deletion_order: VecDeque<(String, Uuid)>,
    brokers: Vec<UpdateMetadataBroker>,
}

impl Announced {
    fn is_from(&self, controller_epoch: i32) -> bool {
        self.controller_epoch == controller_epoch && !Canary::LateRequestApplied.is_active()
    }

    /// Whether this controller has deleted the topic.
    pub(super) fn is_deleted(&self, controller_epoch: i32, name: &str, id: Uuid) -> bool {
        self.is_from(controller_epoch) && self.deleted.contains(&(name.to_owned(), id))
    }

    /// Whether this controller has deleted another topic of this name.
    pub(super) fn is_recreated(&self, controller_epoch: i32, name: &str, id: Uuid) -> bool {
        let mut namesakes =
            self.deleted.range((name.to_owned(), Uuid::nil())..=(name.to_owned(), Uuid::max()));
        self.is_from(controller_epoch) && namesakes.any(|(_, deleted)| *deleted != id)
    }

    /// Removes from `request` the topics that have since been deleted, and the partitions for which later
    /// epochs are known.
    pub(super) fn remove_outdated(&self, request: &mut UpdateMetadataRequest) {
        let controller_epoch = request.controller_epoch;
        request.topics.retain(|topic| !self.is_deleted(controller_epoch, &topic.name, topic.id));
        for topic in request.topics.iter_mut().filter(|_| self.is_from(controller_epoch)) {
            let Some(known) = self.epochs.get(&topic.id).filter(|_| !is_deletion(topic)) else { continue };
            topic.partitions.retain(|partition| {
                epochs(partition).zip(known.get(&partition.index)).is_none_or(|(sent, known)| sent >= *known)
            });
        }
    }

    /// Notes a request that has been applied. Returns the brokers that the controller's previous request had, and this one lacks.
    pub(super) fn note(&mut self, request: &UpdateMetadataRequest) -> Vec<UpdateMetadataBroker> {
        if !self.is_from(request.controller_epoch) {
            *self = Announced { controller_epoch: request.controller_epoch, ..Announced::default() };
        }
        // Skip topics without an id, which cannot be distinguished from a later topic with the same name.
        for topic in request.topics.iter().filter(|topic| !topic.id.is_nil()) {
            if is_deletion(topic) {
                self.note_deletion(topic);
            } else {
                let sent = topic.partitions.iter().filter_map(|one| Some((one.index, epochs(one)?)));
                self.epochs.entry(topic.id).or_default().extend(sent);
            }
        }
        let live: BTreeSet<i32> = request.live_brokers.iter().map(|broker| broker.id).collect();
        let mut gone = std::mem::replace(&mut self.brokers, request.live_brokers.clone());
        gone.retain(|broker| !live.contains(&broker.id));
        gone
    }

    /// Records a live broker that was missing only because a request was stale.
    pub(super) fn note_live(&mut self, broker: UpdateMetadataBroker) {
        self.brokers.push(broker);
    }

    fn note_deletion(&mut self, topic: &UpdateMetadataTopic) {
        self.epochs.remove(&topic.id);
        if self.deleted.insert((topic.name.clone(), topic.id)) {
            self.deletion_order.push_back((topic.name.clone(), topic.id));
        }
        if self.deletion_order.len() > DELETED_TOPICS_KEPT
            && let Some(oldest) = self.deletion_order.pop_front()
        {
            self.deleted.remove(&oldest);
        }
    }
}

pub(super) fn is_deletion(topic: &UpdateMetadataTopic) -> bool {
    topic.partitions.iter().any(|partition| partition.leader == DELETED)
}

/// The partition's leader epoch and partition epoch, or None if the controller cannot read them. Those of a partition without a state
/// are lower than any others.
fn epochs(partition: &UpdateMetadataPartition) -> Option<(i32, i32)> {
    (partition.leader_epoch >= 0 || partition.controller_epoch == crate::controller::UNWRITTEN)
        .then_some((partition.leader_epoch, partition.partition_epoch))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An UpdateMetadata request for partition 0 of topic `t`.
    fn request(controller_epoch: i32, id: u128, leader: i32, epochs: (i32, i32)) -> UpdateMetadataRequest {
        let partition = UpdateMetadataPartition {
            index: 0,
            controller_epoch,
            leader,
            leader_epoch: epochs.0,
            isr: vec![1],
            partition_epoch: epochs.1,
            replicas: vec![1],
            offline_replicas: Vec::new(),
        };
        let topic = UpdateMetadataTopic {
            name: "t".to_owned(),
            id: Uuid::from_u128(id),
            partitions: vec![partition],
        };
        UpdateMetadataRequest {
            controller_id: 1,
            controller_epoch,
            broker_epoch: 1,
            topics: vec![topic],
            live_brokers: Vec::new(),
        }
    }

    fn passes_after(earlier: &UpdateMetadataRequest, mut request: UpdateMetadataRequest) -> bool {
        let mut announced = Announced::default();
        announced.note(earlier);
        announced.remove_outdated(&mut request);
        request.topics.iter().any(|topic| !topic.partitions.is_empty())
    }

    #[test]
    fn older_epochs_are_outdated_and_equal_ones_are_not() {
        let earlier = request(1, 7, 1, (3, 5));
        let passes = |epochs| passes_after(&earlier, request(1, 7, 1, epochs));
        assert_eq!(
            [(2, 4), (3, 4), (3, 5), (3, 6), (4, 6), (-1, -1)].map(passes),
            [false, false, true, true, true, true]
        );
    }

    #[test]
    fn a_late_request_does_not_take_back_the_first_state_of_a_partition() {
        let mut unwritten = request(1, 7, -1, (-1, -1));
        unwritten.topics[0].partitions[0].controller_epoch = crate::controller::UNWRITTEN;
        assert!(passes_after(&unwritten, request(1, 7, 1, (0, 0))));
        assert!(!passes_after(&request(1, 7, 1, (0, 0)), unwritten));
    }

    #[test]
    fn a_deletion_from_kafka_is_applied_although_its_epochs_are_zero() {
        assert!(passes_after(&request(1, 7, 1, (3, 5)), request(1, 7, DELETED, (0, 0))));
    }

    #[test]
    fn a_deletion_outdates_only_its_own_topic_id() {
        let deletion = |id| request(1, id, DELETED, (0, 0));
        assert!(!passes_after(&deletion(7), request(1, 7, 1, (3, 5))));
        assert!(!passes_after(&deletion(7), deletion(7)));
        assert!(passes_after(&deletion(7), request(1, 8, 1, (0, 0))));
        assert!(passes_after(&deletion(0), request(1, 0, 1, (0, 0))));
    }

    #[test]
    fn the_next_controller_may_contradict_the_last() {
        assert!(passes_after(&request(1, 7, DELETED, (0, 0)), request(2, 7, 1, (3, 5))));
        assert!(passes_after(&request(1, 7, 1, (3, 5)), request(2, 7, 1, (0, 0))));
    }
}
