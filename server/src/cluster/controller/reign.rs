//! A controller from its election until another one is elected: it reads what has changed in ZooKeeper, writes what [`State`]
//! wants, and sends each broker what it has to know.
//!
//! One task does all of it in turn, so a decision is never made on half of a change. Every watch is set before the reading that
//! it is for.

mod channel;
mod deletion;
mod moving;
mod plan;
mod reading;
mod request;
mod writing;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine::reactor::sync::{Notify, Semaphore};
use thalweg_engine::reactor::{Io, Task};

use super::super::error::ClusterError;
use super::super::node::path;
use super::fence::{Fence, Unwritten};
use super::state::State;
use crate::bounds::{CONTROLLER_PAUSE, FIRST_REBALANCE_AFTER, OFFLINE_REPLICA_RETRY_INTERVAL};
use crate::config::ControllerConfig;
use crate::security::Connector;
use crate::zookeeper::{Op, ZkError, ZooKeeper};

use plan::ReassignmentPlan;
use request::Ask;

/// Another broker is controller, or may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this broker is not the controller any more")]
pub struct Resigned;

/// What has to be read again.
#[derive(Default)]
struct Unread {
    brokers: Cell<bool>,
    topics: Cell<bool>,
    deletions: Cell<bool>,
    /// Brokers that have lost a log directory.
    failures: Cell<bool>,
    /// Whether this broker still is the controller.
    election: Cell<bool>,
    /// The two nodes in which tools ask for reassignments and preferred elections.
    reassignment_plan: Cell<bool>,
    election_plan: Cell<bool>,
    /// Topics whose own node has changed, or a `state` node that could not be parsed.
    changed: RefCell<BTreeSet<String>>,
}

impl Unread {
    fn mark_all(&self) {
        let nodes = [&self.election, &self.reassignment_plan, &self.election_plan];
        let folders = [&self.brokers, &self.topics, &self.deletions, &self.failures];
        nodes.into_iter().chain(folders).for_each(|flag| flag.set(true));
    }
}

/// See the module.
pub struct Reign {
    pub(super) io: Io,
    pub(super) zk: Rc<ZooKeeper>,
    id: i32,
    config: ControllerConfig,
    /// The way to brokers.
    connector: Arc<Connector>,
    pub(super) fence: Fence,
    pub(super) state: RefCell<State>,
    /// `unclean.leader.election.enable` of topics that do not set it.
    may_lose: Rc<Cell<bool>>,
    unread: Unread,
    asks: RefCell<Vec<Ask>>,
    /// Held by the request that creates, expands or deletes topics.
    pub(super) admin_lock: Semaphore,
    plan: RefCell<ReassignmentPlan>,
    /// There is something to read, to write or to answer.
    work: Notify,
    /// There is something to send.
    mail: Notify,
    over: Cell<bool>,
}

impl Reign {
    pub(super) fn new(
        io: &Io,
        zk: &Rc<ZooKeeper>,
        id: i32,
        config: ControllerConfig,
        fence: Fence,
        connector: Arc<Connector>,
        may_lose: Rc<Cell<bool>>,
    ) -> Rc<Reign> {
        let unread = Unread::default();
        unread.mark_all();
        Rc::new(Reign {
            io: io.clone(),
            zk: Rc::clone(zk),
            id,
            config,
            state: RefCell::new(State::new(id, fence.epoch, connector.listener().to_owned())),
            connector,
            fence,
            may_lose,
            unread,
            asks: RefCell::default(),
            admin_lock: Semaphore::new(1),
            plan: RefCell::default(),
            work: Notify::new(),
            mail: Notify::new(),
            over: Cell::new(false),
        })
    }

    /// A watch has told of a change.
    pub(in super::super) fn changed(&self, path: &str) {
        match path {
            path::BROKERS => self.unread.brokers.set(true),
            path::TOPICS => self.unread.topics.set(true),
            path::DELETE_TOPICS => self.unread.deletions.set(true),
            path::LOG_DIR_EVENTS => self.unread.failures.set(true),
            path::CONTROLLER | path::CONTROLLER_EPOCH => self.unread.election.set(true),
            path::REASSIGN_PARTITIONS => self.unread.reassignment_plan.set(true),
            path::PREFERRED_ELECTION => self.unread.election_plan.set(true),
            _ if path.starts_with(path::BROKERS) => self.unread.brokers.set(true),
            _ => match path.strip_prefix(path::TOPICS).and_then(|rest| rest.split('/').nth(1)) {
                Some(topic) => drop(self.unread.changed.borrow_mut().insert(topic.to_owned())),
                None => return,
            },
        }
        self.work.notify_all();
    }

    /// The session has ended, and the election with it.
    pub(in super::super) fn end(&self) {
        self.over.set(true);
        self.work.notify_all();
    }

    /// Reads what may have changed, and acts on it, before anything else is done.
    pub(super) fn look(&self) {
        self.unread.topics.set(true);
        self.unread.deletions.set(true);
        self.work.notify_all();
    }

    pub(super) fn random(&self) -> u64 {
        self.io.random()
    }

