//! OffsetCommit, OffsetFetch and OffsetDelete: routes each request from any shard to its group. A change is acknowledged only after
//! it is stored.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::Dialect;
use thalweg_runtime::InTurns;
use thalweg_runtime::budget::Claimant;

use super::classic::Identity;
use super::consumer::CommitKind;
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::draft::Draft;
use super::error::GroupError;
use super::expiry;
use super::removal;
use super::slot::{Group, Kind, Slot};
use super::unsupported::{self, Unsupported};
use super::write::{self, Effect, Stored, wait_for};
use crate::offset::{Commit, CommittedOffset};
use crate::runtime::RecordSet;

/// The topic, the partition index and the committed offset, for OffsetFetch.
pub type Fetched = (StrBytes, i32, Result<Option<CommittedOffset>, Unstable>);

/// An open transaction may still change the offset, and the client requires stable offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unstable;

/// Which offsets of a group to fetch.
#[derive(Debug, Clone, Default)]
pub struct OffsetQuery {
    /// The partitions to fetch, or None for all partitions.
    pub partitions: Option<Vec<(StrBytes, i32)>>,
    /// Report offsets that an open transaction may still change as [`Unstable`].
    pub stable: bool,
    /// The member id and epoch, which a consumer group checks if the request has them.
    pub member: Option<(Option<StrBytes>, i32)>,
}

/// The first OffsetCommit version that has a specific error for a group that does not exist.
const NOT_FOUND_FROM: i16 = 9;

/// Commits offsets atomically. They are stored when this returns. `version` is that of the OffsetCommit request.
///
/// # Errors
/// Why none of them is committed.
pub async fn commit(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    member: Identity,
    offsets: Vec<Commit>,
    version: i16,
) -> Result<(), GroupError> {
    let id = groups.locate_group(&group)?;
    let _long = groups.mesh().long_call(groups.owning_shard(id)).await;
    let committed = groups.with_partition(id, move |owner, partition| async move {
        let submitted = submit(&owner, &partition, &group, &member, offsets, version);
        finish(&owner, &partition, &group, submitted).await
    });
    committed.await
}

/// Waits until a commit's records are stored. If it has none, waits for the group's pending records, on which
/// its result may depend.
pub(super) async fn finish(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    group: &str,
    submitted: Result<Option<Stored>, GroupError>,
) -> Result<(), GroupError> {
    match submitted {
        Ok(Some(stored)) => wait_for(stored).await,
        unwritten => groups.wait_until_stored(partition, group).await.and(unwritten.map(drop)),
    }
}

/// Checks that `member` may commit these offsets.
pub(super) fn check_sender(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    member: &Identity,
    kind: CommitKind,
    offsets: &[Commit],
) -> Result<(), GroupError> {
    if expiry::would_remove(groups, offsets) {
        return Err(GroupError::Loading);
    }
    let is_anonymous =
        matches!(kind, CommitKind::Transactional) && member.generation < 0 && member.member_id.is_empty();
    if !is_anonymous && unsupported::owner(groups, partition, &slot.name) == Some(Unsupported::InUse) {
        return Err(GroupError::UnknownMember);
    }
    if slot.kind() == Kind::Classic {
        return groups.apply(partition, slot, |group, clock, _| match kind {
            CommitKind::Plain { .. } => group.check_commit(clock, member),
            CommitKind::Transactional => group.check_transactional_commit(member),
        })?;
    }
    let Group::Consumer(group) = &*slot.group.borrow() else { return Err(GroupError::NotFound) };
    let image = groups.metadata.image();
    let id = |topic: &str| image.topic(topic).map(|topic| topic.id).unwrap_or_default();
    group.check_commit(member, kind, &mut offsets.iter().map(|(topic, index, _)| (id(topic), *index)))
}

/// Queues the commit. It never waits, so commits are stored in the order in which they arrive.
fn submit(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    group: &str,
    member: &Identity,
    offsets: Vec<Commit>,
    version: i16,
) -> Result<Option<Stored>, GroupError> {
    let slot = slot_for_commit(groups, partition, group, member, version)?;
    check_sender(groups, partition, &slot, member, CommitKind::Plain { version }, &offsets)?;
    if offsets.is_empty() {
        return Ok(None);
    }
    let records = encode(partition, group, &offsets)?;
    check_memory(groups, &slot, &offsets)?;
    for (topic, index, _) in &offsets {
        groups.update_offsets(&slot, |offsets| offsets.begin(topic, *index));
    }
    let (done, stored) = oneshot();
    write::submit(groups, partition, None, &records, Effect::Commit { slot, offsets, done });
    Ok(Some(stored))
}

