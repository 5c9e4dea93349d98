//! Compares the logs that cannot simply be trusted with those of the other replicas, once a second.
//!
//! ```text
//! reports of the other replicas -> decision -> its step is carried out, and left for `eligibility`
//! ```
//! A handover is the unclean recovery of KIP-966: the replica accepts leadership without serving requests, adds its successor to the ISR,
//! and reports a storage error, so that the successor is elected. Kafka 3.2.0's controller runs that election only when a broker starts
//! or stops, or on request, so a warning tells the operator when to trigger it.

mod log_start;
mod peers;
mod warning;

use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::journal::standing::Standing;
use thalweg_metadata::IsrProposal;
use thalweg_runtime::{join_all, join_in_batches};

use super::{ReplicaManager, eligibility, metadata_role};
use crate::bounds::{DISK_CHECK_INTERVAL, ROLE_CHANGES_MAX};
use crate::canary::Canary;
use crate::decision::{AcceptedLoss, Obstacle, Role, Situation, Step, decide};
use crate::electability::Electability;
use crate::leadership::Assignment;
use crate::replica::NO_LEADER;
use crate::report::Trust;
pub(super) use peers::with_former_logs;
use warning::{Warning, Warnings};

/// A replica whose log is in doubt.
struct Doubt {
    id: PartitionId,
    name: TopicPartition,
    partition: Assignment,
}

/// Starts the task that compares the shard's logs, unless it is running. The task ends when none is in doubt.
pub(super) fn start(replicas: &Rc<ReplicaManager>) {
    if replicas.is_comparing.replace(true) {
        return;
    }
    let (io, replicas) = (&replicas.io, Rc::clone(replicas));
    let compare = async move {
        let lag_max = replicas.membership().map(|membership| membership.lag_max()).unwrap_or_default();
        let (deadline, warnings) = (replicas.io.now().after(lag_max), Warnings::default());
        loop {
            replicas.io.sleep(DISK_CHECK_INTERVAL).await;
            let doubted = doubted(&replicas);
            if doubted.is_empty() {
                break;
            }
            // Before the connector has its settings, every replica would seem unreachable.
            if !replicas.connector.is_pending() {
                run_round(&replicas, doubted, deadline, &warnings).await;
            }
        }
        replicas.steps.borrow_mut().clear();
        replicas.is_comparing.set(false);
    };
    io.spawn("log comparison", compare).detach();
}

/// The replicas that have been given a role, and whose logs are in doubt.
fn doubted(replicas: &ReplicaManager) -> BTreeSet<PartitionId> {
    let offline = replicas.offline.borrow();
    let refused = offline
        .keys()
        .copied()
        .filter(|id| replicas.trust(*id) != Trust::Complete || replicas.needs_copy(*id));
    let is_trimmed = |id: &PartitionId| {
        replicas.role_epoch(*id).is_some()
            && replicas.storage.log(*id).is_some_and(|log| replicas.is_trimmed(&log))
    };
    let trimmed = replicas.storage.partitions_with(|standing| standing.trimmed_below.is_some());
    refused.chain(trimmed.into_iter().filter(is_trimmed)).collect()
}

/// `deadline`: until when an unverified log waits for the other ISR members.
async fn run_round(
    replicas: &Rc<ReplicaManager>,
    doubted: BTreeSet<PartitionId>,
    deadline: Monotonic,
    warnings: &Warnings,
) {
    let doubts = Vec::from_iter(doubted.into_iter().filter_map(|id| Doubt::of(replicas, id)));
    replicas.steps.borrow_mut().retain(|id, _| doubts.binary_search_by_key(id, |doubt| doubt.id).is_ok());
    let reports = peers::ask_all(replicas, &doubts).await;
    let settle = async |doubt: &Doubt| {
        let role_epoch = replicas.role_epoch(doubt.id);
        let now = situation(replicas, doubt, &reports, replicas.io.now() >= deadline);
        let step = carry_out(replicas, doubt, &now, decide(&now), (deadline, warnings)).await;
        // The replica may have taken a role meanwhile, and must not find this step when it next needs one.
        if now.role == role_of(replicas, doubt.id) && role_epoch <= replicas.role_epoch(doubt.id) {
            replicas.steps.borrow_mut().insert(doubt.id, step);
        }
        match step {
            Step::HandOver { to, .. } if doubt.partition.leader == now.broker => {
                Some(handover(replicas, doubt, to))
            }
            _ => None,
        }
    };
    let handovers = join_in_batches(doubts.iter().map(&settle), ROLE_CHANGES_MAX).await;
    // The responses are ignored: the next round reads the outcome from the metadata.
    let proposals = doubts.iter().zip(handovers).filter_map(|(doubt, proposal)| {
        Some(replicas.control_plane.alter_isr(doubt.name.clone(), proposal?))
    });
    join_all(proposals.collect()).await;
}

