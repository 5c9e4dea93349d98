//! Whether this broker's copy of a partition is fit for the role that the controller gives it.
//!
//! A replica that is not answers LeaderAndIsr with KAFKA_STORAGE_ERROR. Kafka's controller and ours then take it out of the ISR
//! and elect another leader. When the answer would be different, `disk_watch` makes the controller ask again.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine::canary::Canary;
use thalweg_engine::id::{PartitionId, TopicPartition};
use thalweg_engine::io::Monotonic;
use thalweg_engine::volume::Volume;

use super::lost_log::Remedy;
use super::{Assignment, Order, Replica, Role};
use crate::bounds::LOG_CREATION_PAUSE;
use crate::shard::ServerShard;

/// Why a replica does not take its role.
pub(super) enum Obstacle {
    DirectoryFailed(String),
    Damaged(String),
    /// For a leader while another member of the ISR is alive, and for a truncation that waits for room.
    DiskFull,
    /// It is in the ISR and has no log.
    LogLost,
    NotCreated(String),
}

/// A replica that has not taken its last role.
pub(super) struct Offline {
    pub name: TopicPartition,
    pub assignment: Assignment,
    /// The controller was answered with an error.
    is_refused: bool,
    /// The controller is not asked for the role again before.
    retry_at: Monotonic,
    /// For a lost log.
    pub remedy: Remedy,
}

/// `may_be_empty`: the partition is new, or its leader was elected uncleanly.
pub(super) fn obstacle(
    shard: &ServerShard,
    id: PartitionId,
    assignment: &Assignment,
    may_be_empty: bool,
) -> Option<Obstacle> {
    let image = shard.metadata.image();
    let me = image.broker.id;
    let (is_replicated, is_in_isr) = (assignment.replicas.len() > 1, assignment.isr.contains(&me));
    let Some(log) = shard.storage.log(id) else {
        let is_lost = is_replicated && is_in_isr && !may_be_empty && remedy(shard, id) != Remedy::Create;
        let is_known_lost = is_lost && !may_be_on_offline_directory(shard, id);
        return (is_known_lost && !Canary::EmptyReplicaLeads.is_active()).then_some(Obstacle::LogLost);
    };
    if let Some(failure) = log.volume().failure() {
        return Some(Obstacle::DirectoryFailed(failure.to_string()));
    }
    if let Some(corruption) =
        log.corruption().filter(|_| is_replicated && !Canary::DamagedReplicaLeads.is_active())
    {
        return Some(Obstacle::Damaged(corruption.to_string()));
    }
    let is_truncating = shard.replicas.get(id).is_some_and(|replica| replica.turn.available() == 0);
    if is_truncating && !log.has_room() {
        return Some(Obstacle::DiskFull);
    }
    let is_successor = |id: &i32| *id != me && image.live_broker(*id).is_some();
    let can_hand_over = assignment.leader == me && assignment.isr.iter().any(is_successor);
    // The last member of the ISR serves what it can read.
    let damage = shard.replicas.damage.borrow().get(&id).cloned();
    if let Some(damage) = damage.filter(|_| can_hand_over || !is_in_isr) {
        return Some(Obstacle::Damaged(damage));
    }
    (can_hand_over && !log.has_room() && !Canary::FullDiskLeads.is_active()).then_some(Obstacle::DiskFull)
}

/// Whether a log that is not open may exist all the same.
pub(super) fn may_be_on_offline_directory(shard: &ServerShard, id: PartitionId) -> bool {
    shard.storage.log(id).is_none() && shard.storage.volumes().len() < shard.config.log_dirs.len()
}

fn remedy(shard: &ServerShard, id: PartitionId) -> Remedy {
    shard.replicas.offline.borrow().get(&id).map_or(Remedy::Wait, |offline| offline.remedy)
}

fn refuses(obstacle: &Obstacle, remedy: Remedy) -> bool {
    !matches!((obstacle, remedy), (Obstacle::LogLost, Remedy::HandOver))
}

