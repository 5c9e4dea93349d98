//! Decides whether this broker's replica of a partition can take the role that the controller assigns to it.
//!
//! A replica that cannot responds to LeaderAndIsr with KAFKA_STORAGE_ERROR. The controller, Kafka's or
//! Thalweg's, then removes it from the ISR and elects another leader. Once the response would change,
//! `disk_watch` makes the controller resend the request. A KRaft controller does the same for a replica whose
//! directory is reported as lost (`metadata_role`).

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::volume::Volume;

use super::{ReplicaManager, RoleAssignment, metadata_role};
use crate::bounds::{KAFKA_SESSION_TIMEOUT, LOG_CREATION_BACKOFF};
use crate::canary::Canary;
use crate::decision::Step;
use crate::early::EarlyReplication;
use crate::electability::Electability;
use crate::leadership::Assignment;
use crate::replica::{NO_LEADER, Replica};
use crate::report::Trust;

/// Why a replica does not take its role.
pub(super) enum OfflineReason {
    DirectoryFailed(String),
    /// The replica has to copy the leader's log, for this cause.
    MustCopy(String),
    /// Its first segments are missing, and another replica has them or may have them.
    Trimmed,
    /// The disk is much slower than those of other brokers, which can do without this replica.
    DiskSlow,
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
    /// An unclean election has chosen this replica, and it has not led yet.
    pub is_uncleanly_elected: bool,
    /// The earliest time at which the controller is asked to send the role again.
    pub retry_at: Monotonic,
    /// From this time on, a registered ISR member counts as alive: either one has fetched, or the session of
    /// a failed one would have expired.
    pub successor_known_at: Monotonic,
    /// When the refusal is reported. Under KRaft controllers the leader epoch stays, so a follower first lets its last fetch end. The leader
    /// would otherwise add it to the ISR again on the strength of that.
    refuse_at: Monotonic,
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
    let is_replicated = assignment.replicas.len() > 1;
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
    let seat = Seat::of(replicas, id, assignment);
    if is_lost(replicas, id, assignment, &seat) && !may_be_empty && !Canary::EmptyReplicaLeads.is_active() {
        return Some(OfflineReason::LogLost);
    }
    let replica = replicas.table.get(id);
    if is_too_slow(replicas, id, assignment, &seat) {
        return Some(OfflineReason::DiskSlow);
    }
    let log = replicas.storage.log(id)?;
    if let Some(failure) = log.volume().failure() {
        return Some(OfflineReason::DirectoryFailed(failure.to_string()));
    }
    if let Some(corruption) =
        log.corruption().filter(|_| is_replicated && !Canary::DamagedReplicaLeads.is_active())
    {
        return Some(OfflineReason::MustCopy(format!("its log is damaged: {corruption}")));
    }
    let needs_new_epoch = match &replica {
        _ if follows_log => is_replicated && replicas.retired_epochs.has(id, assignment.leader_epoch),
        Some(replica) => replica.needs_new_epoch(assignment),
        None => EarlyReplication::new(log.last_epoch()).needs_new_epoch(assignment),
    };
    if assignment.leader == broker_id && needs_new_epoch && !may_be_empty {
        // A KRaft controller elects this replica again if there is no other.
        let can_hand_over = follows_log || seat.can_hand_over && is_successor_known(replicas, id);
        return Some(OfflineReason::EpochUsed { epoch: assignment.leader_epoch, can_hand_over });
    }
    let needs_space =
        |replica: Rc<Replica>| seat.is_awaited && replica.lacks_space_to_follow() || replica.is_locked();
    if replica.is_some_and(needs_space) && !log.has_disk_space() {
        return Some(OfflineReason::DiskFull);
    }
    let is_full = seat.can_hand_over && !log.has_disk_space() && !Canary::FullDiskLeads.is_active();
    defect(replicas, &log, assignment, &seat).or(is_full.then_some(OfflineReason::DiskFull))
}

/// How much its partition depends on a replica.
struct Seat {
    /// The controller may elect it.
    is_electable: bool,
    /// It leads, and another ISR member is alive.
    can_hand_over: bool,
    /// It follows a live leader whose `acks=all` waits for it.
    is_awaited: bool,
    /// The other ISR members that are healthy are enough for `acks=all`.
    is_spare: bool,
    /// It is outside the ISR, and not needed for an election. Without a leader, it remains a candidate for an unclean one.
    is_outside: bool,
}

