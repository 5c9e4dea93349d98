//! The active controller, from its election until it resigns. It reads changes from ZooKeeper, writes the changes that [`State`]
//! computes, and sends each broker its updates.
//!
//! One task does all of this in rounds, so no decision is based on half of a change. Every watch is set
//! before the read that it covers.

mod balancing;
mod channel;
mod deferral;
mod deletion;
mod listing;
mod members;
mod plan;
mod reading;
mod reassignment;
mod request;
mod walk;
mod writing;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use balancing::StoredIntent;
use deferral::Deferrals;
use plan::ReassignmentPlan;
use request::Command;
use thalweg_config::ControllerConfig;
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};
use thalweg_engine_core::reactor::{Io, Task};
use thalweg_net::Connector;
use thalweg_node_store::{Op, Session, StoreError};

use super::super::error::ClusterError;
use super::super::node::path;
use super::fence::{Fence, WriteError};
use super::state::State;
use crate::bounds::{
    CONTROLLER_BACKOFF, FIRST_MISSED_DELETION_CHECK_AFTER, FIRST_REBALANCE_AFTER,
    MISSED_DELETION_CHECK_INTERVAL, OFFLINE_REPLICA_RETRY_INTERVAL,
};

/// This controller has resigned, because another broker is or may be the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this broker is no longer the active controller")]
pub(super) struct Resigned;

/// The ZooKeeper state that the next round has to read again.
#[derive(Default)]
struct PendingReads {
    brokers: Cell<bool>,
    topics: Cell<bool>,
    deletions: Cell<bool>,
    /// The notifications of failed log directories.
    failures: Cell<bool>,
    /// The marker node that `__consumer_offsets` has records which not every broker can read.
    group_records: Cell<bool>,
    members: Cell<bool>,
    /// The brokers that should not lead, if they have changed.
    demoted: Cell<Option<BTreeSet<i32>>>,
    /// The controller epoch, to check that this broker is still the controller.
    election: Cell<bool>,
    /// The two nodes in which tools request reassignments and preferred leader elections.
    reassignment_plan: Cell<bool>,
    election_plan: Cell<bool>,
    /// The records of missed deletions, to remove the expired ones.
    missed_deletions: Cell<bool>,
    /// Topics whose node has changed, or that have a changed `state` node which could not be parsed before.
    changed: RefCell<BTreeSet<String>>,
}

impl PendingReads {
    fn mark_all(&self) {
        let nodes = [&self.election, &self.reassignment_plan, &self.election_plan, &self.group_records];
        let folders = [&self.brokers, &self.topics, &self.deletions, &self.failures];
        self.members.set(true);
        nodes.into_iter().chain(folders).for_each(|flag| flag.set(true));
    }
}

/// The controller, while this broker holds that role.
pub struct ActiveController {
    pub(super) io: Io,
    pub(super) zk: Rc<Session>,
    id: i32,
    config: ControllerConfig,
    /// Opens connections to brokers.
    connector: Arc<Connector>,
    pub(super) fence: Fence,
    pub(super) state: RefCell<State>,
    /// The default of `unclean.leader.election.enable`, for topics that do not set it.
    allows_unclean: Rc<Cell<bool>>,
    unread: PendingReads,
    deferrals: Deferrals,
    commands: RefCell<Vec<Command>>,
    /// Held by the request that creates, expands or deletes topics.
    pub(super) admin_lock: Semaphore,
    plan: RefCell<ReassignmentPlan>,
    members: RefCell<members::StoredMembers>,
    /// Notified when there is something to read, to write or to respond to.
    work: Notify,
    /// Notified when an outbox may have something to send, and after each round.
    outbox_changed: Notify,
    /// For each broker: notified when the link to it has been repaired.
    relinked: RefCell<BTreeMap<i32, Notify>>,
    has_resigned: Cell<bool>,
}

impl ActiveController {
    pub(super) fn new(
        io: &Io,
        zk: &Rc<Session>,
        id: i32,
        config: ControllerConfig,
        fence: Fence,
        connector: Arc<Connector>,
        allows_unclean: Rc<Cell<bool>>,
    ) -> Rc<ActiveController> {
        let unread = PendingReads::default();
        unread.mark_all();
        Rc::new(ActiveController {
            io: io.clone(),
            zk: Rc::clone(zk),
            id,
            config,
            state: RefCell::new(State::new(id, fence.epoch, connector.listener().to_owned())),
            connector,
            fence,
            allows_unclean,
            unread,
            deferrals: Deferrals::default(),
            commands: RefCell::default(),
            admin_lock: Semaphore::new(1),
            plan: RefCell::default(),
            members: RefCell::default(),
            work: Notify::new(),
            outbox_changed: Notify::new(),
            relinked: RefCell::default(),
            has_resigned: Cell::new(false),
        })
    }

