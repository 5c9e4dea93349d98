//! ShareGroupHeartbeat and ShareGroupDescribe: routes each request from any shard to its group.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;

use super::heartbeat::{Heartbeat, HeartbeatResponse, JOIN_EPOCH, LEAVE_EPOCH};
use super::initialization::initialize_subscribed;
use super::route::{Locked, check_exists};
use super::state::Described;
use crate::bounds::GROUPS_RESPONSE_BYTES_MAX;
use crate::group::coordinator::GroupCoordinator;
use crate::group::error::{GroupError, Refusal};
use crate::group::leadership::confirm_not_found;

/// Joins, stays in or leaves a share group. The response does not wait for the initialization of share state
/// that the heartbeat triggers.
///
/// # Errors
/// As Kafka's ShareGroupHeartbeat.
pub async fn heartbeat(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    request: Heartbeat,
) -> Result<HeartbeatResponse, Refusal> {
    request.validate(&group)?;
    let member_epoch = request.member_epoch;
    let beat = groups.with_group(group.clone(), move |owner, partition, name| {
        if request.member_epoch == LEAVE_EPOCH {
            check_exists(partition, name)?;
        }
        let create = request.member_epoch == JOIN_EPOCH;
        let (response, lacks_state) = owner.apply_share(partition, name, create, |group, context, out| {
            Ok((group.heartbeat(&request, context, out)?, group.lacks_state(context)))
        })?;
        if lacks_state && let Some(group) = Locked::try_acquire(owner, partition.id, name) {
            owner.io.spawn("share state initialization", initialize_subscribed(group)).detach();
        }
        Ok(response)
    });
    confirm_not_found(groups, group, member_epoch, beat.await).await
}

/// Describes each group. Once the response is large, the remaining groups get a retriable error.
pub async fn describe(groups: &Rc<GroupCoordinator>, names: &[StrBytes]) -> Vec<Result<Described, Refusal>> {
    let (mut results, mut bytes) = (Vec::new(), 0);
    for name in names {
        let described = match bytes {
            _ if name.is_empty() => Err(GroupError::InvalidGroupId.into()),
            GROUPS_RESPONSE_BYTES_MAX.. => Err(GroupError::Loading.into()),
            _ => describe_one(groups, name.clone()).await,
        };
        bytes += described.as_ref().map_or(0, |described| described.bytes);
        results.push(described);
    }
    results
}

async fn describe_one(groups: &Rc<GroupCoordinator>, group: StrBytes) -> Result<Described, Refusal> {
    let described = groups.with_group(group, |owner, partition, name| {
        check_exists(partition, name)?;
        owner.apply_share(partition, name, false, |group, context, _| Ok(group.describe(context)))
    });
    described.await
}
