//! Applies the controller's role changes, each on the partition's owning shard. They come as LeaderAndIsr and StopReplica, or
//! from the metadata log (`metadata_role`).

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{Log, LogOptions};
use thalweg_engine_core::reactor::Boxed;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_metadata::log_options;
use thalweg_net::Endpoint;
use thalweg_runtime::on_all_shards;

use super::eligibility::{self, OfflineReason};
use super::{ReplicaManager, UpdateReason, comparison, isr, metadata_role};
use crate::bounds::{DISK_CHECK_INTERVAL, REPLICA_TOMBSTONES_KEPT};
use crate::decision::Step;
use crate::electability::Electability;
use crate::leadership::{Assignment, Leadership};
use crate::membership::Membership;
use crate::replica::{NO_LEADER, Replica};
use crate::statistics::Reassigning;

/// The leader epoch that StopReplica carries when the topic is being deleted.
const TOPIC_DELETED: i32 = -2;

/// The controller's command for one partition.
#[derive(Debug, Clone)]
pub enum RoleChange {
    /// Become the leader or a follower.
    Assign(RoleAssignment),
    /// Stop the replica, and delete its log if `deletes`. A negative `leader_epoch` is not checked.
    Stop { id: PartitionId, leader_epoch: i32, deletes: bool },
    /// Take the role and the state that the current image has for this broker.
    Update { id: PartitionId, arrival: UpdateReason },
    /// Stop leading if the current image has another leader in a later epoch. A controller sends no LeaderAndIsr to a broker that it
    /// has removed from the replicas, and StopReplica only while that broker is registered.
    Resign { id: PartitionId },
}

/// One partition of a LeaderAndIsr request, or of an image.
#[derive(Debug, Clone)]
pub struct RoleAssignment {
    pub id: PartitionId,
    pub name: TopicPartition,
    pub assignment: Assignment,
    pub reassigning: Reassigning,
    /// No replica has any records yet.
    pub is_new: bool,
    /// The leader was elected uncleanly: losing records is accepted.
    pub is_unclean: bool,
    /// The leader's address, or None if the leader is not alive.
    pub leader_endpoint: Option<Endpoint>,
    /// The options for the log, used if it has to be created.
    pub log_options: Arc<LogOptions>,
}

impl RoleChange {
    pub(super) fn partition(&self) -> PartitionId {
        match self {
            RoleChange::Assign(role) => role.id,
            RoleChange::Stop { id, .. } | RoleChange::Update { id, .. } | RoleChange::Resign { id } => *id,
        }
    }
}

impl ReplicaManager {
    /// Applies one change on the partition's owning shard. When it returns, the role is in effect and the subscriber has handled it.
    ///
    /// # Errors
    /// The partition's error code for the controller. On KAFKA_STORAGE_ERROR, the controller takes the replica offline.
    pub async fn apply(self: &Rc<Self>, change: RoleChange) -> Result<(), ResponseError> {
        match change {
            RoleChange::Assign(role) => self.assign(role).await,
            RoleChange::Stop { id, leader_epoch, deletes } => self.stop(id, leader_epoch, deletes).await,
            RoleChange::Update { id, arrival } => metadata_role::update(self, id, arrival).await,
            RoleChange::Resign { id } => {
                let _role_lock = self.role_locks.lock(id).await;
                self.resign_if_replaced(id).await;
                Ok(())
            }
        }
    }