impl Seat {
    fn of(replicas: &ReplicaManager, id: PartitionId, Assignment { leader, isr, .. }: &Assignment) -> Seat {
        let (image, verdict) = (replicas.metadata.image(), replicas.verdict.borrow());
        let (own, electability) = (image.broker.id, Electability::of(&image, id));
        let is_other = |id: &&i32| **id != own && image.live_broker(**id).is_some();
        let healthy = isr.iter().filter(is_other).filter(|id| !verdict.avoided.contains(id)).count();
        Seat {
            is_electable: isr.contains(&own) || electability.is_fallback_leader && !electability.may_rebuild,
            can_hand_over: *leader == own && isr.iter().any(|id| is_other(&id)),
            is_awaited: isr.contains(&own) && is_other(&leader),
            is_spare: isr.contains(&own) && *leader != NO_LEADER && healthy >= replicas.min_isr(id).max(1),
            is_outside: !isr.contains(&own) && !electability.is_last_fallback_leader && *leader != NO_LEADER,
        }
    }
}

/// Whether the controller may elect a replica that lacks records which may be on another broker, or on a missing disk.
fn is_lost(replicas: &ReplicaManager, id: PartitionId, assignment: &Assignment, seat: &Seat) -> bool {
    let may_be_elsewhere = match replicas.trust(id) {
        Trust::Complete => false,
        Trust::Unverified => assignment.isr.len() > 1,
        Trust::Incomplete => assignment.replicas.len() > 1,
        // A stand-in that has joined the ISR before the metadata says so has all records.
        Trust::Displaced if !replicas.lacks_records(id) => false,
        Trust::Displaced => assignment.replicas.len() > 1 || !replicas.allows_unclean_election(id),
    };
    may_be_elsewhere
        && seat.is_electable
        && !matches!(step(replicas, id), Some(Step::Lead { .. }))
        && !may_be_on_offline_directory(replicas, id)
}

/// A broker whose disk is slow gives up the roles that would wait for it, and holds up no other request of the controller.
fn is_too_slow(replicas: &ReplicaManager, id: PartitionId, assignment: &Assignment, seat: &Seat) -> bool {
    let own = replicas.broker_id();
    let would_wait =
        |replica: Rc<Replica>| replica.is_locked() && replica.leader_epoch() != assignment.leader_epoch;
    replicas.is_demoted_for_disk()
        && (seat.is_spare || seat.is_outside)
        && (assignment.leader == own
            || replicas.offline.borrow().contains_key(&id)
            || replicas.table.get(id).is_none_or(would_wait))
}

/// The last member of the ISR keeps serving the readable part of its log, and a follower stays while `acks=all` needs it and it can follow.
fn defect(
    replicas: &ReplicaManager,
    log: &Log,
    assignment: &Assignment,
    seat: &Seat,
) -> Option<OfflineReason> {
    let id = log.id();
    if let Some(cause) =
        replicas.fetchers.stuck.borrow().get(&id).filter(|_| seat.is_awaited || seat.is_outside)
    {
        return Some(OfflineReason::MustCopy(cause.clone()));
    }
    if let Some(damage) =
        replicas.damage_of(id).filter(|_| seat.can_hand_over || seat.is_spare || seat.is_outside)
    {
        return Some(OfflineReason::MustCopy(format!("its log is damaged: {damage}")));
    }
    if !replicas.is_trimmed(log) || assignment.replicas.len() == 1 || assignment.isr == [replicas.broker_id()]
    {
        return None;
    }
    let is_refused = match step(replicas, id) {
        Some(Step::Lead { .. } | Step::Keep | Step::Accept) => false,
        Some(Step::Leave | Step::CopyAgain) => seat.can_hand_over || seat.is_awaited || seat.is_outside,
        // It has not been compared yet.
        None | Some(Step::Wait(_) | Step::HandOver { .. })
            if replicas.table.get(id).is_none() && !replicas.disk_state().is_refusal_final =>
        {
            true
        }
        _ => seat.can_hand_over,
    };
    is_refused.then_some(OfflineReason::Trimmed)
}

/// Whether another ISR member is known to be alive. A crashed broker stays registered until its session
/// expires, and electing it would remove this replica from the ISR.
fn is_successor_known(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.offline.borrow().get(&id).is_some_and(|offline| replicas.io.now() >= offline.successor_known_at)
}

/// Whether a log that is not open may still exist, in an offline log directory.
pub(super) fn may_be_on_offline_directory(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.storage.log(id).is_none()
        && replicas.storage.volumes().len() < replicas.config.log_dirs.len()
        && !(replicas.follows_metadata_log()
            && metadata_role::is_directory_online(&replicas.metadata.image(), id))
}

fn step(replicas: &ReplicaManager, id: PartitionId) -> Option<Step> {
    replicas.steps.borrow().get(&id).copied()
}