/// The group that a commit is for. A commit without a generation creates it.
pub(super) fn slot_for_commit(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    group: &str,
    member: &Identity,
    version: i16,
) -> Result<Rc<Slot>, GroupError> {
    match partition.slot(group) {
        Some(slot) => Ok(slot),
        None if member.generation < 0 => groups.get_or_create(partition, group),
        None if version < NOT_FOUND_FROM => Err(GroupError::IllegalGeneration),
        None => Err(GroupError::NotFound),
    }
}

/// Encodes the records of a commit.
///
/// # Errors
/// If the records are too large, as soon as that is known: each repeats the group id, so they can be far
/// larger than their request.
pub(super) fn encode(
    partition: &GroupPartition,
    group: &str,
    offsets: &[Commit],
) -> Result<RecordSet, GroupError> {
    encode_after(RecordSet::default(), partition, group, offsets)
}

/// Like [`encode`], behind the commit's earlier `records`.
pub(super) fn encode_after(
    mut records: RecordSet,
    partition: &GroupPartition,
    group: &str,
    offsets: &[Commit],
) -> Result<RecordSet, GroupError> {
    let bytes_max = partition.compressible_bytes_max();
    for (topic, index, committed) in offsets {
        records.push_offset(group, topic, *index, committed);
        if records.batch_bytes() > bytes_max {
            return Err(GroupError::RecordTooLarge);
        }
    }
    Ok(records)
}

/// Checks that the memory budget admits a commit. An offset that replaces one of the same size needs no memory.
pub(super) fn check_memory(
    groups: &GroupCoordinator,
    slot: &Slot,
    commits: &[Commit],
) -> Result<(), GroupError> {
    check_growth(groups, slot, claimant(slot), slot.offsets.borrow().growth(commits))
}

/// A group with members counts as established for the memory budget: if it can consume, it must be able to commit.
pub(super) fn claimant(slot: &Slot) -> Claimant {
    let is_new = slot.offsets.borrow().is_empty() && slot.group.borrow().member_count() == 0;
    if is_new { Claimant::New } else { Claimant::Established }
}

pub(super) fn check_growth(
    groups: &GroupCoordinator,
    slot: &Slot,
    claimant: Claimant,
    bytes: usize,
) -> Result<(), GroupError> {
    let fits = groups.budget.offsets.admits(claimant, bytes, &slot.name, groups.io.cached_now());
    if fits { Ok(()) } else { Err(GroupError::NotAvailable) }
}

/// The committed offsets of a group.
///
/// # Errors
/// Why the coordinator cannot respond.
pub async fn fetch(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    query: OffsetQuery,
) -> Result<Vec<Fetched>, GroupError> {
    let id = groups.locate_group(&group)?;
    let fetched = groups.with_partition(id, move |owner, partition| async move {
        let draft = draft_fetch(&owner, &partition, &group, &query).await;
        let partition = owner.partition(id)?;
        let fetched = fetch_local(&owner, &partition, &group, query, draft);
        owner.wait_until_stored(&partition, &group).await.and(fetched)
    });
    fetched.await
}

/// Reads many offsets ahead of [`fetch_local`].
pub(super) async fn draft_fetch(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    group: &str,
    query: &OffsetQuery,
) -> Option<Draft<Fetched>> {
    let named = query.partitions.as_deref();
    let draft = Draft::new(&groups.io, partition.slot(group)?, named, |fetched, entries| {
        let reported = entries.iter().filter(|(.., committed)| named.is_some() || committed.is_some());
        fetched.extend(
            reported.map(|&(topic, index, committed)| (topic.clone(), index, Ok(committed.cloned()))),
        );
    });
    draft.await
}

pub(super) fn fetch_local(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    group: &str,
    query: OffsetQuery,
    draft: Option<Draft<Fetched>>,
) -> Result<Vec<Fetched>, GroupError> {
    let slot = partition.slot(group);
    if let (Some(slot), Some((member_id, epoch))) = (&slot, &query.member)
        && let Group::Consumer(group) = &*slot.group.borrow()
    {
        group.check_fetch(member_id.as_deref(), *epoch)?;
    }
    let (is_named, image) = (query.partitions.is_some(), groups.metadata.image());
    let mut fetched = read_offsets(partition, slot, query, draft);
    fetched.retain_mut(|(topic, _, committed)| {
        let orphan =
            committed.as_mut().ok().and_then(|it| it.take_if(|offset| offset.is_orphaned(topic, &image)));
        is_named || orphan.is_none()
    });
    Ok(fetched)
}

