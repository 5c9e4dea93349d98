//! Roles under KRaft controllers, which a broker reads from its current image.
//!
//! There is no response in which a replica could refuse its role (`eligibility`). Instead the control plane assigns the replicas in
//! [`offline_replicas`](ReplicaManager::offline_replicas) to the directory "lost" (KIP-858). The controller then removes the broker
//! from the partition's ISR, elects another leader in a new epoch, and does not elect this replica until it has a directory again.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine_core::journal::standing::Standing;
use thalweg_metadata::{MetadataImage, directory};
use thalweg_net::Endpoint;
use thalweg_runtime::{Turns, join_in_batches, on_all_shards};
use uuid::Uuid;

use super::{ReplicaManager, RoleAssignment, eligibility, isr};
use crate::bounds::ROLE_CHANGES_MAX;
use crate::canary::Canary;
use crate::decision::Step;
use crate::electability::Electability;
use crate::leadership::{Assignment, Registration};
use crate::replica::{NO_LEADER, Replica};
use crate::report::Trust;
use crate::statistics::Reassigning;

/// The reason why the broker applies a partition's state from the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateReason {
    /// This is the first image after the broker's registration, so an earlier process may have hosted and led
    /// the partition.
    AtStart,
    /// The partition is new: the previous image did not have it.
    Created,
    /// A reassignment has added this broker to a partition of the previous image.
    Added,
    /// The partition's state or its topic's configuration has changed.
    Changed,
}

/// For each partition, a leader epoch in which this broker must not lead any more.
#[derive(Default)]
pub(super) struct RetiredEpochs(RefCell<ByPartition<i32>>);

impl RetiredEpochs {
    pub(super) fn retire(&self, id: PartitionId, leader_epoch: i32) {
        self.0.borrow_mut().insert(id, leader_epoch);
    }

    pub(super) fn has(&self, id: PartitionId, leader_epoch: i32) -> bool {
        self.0.borrow().get(&id) == Some(&leader_epoch)
    }

    pub(super) fn forget(&self, id: PartitionId) {
        self.0.borrow_mut().remove(&id);
    }
}

impl ReplicaManager {
    /// The replicas on all shards that the controller must not elect, except those in a failed log directory,
    /// which is reported as a whole.
    pub async fn offline_replicas(self: &Rc<Self>) -> HashSet<PartitionId> {
        let found = on_all_shards(self, |there| async move { offline_here(&there) }).await;
        found.into_iter().flatten().collect()
    }

    /// The replicas on all shards that have no log but still need a directory assignment: the controller must
    /// elect them, so that they can hand leadership over to the replicas that have the records (`comparison`).
    pub async fn interim_leaders(self: &Rc<Self>) -> Vec<PartitionId> {
        let found = on_all_shards(self, |there| async move {
            let offline = there.offline.borrow();
            let interim = offline
                .iter()
                .filter(|(id, offline)| !offline.is_refused && there.storage.log(**id).is_none());
            interim.map(|(id, _)| *id).filter(|id| !must_not_change(&there, *id)).collect::<Vec<_>>()
        });
        found.await.concat()
    }

    /// Notifies all shards that these brokers have registered, been fenced, unfenced or unregistered, or
    /// begun to shut down.
    pub async fn update_brokers(self: &Rc<Self>, brokers: BTreeSet<i32>) {
        let brokers = Arc::new(brokers);
        on_all_shards(self, move |there| {
            let brokers = Arc::clone(&brokers);
            async move { update_brokers_here(&there, &brokers).await }
        })
        .await;
    }
}

fn offline_here(replicas: &ReplicaManager) -> Vec<PartitionId> {
    let (image, offline) = (replicas.metadata.image(), replicas.offline.borrow());
    let refused = offline.iter().filter(|(_, offline)| offline.is_refused && !offline.has_directory_failed);
    // Leave out rebuilding replicas that have not taken their roles: they may have to be elected to hand the
    // partition over.
    let incomplete = replicas.storage.partitions_with(|standing| standing.is_incomplete);
    let rebuilding = incomplete
        .iter()
        .filter(|id| !offline.contains_key(id) && Electability::of(&image, **id).is_marked_lost);
    // The controller treats a directory that is still unknown after a migration as online, so these replicas
    // must be reported.
    let unreachable = replicas.unreachable.borrow();
    let unknown =
        unreachable.keys().filter(|id| assigned_directory(&image, **id) == Some(directory::MIGRATING));
    let lost = refused.map(|(id, _)| id).chain(rebuilding).chain(unknown).copied();
    lost.filter(|id| !must_not_change(replicas, *id)).collect()
}

/// Whether this broker leads the partition without its records, and any request about it would make the controller
/// remove the replicas that have them.
pub(super) fn must_not_change(replicas: &ReplicaManager, id: PartitionId) -> bool {
    replicas.follows_metadata_log()
        && Electability::of(&replicas.metadata.image(), id).is_replacing_others
        && replicas.trust(id) != Trust::Complete
        && !Canary::ReassignmentCompletedWithoutLog.is_active()
}

