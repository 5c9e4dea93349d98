//! Reconciles this broker's logs with the cluster's metadata, by topic id. Runs on the controller shard.
//!
//! A controller sends StopReplica only to live brokers, and forgets the pending ones when it fails. So a broker looks at all its
//! logs whenever it or the controller is new to the other, and afterwards at those whose assignments change.
//!
//! ```text
//! deletions that it has missed -> logs that the image does not assign to it -> their nodes in the store -> `verdict`
//! ```
//! Invariants: the image may be partial or outdated, so it only selects the logs to look at, and the store decides. A log is deleted
//! only if the store says so of its topic id, or if this broker was `replaced`. Any other log that is not this broker's is renamed to `-stray`.

mod missed;
mod replaced;
mod verdict;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_metadata::MetadataDelta;
use thalweg_node_store::{Session, StoreError};
use thalweg_replication::{FoundLog, ReplicaManager, RoleChange, StrayReason};
use thalweg_runtime::{CONTROLLER_SHARD, InTurns, detached_call_on, join_in_batches};

pub(super) use self::missed::delete_logs as finish_missed_deletions;
use self::replaced::Successors;
use self::verdict::{Stored, Verdict};
use super::member::ClusterMember;
use crate::bounds::{
    LOGS_RECONCILED_AT_ONCE, RECONCILIATION_BACKOFF, RECONCILIATION_DELAY, RECONCILIATION_WAIT_MAX,
};
use crate::cluster::Cluster;
use crate::node::{StateNode, path};

/// The logs that are to be looked at.
#[derive(Default)]
pub(super) struct Reconciliation {
    wants_all: Cell<bool>,
    is_checking_all: Cell<bool>,
    /// The partitions that the metadata has taken from this broker, or may have.
    suspects: RefCell<BTreeSet<PartitionId>>,
    /// The registration in which all logs were last looked at.
    broker_epoch: Cell<Option<i64>>,
    changed: Notify,
}

impl Reconciliation {
    /// Has all logs looked at.
    pub(super) fn check_all(&self) {
        self.wants_all.set(true);
        self.changed.notify_all();
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition() {
                return;
            }
            changed.await;
        }
    }
}

/// Has the logs looked at that a change of the image may have taken from this broker.
pub(super) async fn note_change(member: &ClusterMember, change: &MetadataDelta) {
    let moved = change.partitions.iter().filter(|(_, what)| what.has_replicas).map(|(id, _)| *id);
    let ids = moved.chain(change.removed.values().flat_map(|topic| topic.partition_ids()));
    let pending = &member.reconciliation;
    ids.for_each_in_turns(&member.io, |id| _ = pending.suspects.borrow_mut().insert(id)).await;
    pending.changed.notify_all();
}

/// Waits a little for the first reconciliation of this registration, because a stray may have the directory name that a role needs.
pub(super) async fn await_first(member: &Rc<ClusterMember>) {
    let waited = detached_call_on(member, CONTROLLER_SHARD, |there| async move {
        let (pending, broker_epoch) = (&there.reconciliation, there.cluster.get()?.broker_epoch());
        let is_done = || {
            pending.broker_epoch.get() == broker_epoch
                || !pending.wants_all.get() && !pending.is_checking_all.get()
        };
        there.io.timeout(RECONCILIATION_WAIT_MAX, pending.until(is_done)).await.ok()
    });
    // A role that comes too early is refused, and requested again.
    let _in_time = waited.await;
}

/// Looks at all logs before a broker registers that has been a member, and that the store does not know. Its logs may be of an
/// abandoned copy of this cluster, with the same topic ids and leader epochs. Once the broker has registered, the controller may
/// give it replicas of those partitions, and no follower could tell the two histories apart.
pub(super) async fn set_aside_former_logs(
    member: &ClusterMember,
    cluster: &Cluster,
    replicas: &Rc<ReplicaManager>,
) {
    let round = Round {
        pending: &member.reconciliation,
        cluster,
        replicas,
        repeated: &BTreeSet::new(),
        successors: None,
    };
    let _repeated_after_the_registration = round.reconcile(replicas.unassigned_logs(None).await).await;
}

/// Reconciles until the broker shuts down.
pub(super) async fn run(member: Rc<ClusterMember>) {
    let (io, pending) = (&member.io, &member.reconciliation);
    let (mut unfinished, mut has_missed_deletions) = (BTreeSet::new(), false);
    loop {
        let news = pending.until(|| pending.wants_all.get() || !pending.suspects.borrow().is_empty());
        match unfinished.is_empty() && !has_missed_deletions {
            true => news.await,
            false => _ = io.timeout(RECONCILIATION_BACKOFF, news).await,
        }
        let mut suspects = pending.suspects.take();
        // StopReplica usually follows the metadata at once, and saves the reads.
        let _elapsed = io.timeout(RECONCILIATION_DELAY, pending.until(|| pending.wants_all.get())).await;
        let (Some(cluster), Ok(replicas)) = (member.cluster.get(), member.replicas()) else { return };
        if replicas.membership().is_none_or(|membership| membership.is_stopping()) {
            return;
        }
        let (checks_all, broker_epoch) = (pending.wants_all.take(), cluster.broker_epoch());
        pending.is_checking_all.set(checks_all);
        if checks_all || has_missed_deletions {
            has_missed_deletions = !missed::delete_logs(&member).await;
        }
        suspects.extend(&unfinished);
        let logs = replicas.unassigned_logs((!checks_all).then_some(suspects)).await;
        let successors = match !logs.is_empty() && (checks_all || !unfinished.is_empty()) {
            true => {
                Box::pin(Successors::read(&member, cluster.session(), cluster.id())).await.unwrap_or_default()
            }
            false => None,
        };
        let round = Round { pending, cluster, replicas: &replicas, repeated: &unfinished, successors };
        unfinished = round.reconcile(logs).await;
        if checks_all {
            pending.broker_epoch.set(broker_epoch);
            pending.is_checking_all.set(false);
            pending.changed.notify_all();
        }
    }
}

