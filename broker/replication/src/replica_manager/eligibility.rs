//! Decides whether this broker's replica of a partition can take the role that the controller assigns to it.
//!
//! A replica that cannot responds to LeaderAndIsr with KAFKA_STORAGE_ERROR. The controller, Kafka's or
//! Thalweg's, then removes it from the ISR and elects another leader. Once the response would change,
//! `disk_watch` makes the controller resend the request. A KRaft controller does the same for a replica whose
//! directory is reported as lost (`metadata_role`).

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::volume::Volume;
use thalweg_metadata::Partition;

use super::lost_log::{self, RecoveryAction};
use super::{ReplicaManager, RoleAssignment, metadata_role};
use crate::bounds::{KAFKA_SESSION_TIMEOUT, LOG_CREATION_BACKOFF};
use crate::canary::Canary;
use crate::early::EarlyReplication;
use crate::electability::Electability;
use crate::leadership::Assignment;
use crate::replica::{NO_LEADER, Replica};

/// Why a replica does not take its role.
pub(super) enum OfflineReason {
    DirectoryFailed(String),
    Damaged(String),
    /// The disk is full. This stops a leader while another ISR member is alive, a follower that holds up `acks=all`, and any
    /// replica whose truncation waits for disk space.
    DiskFull,
    /// The controller may elect the replica, but its log is missing, an older copy, or not fully rebuilt yet.
    LogLost,
    NotCreated(String),
    /// The topic has `remote.storage.enable`, and tiered storage is not on here.
    Tiered,
    /// The replica would lead in the same epoch as before its restart. `can_hand_over`: another ISR member is
    /// known to be alive.
    EpochUsed {
        epoch: i32,
        can_hand_over: bool,
    },
}

/// A replica that could not take its most recently assigned role.
pub(super) struct Offline {
    pub name: TopicPartition,
    pub assignment: Assignment,
    /// How many of the replicas a reassignment is adding.
    pub adding: usize,
    /// The response to the controller was an error.
    pub is_refused: bool,
    /// The log directory has failed, which a KRaft controller learns from the broker's heartbeat.
    pub has_directory_failed: bool,
    /// The replica has never had a log that it could have lost.
    pub is_new: bool,
    /// The earliest time at which the controller is asked to send the role again.
    pub retry_at: Monotonic,
    /// From this time on, a registered ISR member counts as alive: either one has fetched, or the session of
    /// a failed one would have expired.
    pub successor_known_at: Monotonic,
    /// The next step if the replica has lost its log.
    pub recovery_action: RecoveryAction,
}

/// The reason why the replica cannot take its role, if any. `may_be_empty`: the partition is new, or its
/// leader was elected uncleanly.
pub(super) fn offline_reason(
    replicas: &ReplicaManager,
    id: PartitionId,
    assignment: &Assignment,
    may_be_empty: bool,
) -> Option<OfflineReason> {
    let image = replicas.metadata.image();
    let broker_id = image.broker.id;
    let (is_replicated, is_in_isr) = (assignment.replicas.len() > 1, assignment.isr.contains(&broker_id));
    let follows_log = replicas.follows_metadata_log();
    if follows_log && image.config.tiered.config().is_none() && metadata_role::is_tiered(&image, id) {
        return Some(OfflineReason::Tiered);
    }
    let name = |topic: &str| TopicPartition { topic: topic.to_owned(), partition: id.index };
    if replicas.storage.log(id).is_none()
        && let Some(topic) = image.topic_by_id(id.topic)
        && let Err(failure) = replicas.storage.check_links(&name(&topic.name))
    {
        // The partition directory is a broken symbolic link. The log is not lost: it comes back with the link's target.
        return Some(OfflineReason::NotCreated(failure.to_string()));
    }
    let electability = Electability::of(&image, id);
    let is_lost = lacks_records(replicas, id)
        && lost_log::may_be_elsewhere(replicas, id, assignment)
        && (is_in_isr || electability.is_fallback_leader && !electability.may_rebuild)
        && !may_be_empty
        && recovery_action(replicas, id) != RecoveryAction::Create
        && !may_be_on_offline_directory(replicas, id);
    if is_lost && !Canary::EmptyReplicaLeads.is_active() {
        return Some(OfflineReason::LogLost);
    }
    let log = replicas.storage.log(id)?;
    if let Some(failure) = log.volume().failure() {
        return Some(OfflineReason::DirectoryFailed(failure.to_string()));
    }
    if let Some(corruption) =
        log.corruption().filter(|_| is_replicated && !Canary::DamagedReplicaLeads.is_active())
    {
        return Some(OfflineReason::Damaged(corruption.to_string()));
    }
    let is_successor = |id: &i32| *id != broker_id && image.live_broker(*id).is_some();
    let can_hand_over = assignment.leader == broker_id && assignment.isr.iter().any(is_successor);
    let replica = replicas.table.get(id);
    let needs_new_epoch = match &replica {
        _ if follows_log => {
            is_replicated && replicas.restrictions.is_epoch_retired(id, assignment.leader_epoch)
        }
        Some(replica) => replica.needs_new_epoch(assignment),
        None => EarlyReplication::new(log.last_epoch()).needs_new_epoch(assignment),
    };
    if assignment.leader == broker_id && needs_new_epoch && !may_be_empty {
        // A KRaft controller elects this replica again if there is no other.
        let can_hand_over = follows_log || can_hand_over && is_successor_known(replicas, id);
        return Some(OfflineReason::EpochUsed { epoch: assignment.leader_epoch, can_hand_over });
    }
    let needs_space = |replica: Rc<Replica>| {
        let is_awaited = is_in_isr && is_successor(&assignment.leader) && cannot_follow(replicas, &replica);
        is_awaited || replica.is_locked()
    };
    if replica.is_some_and(needs_space) && !log.has_disk_space() {
        return Some(OfflineReason::DiskFull);
    }
    // The last member of the ISR keeps serving the readable part of a corrupt log.
    // Without a leader, the replica also remains a candidate for an unclean election.
    let is_dispensable =
        !is_in_isr && !electability.is_last_fallback_leader && assignment.leader != NO_LEADER;
    if let Some(damage) = replicas.damage_of(id).filter(|_| can_hand_over || is_dispensable) {
        return Some(OfflineReason::Damaged(damage));
    }
    (can_hand_over && !log.has_disk_space() && !Canary::FullDiskLeads.is_active())
        .then_some(OfflineReason::DiskFull)
}