    /// Finds the replicas of these topics by name on all shards, including offline ones. StopReplica has no
    /// topic ids, and Kafka's controller removes a topic from the metadata before it requests the deletion of
    /// the logs.
    pub async fn stored_partitions(
        self: &Rc<Self>,
        topics: HashSet<String>,
    ) -> HashMap<TopicPartition, PartitionId> {
        let topics = Arc::new(topics);
        let found = on_all_shards(self, move |there| {
            let topics = Arc::clone(&topics);
            async move {
                let (offline, logs) = (there.offline.borrow(), there.storage.logs());
                let offline = offline.iter().map(|(id, offline)| (&offline.name, *id, false));
                let unremoved = there.storage.failed_removals();
                let closed = unremoved.iter().map(|(name, id)| (name, *id, true));
                let unreachable = there.unreachable.borrow();
                let offline = offline.chain(unreachable.iter().map(|(id, name)| (name, *id, false)));
                let deferred = there.deferred_roles.borrow();
                let offline = offline.chain(deferred.iter().map(|(id, name)| (name, *id, false)));
                let all = offline.chain(closed).chain(logs.iter().map(|log| (log.name(), log.id(), true)));
                let wanted = all.filter(|(name, ..)| topics.contains(&name.topic));
                wanted.map(|(name, id, has_log)| (has_log, name.clone(), id)).collect::<Vec<_>>()
            }
        });
        let mut found: Vec<_> = found.await.into_iter().flatten().collect();
        // If two replicas have the same name, the one that has a directory wins.
        found.sort_by_key(|(has_log, ..)| *has_log);
        found.into_iter().map(|(_, name, id)| (name, id)).collect()
    }

    async fn assign(self: &Rc<Self>, role: RoleAssignment) -> Result<(), ResponseError> {
        let id = role.id;
        let _role_lock = self.role_locks.lock(id).await;
        self.take_role(role).await?;
        // The metadata of a later election may have arrived before this request.
        self.resign_if_replaced(id).await;
        Ok(())
    }