async fn update_brokers_here(replicas: &Rc<ReplicaManager>, brokers: &BTreeSet<i32>) {
    let (image, mut turns) = (replicas.metadata.snapshot(), Turns::new(&replicas.io));
    for replica in replicas.table.leaders() {
        turns.step().await;
        replica.as_leader_mut(|leadership| leadership.update_registrations(|id| registration(&image, id)));
        isr::on_leader_state_change(replicas, &replica);
    }
    for &leader in brokers {
        if let Some(endpoint) = endpoint(replicas, &image, leader)
            && replicas.table.any(|replica| replica.epoch_under(leader).is_some())
        {
            replicas.fetchers.follow(leader, endpoint);
        }
    }
}

/// Applies the current image to one replica. Does nothing if the image assigns no replica of the partition to
/// this broker.
pub(super) async fn update(
    replicas: &Rc<ReplicaManager>,
    id: PartitionId,
    arrival: UpdateReason,
) -> Result<(), ResponseError> {
    let _role_lock = replicas.role_locks.lock(id).await;
    let Some(role) = current_role(replicas, id, arrival) else { return Ok(()) };
    let Assignment { leader, leader_epoch, .. } = role.assignment;
    // A Kafka 3.9 controller may keep the leader across a re-registration (KAFKA-18106). Followers may have
    // batches of that epoch that this log has lost in the crash: they fetch before the commit, and
    // `durability=os` commits only to the page cache.
    if arrival == UpdateReason::AtStart
        && leader == replicas.broker_id()
        && !Canary::RestartedLeaderKeepsEpoch.is_active()
    {
        replicas.retired_epochs.retire(id, leader_epoch);
    }
    if arrival == UpdateReason::Added && role.assignment.replicas.len() == 1 && !role.is_new {
        tracing::warn!(
            event = "offsets_reused",
            "The controller has made this broker the only replica of {} before it had copied the records. Its log starts empty, and \
             offsets will be assigned again. Check the offsets of the groups that read it",
            role.name
        );
    }
    track_rebuilding(replicas, &role, arrival).await;
    replicas.take_role(role).await
}

fn current_role(replicas: &ReplicaManager, id: PartitionId, arrival: UpdateReason) -> Option<RoleAssignment> {
    let image = replicas.metadata.image();
    let topic = image.topic_by_id(id.topic)?;
    let state = topic.state(id.index).filter(|state| state.placement.replicas.contains(&image.broker.id))?;
    let is_still_new = replicas.storage.log(id).is_none()
        && replicas.offline.borrow().get(&id).is_some_and(|offline| offline.is_new);
    let is_fallback_leader = Electability::of(&image, id).is_fallback_leader;
    let is_new = match arrival {
        UpdateReason::Created => !(is_fallback_leader && Canary::NewReplicaCountsAsLost.is_active()),
        // Kafka's controller keeps a removed replica in the ELR. If it is added again, it may be elected without its
        // log, which is the only way into the ISR for a replica that has not fetched.
        UpdateReason::Added => {
            let is_elected = state.placement.isr.contains(&image.broker.id);
            !is_fallback_leader && (!is_elected || Canary::ElectedReplicaCountsAsNew.is_active())
        }
        UpdateReason::AtStart | UpdateReason::Changed => false,
    };
    Some(RoleAssignment {
        id,
        name: TopicPartition { topic: topic.name.clone(), partition: id.index },
        assignment: Assignment {
            leader: state.leader,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: state.placement.isr.clone(),
            replicas: state.placement.replicas.clone(),
        },
        reassigning: Reassigning::of(&state.placement.adding, &state.placement.removing),
        is_new: is_new || is_still_new,
        is_unclean: state.is_recovering,
        leader_endpoint: endpoint(replicas, &image, state.leader),
        log_options: Arc::clone(&topic.config.log),
    })
}

/// An eligible leader replica that rebuilds its log is incomplete, and stays marked as lost, until it is in the ISR. That mark outlasts a
/// restart, and so identifies an interrupted rebuild.
async fn track_rebuilding(replicas: &ReplicaManager, role: &RoleAssignment, arrival: UpdateReason) {
    let (id, electability) = (role.id, Electability::of(&replicas.metadata.image(), role.id));
    let is_in_isr = role.assignment.isr.contains(&replicas.broker_id());
    // A replica that is marked lost gets into the ISR only by catching up.
    let has_caught_up = is_in_isr
        && electability.is_marked_lost
        && role.assignment.leader != replicas.broker_id()
        && replicas.table.get(id).is_some();
    // A partition's only replica has no source to rebuild from, and would stay marked as lost forever.
    let is_done = has_caught_up
        || role.assignment.replicas.len() == 1
        || !is_in_isr && !electability.is_fallback_leader;
    let may_be_partial = arrival == UpdateReason::AtStart
        || replicas.storage.log(id).is_none() && !role.is_new
        || replicas.storage.aside(id).is_some();
    let is_leading = matches!(replicas.steps.borrow().get(&id), Some(Step::Lead { .. }));
    let was_incomplete = replicas.storage.standing(id).is_incomplete;
    if is_done {
        replicas.forget_incomplete(id).await;
    } else if may_be_partial && !is_leading && electability.is_marked_lost && electability.is_fallback_leader
    {
        replicas.storage.note_standing(id, Standing::INCOMPLETE);
    }
    if replicas.storage.standing(id).is_incomplete != was_incomplete {
        replicas.has_eligibility_changed.set(true);
    }
}