    /// Whether `is_so` becomes true within `limit`; it is asked after each turn.
    pub(super) async fn wait_until(&self, is_so: impl Fn() -> bool, limit: Duration) -> bool {
        let waiting = async {
            loop {
                let turned = self.mail.notified();
                if is_so() {
                    return true;
                }
                if self.over.get() {
                    return false;
                }
                turned.await;
            }
        };
        self.io.timeout(limit, waiting).await.unwrap_or(false)
    }

    /// Whether a request is of the broker that is registered.
    pub fn is_current(&self, broker: i32, epoch: i64) -> bool {
        self.state.borrow().is_current(broker, epoch)
    }

    /// Runs until another broker is the controller, or may be.
    pub(super) async fn run(self: &Rc<Self>) {
        let mut channels: BTreeMap<i32, (i64, Task<()>)> = BTreeMap::new();
        // A cluster's first controller inherits no imbalance.
        let first_wait = |interval| if self.fence.epoch > 1 { FIRST_REBALANCE_AFTER } else { interval };
        let mut next_rebalance =
            self.config.rebalance_interval.map(|interval| self.io.now().after(first_wait(interval)));
        let mut next_retry = self.io.now().after(OFFLINE_REPLICA_RETRY_INTERVAL);
        while !self.over.get() {
            let (work, now) = (self.work.notified(), self.io.now());
            let rebalances = next_rebalance.is_some_and(|at| at <= now);
            if rebalances {
                next_rebalance = self.config.rebalance_interval.map(|interval| now.after(interval));
            }
            if next_retry <= now {
                next_retry = now.after(OFFLINE_REPLICA_RETRY_INTERVAL);
                self.state.borrow_mut().ask_again();
            }
            match self.turn(rebalances).await {
                Ok(()) => {}
                Err(Failure::Resigned) => break,
                Err(Failure::Trouble(error)) => {
                    tracing::warn!("The controller tries again: {error}");
                    self.io.sleep(CONTROLLER_PAUSE).await;
                    self.unread.mark_all();
                    self.work.notify_all();
                }
            }
            self.connect(&mut channels);
            self.mail.notify_all();
            let next = next_rebalance.map_or(next_retry, |at| at.min(next_retry));
            let _elapsed = self.io.timeout(next.since(self.io.now()), work).await;
        }
        self.over.set(true);
        self.mail.notify_all();
        self.refuse_asks();
    }

    async fn turn(&self, rebalances: bool) -> Result<(), Failure> {
        self.read_changes().await?;
        // Before anybody asks: what is judged below relies on it.
        self.settle().await?;
        let asks = std::mem::take(&mut *self.asks.borrow_mut());
        for ask in asks {
            self.answer(ask).await?;
        }
        if rebalances {
            let changes = self.state.borrow().rebalance(self.config.imbalance_percent_max);
            self.write(changes).await?;
        }
        self.settle().await?;
        let arrived = self.state.borrow().arrived();
        self.write_moves(arrived).await?;
        self.follow_plans().await?;
        self.settle().await?;
        let deleted = self.state.borrow().deleted();
        for name in deleted {
            self.remove_topic(&name).await?;
        }
        Ok(())
    }

    async fn read_changes(&self) -> Result<(), Failure> {
        if self.unread.election.replace(false) && !self.fence.stands(&self.zk).await? {
            return Err(Failure::Resigned);
        }
        if self.unread.brokers.replace(false) {
            self.read_brokers().await?;
        }
        if self.unread.topics.replace(false) || !self.unread.changed.borrow().is_empty() {
            self.read_topics().await?;
            // A mark may be for a topic that was not known yet.
            self.unread.deletions.set(true);
        }
        if self.unread.deletions.replace(false) {
            self.read_deletion_marks().await?;
        }
        if self.unread.failures.replace(false) {
            self.read_failures().await?;
        }
        self.state.borrow_mut().set_loaded();
        Ok(())
    }

    /// Deletes nodes behind the fence, in this order. One that is gone already is no error.
    async fn delete_nodes(&self, paths: impl IntoIterator<Item = String>) -> Result<(), Failure> {
        let delete = |path: String| (self.fence.write(&self.zk, vec![Op::delete(&path)]), path);
        for (deleted, path) in paths.into_iter().map(delete).collect::<Vec<_>>() {
            match deleted.await {
                Ok(_) | Err(Unwritten::At(_, ZkError::NoNode)) => {}
                Err(why) => return Err(Failure::unwritten(&path, why)),
            }
        }
        Ok(())
    }
}

/// What ended a turn.
enum Failure {
    Resigned,
    /// What may be better next time.
    Trouble(String),
}

impl Failure {
    fn unwritten(path: &str, why: Unwritten) -> Failure {
        let error = match why {
            Unwritten::Fenced => return Failure::Resigned,
            Unwritten::At(_, error) => error,
            Unwritten::Unknown => ZkError::ConnectionLoss,
        };
        Failure::Trouble(format!("failed to change {path}: {error}"))
    }
}

impl From<ZkError> for Failure {
    fn from(error: ZkError) -> Failure {
        match error {
            ZkError::Closed | ZkError::SessionExpired => Failure::Resigned,
            error => Failure::Trouble(error.to_string()),
        }
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Failure {
        Failure::Trouble(error.to_string())
    }
}