/// Notes that the replica has not taken its role. Returns what the controller is told.
pub(super) fn take_offline(
    shard: &ServerShard,
    order: &Order,
    obstacle: &Obstacle,
) -> Result<(), ResponseError> {
    let remedy = remedy(shard, order.id);
    let is_refused = refuses(obstacle, remedy);
    let pause = if matches!(obstacle, Obstacle::NotCreated(_)) { LOG_CREATION_PAUSE } else { Duration::ZERO };
    let retry_at = shard.io.now().after(pause);
    let offline = Offline {
        retry_at,
        name: order.name.clone(),
        assignment: order.assignment.clone(),
        is_refused,
        remedy,
    };
    let before = shard.replicas.offline.borrow_mut().insert(order.id, offline);
    if before.as_ref().is_none_or(|before| before.is_refused != is_refused) {
        shard.replicas.has_new_answer.set(true);
    }
    if before.is_none() {
        tracing::warn!("The replica of {} on this broker is offline: {obstacle}", order.name);
    }
    if is_refused { Err(ResponseError::KafkaStorageError) } else { Ok(()) }
}

/// The partition's state as LeaderAndIsr or UpdateMetadata has it, whichever is newer. None: the metadata lacks it.
pub(super) fn latest(shard: &ServerShard, id: PartitionId, told: &Assignment) -> Option<Assignment> {
    let image = shard.metadata.image();
    let state = image.topic_by_id(id.topic)?.state(id.index)?;
    if (state.leader_epoch, state.partition_epoch) < (told.leader_epoch, told.partition_epoch) {
        return Some(told.clone());
    }
    Some(Assignment {
        leader: state.leader,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.placement.isr.clone(),
        replicas: state.placement.replicas.clone(),
    })
}

/// Whether a replica of this shard would now answer LeaderAndIsr otherwise than the controller may have heard.
pub(super) fn has_changed(shard: &ServerShard) -> bool {
    let me = shard.metadata.image().broker.id;
    let has_room = |volume: &Rc<Volume>| volume.room.check().is_ok();
    let can_create = shard.storage.volumes().iter().any(|volume| volume.takes_new_logs() && has_room(volume));
    let is_different = |(id, offline): (&PartitionId, &Offline)| {
        let Some(now) = latest(shard, *id, &offline.assignment).filter(|now| now.replicas.contains(&me))
        else {
            return false;
        };
        let would_refuse = match obstacle(shard, *id, &now, false) {
            Some(obstacle) => refuses(&obstacle, offline.remedy),
            None => shard.storage.log(*id).is_none() && !can_create,
        };
        let is_due = shard.io.now() >= offline.retry_at;
        is_due && (would_refuse != offline.is_refused || offline.remedy == Remedy::Create && can_create)
    };
    let is_unfit = |replica: &Rc<Replica>| match &*replica.role.borrow() {
        Role::Leads(leadership) => obstacle(shard, replica.id, leadership.assignment(), false).is_some(),
        Role::Follows { .. } => false,
    };
    // Thousands of healthy leaders are not looked at every second.
    let may_be_unfit =
        !shard.replicas.damage.borrow().is_empty() || !shard.storage.volumes().iter().all(has_room);
    shard.replicas.has_new_answer.take()
        || shard.replicas.offline.borrow().iter().any(is_different)
        || may_be_unfit && shard.replicas.all.borrow().values().any(is_unfit)
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::DirectoryFailed(why) => write!(f, "its log directory has failed: {why}"),
            Obstacle::Damaged(why) => write!(
                f,
                "its log is damaged: {why}. Stop the broker, move the partition's directory out of log.dirs and start it again: \
                 the log is then copied from the leader"
            ),
            Obstacle::DiskFull => {
                write!(f, "its disk is full, so another in-sync replica leads. Free some space")
            }
            Obstacle::LogLost => write!(
                f,
                "it is in the ISR and has no log, as after a disk replacement. It follows again once another replica leads"
            ),
            Obstacle::NotCreated(why) => write!(f, "its log cannot be created: {why}"),
        }
    }
}