/// Applies a partition state whose leader epoch is unchanged. The log starts no new epoch, and no coordinator
/// reloads (KAFKA-15468).
pub(super) fn update_within_epoch(
    replicas: &Rc<ReplicaManager>,
    replica: &Rc<Replica>,
    assignment: Assignment,
) {
    if replica.is_leader() {
        replica.as_leader_mut(|leadership| {
            isr::log_expansion(replica, &leadership.assignment().isr, &assignment.isr);
            leadership.update(assignment);
        });
        apply_min_isr(replicas, replica);
        isr::on_leader_state_change(replicas, replica);
    } else if replicas.membership().is_some_and(|membership| membership.is_stopping())
        && !is_still_awaited(replicas, &assignment)
    {
        replica.become_follower(NO_LEADER, assignment.leader_epoch);
    }
}

/// Whether a broker that is shutting down must keep fetching, because `acks=all` waits for it until the
/// controller removes it from the ISR.
pub(super) fn is_still_awaited(replicas: &ReplicaManager, assignment: &Assignment) -> bool {
    replicas.follows_metadata_log() && assignment.isr.contains(&replicas.broker_id())
}

/// Gives a leader the minimum ISR of the current image. With ZooKeeper the high watermark does not depend on it.
pub(super) fn apply_min_isr(replicas: &ReplicaManager, replica: &Replica) {
    if replicas.follows_metadata_log() {
        replica.as_leader_mut(|leadership| leadership.set_min_isr(replicas.min_isr(replica.id())));
    }
}

/// Retries the refused roles and failed deletions of this shard, and stops leaders whose disks are full or
/// whose logs are corrupt. Returns whether the set of offline replicas has changed since the last call.
pub(super) async fn retry(replicas: &Rc<ReplicaManager>) -> bool {
    let undeleted: BTreeSet<PartitionId> = replicas.undeleted.borrow().iter().copied().collect();
    for id in undeleted {
        let _role_lock = replicas.role_locks.lock(id).await;
        if current_role(replicas, id, UpdateReason::Changed).is_some() || replicas.delete(id).await.is_ok() {
            replicas.undeleted.borrow_mut().remove(&id);
        }
    }
    let (mut due, now) = (eligibility::replicas_to_resign(replicas), replicas.io.now());
    due.extend(
        replicas.offline.borrow().iter().filter(|(_, offline)| now >= offline.retry_at).map(|(id, _)| *id),
    );
    due.sort_unstable();
    join_in_batches(due.into_iter().map(|id| update(replicas, id, UpdateReason::Changed)), ROLE_CHANGES_MAX)
        .await;
    replicas.has_eligibility_changed.take()
}

pub(super) fn registration(image: &MetadataImage, broker: i32) -> Option<Registration> {
    let broker = image.brokers().get(&broker)?;
    Some(Registration { epoch: broker.epoch, is_active: !broker.is_fenced && !broker.is_stopping })
}

/// The inter-broker address of a registered broker, even a fenced one: the record that unfences a leader may
/// follow the record of its election.
fn endpoint(replicas: &ReplicaManager, image: &MetadataImage, broker: i32) -> Option<Endpoint> {
    let listener = replicas.config.listeners.get(replicas.config.inter_broker_listener)?;
    image.brokers().get(&broker)?.endpoints.get(&listener.name).cloned()
}

pub(super) fn is_tiered(image: &MetadataImage, id: PartitionId) -> bool {
    let enables = |(key, value): (&str, &str)| {
        key == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true")
    };
    image.topic_by_id(id.topic).is_some_and(|topic| topic.config.stored().any(enables))
}

/// Whether the partition's directory assignment rules out that this broker's log is in an offline directory
/// (KAFKA-16234).
pub(super) fn is_directory_online(image: &MetadataImage, id: PartitionId) -> bool {
    let registered = image.brokers().get(&image.broker.id);
    assigned_directory(image, id).is_some_and(|assigned| {
        assigned == directory::UNASSIGNED
            || registered.is_some_and(|broker| broker.directories.contains(&assigned))
    })
}

fn assigned_directory(image: &MetadataImage, id: PartitionId) -> Option<Uuid> {
    image.partition_state(id)?.placement.directory_of(image.broker.id)
}
