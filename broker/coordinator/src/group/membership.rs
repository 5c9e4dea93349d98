//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup: routes each request from any shard to its group.
//!
//! A consumer group (KIP-848) serves them too, for the classic members that it has during a migration.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_runtime::budget::Claimant;

use super::classic::{Identity, Join, Joined, Sync, Synced, Ticket};
use super::consumer::{self, ConsumerGroup};
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::GroupError;
use super::machine::{Context, Output};
use super::response::{Response, respond, respond_when_stored, submit_and_wait};
use super::slot::{Group, Kind, Slot};
use super::unsupported::{self, Unsupported};

/// The partition that stores `group`. A group that only stores offsets may have an empty id, but one with
/// members may not.
fn locate(groups: &GroupCoordinator, group: &str) -> Result<PartitionId, GroupError> {
    if group.is_empty() { Err(GroupError::InvalidGroupId) } else { groups.locate_group(group) }
}

/// Applies a classic request to a group that is not classic.
fn apply_consumer<R>(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    event: impl FnOnce(&mut ConsumerGroup, &Context<'_, consumer::Settings>, &mut Output) -> R,
) -> Result<R, GroupError> {
    groups.change(partition, slot, |group, environment, out| match group {
        Group::Consumer(group) if environment.features().consumer_groups => {
            Ok(event(group, &environment.consumer(), out))
        }
        // The client retries until the last session has expired, which makes the group a classic one.
        Group::Consumer(group) if group.member_count() > 0 => Err(GroupError::NotAvailable),
        _ => Err(GroupError::UnknownMember),
    })
}

/// Joins a group. Returns when the join phase of the rebalance is complete, or when the client has `disconnected`.
pub async fn join(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    join: Join,
    disconnected: &Latch,
) -> Joined {
    let member_id = join.member_id.clone();
    let refused = |error| Joined::refused(member_id.clone(), error);
    let id = match locate(groups, &group) {
        Ok(id) => id,
        Err(error) => return refused(error),
    };
    let config = &groups.config.groups;
    if !(config.session_timeout_min_ms..=config.session_timeout_max_ms).contains(&join.session_timeout_ms) {
        return refused(GroupError::InvalidSessionTimeout);
    }
    let submit = move |owner: &Rc<GroupCoordinator>, ticket| {
        let member_id = join.member_id.clone();
        if let Err(error) = join_local(owner, id, &group, ticket, join) {
            respond(owner, ticket, Response::Join(Joined::refused(member_id, error)));
        }
    };
    match submit_and_wait(groups, id, disconnected, submit).await {
        Some(Response::Join(joined)) => joined,
        Some(Response::Sync(_)) | None => refused(GroupError::NotAvailable),
    }
}

/// Handles a join on the owning shard. Unless this returns an error, the ticket gets a response, now or later.
fn join_local(
    groups: &Rc<GroupCoordinator>,
    id: PartitionId,
    group: &str,
    ticket: Ticket,
    join: Join,
) -> Result<(), GroupError> {
    let partition = groups.partition(id)?;
    let unsupported = unsupported::owner(groups, &partition, group);
    match unsupported {
        Some(Unsupported::InUse) => return Err(GroupError::InconsistentProtocol),
        Some(Unsupported::EmptyStreams) if !join.member_id.is_empty() => {
            return Err(GroupError::UnknownMember);
        }
        Some(Unsupported::EmptyStreams) | None => (),
    }
    let slot = match partition.slot(group) {
        Some(slot) => slot,
        // The member id comes from a group that no longer exists.
        None if !join.member_id.is_empty() => return Err(GroupError::UnknownMember),
        None => groups.get_or_create(&partition, group)?,
    };
    if unsupported.is_some() {
        unsupported::remove_empty_streams_group(groups, &partition, &slot);
    }
    let has_members = slot.group.borrow().member_count() > 0;
    let joined = match slot.kind() {
        Kind::Classic => return join_classic(groups, &partition, &slot, ticket, join),
        Kind::Consumer if has_members => apply_consumer(groups, &partition, &slot, |group, context, out| {
            group.classic_join(&join, context, out)
        })?,
        Kind::Consumer if join.member_id.is_empty() => {
            groups.replace_with_empty_group(&partition, &slot);
            return join_classic(groups, &partition, &slot, ticket, join);
        }
        Kind::Consumer => Joined::refused(join.member_id, GroupError::UnknownMember),
        Kind::Share => Joined::refused(StrBytes::new(), GroupError::InconsistentProtocol),
    };
    joined.error.inspect(|error| groups.log_if_out_of_memory(group, *error));
    respond_when_stored(groups, partition, slot, ticket, Response::Join(joined));
    Ok(())
}

fn join_classic(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    ticket: Ticket,
    join: Join,
) -> Result<(), GroupError> {
    groups.apply(partition, slot, |group, clock, out| {
        let claimant = if group.member_count() > 0 { Claimant::Established } else { Claimant::New };
        if !groups.budget.members.admits(claimant, group.growth(&join), &slot.name, groups.io.cached_now()) {
            // Return a retriable error and keep the member, because GROUP_MAX_SIZE_REACHED is fatal for a
            // running consumer.
            return Err(GroupError::NotAvailable);
        }
        group.join(clock, ticket, join, out);
        Ok(())
    })?
}

/// Gets a member's assignment. Returns when the leader's assignment is stored, or when the client has `disconnected`.
pub async fn sync(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    sync: Sync,
    disconnected: &Latch,
) -> Synced {
    let id = match locate(groups, &group) {
        Ok(id) => id,
        Err(error) => return Synced::refused(error),
    };
    let submit = move |owner: &Rc<GroupCoordinator>, ticket| {
        let error = match sync_local(owner, id, &group, ticket, sync) {
            Ok(()) => return,
            // The rebalance did not survive the change of coordinator, so the members have to rejoin.
            Err(GroupError::Loading) => GroupError::Rebalance,
            Err(error) => error,
        };
        respond(owner, ticket, Response::Sync(Synced::refused(error)));
    };
    match submit_and_wait(groups, id, disconnected, submit).await {
        Some(Response::Sync(synced)) => synced,
        Some(Response::Join(_)) | None => Synced::refused(GroupError::NotAvailable),
    }
}

/// Handles a sync on the owning shard. Unless this returns an error, the ticket gets a response, now or later.
fn sync_local(
    groups: &Rc<GroupCoordinator>,
    id: PartitionId,
    group: &str,
    ticket: Ticket,
    sync: Sync,
) -> Result<(), GroupError> {
    let partition = groups.partition(id)?;
    let slot = partition.slot(group).ok_or(GroupError::UnknownMember)?;
    if slot.kind() != Kind::Classic {
        let synced = apply_consumer(groups, &partition, &slot, |group, context, _| {
            group.classic_sync(&sync, context)
        })?;
        respond_when_stored(groups, partition, slot, ticket, Response::Sync(synced));
        return Ok(());
    }
    let bytes: usize = sync.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
    let room = groups.budget.members.room(Claimant::Established);
    groups.apply(&partition, &slot, |state, clock, out| {
        if bytes > room && bytes > room + state.assigned_bytes() {
            groups.budget.members.log_refusal(group, groups.io.cached_now());
            return Err(GroupError::NotAvailable);
        }
        state.sync(clock, ticket, sync, out);
        Ok(())
    })?
}

/// Renews a member's session.
///
/// # Errors
/// Why the member has to rejoin or find its coordinator again.
pub async fn heartbeat(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    member: Identity,
) -> Result<(), GroupError> {
    let renewed = groups.with_partition(locate(groups, &group)?, move |owner, partition| async move {
        let slot = partition.slot(&group).ok_or(GroupError::UnknownMember)?;
        if slot.kind() == Kind::Classic {
            return owner.apply(&partition, &slot, |group, clock, _| group.heartbeat(clock, &member))?;
        }
        // No need to wait for the group's records: a Heartbeat response grants no epoch or assignment.
        apply_consumer(&owner, &partition, &slot, |group, context, _| {
            group.classic_heartbeat(&member, context)
        })?
    });
    match renewed.await {
        // An error would cause a needless rebalance.
        Err(GroupError::Loading) => Ok(()),
        result => result,
    }
}

/// Removes members from a group. Returns one result per member, in order.
///
/// # Errors
/// An error that applies to the whole request.
pub async fn leave(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    members: Vec<Identity>,
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    locate(groups, &group)?;
    let left = groups.with_group(group, move |owner, partition, name| {
        match leave_local(owner, partition, name, &members) {
            Err(GroupError::UnknownMember) => Ok(vec![Err(GroupError::UnknownMember); members.len()]),
            left => Ok(left?),
        }
    });
    left.await.map_err(|refusal| refusal.error)
}

fn leave_local(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    name: &str,
    members: &[Identity],
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    let slot = partition.slot(name).ok_or(GroupError::UnknownMember)?;
    if slot.kind() != Kind::Classic {
        return apply_consumer(groups, partition, &slot, |group, context, out| {
            group.leave(members, context, out)
        });
    }
    groups.apply(partition, &slot, |group, clock, out| {
        let results: Vec<_> = members.iter().map(|member| group.leave(clock, member, out)).collect();
        let is_being_deleted = results.contains(&Err(GroupError::NotAvailable));
        if is_being_deleted { Err(GroupError::NotAvailable) } else { Ok(results) }
    })?
}
