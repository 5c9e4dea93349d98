//! Applies UpdateMetadata to the image. A request has the partitions that have changed, and always all live brokers.
//!
//! A large request is applied in parts of whole topics, each with an image of its own, and the shard serves clients in between.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::format::metadata_record::{
    BrokerEndpoint, MetadataRecord, PartitionRecord, RegisterBrokerRecord, RemoveTopicRecord, TopicRecord,
    UnregisterBrokerRecord,
};
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::{CONTROLLER_SHARD, MetadataDelta, MetadataImage, Topic};
use thalweg_protocol::control::{
    UpdateMetadataBroker, UpdateMetadataPartition, UpdateMetadataRequest, UpdateMetadataTopic,
};
use thalweg_replication::RoleChange;
use thalweg_runtime::{InTurns, detached_call_on};
use uuid::Uuid;

use super::fencing;
use super::late::is_deletion;
use super::member::ClusterMember;
use crate::bounds::PARTITIONS_PER_METADATA_PART;
use crate::cluster::Epochs;

/// Resolves when every shard sees the new image.
pub(super) async fn handle(
    member: Rc<ClusterMember>,
    request: UpdateMetadataRequest,
) -> Result<(), ResponseError> {
    fencing::check(&member, request.controller_epoch, request.broker_epoch).await?;
    update(&member, request).await
}

async fn update(member: &Rc<ClusterMember>, mut request: UpdateMetadataRequest) -> Result<(), ResponseError> {
    let updated = detached_call_on(member, CONTROLLER_SHARD, |there| async move {
        // Requests are applied in the order of their arrival.
        let _lock = there.metadata_lock.acquire(1).await;
        // A request from a later controller may have overtaken this one, through another shard.
        there.ensemble.epochs.check(request.controller_epoch)?;
        check_growth(&there, &request).await?;
        let mut applied = Vec::with_capacity(request.topics.len());
        for (number, part) in parts(std::mem::take(&mut request.topics)).into_iter().enumerate() {
            if number > 0 {
                there.io.yield_now().await;
            }
            request.topics = part;
            apply_part(&there, &mut request).await?;
            applied.append(&mut request.topics);
        }
        request.topics = applied;
        let epochs = Epochs { controller: request.controller_epoch, broker: request.broker_epoch };
        if let Some(cluster) = there.cluster.get() {
            cluster.note_metadata(epochs);
        }
        if there.ensemble.epochs.begins_metadata(epochs) {
            there.reconciliation.check_all();
            let named: HashSet<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
            let absent = there
                .metadata
                .image()
                .topics()
                .filter(|topic| !named.contains(topic.name.as_str()))
                .cloned()
                .collect();
            there.io.spawn("deleted topics", forget_deleted(Rc::clone(&there), absent)).detach();
        }
        Ok(())
    });
    updated.await.unwrap_or(Err(ResponseError::BrokerNotAvailable))
}

/// Splits the topics of a request. There is always a part, for the live brokers.
fn parts(mut topics: Vec<UpdateMetadataTopic>) -> Vec<Vec<UpdateMetadataTopic>> {
    // Sort by topic: the replay copies a topic each time it switches to it, so a request that alternated
    // between two would take quadratic time.
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    let (mut parts, mut part, mut partitions) = (Vec::new(), Vec::new(), 0);
    for topic in topics {
        if partitions >= PARTITIONS_PER_METADATA_PART {
            parts.push(std::mem::take(&mut part));
            partitions = 0;
        }
        partitions += topic.partitions.len().max(1);
        part.push(topic);
    }
    parts.push(part);
    parts
}

/// Publishes an image with the topics that `request` has now, and removes the outdated ones from it.
async fn apply_part(
    member: &Rc<ClusterMember>,
    request: &mut UpdateMetadataRequest,
) -> Result<(), ResponseError> {
    member.ensemble.announced().remove_outdated(request);
    // Read the settings of new topics first, so that a topic has them from the moment that it is visible.
    let new = new_topics(&member.metadata.image(), request);
    let settings = super::settings::of_topics(member, new).await.ok_or(ResponseError::BrokerNotAvailable)?;
    // Check the controller epoch again, because the ZooKeeper reads may have taken a long time.
    member.ensemble.epochs.check(request.controller_epoch)?;
    member.metadata.set_controller(Some(request.controller_id));
    let mut records = records(&member.metadata.image(), request);
    records.extend(settings);
    super::tiering::note_deletions(member, request);
    let change = member.metadata.apply(&records).map_err(|error| {
        tracing::error!(
            event = "update_metadata_rejected",
            "Rejecting an inconsistent UpdateMetadata request from controller {}: {error}",
            request.controller_id
        );
        ResponseError::UnknownServerError
    })?;
    let gone = member.ensemble.announced().note(request);
    if !gone.is_empty() {
        member.io.spawn("live brokers", restore_registered(Rc::clone(member), gone)).detach();
    }
    let here = Rc::clone(member);
    let resignations = resignations(&member.metadata.image(), &change);
    if !resignations.is_empty()
        && let Ok(replicas) = member.replicas()
    {
        member.io.spawn("replaced leaders", async move { replicas.apply_all(resignations).await }).detach();
    }
    member.io.spawn("configurations", async move { follow_up(&here, change).await }).detach();
    Ok(())
}

