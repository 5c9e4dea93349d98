//! Spreads the role changes of one request over the shards, and defers those that wait for a hanging disk.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::{Turns, join_in_batches, scatter};

use super::ReplicaManager;
use super::role::RoleChange;
use crate::bounds::{ROLE_CHANGES_MAX, ROLE_WAIT_ON_SLOW_DISK};

impl ReplicaManager {
    /// [Applies](Self::apply) changes of any shards' partitions concurrently. Returns one outcome for each, in their order.
    pub async fn apply_all(self: &Rc<Self>, changes: Vec<RoleChange>) -> Vec<Result<(), ResponseError>> {
        self.apply_until(changes, None).await
    }

    /// Like [`apply_all`](Self::apply_all), for a request behind which the controller holds all its other updates. So a broker that is
    /// demoted for its disk responds without waiting for that, and applies the changes when it can.
    pub async fn obey(self: &Rc<Self>, changes: Vec<RoleChange>) -> Vec<Result<(), ResponseError>> {
        self.apply_until(changes, Some(self.io.now().after(ROLE_WAIT_ON_SLOW_DISK))).await
    }

    async fn apply_or_defer(
        self: &Rc<Self>,
        change: RoleChange,
        deadline: Option<Monotonic>,
    ) -> Result<(), ResponseError> {
        // A log that a crash leaves undeleted is set aside, as on a broker that was down.
        let early = if matches!(change, RoleChange::Stop { .. }) {
            Ok(())
        } else {
            Err(ResponseError::KafkaStorageError)
        };
        let assigned =
            if let RoleChange::Assign(role) = &change { Some((role.id, role.name.clone())) } else { None };
        let replicas = Rc::clone(self);
        let mut work = Box::pin(async move { Some(replicas.apply(change).await) });
        let is_due = || deadline.is_some_and(|at| at <= self.io.cached_now()) && self.is_demoted_for_disk();
        if let Some(outcome) =
            self.disk_waits.wait(&self.io, true, work.as_mut(), || is_due().then_some(None)).await
        {
            return outcome;
        }
        self.deferred_roles.borrow_mut().extend(assigned.clone());
        let replicas = Rc::clone(self);
        let finish = async move {
            work.await;
            let mut deferred = replicas.deferred_roles.borrow_mut();
            if let Some(at) = deferred.iter().position(|one| Some(one) == assigned.as_ref()) {
                deferred.swap_remove(at);
            }
            replicas.has_eligibility_changed.set(true);
        };
        self.io.spawn("deferred role", finish).detach();
        early
    }

    async fn apply_until(
        self: &Rc<Self>,
        changes: Vec<RoleChange>,
        deadline: Option<Monotonic>,
    ) -> Vec<Result<(), ResponseError>> {
        let routed =
            changes.into_iter().map(|change| (self.owning_shard(change.partition()), (change, deadline)));
        let outcomes = scatter(self, routed.collect(), |there, changes| async move {
            let (mut outcomes, mut changes) = (Vec::with_capacity(changes.len()), changes.into_iter());
            // A change of leader waits for nothing, so thousands of them would hold the shard.
            let mut turns = Turns::for_long_steps(&there.io);
            while changes.len() > 0 {
                let batch = changes
                    .by_ref()
                    .take(ROLE_CHANGES_MAX)
                    .map(|(change, deadline)| there.apply_or_defer(change, deadline));
                outcomes.extend(join_in_batches(batch, ROLE_CHANGES_MAX).await);
                turns.step().await;
            }
            outcomes
        });
        let outcomes = outcomes.await.into_iter();
        outcomes.map(|outcome| outcome.unwrap_or(Err(ResponseError::KafkaStorageError))).collect()
    }
}
