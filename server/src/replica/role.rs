//! Applies the controller's LeaderAndIsr and StopReplica to one partition, on its shard.

use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine::io::Monotonic;
use thalweg_engine::log::LogOptions;

use super::eligibility::{self, Obstacle};
use super::{Alteration, Assignment, Replica, Role, alteration, link, lost_log};
use crate::bounds::{DISK_CHECK_INTERVAL, REPLICA_TOMBSTONES_KEPT};
use crate::group::{self, OFFSETS_TOPIC};
use crate::metadata::Endpoint;
use crate::shard::ServerShard;
use crate::transaction::{self, TRANSACTIONS_TOPIC};

/// In place of StopReplica's leader epoch.
const TOPIC_DELETED: i32 = -2;

/// What the controller wants of one partition here.
#[derive(Debug, Clone)]
pub struct Order {
    pub id: PartitionId,
    pub name: TopicPartition,
    pub assignment: Assignment,
    /// Nobody has anything of it yet.
    pub is_new: bool,
    /// The leader was elected uncleanly: losing records is accepted.
    pub is_unclean: bool,
    /// Where its leader is, if that is alive.
    pub leader_at: Option<Endpoint>,
    /// For its log, if there is none yet.
    pub log_options: Arc<LogOptions>,
}

/// Makes this broker the partition's leader or a follower. The role is in effect when it returns.
///
/// # Errors
/// The code that the controller is told. KAFKA_STORAGE_ERROR makes it take the replica offline.
pub async fn take_on(shard: &Rc<ServerShard>, order: Order) -> Result<(), ResponseError> {
    let replicas = &shard.replicas;
    let Some(membership) = replicas.membership().cloned() else { return Err(ResponseError::NotController) };
    // The name becomes that of a directory.
    if order.name.topic.contains(['/', '\0']) {
        return Err(ResponseError::InvalidTopicException);
    }
    let _change = Change::begin(shard, order.id).await;
    let (leader, leader_epoch) = (order.assignment.leader, order.assignment.leader_epoch);
    let known = replicas.get(order.id);
    let known_epoch = known.as_ref().map(|replica| replica.leader_epoch());
    let offline_epoch =
        replicas.offline.borrow().get(&order.id).map(|offline| offline.assignment.leader_epoch);
    let is_deleted = replicas.deleted.borrow().covers(order.id, leader_epoch, shard.io.now());
    if is_deleted || known_epoch.max(offline_epoch) > Some(leader_epoch) {
        return Err(ResponseError::StaleControllerEpoch);
    }
    let me = shard.metadata.image().broker.id;
    if !order.assignment.replicas.contains(&me) {
        return Err(ResponseError::UnknownTopicOrPartition);
    }
    // A truncation holds the lock until its checkpoint is written, which a full disk puts off for good.
    let turn = loop {
        if let Some(obstacle) = eligibility::obstacle(
            shard,
            order.id,
            &order.assignment,
            order.is_new || order.is_unclean && leader == me,
        ) {
            return refuse(shard, &order, &obstacle).await;
        }
        let Some(replica) = &known else { break None };
        if let Ok(turn) = shard.io.timeout(DISK_CHECK_INTERVAL, replica.turn.acquire(1)).await {
            break Some(turn);
        }
    };
    if known_epoch == Some(leader_epoch) && offline_epoch.is_none() {
        // The controller repeats partitions that have not changed.
        return Err(ResponseError::StaleControllerEpoch);
    }
    let replica = match known {
        Some(replica) => replica,
        None => create(shard, &order).await?,
    };
    if replicas.offline.borrow_mut().remove(&order.id).is_some() {
        replicas.has_new_answer.set(true);
    }
    let now = shard.io.now();
    replica.is_stopped.set(false);
    replica.log.begin_epoch(leader_epoch, leader == me);
    if leader == me {
        let Assignment { partition_epoch, isr, .. } = order.assignment.clone();
        replica.lead(me, order.assignment, now, membership.lag_max());
        if order.is_unclean {
            // Clears the recovery state (KIP-704), which would otherwise excuse a later loss of the log.
            alteration::ask(shard, &replica, Alteration { leader_epoch, partition_epoch, isr });
        }
    } else if membership.is_stopping() {
        // A fetch in the new epoch would bring it back into the ISR, which Kafka 3.2.0's controller allows (KAFKA-14140).
        replica.follow(-1, leader_epoch);
    } else {
        replica.follow(leader, leader_epoch);
        order.leader_at.into_iter().for_each(|at| link::follow(shard, leader, at));
    }
    replica.changed.notify_all();
    replica.show(now);
    drop(turn);
    coordinate(shard, &replica).await;
    Ok(())
}

async fn refuse(shard: &Rc<ServerShard>, order: &Order, obstacle: &Obstacle) -> Result<(), ResponseError> {
    if let Some(replica) = shard.replicas.get(order.id) {
        replica.stop(shard, order.assignment.leader_epoch).await;
    }
    if matches!(obstacle, Obstacle::LogLost) {
        lost_log::start(shard);
    }
    eligibility::take_offline(shard, order, obstacle)
}