    /// Applies a role. The caller holds the partition's role lock.
    pub(super) fn take_role(self: &Rc<Self>, role: RoleAssignment) -> Boxed<'_, Result<(), ResponseError>> {
        Box::pin(async move {
            let Some(membership) = &self.membership else { return Err(ResponseError::NotController) };
            // The topic name becomes part of a directory name.
            if role.name.topic.contains(['/', '\0']) {
                return Err(ResponseError::KafkaStorageError);
            }
            Box::pin(self.recall_damage(role.id)).await;
            let (leader, leader_epoch) = (role.assignment.leader, role.assignment.leader_epoch);
            let known = self.table.get(role.id);
            let known_epoch = known.as_ref().map(|replica| replica.leader_epoch());
            let offline_epoch = self.offline_epoch(role.id);
            let is_deleted = self.deleted.borrow().covers(role.id, leader_epoch, self.io.now());
            if is_deleted || known_epoch.max(offline_epoch) > Some(leader_epoch) {
                return Err(ResponseError::StaleControllerEpoch);
            }
            let broker_id = self.broker_id();
            if !role.assignment.replicas.contains(&broker_id) {
                return Err(ResponseError::UnknownTopicOrPartition);
            }
            if role.assignment.isr.contains(&broker_id) && self.storage.aside(role.id).is_some() {
                Box::pin(self.finish_copy(role.id)).await;
            }
            // A KRaft controller also marks the election of the last known leader as unclean, although no
            // operator has accepted data loss.
            let is_deferred = Box::pin(self.defers_unclean_election(&role)).await;
            let is_loss_accepted =
                role.is_unclean && leader == broker_id && !membership.follows_metadata_log() && !is_deferred;
            let may_be_empty = role.is_new || is_loss_accepted;
            let is_same_epoch = known_epoch == Some(leader_epoch) && offline_epoch.is_none();
            // A truncation holds the lock until its checkpoint is written, which a full disk delays indefinitely.
            let log_lock = loop {
                if let Some(offline_reason) =
                    eligibility::offline_reason(self, role.id, &role.assignment, may_be_empty)
                {
                    return self.refuse(&role, &offline_reason).await;
                }
                let Some(replica) = &known else { break None };
                if is_same_epoch && membership.follows_metadata_log() {
                    replica.note_reassignment(role.reassigning);
                    metadata_role::update_within_epoch(self, replica, role.assignment);
                    return Ok(());
                }
                if let Ok(lock) = self.io.timeout(DISK_CHECK_INTERVAL, replica.lock()).await {
                    break Some(lock);
                }
            };
            if is_same_epoch {
                // The controller also resends partitions that have not changed.
                return Err(ResponseError::StaleControllerEpoch);
            }
            let replica = match &known {
                Some(replica) => Rc::clone(replica),
                None => self.create(&role).await?,
            };
            self.settle_standing(&role, may_be_empty, replica.log()).await;
            if self.offline.borrow_mut().remove(&role.id).is_some() {
                self.has_eligibility_changed.set(true);
            }
            self.begin_epoch(membership, &replica, role);
            drop(log_lock);
            self.announce(&replica).await;
            Ok(())
        })
    }

    /// The replica takes its role, so nobody relies any more on what its log may lack. An eligible leader replica that begins to rebuild
    /// is the exception.
    async fn settle_standing(self: &Rc<Self>, role: &RoleAssignment, may_be_empty: bool, log: &Log) {
        let (id, leads) = (role.id, role.assignment.leader == self.broker_id());
        let has_won = matches!(self.steps.borrow().get(&id), Some(Step::Lead { .. }));
        if has_won {
            self.steps.borrow_mut().insert(id, Step::Keep);
        }
        let is_accepted = has_won || may_be_empty && leads;
        if self.storage.standing(id).is_incomplete {
            let electability = Electability::of(&self.metadata.image(), id);
            if is_accepted || may_be_empty || !(electability.is_fallback_leader && electability.may_rebuild) {
                self.forget_incomplete(id).await;
                self.has_eligibility_changed.update(|has_changed| has_changed || self.follows_metadata_log());
            }
        }
        if is_accepted && self.storage.aside(id).is_some() {
            Box::pin(self.keep_former_log(id)).await;
        }
        if leads {
            self.fetchers.stuck.borrow_mut().remove(&id);
        }
        if self.is_trimmed(log) {
            comparison::start(self);
        }
    }

    /// Tells tiered storage and the topic's subscriber that the replica's role has changed.
    async fn announce(&self, replica: &Replica) {
        self.tier.replica_changed(replica.id());
        self.subscriptions.notify(replica).await;
    }

    fn begin_epoch(self: &Rc<Self>, membership: &Membership, replica: &Rc<Replica>, role: RoleAssignment) {
        let (leader, leader_epoch) = (role.assignment.leader, role.assignment.leader_epoch);
        let (broker_id, now) = (self.broker_id(), self.io.now());
        replica.note_reassignment(role.reassigning);
        replica.log().set_has_peers(role.assignment.replicas.len() > 1);
        replica.begin_epoch(leader_epoch, leader == broker_id);
        if leader == broker_id {
            let deleted_below = self.start_for_follower(replica.log());
            replica.become_leader(broker_id, role.assignment, deleted_below, now, membership.lag_max());
            metadata_role::apply_min_isr(self, replica);
            let unchanged =
                |leadership: &Leadership| leadership.proposal(leadership.assignment().isr.clone());
            if role.is_unclean
                && let Some(proposal) = replica.as_leader(unchanged)
            {
                // Clears the recovery state (KIP-704), which would otherwise excuse a later loss of the log.
                isr::propose(self, replica, proposal);
            }
            isr::on_leader_state_change(self, replica);
        } else if membership.is_stopping() && !metadata_role::is_still_awaited(self, &role.assignment) {
            // A stopping broker must not fetch in the new epoch: that would bring it back into the ISR, which
            // Kafka 3.2.0's controller allows (KAFKA-14140).
            replica.become_follower(NO_LEADER, leader_epoch);
        } else {
            replica.become_follower(leader, leader_epoch);
            role.leader_endpoint.into_iter().for_each(|endpoint| self.fetchers.follow(leader, endpoint));
        }
        replica.note_change(now);
    }

    /// Stops leading if the metadata has a newer leader. Otherwise the replaced leader would acknowledge
    /// records that no follower replicates, and its consumers would wait forever.
    async fn resign_if_replaced(&self, id: PartitionId) {
        let Some(replica) = self.table.get(id).filter(|replica| replica.is_leader()) else { return };
        let is_replaced = {
            let image = self.metadata.image();
            let state = image.partition_state(id);
            state.is_some_and(|state| {
                state.leader != image.broker.id && state.leader_epoch > replica.leader_epoch()
            })
        };
        if is_replaced {
            replica.stop(replica.leader_epoch());
            self.announce(&replica).await;
        }
    }

    async fn refuse(
        self: &Rc<Self>,
        role: &RoleAssignment,
        offline_reason: &OfflineReason,
    ) -> Result<(), ResponseError> {
        if let Some(replica) = self.table.get(role.id) {
            if replica.is_leader() && self.follows_metadata_log() {
                // Stopping discards any ISR proposal in flight, so the replica must not lead in this epoch again.
                self.retired_epochs.retire(role.id, replica.leader_epoch());
            }
            replica.stop(role.assignment.leader_epoch);
        }
        let response = eligibility::take_offline(self, role, offline_reason);
        if matches!(
            offline_reason,
            OfflineReason::LogLost | OfflineReason::Trimmed | OfflineReason::MustCopy(_)
        ) {
            comparison::start(self);
        }
        if let Some(replica) = self.table.get(role.id) {
            self.announce(&replica).await;
        }
        response
    }

    /// Opens the replica on the existing log, or on a new one.
    async fn create(&self, role: &RoleAssignment) -> Result<Rc<Replica>, ResponseError> {
        if !role.is_new && eligibility::may_be_on_offline_directory(self, role.id) {
            if self.unreachable.borrow_mut().insert(role.id, role.name.clone()).is_none() {
                tracing::error!(
                    event = "replica_log_unavailable",
                    "The replica of {} on this broker is offline: its log may be in an offline log directory. Restore the directory, \
                     or remove it from log.dirs.",
                    role.name
                );
            }
            return Err(ResponseError::KafkaStorageError);
        }
        let options = log_options(&role.name.topic, &role.log_options);
        let created = async {
            // A partition's only replica cannot fetch the held records from another broker, so it keeps them
            // and stays offline.
            if role.assignment.replicas.len() > 1 {
                self.storage.set_held_records_aside(role.id).await?;
            }
            self.storage.create(&role.name, role.id, options).await
        };
        let log = created.await.map_err(|error| {
            let _refused =
                eligibility::take_offline(self, role, &OfflineReason::NotCreated(error.to_string()));
            ResponseError::KafkaStorageError
        })?;
        self.apply_later_options(role).await;
        let replica = Rc::new(Replica::new(log, &self.table));
        self.unreachable.borrow_mut().remove(&role.id);
        self.table.insert(Rc::clone(&replica));
        Ok(replica)
    }

    /// Applies topic settings that have changed while the log was being created. A configuration change only
    /// reaches existing logs.
    async fn apply_later_options(&self, role: &RoleAssignment) {
        let latest =
            self.metadata.image().topic_by_id(role.id.topic).map(|topic| Arc::clone(&topic.config.log));
        let Some(latest) = latest.filter(|latest| !Arc::ptr_eq(latest, &role.log_options)) else { return };
        if let Err(error) = self.storage.set_options(role.id, log_options(&role.name.topic, &latest)).await {
            tracing::warn!(
                "Appends to {} are rejected until its earlier records are durable: {error}",
                role.name
            );
        }
    }

    async fn stop(&self, id: PartitionId, leader_epoch: i32, deletes: bool) -> Result<(), ResponseError> {
        let _role_lock = self.role_locks.lock(id).await;
        let replica = self.table.get(id);
        let (current, refused) =
            (replica.as_ref().map(|replica| replica.leader_epoch()), self.offline_epoch(id));
        // Kafka's controller cancels a reassignment in the epoch in which the new replica has refused its role.
        let last_fenced = current.max(refused.map(|epoch| epoch - 1));
        // A negative epoch is not checked: the controller does not know the epoch, or the topic is being deleted.
        if last_fenced.is_some_and(|last| (0..=last).contains(&leader_epoch)) {
            return Err(ResponseError::FencedLeaderEpoch);
        }
        if let Some(replica) = replica {
            replica.stop(replica.leader_epoch());
            self.announce(&replica).await;
        }
        if !deletes {
            return Ok(());
        }
        self.table.remove(id);
        if self.follows_metadata_log() {
            self.retired_epochs.forget(id);
            // If the offline directory comes back, the log in it is a stray.
            self.unreachable.borrow_mut().remove(&id);
        } else {
            // Any LeaderAndIsr with a lower epoch is older than this request, and must not recreate the replica.
            let superseded =
                if leader_epoch == TOPIC_DELETED { i32::MAX } else { leader_epoch.saturating_sub(1) };
            let last_epoch = superseded.max(current.max(refused).unwrap_or(-1));
            self.deleted.borrow_mut().insert(id, last_epoch, self.io.now());
        }
        let outcome = self.delete(id).await;
        match &outcome {
            Ok(()) => drop(self.undeleted.borrow_mut().remove(&id)),
            Err(error) if self.undeleted.borrow_mut().insert(id) => {
                tracing::error!(
                    event = "log_deletion_failed",
                    "Failed to delete the log of {id}: {error}. The deletion is retried until the log directory works again."
                );
            }
            Err(_) => (),
        }
        outcome.map_err(|_logged| ResponseError::KafkaStorageError)
    }

    /// Deletes the log. Succeeds only if no log remains, because it would block a new topic with the same name.
    pub(super) async fn delete(&self, id: PartitionId) -> Result<(), String> {
        self.offline.borrow_mut().remove(&id);
        self.forget_defects(id);
        if self.unreachable.borrow().contains_key(&id) {
            return Err("it may be in an offline directory of log.dirs".to_owned());
        }
        self.storage.remove(id).await.map_err(|error| error.to_string())
    }

    /// Ends a replica and leaves its log, to which nothing is appended afterwards. The caller holds the partition's role lock.
    pub(super) async fn give_up_role(&self, id: PartitionId) {
        let Some(last_epoch) = self.role_epoch(id) else { return };
        if let Some(replica) = self.table.get(id) {
            replica.stop(replica.leader_epoch());
            self.announce(&replica).await;
            // A fetcher may be appending or truncating.
            drop(replica.lock().await);
        }
        self.table.remove(id);
        self.offline.borrow_mut().remove(&id);
        self.deleted.borrow_mut().insert(id, last_epoch, self.io.now());
    }

    /// The leader epoch of the last role that the replica has taken or refused.
    pub(super) fn role_epoch(&self, id: PartitionId) -> Option<i32> {
        self.table.get(id).map(|replica| replica.leader_epoch()).max(self.offline_epoch(id))
    }

    /// The leader epoch of the role that an offline replica has not taken.
    fn offline_epoch(&self, id: PartitionId) -> Option<i32> {
        self.offline.borrow().get(&id).map(|offline| offline.assignment.leader_epoch)
    }
}