/// Whether a follower leaves the ISR because its disk is full. Under KRaft controllers it waits until it lags: the leader epoch would
/// stay, and the leader would add it again on the strength of its last fetch.
fn cannot_follow(replicas: &ReplicaManager, replica: &Replica) -> bool {
    replica.lacks_space_to_follow() && !replicas.follows_metadata_log()
}

/// Whether another ISR member is known to be alive. A crashed broker stays registered until its session
/// expires, and electing it would remove this replica from the ISR.
fn is_successor_known(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.offline.borrow().get(&id).is_some_and(|offline| replicas.io.now() >= offline.successor_known_at)
}

/// Whether the replica has no log, an older copy of it, one that it has not finished rebuilding, or one that it has not
/// verified since a crash.
pub(super) fn lacks_records(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.storage.log(id).is_none()
        || replicas.restrictions.is_rebuilding(id)
        || replicas.storage.is_rewound(id)
        || lost_log::is_unverified(replicas, id)
}

/// Whether a log that is not open may still exist, in an offline log directory.
pub(super) fn may_be_on_offline_directory(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.storage.log(id).is_none()
        && replicas.storage.volumes().len() < replicas.config.log_dirs.len()
        && !(replicas.follows_metadata_log()
            && metadata_role::is_directory_online(&replicas.metadata.image(), id))
}

pub(super) fn recovery_action(replicas: &ReplicaManager, id: PartitionId) -> RecoveryAction {
    replicas.offline.borrow().get(&id).map_or(RecoveryAction::Wait, |offline| offline.recovery_action)
}

fn refuses(offline_reason: &OfflineReason, recovery_action: RecoveryAction) -> bool {
    match offline_reason {
        OfflineReason::LogLost => recovery_action != RecoveryAction::HandOver,
        // The controller bumps the epoch when it removes failed brokers from the ISR. Kafka's controller may
        // process a refusal only after that, and would then take the last ISR member offline.
        OfflineReason::EpochUsed { can_hand_over, .. } => *can_hand_over,
        _ => true,
    }
}

/// Notes that the replica has not taken its role. Returns the response for the controller.
pub(super) fn take_offline(
    replicas: &ReplicaManager,
    role: &RoleAssignment,
    offline_reason: &OfflineReason,
) -> Result<(), ResponseError> {
    let recovery_action = recovery_action(replicas, role.id);
    let is_refused = refuses(offline_reason, recovery_action);
    let backoff = if matches!(offline_reason, OfflineReason::NotCreated(_)) {
        LOG_CREATION_BACKOFF
    } else {
        Duration::ZERO
    };
    let retry_at = replicas.io.now().after(backoff);
    let known_at = replicas.offline.borrow().get(&role.id).map(|offline| offline.successor_known_at);
    let cluster = &replicas.config.cluster;
    let lease = cluster.etcd.as_ref().map_or(Duration::ZERO, |etcd| etcd.session_timeout);
    let session_timeout = cluster.session_timeout.max(lease).max(KAFKA_SESSION_TIMEOUT);
    let sessions_expired_at = replicas.io.now().after(session_timeout * 3 / 2);
    let offline = Offline {
        retry_at,
        successor_known_at: known_at.unwrap_or(sessions_expired_at),
        name: role.name.clone(),
        assignment: role.assignment.clone(),
        adding: role.reassigning.adding,
        is_refused,
        has_directory_failed: matches!(offline_reason, OfflineReason::DirectoryFailed(_)),
        is_new: role.is_new,
        recovery_action,
    };
    let before = replicas.offline.borrow_mut().insert(role.id, offline);
    if before.as_ref().is_none_or(|before| before.is_refused != is_refused) {
        replicas.has_eligibility_changed.set(true);
    }
    if before.is_none() {
        tracing::warn!("The replica of {} on this broker is offline: {offline_reason}.", role.name);
    }
    if is_refused { Err(ResponseError::KafkaStorageError) } else { Ok(()) }
}

