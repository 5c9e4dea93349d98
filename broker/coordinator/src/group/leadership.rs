//! Proves that this broker is still a group's coordinator, before it tells a member that the group does not exist.
//!
//! A replaced coordinator has missed the groups that were created or converted since, and GROUP_ID_NOT_FOUND ends a
//! consumer. So it has to write first. That write fails, because its successor no longer replicates from it.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_protocol::coordinator::group::Key;

use super::coordinator::GroupCoordinator;
use super::error::{GroupError, Refusal};
use super::write::{self, Effect, wait_for};
use crate::runtime::RecordSet;

/// Returns `result`, the response to a heartbeat with `member_epoch`, or a retriable error if it may be outdated.
pub(super) async fn confirm_not_found<T>(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    member_epoch: i32,
    result: Result<T, Refusal>,
) -> Result<T, Refusal> {
    if member_epoch > 0 && matches!(result, Err(Refusal { error: GroupError::NotFound, .. })) {
        Box::pin(prove_leadership(groups, group)).await?;
    }
    result
}

async fn prove_leadership(groups: &Rc<GroupCoordinator>, group: StrBytes) -> Result<(), GroupError> {
    let id = groups.locate_group(&group)?;
    let _long = groups.mesh().long_call(groups.owning_shard(id)).await;
    let stored = groups.with_partition(id, move |owner, partition| async move {
        // No topic has an empty name, so this tombstone deletes nothing, whatever the kind of the group.
        let mut records = RecordSet::default();
        records.push_tombstone(|out| Key::Offset { group: &group, topic: "", partition: 0 }.encode(out));
        let (done, stored) = oneshot();
        write::submit(&owner, &partition, None, &records, Effect::Barrier { done });
        wait_for(stored).await
    });
    stored.await
}