/// Stops a replica, and deletes its log if `deletes`.
///
/// # Errors
/// The code that the controller is told.
pub async fn give_up(
    shard: &Rc<ServerShard>,
    id: PartitionId,
    leader_epoch: i32,
    deletes: bool,
) -> Result<(), ResponseError> {
    let _change = Change::begin(shard, id).await;
    let replica = shard.replicas.get(id);
    let refused = shard.replicas.offline.borrow().get(&id).map(|offline| offline.assignment.leader_epoch);
    let last_epoch = replica.as_ref().map(|replica| replica.leader_epoch()).max(refused);
    // Below 0: the controller does not know the epoch, or the topic is being deleted.
    if last_epoch.is_some_and(|last_epoch| (0..=last_epoch).contains(&leader_epoch)) {
        return Err(ResponseError::FencedLeaderEpoch);
    }
    if let Some(replica) = replica {
        replica.stop(shard, replica.leader_epoch()).await;
    }
    if !deletes {
        return Ok(());
    }
    shard.replicas.all.borrow_mut().remove(&id);
    // Every role with an epoch below the request's was sent before it.
    let superseded = if leader_epoch == TOPIC_DELETED { i32::MAX } else { leader_epoch.saturating_sub(1) };
    shard.replicas.deleted.borrow_mut().note(id, superseded.max(last_epoch.unwrap_or(-1)), shard.io.now());
    let outcome = delete(shard, id).await;
    match &outcome {
        Ok(()) => drop(shard.replicas.undeleted.borrow_mut().remove(&id)),
        Err(error) if shard.replicas.undeleted.borrow_mut().insert(id) => {
            tracing::error!(
                "Failed to delete the log of {id}: {error}. The deletion waits until the directory works"
            );
        }
        Err(_) => (),
    }
    outcome.map_err(|_logged| ResponseError::KafkaStorageError)
}

/// Succeeds only if no log is left: one would be in the way of the next topic of that name.
async fn delete(shard: &ServerShard, id: PartitionId) -> Result<(), String> {
    shard.replicas.offline.borrow_mut().remove(&id);
    shard.replicas.damage.borrow_mut().remove(&id);
    if shard.replicas.unreachable.borrow().contains_key(&id) {
        return Err("it may be in a directory of log.dirs that is offline".to_owned());
    }
    shard.storage.remove(id).await.map_err(|error| error.to_string())
}

/// Replicas that were deleted lately, with their last leader epochs. A LeaderAndIsr that its controller has given up on may
/// still arrive; the log that it created would be in the way of the next topic of that name.
#[derive(Default)]
pub(super) struct Tombstones(ByPartition<(i32, Monotonic)>);

impl Tombstones {
    fn note(&mut self, id: PartitionId, last_epoch: i32, now: Monotonic) {
        if self.0.len().is_power_of_two() {
            self.0.retain(|_, (_, until)| *until > now);
        }
        self.0.insert(id, (last_epoch, now.after(REPLICA_TOMBSTONES_KEPT)));
    }

    fn covers(&self, id: PartitionId, leader_epoch: i32, now: Monotonic) -> bool {
        self.0.get(&id).is_some_and(|(last_epoch, until)| leader_epoch <= *last_epoch && now < *until)
    }
}

/// The lock on a partition's role. A controller that has timed out sends its request again, on another connection.
struct Change(Rc<ServerShard>, PartitionId);

impl Change {
    async fn begin(shard: &Rc<ServerShard>, id: PartitionId) -> Change {
        loop {
            let unlocked = shard.replicas.unlocked.notified();
            if shard.replicas.changing.borrow_mut().insert(id) {
                return Change(Rc::clone(shard), id);
            }
            unlocked.await;
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        self.0.replicas.changing.borrow_mut().remove(&self.1);
        self.0.replicas.unlocked.notify_all();
    }
}

/// The leader of a partition of an internal topic is its coordinator.
async fn coordinate(shard: &Rc<ServerShard>, replica: &Replica) {
    match replica.name.topic.as_str() {
        OFFSETS_TOPIC => group::coordinate(shard, replica.id).await,
        TRANSACTIONS_TOPIC => transaction::coordinate(shard, replica.id),
        _ => (),
    }
}

/// Opens the replica on the log that is there, or on a new one.
async fn create(shard: &Rc<ServerShard>, order: &Order) -> Result<Rc<Replica>, ResponseError> {
    if !order.is_new && eligibility::may_be_on_offline_directory(shard, order.id) {
        tracing::error!(
            "{} is offline: its log may be in a directory of log.dirs that is offline. Bring the directory back, or take it out \
             of log.dirs",
            order.name
        );
        shard.replicas.unreachable.borrow_mut().insert(order.id, order.name.clone());
        return Err(ResponseError::KafkaStorageError);
    }
    let options = group::log_options(&order.name.topic, &order.log_options);
    let log = shard.storage.create(&order.name, order.id, options).await.map_err(|error| {
        let _refused = eligibility::take_offline(shard, order, &Obstacle::NotCreated(error.to_string()));
        ResponseError::KafkaStorageError
    })?;
    let replica = Rc::new(Replica::new(log));
    shard.replicas.unreachable.borrow_mut().remove(&order.id);
    shard.replicas.all.borrow_mut().insert(order.id, Rc::clone(&replica));
    Ok(replica)
}

impl Replica {
    fn follow(&self, leader: i32, leader_epoch: i32) {
        self.log.let_tell(true);
        self.doubt();
        self.is_new_follower.set(true);
        *self.role.borrow_mut() = Role::Follows { leader, leader_epoch };
    }

    /// It neither leads nor follows from now on.
    async fn stop(&self, shard: &Rc<ServerShard>, leader_epoch: i32) {
        self.log.begin_epoch(leader_epoch, false);
        self.follow(-1, leader_epoch);
        self.is_stopped.set(true);
        self.changed.notify_all();
        coordinate(shard, self).await;
    }
}
