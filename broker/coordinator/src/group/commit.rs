//! OffsetCommit, OffsetFetch and OffsetDelete: routes each request from any shard to its group. A change is acknowledged only after
//! it is stored.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::reactor::sync::oneshot;
use thalweg_runtime::budget::Claimant;

use super::classic::{Group, Identity, Phase};
use super::coordinator::{GroupCoordinator, GroupPartition, Slot};
use super::error::GroupError;
use super::removal;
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
    /// None for all partitions.
    pub partitions: Option<Vec<(StrBytes, i32)>>,
    /// Report offsets that an open transaction may still change as [`Unstable`].
    pub stable: bool,
}

/// Commits offsets atomically. They are stored when this returns.
///
/// # Errors
/// Why none of them is committed.
pub async fn commit(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    member: Identity,
    offsets: Vec<Commit>,
) -> Result<(), GroupError> {
    let id = groups.locate_group(&group)?;
    let _long = groups.mesh().long_call(groups.owning_shard(id)).await;
    let committed = groups.with_partition(id, move |owner, partition| async move {
        match submit(&owner, &partition, &group, &member, offsets)? {
            Some(stored) => wait_for(stored).await,
            None => Ok(()),
        }
    });
    committed.await
}

/// Queues the commit. It never waits, so commits are stored in the order in which they arrive.
fn submit(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    group: &str,
    member: &Identity,
    offsets: Vec<Commit>,
) -> Result<Option<Stored>, GroupError> {
    let slot = match partition.slot(group) {
        Some(slot) => slot,
        None if member.generation >= 0 => return Err(GroupError::NotFound),
        None => groups.get_or_create(partition, group)?,
    };
    groups.apply(partition, &slot, |group, clock, _| group.check_commit(clock, member))?;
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

/// The records of a commit.
///
/// # Errors
/// As soon as they are too large: each repeats the group id, so they can be far larger than their request.
pub(super) fn encode(
    partition: &GroupPartition,
    group: &str,
    offsets: &[Commit],
) -> Result<RecordSet, GroupError> {
    let (mut records, bytes_max) = (RecordSet::default(), partition.record_set_bytes_max());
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
    let offsets = slot.offsets.borrow();
    // A group that may consume has to be able to commit.
    let is_new = offsets.is_empty() && slot.group.borrow().member_count() == 0;
    let claimant = if is_new { Claimant::New } else { Claimant::Established };
    let fits =
        groups.budget.offsets.admits(claimant, offsets.growth(commits), &slot.name, groups.io.recent());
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
    groups
        .with_partition(id, move |_, partition| async move { Ok(fetch_local(&partition, &group, query)) })
        .await
}

pub(super) fn fetch_local(partition: &GroupPartition, group: &str, query: OffsetQuery) -> Vec<Fetched> {
    let slot = partition.slot(group);
    let pending = slot.as_ref().filter(|_| query.stable).map(|slot| partition.state.pending.of_group(slot));
    let pending = pending.unwrap_or_default();
    let live = slot.as_ref().filter(|slot| slot.group.borrow().phase() != Phase::Dead);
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
            let stable = stored.filter(|(topic, index, _)| !pending.contains(&((*topic).clone(), *index)));
            let stable =
                stable.map(|(topic, index, offset)| (topic.clone(), index, Ok(Some(offset.clone()))));
            stable
                .chain(pending.iter().map(|(topic, index)| (topic.clone(), *index, Err(Unstable))))
                .collect()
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
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    let deleted = groups.with_partition(groups.locate_group(&group)?, move |owner, partition| async move {
        let slot = partition.slot(&group).ok_or(GroupError::NotFound)?;
        let mut results = check_deletions(&slot.group.borrow(), &requested)?;
        let mut seen = HashSet::new();
        let existing: Vec<_> = requested
            .into_iter()
            .zip(&results)
            .filter(|((topic, index), result)| {
                result.is_ok() && slot.offsets.borrow().contains(topic, *index)
            })
            .map(|(key, _)| key)
            .filter(|key| seen.insert(key.clone()))
            .collect();
        let (done, stored) = oneshot();
        removal::remove_offsets(&owner, &partition, &slot, &existing, Some(done));
        if let Err(error) = wait_for(stored).await {
            results.iter_mut().filter(|result| result.is_ok()).for_each(|result| *result = Err(error));
        }
        Ok(results)
    });
    deleted.await
}

fn check_deletions(
    group: &Group,
    requested: &[(StrBytes, i32)],
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    let checked: Vec<_> = requested.iter().map(|(topic, _)| group.check_offset_delete(topic)).collect();
    let fails_request =
        |result: &&Result<(), GroupError>| matches!(result, Err(GroupError::NonEmpty | GroupError::NotFound));
    match checked.iter().find(fails_request) {
        Some(Err(error)) => Err(*error),
        Some(Ok(())) | None => Ok(checked),
    }
}