impl Doubt {
    /// None if the other replicas' logs make no difference now.
    fn of(replicas: &ReplicaManager, id: PartitionId) -> Option<Doubt> {
        let log = replicas.storage.log(id);
        let (name, partition) = match replicas.offline.borrow().get(&id) {
            Some(offline) => {
                (offline.name.clone(), eligibility::latest_assignment(replicas, id, &offline.assignment)?)
            }
            None => (log.as_ref()?.name().clone(), eligibility::known_assignment(replicas, id)?),
        };
        let is_in_line = is_electable(replicas, id, &partition)
            && [NO_LEADER, replicas.broker_id()].contains(&partition.leader);
        let has_defect = replicas.needs_copy(id) || log.is_some_and(|log| replicas.is_trimmed(&log));
        (is_in_line || has_defect).then_some(Doubt { id, name, partition })
    }
}

fn is_electable(replicas: &ReplicaManager, id: PartitionId, partition: &Assignment) -> bool {
    partition.isr.contains(&replicas.broker_id())
        || Electability::of(&replicas.metadata.image(), id).is_fallback_leader
}

fn role_of(replicas: &ReplicaManager, id: PartitionId) -> Role {
    match replicas.offline.borrow().get(&id) {
        Some(_) if replicas.table.get(id).is_none() => Role::NeverTaken,
        Some(offline) if offline.is_refused => Role::Refused,
        _ => Role::Taken,
    }
}

fn situation(
    replicas: &ReplicaManager,
    doubt: &Doubt,
    reports: &peers::Reports,
    is_overdue: bool,
) -> Situation {
    let (Doubt { id, partition, .. }, image) = (doubt, replicas.metadata.image());
    let eligible = image.partition_state(*id).into_iter().flat_map(|state| &state.placement.elr);
    let adding = replicas.offline.borrow().get(id).map_or(0, |offline| offline.adding);
    // A log that may be in an offline directory is not created again.
    let has_all_dirs = replicas.storage.volumes().len() == replicas.config.log_dirs.len();
    let spare_bytes = replicas.storage.volumes().iter().map(|volume| volume.disk_space.spare_bytes());
    let (others, unregistered) = reports.of(doubt);
    Situation {
        broker: image.broker.id,
        own: replicas.own_report(*id),
        partition: partition.clone(),
        members: partition.isr.iter().chain(eligible).copied().collect(),
        others,
        unregistered,
        is_electable: is_electable(replicas, *id, partition),
        role: role_of(replicas, *id),
        must_copy: replicas.needs_copy(*id),
        spare_bytes: spare_bytes.max().filter(|_| has_all_dirs).unwrap_or(0),
        copies_min: replicas.min_isr(*id).min(partition.replicas.len().saturating_sub(adding)),
        accepted_loss: match replicas.allows_unclean_election(*id) {
            _ if replicas.offline.borrow().get(id).is_some_and(|offline| offline.is_uncleanly_elected) => {
                AcceptedLoss::Unreachable
            }
            false => AcceptedLoss::None,
            true if replicas.follows_metadata_log() => AcceptedLoss::Unreachable,
            true => AcceptedLoss::Displaced,
        },
        is_overdue,
    }
}

