//! Derives this broker's replica roles from each image. Runs on the controller shard, after the image is published.
//!
//! This module decides which replicas an image affects, and in which order. Each replica then reads its state
//! from the published image on its owning shard. A role that cannot be taken is logged, reported and retried
//! there, so nothing fails here.

use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::{MetadataDelta, MetadataImage, Topic};
use thalweg_replication::{ReplicaManager, RoleChange, UpdateReason};
use thalweg_runtime::{EventLoop, InTurns};

/// Applies the roles of all replicas in the first image that has this broker's registration. It deletes
/// nothing: other logs are strays.
pub(crate) async fn apply_first(replicas: &Rc<ReplicaManager>, image: &MetadataImage) {
    let ids = image.topics().flat_map(|topic| hosted(topic, image.broker.id));
    update(replicas, ids, UpdateReason::AtStart).await;
}

/// Applies the changes from `before` to `image`, which may span any number of records, or a snapshot.
pub(crate) async fn apply(
    replicas: &Rc<ReplicaManager>,
    before: &MetadataImage,
    image: &MetadataImage,
    delta: &MetadataDelta,
) {
    let Plan { changed, removed, created, added } = Plan::new(&replicas.io, before, image, delta).await;
    // Apply leader changes first, because clients wait for them and they need no disk I/O.
    update(replicas, changed, UpdateReason::Changed).await;
    let brokers: BTreeSet<i32> = delta.registered.union(&delta.unregistered).copied().collect();
    if !brokers.is_empty() {
        replicas.update_brokers(brokers).await;
    }
    // Delete before creating: a recreated topic needs the directory names of the deleted one.
    let stops = removed.into_iter().map(|id| RoleChange::Stop { id, leader_epoch: -1, deletes: true });
    replicas.apply_all(stops.collect()).await;
    update(replicas, created, UpdateReason::Created).await;
    update(replicas, added, UpdateReason::Added).await;
}

async fn update(
    replicas: &Rc<ReplicaManager>,
    ids: impl IntoIterator<Item = PartitionId>,
    arrival: UpdateReason,
) {
    replicas.apply_all(ids.into_iter().map(|id| RoleChange::Update { id, arrival }).collect()).await;
}

/// This broker's replicas that differ between two images.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    changed: Vec<PartitionId>,
    removed: Vec<PartitionId>,
    created: Vec<PartitionId>,
    added: Vec<PartitionId>,
}

impl Plan {
    async fn new(
        event_loop: &impl EventLoop,
        before: &MetadataImage,
        image: &MetadataImage,
        delta: &MetadataDelta,
    ) -> Plan {
        let broker_id = image.broker.id;
        // A configuration change affects all of a topic's replicas, because it includes the minimum ISR and
        // tiered storage.
        let whole_topics =
            delta.created.iter().chain(&delta.configured).filter_map(|id| image.topic_by_id(*id));
        // Take deleted topics from the previous image: their last state may lack a replica that was removed
        // in the same delta.
        let deleted_topics = delta.removed.keys().filter_map(|id| before.topic_by_id(*id));
        let of_topics = whole_topics.chain(deleted_topics).flat_map(|topic| hosted(topic, broker_id));
        let (all, mut concerned) = (of_topics.chain(delta.partitions.keys().copied()), BTreeSet::new());
        all.for_each_in_turns(event_loop, |id| concerned.extend([id])).await;
        let mut plan = Plan::default();
        let classify = |id| match (is_hosted(before, id, broker_id), is_hosted(image, id, broker_id)) {
            (true, true) => plan.changed.push(id),
            (true, false) => plan.removed.push(id),
            (false, true) if before.partition_state(id).is_none() => plan.created.push(id),
            (false, true) => plan.added.push(id),
            (false, false) => (),
        };
        concerned.into_iter().for_each_in_turns(event_loop, classify).await;
        plan
    }
}

fn hosted(topic: &Topic, broker_id: i32) -> impl Iterator<Item = PartitionId> + '_ {
    let partitions = topic.partition_ids().zip(&topic.partitions);
    partitions.filter(move |(_, state)| state.placement.replicas.contains(&broker_id)).map(|(id, _)| id)
}

fn is_hosted(image: &MetadataImage, id: PartitionId, broker_id: i32) -> bool {
    let state = image.partition_state(id);
    state.is_some_and(|state| state.placement.replicas.contains(&broker_id))
}