fn refuses(offline_reason: &OfflineReason, step: Option<Step>) -> bool {
    match offline_reason {
        OfflineReason::LogLost => !matches!(step, Some(Step::HandOver { .. })),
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
    let (now, Assignment { leader, isr, .. }) = (replicas.io.now(), &role.assignment);
    let was_fetching = replicas.follows_metadata_log()
        && ![NO_LEADER, replicas.broker_id()].contains(leader)
        && isr.contains(&replicas.broker_id())
        && replicas.table.get(role.id).is_some()
        && !matches!(offline_reason, OfflineReason::DirectoryFailed(_) | OfflineReason::LogLost);
    let refuse_at = replicas.offline.borrow().get(&role.id).map(|offline| offline.refuse_at);
    let quiet_at = refuse_at.unwrap_or(now.after(replicas.config.follower.wait_max.saturating_mul(2)));
    let refuse_at = if was_fetching { quiet_at } else { now };
    let is_refused = refuses(offline_reason, step(replicas, role.id)) && now >= refuse_at;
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
        is_uncleanly_elected: role.is_unclean
            && *isr == [replicas.broker_id()]
            && !replicas.follows_metadata_log(),
        refuse_at,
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
    let known = known_assignment(replicas, id)?;
    let is_older =
        (known.leader_epoch, known.partition_epoch) < (assigned.leader_epoch, assigned.partition_epoch);
    Some(if is_older { assigned.clone() } else { known })
}

/// The partition's state in the metadata.
pub(super) fn known_assignment(replicas: &ReplicaManager, id: PartitionId) -> Option<Assignment> {
    let image = replicas.metadata.image();
    let state = image.partition_state(id)?;
    Some(Assignment {
        leader: state.leader,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.placement.isr.clone(),
        replicas: state.placement.replicas.clone(),
    })
}

/// The replicas on this shard that should give up their roles, because of their disks or their logs.
pub(super) fn replicas_to_resign(replicas: &ReplicaManager) -> Vec<PartitionId> {
    let is_unfit = |replica: &Rc<Replica>| {
        let id = replica.id();
        let as_follower = || {
            let known = known_assignment(replicas, id)
                .filter(|it| replica.epoch_under(it.leader) == Some(it.leader_epoch))?;
            // A lock that is held for a moment is no reason.
            let is_passing = |why: &OfflineReason| {
                matches!(why, OfflineReason::DiskFull) && !replica.lacks_space_to_follow()
            };
            offline_reason(replicas, id, &known, false)
                .filter(|why| !is_passing(why) && known.leader != NO_LEADER)
        };
        let as_leader = replica.as_leader(|leadership| leadership.assignment().clone());
        as_leader
            .map_or_else(as_follower, |assignment| offline_reason(replicas, id, &assignment, false))
            .is_some()
    };
    let has_room = |volume: &Rc<Volume>| volume.all_disks_have_space();
    if !replicas.storage.volumes().iter().all(has_room)
        || replicas.verdict.borrow().demoted.contains_key(&replicas.broker_id())
    {
        return replicas.table.ids_where(is_unfit);
    }
    // This avoids checking thousands of healthy replicas every second.
    let (damage, stuck, steps) =
        (replicas.damage.borrow(), replicas.fetchers.stuck.borrow(), replicas.steps.borrow());
    let suspects = BTreeSet::from_iter(damage.keys().chain(stuck.keys()).chain(steps.keys()).copied());
    suspects.into_iter().filter(|id| replicas.table.get(*id).as_ref().is_some_and(is_unfit)).collect()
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
            Some(offline_reason) => refuses(&offline_reason, step(replicas, *id)),
            None => replicas.storage.log(*id).is_none() && !can_create,
        };
        let is_due = replicas.io.now() >= offline.retry_at;
        is_due
            && (would_refuse != offline.is_refused
                || matches!(step(replicas, *id), Some(Step::Lead { .. })) && can_create)
    };
    replicas.has_eligibility_changed.take()
        || replicas.offline.borrow().iter().any(is_different)
        || !replicas_to_resign(replicas).is_empty()
}

impl fmt::Display for OfflineReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfflineReason::DirectoryFailed(cause) => write!(f, "its log directory has failed: {cause}"),
            OfflineReason::MustCopy(cause) => write!(
                f,
                "{cause}. It is copied again once another replica leads. If none does, see \"Damaged replicas\" in docs/cluster.md"
            ),
            OfflineReason::Trimmed => write!(
                f,
                "its first segments are missing. If another replica has those records, it is copied again from the leader"
            ),
            OfflineReason::DiskSlow => {
                write!(f, "its disk is slow or hangs. It resumes once the disk has recovered")
            }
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
