//! Requests about many groups: ListGroups, DescribeGroups, ConsumerGroupDescribe, DeleteGroups and the batched OffsetFetch.
//!
//! Each shard handles its groups one at a time and yields in between. The size of a response is bounded.

use std::future::Future;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_runtime::budget::Claimant;
use thalweg_runtime::{detached_call_on, join_in_batches, scatter};

use super::classic::Described;
use super::commit::{Fetched, OffsetQuery, draft_fetch, fetch_local};
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::draft::Draft;
use super::error::{GroupError, Refusal};
use super::heartbeat::{not_a_consumer_group, not_found};
use super::slot::{Group, Kind, Slot};
use super::unsupported::Unsupported;
use super::write::{Stored, wait_for};
use super::{consumer, removal, share, unsupported};
use crate::bounds::{GROUPS_PER_YIELD, GROUPS_RESPONSE_BYTES_MAX, SHARE_GROUP_DELETIONS_AT_ONCE};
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
    read: impl Fn(&GroupCoordinator, &GroupPartition, &str, Q) -> Result<R, GroupError>,
    bytes: impl Fn(&R) -> usize,
) -> Vec<Result<R, GroupError>> {
    let read = |groups: &_, partition: &_, group: &_, request, _| read(groups, partition, group, request);
    read_each_drafted(groups, requests, |_| None, read, bytes).await
}

/// Like [`read_each`]. If a request has an `offset_query`, `read` may get a draft of its result.
async fn read_each_drafted<Q, R>(
    groups: Rc<GroupCoordinator>,
    requests: Vec<Located<Q>>,
    offset_query: fn(&Q) -> Option<&OffsetQuery>,
    read: impl Fn(&GroupCoordinator, &GroupPartition, &str, Q, Option<Draft<Fetched>>) -> Result<R, GroupError>,
    bytes: impl Fn(&R) -> usize,
) -> Vec<Result<R, GroupError>> {
    let mut room = GROUPS_RESPONSE_BYTES_MAX;
    let (mut results, mut barriers) = (Vec::with_capacity(requests.len()), Vec::new());
    for (id, group, request) in requests {
        if !results.is_empty() {
            groups.io.yield_now().await;
        }
        let draft = match (offset_query(&request), groups.known_partition(id)) {
            (Some(query), Some(partition)) if room > 0 => {
                draft_fetch(&groups, &partition, &group, query).await
            }
            _ => None,
        };
        let result = match groups.partition(id) {
            _ if room == 0 => Err(GroupError::NotAvailable),
            Ok(partition) => {
                let result = read(&groups, &partition, &group, request, draft);
                let barrier = groups.barrier(&partition, &group);
                barrier
                    .map(|stored| barriers.extend(stored.map(|stored| (results.len(), stored))))
                    .and(result)
            }
            Err(unavailable) => Err(unavailable.into()),
        };
        room = room.saturating_sub(result.as_ref().map_or(0, &bytes));
        results.push(result);
    }
    // All barriers are queued by now, so waiting for them one by one does not add up their latencies.
    for (index, stored) in barriers {
        if let Err(error) = wait_for(stored).await {
            results[index] = Err(error);
        }
    }
    results
}

/// [`fetch`](super::fetch) for each of several groups.
pub async fn fetch_several(
    groups: &Rc<GroupCoordinator>,
    queries: Vec<(StrBytes, OffsetQuery)>,
) -> Vec<Result<Vec<Fetched>, GroupError>> {
    let work = |owner, queries| {
        let read = |groups: &_, partition: &_, group: &_, query, draft| {
            fetch_local(groups, partition, group, query, draft)
        };
        let bytes = |fetched: &Vec<Fetched>| fetched.iter().map(fetched_bytes).sum();
        read_each_drafted(owner, queries, |query| Some(query), read, bytes)
    };
    on_owners(groups, queries, work).await
}

fn fetched_bytes((topic, _, committed): &Fetched) -> usize {
    let metadata = committed.as_ref().ok().and_then(Option::as_ref).map_or(0, |offset| offset.metadata.len());
    size_of::<Fetched>() + topic.len() + metadata
}

/// Describes classic groups. One that does not exist, or is of another kind, gets [`GroupError::NotFound`] with Kafka's message.
pub async fn describe(
    groups: &Rc<GroupCoordinator>,
    names: Vec<StrBytes>,
) -> Vec<Result<Described, Refusal>> {
    let requests = names.into_iter().map(|name| (name, ())).collect();
    let described = on_owners(groups, requests, |owner, requests| {
        let read = |_: &_, partition: &_, name: &_, ()| Ok(describe_classic(partition, name));
        read_each(owner, requests, read, |described| described.as_ref().map_or(0, Described::bytes))
    });
    described.await.into_iter().map(|described| described?).collect()
}

fn describe_classic(partition: &GroupPartition, name: &str) -> Result<Described, Refusal> {
    match &*partition.slot(name).ok_or_else(|| not_found(name))?.group.borrow() {
        Group::Classic(group) => Ok(group.describe()),
        _ => Err(GroupError::NotFound.with(format!("Group {name} is not a classic group."))),
    }
}