fn read_offsets(
    partition: &GroupPartition,
    slot: Option<Rc<Slot>>,
    query: OffsetQuery,
    draft: Option<Draft<Fetched>>,
) -> Vec<Fetched> {
    let pending = slot.as_ref().filter(|_| query.stable).map(|slot| partition.state.pending.of_group(slot));
    let pending = pending.unwrap_or_default();
    let live = slot.as_ref().filter(|slot| !slot.group.borrow().is_dead());
    if let Some(mut fetched) = draft.zip(live).and_then(|(draft, slot)| draft.if_current(slot)) {
        for (topic, index, committed) in &mut fetched {
            if !pending.is_empty() && pending.contains(&(topic.clone(), *index)) {
                *committed = Err(Unstable);
            }
        }
        return fetched;
    }
    let offsets = live.map(|slot| slot.offsets.borrow());
    match query.partitions {
        Some(requested) => requested
            .into_iter()
            .map(|(topic, index)| {
                let committed = offsets.as_ref().and_then(|offsets| offsets.get(&topic, index)).cloned();
                let key = (topic, index);
                let committed = if pending.contains(&key) { Err(Unstable) } else { Ok(committed) };
                (key.0, index, committed)
            })
            .collect(),
        None => {
            let stored = offsets.iter().flat_map(|offsets| offsets.iter());
            let fetched = |(topic, index, offset): (&StrBytes, i32, &CommittedOffset)| {
                let key = (topic.clone(), index);
                let committed = if pending.contains(&key) { Err(Unstable) } else { Ok(Some(offset.clone())) };
                (key.0, index, committed)
            };
            stored.map(fetched).collect()
        }
    }
}

/// Deletes a group's offsets for some partitions. Returns one result per partition, in order.
///
/// # Errors
/// An error that applies to the whole request.
pub async fn delete_offsets(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    requested: Vec<(StrBytes, i32)>,
    dialect: Dialect,
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    if group.is_empty() {
        return Err(GroupError::InvalidGroupId);
    }
    let deleted = groups.with_partition(groups.locate_group(&group)?, move |owner, partition| async move {
        let slot = partition.slot(&group).ok_or(GroupError::NotFound)?;
        let found = look_up(&owner, &slot, &requested).await;
        // Nothing waits from here until the tombstones are queued.
        let partition = owner.partition(partition.id)?;
        let slot = partition.slot(&group).ok_or(GroupError::NotFound)?;
        if unsupported::owner(&owner, &partition, &group) == Some(Unsupported::InUse) {
            return Err(GroupError::NonEmpty);
        }
        let mut results = check_deletions(&slot.group.borrow(), &requested)?;
        let needs_tombstone = |(topic, index): &(StrBytes, i32), found| match found {
            Lookup::Repeated => false,
            Lookup::Found => true,
            Lookup::Missing => slot.offsets.borrow().contains(topic, *index),
        };
        let (mut existing, mut checked) = (requested, found.into_iter().zip(&results));
        existing.retain(|key| {
            checked.next().is_some_and(|(found, result)| result.is_ok() && needs_tombstone(key, found))
        });
        let (done, stored) = oneshot();
        // With Kafka 4 behaviour the empty group is kept, because a script may delete it next, which must then succeed.
        let empty_group = dialect.choose(removal::EmptyGroup::Removed, removal::EmptyGroup::Kept);
        removal::remove_offsets(&owner, &partition, &slot, &existing, empty_group, Some(done));
        if let Err(error) = wait_for(stored).await {
            results.iter_mut().filter(|result| result.is_ok()).for_each(|result| *result = Err(error));
        }
        Ok(results)
    });
    deleted.await
}

/// What a group had for a partition of an OffsetDelete request, possibly some turns ago.
enum Lookup {
    /// The request has named the partition before.
    Repeated,
    /// If the offset has been removed since, one more tombstone is harmless.
    Found,
    Missing,
}

async fn look_up(groups: &GroupCoordinator, slot: &Slot, requested: &[(StrBytes, i32)]) -> Vec<Lookup> {
    let mut seen = HashSet::with_capacity(requested.len());
    let found = requested.iter().map(|key| match seen.insert(key) {
        false => Lookup::Repeated,
        true if slot.offsets.borrow().contains(&key.0, key.1) => Lookup::Found,
        true => Lookup::Missing,
    });
    found.collect_in_turns(&groups.io).await
}

fn check_deletions(
    group: &Group,
    requested: &[(StrBytes, i32)],
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    let topics = requested.iter().map(|(topic, _)| topic);
    let checked: Vec<_> = match group {
        Group::Classic(group) => topics.map(|topic| group.check_offset_delete(topic)).collect(),
        Group::Consumer(group) => topics
            .map(|topic| if group.is_subscribed(topic) { Err(GroupError::Subscribed) } else { Ok(()) })
            .collect(),
        Group::Share(_) => return Err(GroupError::NotFound),
    };
    let fails_request =
        |result: &&Result<(), GroupError>| matches!(result, Err(GroupError::NonEmpty | GroupError::NotFound));
    match checked.iter().find(fails_request) {
        Some(Err(error)) => Err(*error),
        Some(Ok(())) | None => Ok(checked),
    }
}