/// Does what must precede the step, and returns it. If that fails, the replica waits for the next round.
async fn carry_out(
    replicas: &Rc<ReplicaManager>,
    doubt: &Doubt,
    now: &Situation,
    step: Step,
    (deadline, warnings): (Monotonic, &Warnings),
) -> Step {
    let (Doubt { id, name, partition }, wait) = (doubt, Step::Wait(Obstacle::Others));
    if let Some(warning) = reassignment_in_the_way(replicas, *id, step) {
        warnings.log(replicas, doubt, warning);
        return wait;
    }
    let start_of = |broker| now.others.iter().find(|(id, _)| *id == broker).map(|(_, report)| report.start);
    let is_prepared = match step {
        Step::Lead { deleted } => {
            let start = replicas.storage.log(*id).map(|log| log.log_start().get());
            log_start::pass_on(replicas, (*id, name), deleted, (now.broker, start)).await
        }
        Step::HandOver { to, deleted } => {
            let is_prepared = log_start::pass_on(replicas, (*id, name), deleted, (to, start_of(to))).await
                && remember_incomplete(replicas, doubt).await;
            if is_prepared {
                warnings.note_handover(doubt, to, partition.leader == now.broker);
            }
            is_prepared
        }
        Step::CopyAgain => {
            set_aside(replicas, doubt).await;
            false
        }
        Step::Accept => {
            replicas
                .storage
                .raise_standing(*id, |standing| Standing { trimmed_below: None, ..standing })
                .await;
            true
        }
        Step::Wait(obstacle) => {
            warnings.log(replicas, doubt, Warning::Waiting(obstacle, deadline));
            true
        }
        Step::Leave | Step::Follow | Step::Keep => true,
    };
    if is_prepared { step } else { wait }
}

/// A KRaft controller completes a reassignment with its next change of the partition, and may then remove the best log.
fn reassignment_in_the_way(replicas: &ReplicaManager, id: PartitionId, step: Step) -> Option<Warning> {
    let image = replicas.metadata.image();
    let is_removed =
        |broker| image.partition_state(id).is_none_or(|state| state.placement.removing.contains(&broker));
    let would_replace_others = replicas.follows_metadata_log()
        && Electability::of(&image, id).would_replace_others
        && !Canary::ReassignmentCompletedWithoutLog.is_active();
    match step {
        Step::Lead { .. } => None,
        Step::HandOver { to, .. } if !is_removed(to) => None,
        _ if metadata_role::must_not_change(replicas, id) => Some(Warning::ElectedInReassignment),
        Step::HandOver { to, .. } if would_replace_others => Some(Warning::RemovedSuccessor(to)),
        _ => None,
    }
}

/// To be elected for a handover, the replica gives up its directory "lost", which is all that would keep it from leading after a restart.
async fn remember_incomplete(replicas: &ReplicaManager, Doubt { id, name, .. }: &Doubt) -> bool {
    // The replica may have taken a role while the other brokers were asked.
    let _role_lock = replicas.role_locks.lock(*id).await;
    if !replicas.offline.borrow().contains_key(id) {
        return false;
    }
    let stored = replicas.storage.lower_standing(*id, Standing::INCOMPLETE).await;
    stored.inspect_err(|error| tracing::warn!("Partition {name} stays offline: {error}. Retrying.")).is_ok()
}

/// Leaves the replica without a log. It then takes its role again, and fetches from the beginning.
async fn set_aside(replicas: &ReplicaManager, Doubt { id, name, partition }: &Doubt) {
    let _role_lock = replicas.role_locks.lock(*id).await;
    let is_unchanged = replicas.offline.borrow().get(id).is_some_and(|offline| {
        offline.is_refused
            && eligibility::latest_assignment(replicas, *id, &offline.assignment).as_ref() == Some(partition)
    });
    // A fetcher may be appending or truncating.
    if !is_unchanged || replicas.table.get(*id).is_some_and(|replica| replica.is_locked()) {
        return;
    }
    let renamed = async {
        replicas.cancel_move(*id).await?;
        replicas.storage.set_aside(*id).await
    };
    if let Err(error) = renamed.await {
        tracing::warn!("Failed to set the log of {name} aside: {error}. Retrying.");
    }
    if let (None, Some(aside)) = (replicas.storage.log(*id), replicas.storage.aside(*id)) {
        replicas.table.remove(*id);
        replicas.forget_defects(*id);
        tracing::warn!(
            event = "replica_copied_again",
            "Copying {name} again from broker {}. The former log stays in {} until the replica is in sync.",
            partition.leader,
            aside.display()
        );
    }
}

/// The proposal that adds `successor` to the ISR, so that the controller can elect it.
fn handover(replicas: &ReplicaManager, Doubt { id, partition, .. }: &Doubt, successor: i32) -> IsrProposal {
    let image = replicas.metadata.image();
    IsrProposal {
        topic_id: id.topic,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr: vec![image.broker.id, successor],
        broker_epochs: vec![-1, image.live_broker(successor).map_or(-1, |broker| broker.epoch)],
    }
}
