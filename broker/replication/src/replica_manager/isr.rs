//! Expands and shrinks the ISR. A leader proposes the change, and the controller confirms it (AlterPartition).
//!
//! With ZooKeeper the confirmation is the response. Under KRaft controllers it is the record in the metadata log, because only the log
//! orders a change of the ISR after a change of `min.insync.replicas`, on which the eligible leader replicas depend.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::{IsrOutcome, IsrProposal};
use thalweg_runtime::Turns;

use super::{ReplicaManager, eligibility};
use crate::bounds::{ISR_CHECKS_PER_LAG, PROPOSAL_BACKOFF, STALE_PROPOSAL_BACKOFF};
use crate::canary::Canary;
use crate::leadership::Leadership;
use crate::proposal::Step;
use crate::replica::Replica;
use crate::statistics::ReplicationTotals;

/// Proposes to add the followers that have caught up.
pub(super) fn maybe_expand(replicas: &Rc<ReplicaManager>, replica: &Rc<Replica>) {
    let expansion = replica.as_leader(|leadership| leadership.isr_expansion(replica.log().high_watermark()));
    // A leader with a full disk does not expand the ISR: two brokers with full disks would hand leadership
    // back and forth.
    if let Some(proposal) = expansion.flatten().filter(|_| replica.log().has_disk_space()) {
        propose(replicas, replica, proposal);
    }
}

/// Under KRaft controllers, the brokers' registrations have that effect already.
pub(super) fn forget_departed(replicas: &ReplicaManager, leadership: &mut Leadership) {
    leadership.forget_departed(|id| {
        replicas.follows_metadata_log() || replicas.metadata.image().live_broker(id).is_some()
    });
}

/// Periodically proposes to remove the followers that have lagged for longer than `lag_max`.
pub(super) async fn expire_followers(replicas: Rc<ReplicaManager>, lag_max: Duration) {
    loop {
        replicas.io.sleep(lag_max / ISR_CHECKS_PER_LAG).await;
        let mut turns = Turns::new(&replicas.io);
        for replica in replicas.table.leaders() {
            turns.step().await;
            // A follower outside the ISR that has stopped fetching must stop holding back the high watermark.
            replica.as_leader_mut(|leadership| forget_departed(&replicas, leadership));
            replica.update_high_watermark(replicas.io.now());
            maybe_shrink(&replicas, &replica);
        }
    }
}

fn maybe_shrink(replicas: &Rc<ReplicaManager>, replica: &Rc<Replica>) {
    let (now, end) = (replicas.io.now(), replica.log().committed());
    let shrink = replica.as_leader(|leadership| {
        leadership.isr_shrink(end, now).inspect(|proposal| log_shrink(replica, leadership, proposal, now))
    });
    if let Some(proposal) = shrink.flatten() {
        propose(replicas, replica, proposal);
    }
}

fn log_shrink(replica: &Replica, leadership: &Leadership, proposal: &IsrProposal, now: Monotonic) {
    let isr = &leadership.assignment().isr;
    for id in isr.iter().filter(|id| !proposal.isr.contains(id)) {
        let (lag, since) = leadership.lag(*id, replica.log().committed(), now).unwrap_or_default();
        tracing::warn!(
            "Shrinking ISR of {} from {isr:?} to {:?}: broker {id} lags by {lag} records and has not caught up for {since:.0?}. \
             Check that it is running, that it can reach this broker, and that its disk keeps up.",
            replica.name(),
            proposal.isr
        );
    }
}

/// Starts a proposal, and the task that sends it.
pub(super) fn propose(replicas: &Rc<ReplicaManager>, replica: &Rc<Replica>, proposal: IsrProposal) {
    replica.begin_proposal(&proposal, replicas.io.cached_now());
    let task = complete_proposal(Rc::clone(replicas), Rc::clone(replica), proposal);
    replicas.io.spawn("ISR proposal", task).detach();
}

async fn complete_proposal(replicas: Rc<ReplicaManager>, replica: Rc<Replica>, proposal: IsrProposal) {
    // The only member of the ISR may keep its epoch after a restart, so first commit every batch that
    // followers may have fetched.
    if proposal.isr.len() == 1
        && !Canary::IsrShrinksBeforeCommit.is_active()
        && !replica.log().wait_for_early_batches().await
    {
        return;
    }
    if replicas.follows_metadata_log() {
        repeat_until_recorded(replicas, replica, proposal).await;
    } else {
        repeat_until_confirmed(replicas, replica, proposal).await;
    }
}

