//! Runs the operations on a share group that take several steps and call the share coordinator between them.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::detached_call_on;
use uuid::Uuid;

use super::state::{Context, ShareGroup};
use crate::group::coordinator::{GroupCoordinator, GroupPartition};
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{Output, own};
use crate::share_state::{GroupLock, Operation, Outcome, Retry, ShareKey, StateError};

/// A share group on its owning shard, locked against other changes of its share state. Heartbeats are not blocked.
pub(super) struct Locked {
    groups: Rc<GroupCoordinator>,
    partition: PartitionId,
    pub name: StrBytes,
    _lock: GroupLock,
}

/// Checks that the group exists, for a request that does not create it.
pub(super) fn check_exists(partition: &GroupPartition, name: &str) -> Result<(), Refusal> {
    partition
        .slot(name)
        .map(drop)
        .ok_or_else(|| GroupError::NotFound.with(format!("Group {name} not found.")))
}

/// Locks the group on its owning shard and runs `work` there, without a mesh credit.
pub(super) async fn with_lock<R: Send + 'static>(
    groups: &Rc<GroupCoordinator>,
    name: StrBytes,
    work: impl AsyncFnOnce(Locked) -> Result<R, Refusal> + Send + 'static,
) -> Result<R, Refusal> {
    if name.is_empty() {
        return Err(GroupError::InvalidGroupId.into());
    }
    let id = groups.locate_group(&name)?;
    let run = move |owner: Rc<GroupCoordinator>| async move {
        work(Locked::acquire(&owner, id, &name).await).await
    };
    let result = detached_call_on(groups, groups.owning_shard(id), run).await;
    result.unwrap_or_else(|_gone| Err(GroupError::NotAvailable.into()))
}

impl Locked {
    pub(super) async fn acquire(groups: &Rc<GroupCoordinator>, partition: PartitionId, name: &str) -> Locked {
        let lock = groups.state.share_state.state.locks.lock(name).await;
        Locked { groups: Rc::clone(groups), partition, name: own(name), _lock: lock }
    }

    pub(super) fn try_acquire(
        groups: &Rc<GroupCoordinator>,
        partition: PartitionId,
        name: &str,
    ) -> Option<Locked> {
        let lock = groups.state.share_state.state.locks.try_lock(name)?;
        Some(Locked { groups: Rc::clone(groups), partition, name: own(name), _lock: lock })
    }

    pub(super) fn now(&self) -> Monotonic {
        self.groups.io.cached_now()
    }

    /// Applies an event and waits until its records are stored. The partition may have been loaded again since the last step.
    pub(super) async fn step<R>(
        &self,
        create: bool,
        event: impl FnOnce(&mut ShareGroup, &Context<'_>, &mut Output) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        let partition = self.groups.partition(self.partition)?;
        if !create {
            check_exists(&partition, &self.name)?;
        }
        let result = self.groups.apply_share(&partition, &self.name, create, event);
        self.groups.wait_until_stored(&partition, &self.name).await?;
        result
    }

    /// Runs operations on the group's share partitions, which are given by topic id and index.
    pub(super) async fn call(
        &self,
        operations: impl Iterator<Item = ((Uuid, i32), Operation)>,
        retry: Retry,
    ) -> Vec<Result<Outcome, StateError>> {
        let keyed = |((topic, partition), operation)| {
            (ShareKey { group: self.name.clone(), topic, partition }, operation)
        };
        self.groups.state.share_state.call_all(operations.map(keyed).collect(), retry).await
    }
}
