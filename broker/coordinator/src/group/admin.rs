//! Requests about many groups: ListGroups, DescribeGroups, DeleteGroups and the batched OffsetFetch.
//!
//! Each shard handles its groups one at a time and yields in between. The size of a response is bounded.

use std::future::Future;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::reactor::sync::oneshot;
use thalweg_runtime::scatter;

use super::classic::{Described, Phase};
use super::commit::{Fetched, OffsetQuery, fetch_local};
use super::coordinator::{GroupCoordinator, GroupPartition, Slot};
use super::error::GroupError;
use super::removal;
use super::write::wait_for;
use crate::bounds::{GROUPS_PER_YIELD, GROUPS_RESPONSE_BYTES_MAX};
use crate::runtime::LoadState;

/// A request about one group, with the partition that stores it.
type Located<Q> = (PartitionId, StrBytes, Q);

/// Runs `work` on the owning shards. Returns one result per request, in order.
async fn on_owners<
    Q: Send + 'static,
    R: Send + 'static,
    Fut: Future<Output = Vec<Result<R, GroupError>>> + 'static,
>(
    groups: &Rc<GroupCoordinator>,
    requests: Vec<(StrBytes, Q)>,
    work: fn(Rc<GroupCoordinator>, Vec<Located<Q>>) -> Fut,
) -> Vec<Result<R, GroupError>> {
    let mut lookups = Vec::with_capacity(requests.len());
    let mut located: Vec<(ShardId, Located<Q>)> = Vec::with_capacity(requests.len());
    for (group, request) in requests {
        let id = groups.locate_group(&group);
        lookups.push(id.map(|id| located.push((groups.owning_shard(id), (id, group, request)))));
    }
    let mut responses = scatter(groups, located, work).await.into_iter();
    let result = |lookup: Result<(), _>| match lookup {
        Ok(()) => responses.next().flatten().unwrap_or(Err(GroupError::NotAvailable)),
        Err(error) => Err(error),
    };
    lookups.into_iter().map(result).collect()
}

/// Reads groups until the response is full. The group that crosses the limit is returned whole. Later ones get
/// [`GroupError::NotAvailable`], on which an admin client retries them.
async fn read_each<Q, R>(
    groups: Rc<GroupCoordinator>,
    requests: Vec<Located<Q>>,
    read: impl Fn(&GroupPartition, &str, Q) -> R,
    bytes: impl Fn(&R) -> usize,
) -> Vec<Result<R, GroupError>> {
    let mut room = GROUPS_RESPONSE_BYTES_MAX;
    let mut results = Vec::with_capacity(requests.len());
    for (id, group, request) in requests {
        if !results.is_empty() {
            groups.io.yield_now().await;
        }
        let result = match room {
            0 => Err(GroupError::NotAvailable),
            _ => groups.partition(id).map(|partition| read(&partition, &group, request)).map_err(Into::into),
        };
        room = room.saturating_sub(result.as_ref().map_or(0, &bytes));
        results.push(result);
    }
    results
}

/// [`fetch`](super::fetch) for each of several groups.
pub async fn fetch_several(
    groups: &Rc<GroupCoordinator>,
    queries: Vec<(StrBytes, OffsetQuery)>,
) -> Vec<Result<Vec<Fetched>, GroupError>> {
    let work = |owner, queries| {
        read_each(owner, queries, fetch_local, |fetched: &Vec<Fetched>| {
            fetched.iter().map(fetched_bytes).sum()
        })
    };
    on_owners(groups, queries, work).await
}

fn fetched_bytes((topic, _, committed): &Fetched) -> usize {
    let metadata = committed.as_ref().ok().and_then(Option::as_ref).map_or(0, |offset| offset.metadata.len());
    size_of::<Fetched>() + topic.len() + metadata
}

/// Describes groups. None for a group that does not exist.
pub async fn describe(
    groups: &Rc<GroupCoordinator>,
    names: Vec<StrBytes>,
) -> Vec<Result<Option<Described>, GroupError>> {
    let requests = names.into_iter().map(|name| (name, ())).collect();
    on_owners(groups, requests, |owner, requests| {
        read_each(
            owner,
            requests,
            |partition, group, ()| partition.slot(group).map(|slot| slot.group.borrow().describe()),
            |described: &Option<Described>| described.as_ref().map_or(0, Described::bytes),
        )
    })
    .await
}

/// Deletes groups and their offsets. The tombstones are stored when this returns.
pub async fn delete(groups: &Rc<GroupCoordinator>, names: Vec<StrBytes>) -> Vec<Result<(), GroupError>> {
    on_owners(groups, names.into_iter().map(|name| (name, ())).collect(), delete_local).await
}

async fn delete_local(
    groups: Rc<GroupCoordinator>,
    requests: Vec<Located<()>>,
) -> Vec<Result<(), GroupError>> {
    let mut submitted = Vec::with_capacity(requests.len());
    for (id, group, ()) in requests {
        let submit = || {
            let partition = groups.partition(id)?;
            let slot = partition.slot(&group).ok_or(GroupError::NotFound)?;
            let (done, stored) = oneshot();
            removal::remove_group(&groups, &partition, &slot, Some(done))?;
            Ok(stored)
        };
        submitted.push(submit());
        groups.io.yield_now().await;
    }
    let mut results = Vec::with_capacity(submitted.len());
    for submitted in submitted {
        results.push(match submitted {
            Ok(stored) => wait_for(stored).await,
            Err(error) => Err(error),
        });
    }
    results
}

/// One group in a ListGroups response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub group: StrBytes,
    pub protocol_type: StrBytes,
    pub phase: Phase,
}

/// The loaded groups of all shards, and the reason if others may be missing.
///
/// # Errors
/// [`GroupError::NotAvailable`] if a shard has shut down.
pub async fn list(groups: &Rc<GroupCoordinator>) -> Result<(Vec<Listed>, Option<GroupError>), GroupError> {
    let shards = (0..groups.shards).map(|id| (ShardId(id), ())).collect();
    let responses = scatter(groups, shards, |owner, requests| async move {
        let listed = list_local(&owner).await;
        let states: Vec<_> = owner.partitions().iter().map(|partition| partition.load_state.get()).collect();
        std::iter::repeat_n((listed, states), requests.len()).collect()
    });
    let (mut all, mut states) = (Vec::new(), Vec::new());
    for response in responses.await {
        let (listed, of_shard) = response.ok_or(GroupError::NotAvailable)?;
        all.extend(listed);
        states.extend(of_shard);
    }
    // A client retries while partitions are loading, and learns about failed ones afterwards.
    let loading = states.contains(&LoadState::Loading).then_some(GroupError::Loading);
    let failed = states.contains(&LoadState::Failed).then_some(GroupError::NotCoordinator);
    Ok((all, loading.or(failed)))
}

async fn list_local(groups: &GroupCoordinator) -> Vec<Listed> {
    let mut listed = Vec::new();
    for partition in groups.ready_partitions() {
        for slots in partition.all_slots().chunks(GROUPS_PER_YIELD) {
            listed.extend(slots.iter().filter_map(|slot| list_one(slot)));
            groups.io.yield_now().await;
        }
    }
    listed
}

fn list_one(slot: &Slot) -> Option<Listed> {
    let group = slot.group.borrow();
    (group.phase() != Phase::Dead).then(|| Listed {
        group: StrBytes::from_string(slot.name.clone()),
        protocol_type: group.protocol_type().cloned().unwrap_or_default(),
        phase: group.phase(),
    })
}