/// Sends a proposal once, and counts its outcome.
async fn send(replicas: &ReplicaManager, replica: &Replica, proposal: &IsrProposal) -> IsrOutcome {
    let isr_size = replica.as_leader(|leadership| leadership.assignment().isr.len());
    let outcome = replicas.control_plane.alter_isr(replica.name().clone(), proposal.clone()).await;
    if let Some(isr_size) = isr_size {
        *replicas.totals.borrow_mut() += ReplicationTotals::of_proposal(isr_size, proposal, &outcome);
    }
    outcome
}

/// Retries a proposal until the controller has accepted or rejected it, or the metadata log has a later
/// state. Only a rejection ends the proposal here: otherwise the proposed members count for the high
/// watermark until the metadata log shows the outcome.
async fn repeat_until_recorded(replicas: Rc<ReplicaManager>, replica: Rc<Replica>, proposal: IsrProposal) {
    let is_open = || replica.as_leader(|leadership| leadership.is_based_on(&proposal)) == Some(true);
    while is_open() {
        let outcome = send(&replicas, &replica, &proposal).await;
        match Step::after(&outcome, &proposal) {
            Step::AwaitRecord => return,
            Step::Repeat(backoff) => replicas.io.sleep(backoff).await,
            Step::Withdraw => {
                // Back off, because this broker's metadata may not show the cause of the rejection yet.
                replicas.io.sleep(PROPOSAL_BACKOFF).await;
                if is_open() {
                    replica.as_leader_mut(|leadership| leadership.end_proposal(None));
                    on_leader_state_change(&replicas, &replica);
                }
                return;
            }
        }
    }
}

/// Handles a change of the leader's state: wakes waiting requests, advances the high watermark, and proposes to drop ill followers
/// from the ISR or to expand it.
pub(super) fn on_leader_state_change(replicas: &Rc<ReplicaManager>, replica: &Rc<Replica>) {
    let shrink = replica.as_leader_mut(|leadership| {
        leadership.avoid(&replicas.verdict.borrow().avoided, || replicas.min_isr(replica.id()));
        leadership.isr_without_avoided()
    });
    replica.note_change(replicas.io.cached_now());
    match shrink.flatten() {
        Some(proposal) => propose(replicas, replica, proposal),
        None => maybe_expand(replicas, replica),
    }
}

pub(super) fn log_expansion(replica: &Replica, before: &[i32], isr: &[i32]) {
    if isr.len() > before.len() {
        tracing::info!("ISR updated to {isr:?} for {}: expanded from {before:?}", replica.name());
    }
}

/// Retries a proposal until its result is known or the leader epoch has ended.
async fn repeat_until_confirmed(replicas: Rc<ReplicaManager>, replica: Rc<Replica>, proposal: IsrProposal) {
    let assignment = || {
        let current = replica.as_leader(|leadership| leadership.assignment().clone());
        current.filter(|current| current.leader_epoch == proposal.leader_epoch)
    };
    let confirmed = loop {
        match send(&replicas, &replica, &proposal).await {
            IsrOutcome::Current(isr, partition_epoch) => break Some((isr, partition_epoch)),
            IsrOutcome::NotAttempted => break None,
            // An earlier attempt may have succeeded, and the new member may be the leader by now, so it
            // counts for the high watermark until the controller sends the actual state (KAFKA-14144). Or the
            // controller itself may be stale (KAFKA-14154).
            IsrOutcome::Stale => replicas.io.sleep(STALE_PROPOSAL_BACKOFF).await,
            IsrOutcome::Failed => replicas.io.sleep(PROPOSAL_BACKOFF).await,
        }
        let Some(assigned) = assignment() else { return };
        let latest = eligibility::latest_assignment(&replicas, replica.id(), &assigned)
            .filter(|latest| latest.leader_epoch == assigned.leader_epoch);
        if let Some(latest) = latest.filter(|latest| latest.partition_epoch > assigned.partition_epoch) {
            break Some((latest.isr, latest.partition_epoch));
        }
    };
    if confirmed.as_ref().is_none_or(|(isr, _)| *isr != proposal.isr) {
        // Back off, because the controller never admits a broker that is shutting down, however often it is proposed.
        replicas.io.sleep(PROPOSAL_BACKOFF).await;
    }
    let Some(before) = assignment() else { return };
    replica.as_leader_mut(|leadership| {
        leadership.end_proposal(confirmed);
        log_expansion(&replica, &before.isr, &leadership.assignment().isr);
    });
    on_leader_state_change(&replicas, &replica);
}