/// The partition's state from LeaderAndIsr or UpdateMetadata, whichever is newer. None if the partition is
/// not in the metadata.
pub(super) fn latest_assignment(
    replicas: &ReplicaManager,
    id: PartitionId,
    assigned: &Assignment,
) -> Option<Assignment> {
    let image = replicas.metadata.image();
    let state = image.partition_state(id)?;
    if (state.leader_epoch, state.partition_epoch) < (assigned.leader_epoch, assigned.partition_epoch) {
        return Some(assigned.clone());
    }
    Some(Assignment {
        leader: state.leader,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.placement.isr.clone(),
        replicas: state.placement.replicas.clone(),
    })
}

/// The replicas on this shard that should give up their roles because their disks are full or their logs are corrupt.
pub(super) fn replicas_to_resign(replicas: &ReplicaManager) -> Vec<PartitionId> {
    let has_room = |volume: &Rc<Volume>| volume.all_disks_have_space();
    // This avoids checking thousands of healthy leaders every second.
    if replicas.damage.borrow().is_empty() && replicas.storage.volumes().iter().all(has_room) {
        return Vec::new();
    }
    let is_unfit = |replica: &Rc<Replica>| {
        let found = replica
            .as_leader(|leadership| offline_reason(replicas, replica.id(), leadership.assignment(), false));
        found.flatten().is_some()
    };
    let image = replicas.metadata.image();
    let holds_up_leader = |replica: &Rc<Replica>| {
        let is_awaited = |state: &Partition| {
            state.placement.isr.contains(&image.broker.id)
                && replica.epoch_under(state.leader).is_some()
                && image.live_broker(state.leader).is_some()
        };
        cannot_follow(replicas, replica) && image.partition_state(replica.id()).is_some_and(is_awaited)
    };
    replicas.table.ids_where(|replica| is_unfit(replica) || holds_up_leader(replica))
}

/// Whether a replica's response to LeaderAndIsr would now differ from the one that the controller may have received.
pub(super) fn has_changed(replicas: &ReplicaManager) -> bool {
    let broker_id = replicas.metadata.image().broker.id;
    let has_room = |volume: &Rc<Volume>| volume.disk_space.check().is_ok();
    let can_create =
        replicas.storage.volumes().iter().any(|volume| volume.takes_new_logs() && has_room(volume));
    let is_different = |(id, offline): (&PartitionId, &Offline)| {
        let Some(now) = latest_assignment(replicas, *id, &offline.assignment)
            .filter(|now| now.replicas.contains(&broker_id))
        else {
            return false;
        };
        let would_refuse = match offline_reason(replicas, *id, &now, false) {
            Some(offline_reason) => refuses(&offline_reason, offline.recovery_action),
            None => replicas.storage.log(*id).is_none() && !can_create,
        };
        let is_due = replicas.io.now() >= offline.retry_at;
        is_due
            && (would_refuse != offline.is_refused
                || offline.recovery_action == RecoveryAction::Create && can_create)
    };
    replicas.has_eligibility_changed.take()
        || replicas.offline.borrow().iter().any(is_different)
        || !replicas_to_resign(replicas).is_empty()
}

impl fmt::Display for OfflineReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfflineReason::DirectoryFailed(cause) => write!(f, "its log directory has failed: {cause}"),
            OfflineReason::Damaged(cause) => write!(
                f,
                "its log is damaged: {cause}. Stop the broker, move the partition's directory out of log.dirs and restart the broker. \
                 It then fetches the log from the leader. Keep the directory until the replica is in the ISR again"
            ),
            OfflineReason::DiskFull => {
                write!(
                    f,
                    "its disk is full, so it leaves the ISR, and another replica leads. Free disk space"
                )
            }
            OfflineReason::LogLost => write!(
                f,
                "the controller may elect it, but its log is missing or may be incomplete, for example after a crash, a disk replacement or the restore of an older copy. It resumes once the replica with the most complete log is elected"
            ),
            OfflineReason::EpochUsed { epoch, .. } => write!(
                f,
                "the controller has missed this broker's restart, and followers may have records of leader epoch {epoch} that it lacks. \
                 It rejoins once the controller has elected a leader in a new epoch"
            ),
            OfflineReason::NotCreated(cause) => write!(f, "its log cannot be created: {cause}"),
            OfflineReason::Tiered => write!(
                f,
                "its topic has remote.storage.enable=true, and tiered storage is off or unavailable on this broker. Configure the store in server.properties and restart, or reassign the partition to other brokers"
            ),
        }
    }
}
