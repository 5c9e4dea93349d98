//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup: routes each request from any shard to its group.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::PartitionId;
use thalweg_engine::reactor::sync::Latch;
use thalweg_runtime::budget::Claimant;

use super::classic::{Action, Identity, Join, Joined, Sync, Synced, Ticket};
use super::coordinator::{GroupCoordinator, GroupPartition, Slot};
use super::error::GroupError;
use super::response::{Response, respond, submit_and_wait};

/// A group that only stores offsets may have an empty id; one with members may not.
fn locate(groups: &GroupCoordinator, group: &str) -> Result<PartitionId, GroupError> {
    if group.is_empty() { Err(GroupError::InvalidGroupId) } else { groups.locate_group(group) }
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
    let submit = move |owner: &Rc<GroupCoordinator>, ticket| join_local(owner, id, &group, ticket, join);
    match submit_and_wait(groups, id, disconnected, submit).await {
        Some(Response::Join(joined)) => joined,
        Some(Response::Sync(_)) | None => refused(GroupError::NotAvailable),
    }
}

type Found = Result<(Rc<GroupPartition>, Rc<Slot>), GroupError>;

fn join_local(groups: &Rc<GroupCoordinator>, id: PartitionId, group: &str, ticket: Ticket, join: Join) {
    let find = || -> Found {
        let partition = groups.partition(id)?;
        let slot = match partition.slot(group) {
            Some(slot) => slot,
            // The member id comes from a group that no longer exists.
            None if !join.member_id.is_empty() => return Err(GroupError::UnknownMember),
            None => groups.get_or_create(&partition, group)?,
        };
        Ok((partition, slot))
    };
    let (partition, slot) = match find() {
        Ok(found) => found,
        Err(error) => return respond(groups, ticket, Response::Join(Joined::refused(join.member_id, error))),
    };
    let has_members = slot.group.borrow().member_count() > 0;
    let room = groups.budget.members.room(if has_members { Claimant::Established } else { Claimant::New });
    let fits = slot.group.borrow().growth(&join) <= room;
    groups.apply(&partition, &slot, |state, clock, out| {
        if fits {
            return state.join(clock, ticket, join, out);
        }
        // A retriable error, and the member stays: GROUP_MAX_SIZE_REACHED would end a running consumer.
        groups.budget.members.log_refusal(group, groups.io.recent());
        out.push(Action::RespondToJoin(ticket, Joined::refused(join.member_id, GroupError::NotAvailable)));
    });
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
    let submit = move |owner: &Rc<GroupCoordinator>, ticket| sync_local(owner, id, &group, ticket, sync);
    match submit_and_wait(groups, id, disconnected, submit).await {
        Some(Response::Sync(synced)) => synced,
        Some(Response::Join(_)) | None => Synced::refused(GroupError::NotAvailable),
    }
}

fn sync_local(groups: &Rc<GroupCoordinator>, id: PartitionId, group: &str, ticket: Ticket, sync: Sync) {
    let find = || -> Found {
        let partition = groups.partition(id)?;
        let slot = partition.slot(group).ok_or(GroupError::UnknownMember)?;
        let bytes: usize = sync.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        let room = groups.budget.members.room(Claimant::Established);
        if bytes > room && bytes > room + slot.group.borrow().assigned_bytes() {
            groups.budget.members.log_refusal(group, groups.io.recent());
            return Err(GroupError::NotAvailable);
        }
        Ok((partition, slot))
    };
    match find() {
        Ok((partition, slot)) => {
            groups.apply(&partition, &slot, |group, clock, out| group.sync(clock, ticket, sync, out));
        }
        // The rebalance did not survive the change of coordinator, so the members have to rejoin.
        Err(GroupError::Loading) => {
            respond(groups, ticket, Response::Sync(Synced::refused(GroupError::Rebalance)))
        }
        Err(error) => respond(groups, ticket, Response::Sync(Synced::refused(error))),
    }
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
        owner.apply(&partition, &slot, |group, clock, _| group.heartbeat(clock, &member))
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
    let left = groups.with_partition(locate(groups, &group)?, move |owner, partition| async move {
        let Some(slot) = partition.slot(&group) else {
            return Ok(vec![Err(GroupError::UnknownMember); members.len()]);
        };
        owner.apply(&partition, &slot, |group, clock, out| {
            let results: Vec<_> = members.iter().map(|member| group.leave(clock, member, out)).collect();
            let is_being_deleted = results.contains(&Err(GroupError::NotAvailable));
            if is_being_deleted { Err(GroupError::NotAvailable) } else { Ok(results) }
        })
    });
    left.await
}