    /// Handles a watch event for `path`.
    pub(crate) fn changed(&self, path: &str) {
        match path {
            path::BROKERS => self.unread.brokers.set(true),
            path::TOPICS => self.unread.topics.set(true),
            path::DELETE_TOPICS => self.unread.deletions.set(true),
            path::LOG_DIR_EVENTS => self.unread.failures.set(true),
            path::CONTROLLER | path::CONTROLLER_EPOCH => self.unread.election.set(true),
            path::REASSIGN_PARTITIONS => self.unread.reassignment_plan.set(true),
            path::PREFERRED_ELECTION => self.unread.election_plan.set(true),
            path::GROUP_RECORDS => self.unread.group_records.set(true),
            path::MEMBERS => self.unread.members.set(true),
            _ if path.starts_with(path::BROKERS) => self.unread.brokers.set(true),
            _ => match path.strip_prefix(path::TOPICS).and_then(|rest| rest.split('/').nth(1)) {
                Some(topic) => drop(self.unread.changed.borrow_mut().insert(topic.to_owned())),
                None => return,
            },
        }
        self.work.notify_all();
    }

    /// Sets the brokers that should not lead, although they are registered.
    pub(super) fn demote(&self, brokers: BTreeSet<i32>) {
        self.unread.demoted.set(Some(brokers));
        self.work.notify_all();
    }

    /// Resigns, for example because the ZooKeeper session has ended.
    pub fn end(&self) {
        self.has_resigned.set(true);
        self.work.notify_all();
    }

    /// Makes the next round read the topics and the deletion marks.
    pub(super) fn reread_topics(&self) {
        self.unread.topics.set(true);
        self.unread.deletions.set(true);
        self.work.notify_all();
    }

    pub(super) fn random(&self) -> u64 {
        self.io.random()
    }

    /// Whether `condition` becomes true within `limit`. It is evaluated after each round.
    pub(super) async fn wait_until(&self, condition: impl Fn() -> bool, limit: Duration) -> bool {
        let waiting = async {
            loop {
                let round_ended = self.outbox_changed.notified();
                if condition() {
                    return true;
                }
                if self.has_resigned.get() {
                    return false;
                }
                round_ended.await;
            }
        };
        self.io.timeout(limit, waiting).await.unwrap_or(false)
    }

    /// Whether `epoch` is that of the broker's current registration.
    pub fn is_current(&self, broker: i32, epoch: i64) -> bool {
        self.state.borrow().is_current(broker, epoch)
    }

    /// Runs until another broker is the controller, or may be.
    pub(super) async fn run(self: &Rc<Self>) {
        let mut channels: BTreeMap<i32, (i64, Task<()>)> = BTreeMap::new();
        // A cluster's first controller inherits no leader imbalance, so it waits for the full interval.
        let first_wait = |interval| if self.fence.epoch > 1 { FIRST_REBALANCE_AFTER } else { interval };
        let mut next_rebalance =
            self.config.rebalance_interval.map(|interval| self.io.now().after(first_wait(interval)));
        let mut next_retry = self.io.now().after(OFFLINE_REPLICA_RETRY_INTERVAL);
        let mut next_expiry = self.io.now().after(FIRST_MISSED_DELETION_CHECK_AFTER);
        while !self.has_resigned.get() {
            let (work, now) = (self.work.notified(), self.io.now());
            let rebalances = next_rebalance.is_some_and(|at| at <= now);
            if rebalances {
                next_rebalance = self.config.rebalance_interval.map(|interval| now.after(interval));
            }
            if next_retry <= now {
                next_retry = now.after(OFFLINE_REPLICA_RETRY_INTERVAL);
                self.state.borrow_mut().retry_failed_replicas();
            }
            if next_expiry <= now {
                next_expiry = now.after(MISSED_DELETION_CHECK_INTERVAL);
                self.unread.missed_deletions.set(true);
            }
            match self.run_round(rebalances).await {
                Ok(()) => {}
                Err(Failure::Resigned) => break,
                Err(Failure::Transient(error)) => {
                    tracing::warn!(
                        "[Controller id={}] Error while processing changes in the metadata store: {error}. Retrying.",
                        self.id
                    );
                    self.io.sleep(CONTROLLER_BACKOFF).await;
                    self.unread.mark_all();
                    self.work.notify_all();
                }
            }
            self.connect(&mut channels);
            self.outbox_changed.notify_all();
            let next = next_rebalance.map_or(next_retry, |at| at.min(next_retry)).min(next_expiry);
            let next = self.deferrals.next_round(next);
            let _elapsed = self.io.timeout(next.since(self.io.now()), work).await;
        }
        self.has_resigned.set(true);
        self.outbox_changed.notify_all();
        self.reject_commands();
    }