struct Round<'a> {
    pending: &'a Reconciliation,
    cluster: &'a Cluster,
    replicas: &'a Rc<ReplicaManager>,
    /// The logs that the previous round has left unfinished. Their failures are not logged again.
    repeated: &'a BTreeSet<PartitionId>,
    successors: Option<Successors<'a>>,
}

impl Round<'_> {
    /// Returns the logs that have to be looked at again.
    async fn reconcile(&self, mut logs: Vec<FoundLog>) -> BTreeSet<PartitionId> {
        logs.sort_by(|one, other| one.name.cmp(&other.name));
        let topics = logs.chunk_by(|one, next| one.name.topic == next.name.topic);
        let topics = Vec::from_iter(topics.map(|logs| self.reconcile_topic(logs)));
        join_in_batches(topics.into_iter(), LOGS_RECONCILED_AT_ONCE).await.into_iter().flatten().collect()
    }

    async fn reconcile_topic(&self, logs: &[FoundLog]) -> Vec<PartitionId> {
        let verdicts = self.verdicts(self.cluster.session(), logs).await.unwrap_or_else(|error| {
            tracing::debug!(
                "Failed to read the assignment of topic {}: {error}. Retrying.",
                logs[0].name.topic
            );
            vec![Verdict::Later; logs.len()]
        });
        let outcomes = logs.iter().zip(verdicts).map(|(log, verdict)| self.carry_out(log, verdict));
        let outcomes = join_in_batches(outcomes, LOGS_RECONCILED_AT_ONCE).await;
        logs.iter().zip(outcomes).filter(|(_, is_done)| !is_done).map(|(log, _)| log.id).collect()
    }

    /// The verdicts on logs of one topic name.
    async fn verdicts(&self, store: &Session, logs: &[FoundLog]) -> Result<Vec<Verdict>, StoreError> {
        let name = &logs[0].name.topic;
        store.with_retries(|store| store.sync()).await?;
        // The mark is removed after the topic's node, so it is read before that.
        let mark = path::delete_topic(name);
        let is_marked = store.with_retries(|store| store.exists(&mark, false)).await?.is_some();
        // The states are read first: if the assignment then lacks this broker, any role that it gets later has a higher epoch.
        let paths = Vec::from_iter(logs.iter().map(|log| path::state(name, log.id.index)));
        let states = store.get_all(&paths, false).await?;
        let topic = store.with_retries(|store| store.get(&path::topic(name), false)).await?;
        let topic = Stored::parse(topic);
        // A store that was restored from a backup ends all registrations.
        let has_followed =
            self.cluster.broker_epoch().is_some_and(|now| self.pending.broker_epoch.get() == Some(now));
        let verdict = async |(log, state)| {
            let state = Stored::parse(state);
            match (Verdict::of(self.cluster.id(), log, &topic, &state, has_followed), state) {
                // This broker may have confirmed the deletion while the log's directory was offline. No change of the image follows then.
                (Verdict::Keep, _) if is_marked => Verdict::Later,
                (stray @ Verdict::SetAside(StrayReason::NotAssigned(_)), Stored::Present(state)) => {
                    self.verdict_of_successors(log, &state).await.unwrap_or(stray)
                }
                (verdict, _) => verdict,
            }
        };
        Ok(join_in_batches(logs.iter().zip(states).map(verdict), LOGS_RECONCILED_AT_ONCE).await)
    }

    /// None if the log is a stray. A leader that cannot tell is asked once more.
    async fn verdict_of_successors(&self, log: &FoundLog, state: &StateNode) -> Option<Verdict> {
        match Box::pin(self.successors.as_ref()?.have(log, state)).await {
            Ok(are_complete) => are_complete.then_some(Verdict::Delete { leader_epoch: state.leader_epoch }),
            Err(_) => (!self.repeated.contains(&log.id)).then_some(Verdict::Later),
        }
    }

    /// Returns whether the log needs no further attention.
    async fn carry_out(&self, log: &FoundLog, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Keep => true,
            Verdict::Later => false,
            Verdict::SetAside(reason) => {
                set_aside(self.replicas, log, reason, !self.repeated.contains(&log.id)).await
            }
            Verdict::Delete { leader_epoch } => {
                tracing::info!(
                    event = "removed_replica_deleted",
                    "Deleting the log of {}: a reassignment has removed this broker from its replicas",
                    log.name
                );
                let stop = RoleChange::Stop { id: log.id, leader_epoch, deletes: true };
                self.replicas.apply_all(vec![stop]).await.iter().all(Result::is_ok)
            }
        }
    }
}

/// Returns whether the log has been renamed.
async fn set_aside(
    replicas: &Rc<ReplicaManager>,
    log: &FoundLog,
    reason: StrayReason,
    logs_failure: bool,
) -> bool {
    replicas.set_aside(log, reason.clone()).await.unwrap_or_else(|error| {
        if logs_failure {
            tracing::error!(
                event = "stray_log",
                "Failed to rename the stray log of {} ({reason}): {error}. This is retried until the log directory works again",
                log.name
            );
        }
        false
    })
}