/// A resignation for each partition whose leadership has moved to another broker. Usually LeaderAndIsr has
/// already ended this broker's leadership.
fn resignations(image: &MetadataImage, change: &MetadataDelta) -> Vec<RoleChange> {
    let elected = change.partitions.iter().filter(|(_, what)| what.has_leader).map(|(id, _)| *id);
    let is_elsewhere = |id: &PartitionId| {
        let state = image.partition_state(*id);
        state.is_some_and(|state| state.leader != image.broker.id)
    };
    elected.filter(is_elsewhere).map(|id| RoleChange::Resign { id }).collect()
}

/// Limits how many partitions a request adds. Every partition below a topic's highest index gets a record, so
/// a small request can add many.
async fn check_growth(member: &ClusterMember, request: &UpdateMetadataRequest) -> Result<(), ResponseError> {
    let (image, limit) = (member.metadata.snapshot(), member.budget.controller_partitions_max);
    let added = |topic: &UpdateMetadataTopic| {
        let known = image.topic(&topic.name).filter(|known| known.id == topic.id);
        let highest =
            topic.partitions.iter().filter_map(|partition| usize::try_from(partition.index).ok()).max();
        highest.map_or(0, |index| index + 1).saturating_sub(known.map_or(0, |known| known.partitions.len()))
    };
    let mut total = 0;
    request.topics.iter().for_each_in_turns(&member.io, |topic| total += added(topic)).await;
    if total <= limit {
        return Ok(());
    }
    tracing::error!(
        event = "update_metadata_rejected",
        "Rejecting an UpdateMetadata request from controller {}: it adds more than {limit} partitions, which is the limit \
         for this broker's memory",
        request.controller_id
    );
    Err(ResponseError::UnknownServerError)
}

/// Removes the topics that were deleted while this broker was not registered, which the controller does not
/// announce. `absent` are the topics missing from the controller's first request; each is checked in
/// ZooKeeper.
async fn forget_deleted(member: Rc<ClusterMember>, absent: Vec<Arc<Topic>>) {
    let Some(cluster) = member.cluster.get() else { return };
    for topic in absent {
        if !cluster.existing_partitions(&topic.name).await.is_ok_and(|partitions| partitions.is_empty()) {
            continue;
        }
        let lock = member.metadata_lock.acquire(1).await;
        let is_known = member.metadata.image().topic_by_id(topic.id).is_some();
        if is_known
            && let Ok(change) = member.metadata.apply(&[RemoveTopicRecord { topic_id: topic.id }.into()])
        {
            drop(lock);
            follow_up(&member, change).await;
        }
    }
}

/// Restores the brokers in `gone` that are still registered. The list of live brokers has no epoch, so only
/// ZooKeeper can show whether the request that omitted them was stale.
async fn restore_registered(member: Rc<ClusterMember>, gone: Vec<UpdateMetadataBroker>) {
    let Some(cluster) = member.cluster.get() else { return };
    for broker in gone {
        if !cluster.is_registered(broker.id).await.unwrap_or(false) {
            continue;
        }
        let _lock = member.metadata_lock.acquire(1).await;
        let is_missing = !member.metadata.image().brokers().contains_key(&broker.id);
        if is_missing && member.metadata.apply(&[registration(&broker).into()]).is_ok() {
            member.ensemble.announced().note_live(broker);
        }
    }
}

/// The part of an update that the response does not wait for.
async fn follow_up(member: &Rc<ClusterMember>, change: MetadataDelta) {
    warn_of_tiered_topics(&member.metadata.image(), &change);
    // A topic that had no id and has been given one is the same topic.
    let is_deleted =
        |topic: &&Arc<Topic>| !topic.id.is_nil() || member.metadata.image().topic(&topic.name).is_none();
    let removed: HashSet<String> =
        change.removed.values().filter(is_deleted).map(|topic| topic.name.clone()).collect();
    if !removed.is_empty()
        && let Some(host) = member.host()
    {
        host.topics_deleted(removed).await;
    }
    super::reconciliation::note_change(member, &change).await;
    let image = member.metadata.snapshot();
    let created = change.created.iter().filter_map(|id| Some(image.topic_by_id(*id)?.name.clone()));
    let created: Vec<String> = created.collect();
    // A log that was created before the image had its partition, or during a change of settings, may have
    // outdated settings.
    let placed = change.partitions.iter().filter(|(_, what)| what.is_added || what.has_replicas);
    let configured = placed.map(|(id, _)| id.topic).chain(change.created).collect();
    super::settings::reconfigure(member, &MetadataDelta { configured, ..MetadataDelta::default() }).await;
    // Reload the settings of new topics, which may have been altered since they were read.
    for topic in created {
        super::settings::reload(member, &format!("topics/{topic}")).await;
    }
}

