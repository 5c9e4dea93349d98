//! Removes offsets that are older than `offsets.retention.minutes` (KIP-211), offsets of deleted topics, and
//! groups without members or offsets.

use std::collections::HashSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::OFFSETS_TOPIC;
use thalweg_runtime::{Turns, scatter};

use super::coordinator::{GroupCoordinator, GroupPartition};
use super::draft::Draft;
use super::removal::{
    Chunk, EmptyGroup, draft_tombstones_where, remove_drafted_offsets, remove_group, remove_offsets,
};
use super::share;
use super::slot::{Group, Slot};
use super::write::{Stored, wait_for};
use crate::bounds::OFFSETS_PER_YIELD;
use crate::offset::Commit;

/// Checks all groups of the shard. It runs every `offsets.retention.check.interval.ms`.
pub(super) async fn expire_all(groups: &Rc<GroupCoordinator>) {
    groups.unload_stale().await;
    for partition in groups.ready_partitions() {
        for slot in partition.all_slots() {
            expire(groups, &partition, &slot);
            groups.io.yield_now().await;
        }
    }
    share::forget_deleted_topics(groups).await;
}

/// The group's expired offsets. None if neither the group nor its offsets may expire.
fn expired_offsets(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    slot: &Slot,
) -> Option<Vec<(StrBytes, i32)>> {
    let retention_ms = i64::try_from(groups.config.groups.offsets_retention.as_millis()).unwrap_or(i64::MAX);
    let (now_ms, offsets) = (groups.io.wall_clock_ms(), slot.offsets.borrow());
    // Records of an unknown type may belong to members that still need the offsets.
    let is_known = !partition.state.has_unknown_records(&slot.name);
    match &*slot.group.borrow() {
        Group::Classic(group) if is_known || group.protocol_type().is_some() => {
            Some(group.expired_offsets(&offsets, now_ms, retention_ms))
        }
        Group::Consumer(group) if is_known => {
            // Members need not commit while a topic is idle. Counting from their commit alone would lose the offsets as soon as
            // they all restart.
            let empty_since_ms = if group.member_count() == 0 { slot.changed_ms.get() } else { i64::MIN };
            Some(offsets.expired(now_ms, retention_ms, |topic, committed| {
                (!group.is_subscribed(topic)).then_some(committed.commit_ms.max(empty_since_ms))
            }))
        }
        _ => None,
    }
}

fn expire(groups: &Rc<GroupCoordinator>, partition: &Rc<GroupPartition>, slot: &Rc<Slot>) {
    let Some(expired) = expired_offsets(groups, partition, slot) else { return };
    if slot.is_empty_without(expired.len()) {
        tracing::info!(
            group = slot.name,
            offsets = expired.len(),
            "Removing an empty group and its expired offsets"
        );
        if let Err(error) = remove_group(groups, partition, slot, None) {
            tracing::debug!(group = slot.name, "Did not remove the group: {error}");
        }
    } else if !expired.is_empty() {
        tracing::info!(
            group = slot.name,
            offsets = expired.len(),
            "Removing expired offsets (offsets.retention.minutes)"
        );
        remove_offsets(groups, partition, slot, &expired, EmptyGroup::Removed, None);
    }
}

/// Removes the offsets of deleted topics on all shards. The tombstones are stored when this returns, except in partitions that are
/// loading, which write theirs when they have loaded. Deleting the offsets topic itself unloads all groups.
///
/// If a topic is created again meanwhile, its commits are refused until the tombstones are queued, and clients retry them.
pub async fn topics_deleted(groups: &Rc<GroupCoordinator>, topics: HashSet<String>) {
    let topics = Arc::new(topics);
    let shards = (0..groups.shards).map(|id| (ShardId(id), Arc::clone(&topics))).collect();
    let removed = scatter(groups, shards, |owner, requests: Vec<Arc<HashSet<String>>>| async move {
        for topics in &requests {
            topics_deleted_local(&owner, topics).await;
        }
        vec![(); requests.len()]
    });
    drop(removed.await);
}

async fn topics_deleted_local(groups: &Rc<GroupCoordinator>, topics: &Arc<HashSet<String>>) {
    if topics.contains(OFFSETS_TOPIC) {
        return groups.unload_stale().await;
    }
    let deletion = Rc::new(Arc::clone(topics));
    groups.state.deletions.borrow_mut().push(Rc::downgrade(&deletion));
    let (mut removals, mut turns) = (Vec::new(), Turns::for_long_steps(&groups.io));
    for partition in groups.partitions() {
        if partition.is_loading() {
            partition.state.deleted_topics.borrow_mut().extend(topics.iter().cloned());
        }
        for slot in &partition.all_slots() {
            turns.step().await;
            let is_deleted = |topic: &str| topics.contains(topic);
            let draft = match topics.len() > OFFSETS_PER_YIELD {
                true => draft_tombstones_where(groups, &partition, slot, is_deleted).await,
                false => None,
            };
            removals.extend(remove_deleted(groups, &partition, slot, draft, is_deleted));
        }
    }
    drop(deletion);
    groups.state.deletions.borrow_mut().retain(|other| other.strong_count() > 0);
    for stored in removals {
        // A failure has been logged, and the next start retries.
        let _result = wait_for(stored).await;
    }
    share::forget_deleted_topics(groups).await;
}

/// Whether one of `offsets` is for a new topic, and would be removed with those of a deleted topic of the same name.
pub(super) fn would_remove(groups: &GroupCoordinator, offsets: &[Commit]) -> bool {
    groups.state.deletions.borrow().iter().filter_map(Weak::upgrade).any(|deleted| {
        let image = groups.metadata.image();
        offsets.iter().any(|(topic, ..)| deleted.contains(topic.as_str()) && image.topic(topic).is_some())
    })
}

/// Removes a newly loaded group's offsets for topics that were deleted during the load or just before a crash.
pub(super) fn remove_orphans(groups: &Rc<GroupCoordinator>, partition: &Rc<GroupPartition>, slot: &Rc<Slot>) {
    let image = groups.metadata.image();
    let deleted = partition.state.deleted_topics.borrow();
    // A topic that is absent from a partial image may still exist.
    let is_complete = groups.control_plane.image_is_authoritative();
    let is_deleted = |topic: &str| (is_complete && image.topic(topic).is_none()) || deleted.contains(topic);
    drop(remove_deleted(groups, partition, slot, None, is_deleted));
}

fn remove_deleted(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    draft: Option<Draft<Chunk>>,
    is_deleted: impl Fn(&str) -> bool,
) -> Option<Stored> {
    let (drafted, others) = match draft.and_then(|draft| draft.if_current(slot)) {
        Some(drafted) => (drafted, Vec::new()),
        None => (Vec::new(), slot.offsets.borrow().keys_where(is_deleted)),
    };
    let offsets = others.len() + drafted.iter().map(|chunk| chunk.offsets.len()).sum::<usize>();
    if offsets == 0 || slot.group.borrow().is_dead() {
        return None;
    }
    tracing::info!(group = slot.name, offsets, "Removing the offsets of deleted topics");
    let (done, stored) = oneshot();
    remove_drafted_offsets(groups, partition, slot, drafted, &others, done);
    Some(stored)
}