/// As [`describe`], for consumer groups.
pub async fn describe_consumer_groups(
    groups: &Rc<GroupCoordinator>,
    names: Vec<StrBytes>,
) -> Vec<Result<consumer::Described, Refusal>> {
    let requests = names.into_iter().map(|name| (name, ())).collect();
    let described = on_owners(groups, requests, |owner, requests| {
        let read = |groups: &_, partition: &_, name: &_, ()| Ok(describe_consumer(groups, partition, name));
        read_each(owner, requests, read, |described| described.as_ref().map_or(0, consumer::Described::bytes))
    });
    described.await.into_iter().map(|described| described?).collect()
}

fn describe_consumer(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    name: &str,
) -> Result<consumer::Described, Refusal> {
    match &*partition.slot(name).ok_or_else(|| not_found(name))?.group.borrow() {
        Group::Consumer(group) => {
            Ok(group.describe(&groups.environment(partition, name, Claimant::Established).consumer()))
        }
        _ => Err(not_a_consumer_group(name)),
    }
}

/// The result of the first pass of a group deletion.
enum Deletion {
    Done,
    /// A share group, whose share state must be deleted first. That may wait for other brokers.
    ShareGroup(PartitionId, StrBytes),
}

/// Deletes groups with their offsets or their share state. The tombstones are stored when this returns.
pub async fn delete(groups: &Rc<GroupCoordinator>, names: Vec<StrBytes>) -> Vec<Result<(), GroupError>> {
    let deletions = on_owners(groups, names.into_iter().map(|name| (name, ())).collect(), delete_local).await;
    let finished = deletions.into_iter().map(|deletion| async move {
        let Deletion::ShareGroup(id, name) = deletion? else { return Ok(()) };
        let call = detached_call_on(groups, groups.owning_shard(id), move |owner| {
            delete_share_group(owner, id, name)
        });
        call.await.unwrap_or(Err(GroupError::NotAvailable))
    });
    join_in_batches(finished, SHARE_GROUP_DELETIONS_AT_ONCE).await
}

async fn delete_local(
    groups: Rc<GroupCoordinator>,
    requests: Vec<Located<()>>,
) -> Vec<Result<Deletion, GroupError>> {
    let mut submitted = Vec::with_capacity(requests.len());
    for (id, group, ()) in requests {
        let draft = match groups.known_partition(id) {
            Some(partition) => removal::draft_tombstones(&groups, &partition, &group).await,
            None => None,
        };
        let submit = || {
            let partition = groups.partition(id)?;
            match unsupported::owner(&groups, &partition, &group) {
                Some(Unsupported::InUse) => return Err(GroupError::NonEmpty),
                Some(Unsupported::EmptyStreams) => {
                    let slot = groups.get_or_create(&partition, &group)?;
                    unsupported::remove_empty_streams_group(&groups, &partition, &slot);
                }
                None => (),
            }
            let slot = partition.slot(&group).ok_or(GroupError::NotFound)?;
            (slot.kind() != Kind::Share)
                .then(|| submit_deletion(&groups, &partition, &slot, draft))
                .transpose()
        };
        submitted.push((submit(), id, group));
        groups.io.yield_now().await;
    }
    let mut results = Vec::with_capacity(submitted.len());
    for (submitted, id, group) in submitted {
        results.push(match submitted {
            Ok(Some(stored)) => wait_for(stored).await.map(|()| Deletion::Done),
            Ok(None) => Ok(Deletion::ShareGroup(id, group)),
            Err(error) => Err(error),
        });
    }
    results
}

fn submit_deletion(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    draft: Option<Draft<removal::Chunk>>,
) -> Result<Stored, GroupError> {
    let (done, stored) = oneshot();
    removal::remove_drafted_group(groups, partition, slot, draft, Some(done)).map(|()| stored)
}

async fn delete_share_group(
    groups: Rc<GroupCoordinator>,
    id: PartitionId,
    name: StrBytes,
) -> Result<(), GroupError> {
    let partition = groups.partition(id)?;
    let slot = partition.slot(&name).ok_or(GroupError::NotFound)?;
    share::delete_state(&groups, &partition, &slot).await?;
    wait_for(submit_deletion(&groups, &partition, &slot, None)?).await
}

/// One group in a ListGroups response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub group: StrBytes,
    pub protocol_type: StrBytes,
    pub kind: Kind,
    /// Kafka's name for the group's state.
    pub state: &'static str,
}

/// Lists the loaded groups of all shards. Also returns an error if the list may be incomplete.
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
    let loading = states.contains(&LoadState::Loading).then_some(GroupError::Loading);
    let failed = states.contains(&LoadState::Failed).then_some(GroupError::NotAvailable);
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
    let protocol_type = match &*group {
        Group::Classic(group) => group.protocol_type().cloned().unwrap_or_default(),
        group => StrBytes::from_static_str(group.kind().name()),
    };
    (!group.is_dead()).then(|| Listed {
        group: StrBytes::from_string(slot.name.clone()),
        protocol_type,
        kind: group.kind(),
        state: group.state_name(),
    })
}