fn new_topics(image: &MetadataImage, request: &UpdateMetadataRequest) -> Vec<(String, Uuid)> {
    let is_new = |topic: &&UpdateMetadataTopic| {
        image.topic(&topic.name).is_none_or(|known| known.id != topic.id) && !is_deletion(topic)
    };
    request.topics.iter().filter(is_new).map(|topic| (topic.name.clone(), topic.id)).collect()
}

/// The records that turn `image` into the state of the request.
fn records(image: &MetadataImage, request: &UpdateMetadataRequest) -> Vec<MetadataRecord> {
    let live: HashSet<i32> = request.live_brokers.iter().map(|broker| broker.id).collect();
    let gone = image.brokers().values().filter(|broker| !live.contains(&broker.id));
    let gone =
        gone.map(|broker| UnregisterBrokerRecord { broker_id: broker.id, broker_epoch: broker.epoch }.into());
    let mut records: Vec<MetadataRecord> = gone.collect();
    records.extend(request.live_brokers.iter().map(|broker| registration(broker).into()));
    request.topics.iter().for_each(|topic| update_topic(image, topic, &mut records));
    records
}

/// After a start, every topic is new to the image.
fn warn_of_tiered_topics(image: &MetadataImage, change: &MetadataDelta) {
    let created = change.created.iter().filter_map(|id| image.topic_by_id(*id));
    thalweg_metadata::tiering::warn_of_ignored_settings(&image.config, created);
}

fn registration(broker: &UpdateMetadataBroker) -> RegisterBrokerRecord {
    let end_points = broker.endpoints.iter().map(|endpoint| BrokerEndpoint {
        name: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: u16::try_from(endpoint.port).unwrap_or(0),
        security_protocol: endpoint.security_protocol,
    });
    RegisterBrokerRecord {
        broker_id: broker.id,
        is_migrating_zk_broker: false,
        incarnation_id: Uuid::nil(),
        broker_epoch: 0,
        end_points: end_points.collect(),
        features: Vec::new(),
        rack: broker.rack.clone(),
        fenced: false,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
    }
}

fn update_topic(image: &MetadataImage, topic: &UpdateMetadataTopic, records: &mut Vec<MetadataRecord>) {
    let known = image.topic(&topic.name);
    if is_deletion(topic) {
        records.extend(known.map(|known| RemoveTopicRecord { topic_id: known.id }.into()));
        return;
    }
    if let Some(other) = known.filter(|known| known.id != topic.id) {
        records.push(RemoveTopicRecord { topic_id: other.id }.into());
    }
    let known = known.filter(|known| known.id == topic.id);
    if known.is_none() {
        records.push(TopicRecord { name: topic.name.clone(), topic_id: topic.id }.into());
    }
    let mut partitions: Vec<&UpdateMetadataPartition> = topic.partitions.iter().collect();
    partitions.sort_by_key(|partition| partition.index);
    let mut next = i32::try_from(known.map_or(0, |known| known.partitions.len())).unwrap_or(i32::MAX);
    for partition in partitions {
        // Add placeholders for the skipped partitions, which have no leader yet.
        records.extend((next..partition.index).map(|index| undecided(topic.id, index).into()));
        next = next.max(partition.index.saturating_add(1));
        records.push(state(topic.id, partition).into());
    }
}

fn undecided(topic_id: Uuid, partition_id: i32) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id,
        replicas: Vec::new(),
        isr: Vec::new(),
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: -1,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: Vec::new(),
        eligible_leader_replicas: None,
        last_known_elr: None,
    }
}

fn state(topic_id: Uuid, partition: &UpdateMetadataPartition) -> PartitionRecord {
    PartitionRecord {
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        ..undecided(topic_id, partition.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_request_is_split_into_parts_of_whole_topics() {
        let topic = |(number, partitions): (usize, &usize)| {
            let partition = UpdateMetadataPartition {
                index: 0,
                controller_epoch: 1,
                leader: 1,
                leader_epoch: 0,
                isr: vec![1],
                partition_epoch: 0,
                replicas: vec![1],
                offline_replicas: Vec::new(),
            };
            UpdateMetadataTopic {
                name: format!("{number:04}"),
                id: Uuid::nil(),
                partitions: vec![partition; *partitions],
            }
        };
        let topics_per_part = |sizes: &[usize]| {
            parts(sizes.iter().enumerate().map(topic).collect()).iter().map(Vec::len).collect::<Vec<_>>()
        };
        const PART: usize = PARTITIONS_PER_METADATA_PART;
        assert_eq!(topics_per_part(&[]), [0]);
        assert_eq!(topics_per_part(&[1; 2 * PART + 1]), [PART, PART, 1]);
        assert_eq!(topics_per_part(&[1, 3 * PART, 1, 1]), [2, 2]);
    }
}