    async fn run_round(&self, rebalances: bool) -> Result<(), Failure> {
        self.read_changes().await?;
        // Write pending changes before running the commands, whose validation relies on an up-to-date state.
        self.settle().await?;
        let commands = std::mem::take(&mut *self.commands.borrow_mut());
        for command in commands {
            self.execute(command).await?;
        }
        if rebalances {
            let changes = self.state.borrow().rebalance(self.config.imbalance_percent_max);
            self.write(changes).await?;
        }
        self.settle().await?;
        let completed_reassignments = self.deferrals.completions(&self.state.borrow(), self.io.now());
        self.write_reassignments(completed_reassignments).await?;
        self.follow_plans().await?;
        self.keep_members().await?;
        if self.unread.missed_deletions.replace(false) {
            self.expire_missed_deletions().await?;
        }
        let excused = self.excused_brokers().await?;
        self.settle().await?;
        let deleted = self.state.borrow().deleted(&excused);
        for name in deleted {
            self.remove_topic(&name).await?;
            // Elections and requests do not wait for thousands of topics. Both have triggered the next round.
            if self.unread.brokers.get() || !self.commands.borrow().is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn read_changes(&self) -> Result<(), Failure> {
        if self.unread.election.replace(false) && !self.fence.is_current(&self.zk).await? {
            return Err(Failure::Resigned);
        }
        if self.unread.brokers.replace(false) {
            self.read_brokers().await?;
        }
        if let Some(demoted) = self.unread.demoted.take() {
            self.state.borrow_mut().set_demoted(demoted);
        }
        if self.unread.group_records.replace(false) {
            self.read_group_records_mark().await?;
        }
        if self.read_due_topics().await? {
            // Read the deletion marks again: one may be for a topic that was unknown until now.
            self.unread.deletions.set(true);
        }
        if self.unread.deletions.replace(false) {
            self.read_deletion_marks().await?;
        }
        if self.unread.failures.replace(false) {
            self.read_log_dir_events().await?;
        }
        if self.unread.members.replace(false) {
            self.read_members().await?;
        }
        self.state.borrow_mut().set_loaded();
        Ok(())
    }

    /// Deletes nodes in this order, with fenced writes. A missing node is not an error.
    async fn delete_nodes(&self, paths: impl IntoIterator<Item = String>) -> Result<(), Failure> {
        let paths: Vec<String> = paths.into_iter().collect();
        let delete = |some: &[String]| self.fence.write(&self.zk, some.iter().map(Op::delete).collect());
        // Nodes of one depth do not depend on each other, so they can share a multi.
        let depth = |path: &String| path.matches('/').count();
        let levels = paths.chunk_by(|one, next| depth(one) == depth(next));
        let batches = levels.flat_map(|level| level.chunks(self.zk.kind().nodes_at_once));
        let mut individually = Vec::new();
        for (deleted, some) in batches.map(|some| (delete(some), some)).collect::<Vec<_>>() {
            match deleted.await {
                Ok(_) => {}
                Err(WriteError::At(..)) => individually.extend(some),
                Err(cause) => return Err(Failure::write_failed(&some[0], cause)),
            }
        }
        let in_flight = individually.into_iter().map(|path| (delete(std::slice::from_ref(path)), path));
        for (deleted, path) in in_flight.collect::<Vec<_>>() {
            match deleted.await {
                Ok(_) | Err(WriteError::At(_, StoreError::NoNode)) => {}
                Err(cause) => return Err(Failure::write_failed(path, cause)),
            }
        }
        Ok(())
    }
}

/// Why a round ended early.
enum Failure {
    Resigned,
    /// An error after which the round is retried.
    Transient(String),
}

impl Failure {
    fn write_failed(path: &str, cause: WriteError) -> Failure {
        let error = match cause {
            WriteError::Fenced => return Failure::Resigned,
            WriteError::At(_, error) => error,
            WriteError::Unknown => StoreError::ConnectionLoss,
        };
        Failure::Transient(format!("failed to change {path}: {error}"))
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        match error {
            StoreError::Closed | StoreError::SessionExpired => Failure::Resigned,
            error => Failure::Transient(error.to_string()),
        }
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Failure {
        Failure::Transient(error.to_string())
    }
}