/// Recently deleted replicas, with their last leader epochs. A LeaderAndIsr that has timed out at the controller may still arrive,
/// and the log that it would create would block the next topic of that name.
#[derive(Default)]
pub(super) struct Tombstones(ByPartition<(i32, Monotonic)>);

impl Tombstones {
    fn insert(&mut self, id: PartitionId, last_epoch: i32, now: Monotonic) {
        if self.0.len().is_power_of_two() {
            self.0.retain(|_, (_, until)| *until > now);
        }
        let last_epoch = self.0.get(&id).map_or(last_epoch, |(known, _)| last_epoch.max(*known));
        self.0.insert(id, (last_epoch, now.after(REPLICA_TOMBSTONES_KEPT)));
    }

    fn covers(&self, id: PartitionId, leader_epoch: i32, now: Monotonic) -> bool {
        self.0.get(&id).is_some_and(|(last_epoch, until)| leader_epoch <= *last_epoch && now < *until)
    }
}

/// Serializes the role changes of each partition. After a timeout, the controller resends its request on
/// another connection.
#[derive(Default)]
pub(super) struct RoleLocks {
    locked: RefCell<HashSet<PartitionId>>,
    unlocked: Notify,
}

pub(super) struct RoleLock<'a>(&'a RoleLocks, PartitionId);

impl RoleLocks {
    pub(super) async fn lock(&self, id: PartitionId) -> RoleLock<'_> {
        loop {
            let unlocked = self.unlocked.notified();
            if let Some(lock) = self.try_lock(id) {
                return lock;
            }
            unlocked.await;
        }
    }

    pub(super) fn try_lock(&self, id: PartitionId) -> Option<RoleLock<'_>> {
        let is_free = self.locked.borrow_mut().insert(id);
        is_free.then(|| RoleLock(self, id))
    }
}

impl Drop for RoleLock<'_> {
    fn drop(&mut self) {
        self.0.locked.borrow_mut().remove(&self.1);
        self.0.unlocked.notify_all();
    }
}
