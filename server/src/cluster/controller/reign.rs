//! A controller from its election until another one is elected: it reads what has changed in ZooKeeper, writes what [`State`]
//! wants, and sends each broker what it has to know.
//!
//! One task does all of it in turn, so a decision is never made on half of a change. Every watch is set before the reading that
//! it is for.

mod channel;
mod moving;
mod reading;
mod request;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine::reactor::sync::Notify;
use thalweg_engine::reactor::{Io, Task};

use super::super::error::ClusterError;
use super::super::node::{self, path};
use super::fence::{Fence, Unwritten};
use super::state::{Change, State};
use crate::bounds::{CHANGES_LOGGED_MAX, CHANGES_WRITTEN_AT_ONCE, CONTROLLER_PAUSE, REBALANCE_EVERY};
use crate::security::Connector;
use crate::zookeeper::{Op, OpReply, ZkError, ZooKeeper};

use reading::read_leadership;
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
    /// Topics whose own node has changed.
    changed: RefCell<BTreeSet<String>>,
}

/// See the module.
pub struct Reign {
    pub(super) io: Io,
    pub(super) zk: Rc<ZooKeeper>,
    id: i32,
    /// The way to brokers.
    connector: Arc<Connector>,
    pub(super) fence: Fence,
    pub(super) state: RefCell<State>,
    /// `unclean.leader.election.enable` of topics that do not set it.
    may_lose: Rc<Cell<bool>>,
    unread: Unread,
    asks: RefCell<Vec<Ask>>,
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
        fence: Fence,
        connector: Arc<Connector>,
        may_lose: Rc<Cell<bool>>,
    ) -> Rc<Reign> {
        let unread = Unread::default();
        let all = [&unread.brokers, &unread.topics, &unread.deletions, &unread.failures];
        all.into_iter().for_each(|flag| flag.set(true));
        Rc::new(Reign {
            io: io.clone(),
            zk: Rc::clone(zk),
            id,
            state: RefCell::new(State::new(id, fence.epoch, connector.listener().to_owned())),
            connector,
            fence,
            may_lose,
            unread,
            asks: RefCell::default(),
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
            _ if path.starts_with(path::BROKERS) => self.unread.brokers.set(true),
            _ => match path.strip_prefix(path::TOPICS).and_then(|rest| rest.strip_prefix('/')) {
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
        self.unread.failures.set(true);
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

    /// Reigns until it is over.
    pub(super) async fn run(self: &Rc<Self>) -> Resigned {
        let mut channels: BTreeMap<i32, (i64, Task<()>)> = BTreeMap::new();
        let mut rebalanced = self.io.now();
        let resigned = loop {
            let work = self.work.notified();
            match self.turn().await {
                Ok(()) => {}
                Err(Failure::Resigned) => break Resigned,
                Err(Failure::Trouble(error)) => {
                    tracing::warn!("The controller tries again: {error}");
                    self.io.sleep(CONTROLLER_PAUSE).await;
                    self.unread.brokers.set(true);
                    self.look();
                }
            }
            self.connect(&mut channels);
            self.mail.notify_all();
            if self.over.get() {
                break Resigned;
            }
            let left = rebalanced.after(REBALANCE_EVERY).since(self.io.now());
            if self.io.timeout(left, work).await.is_err() {
                rebalanced = self.io.now();
                self.state.borrow_mut().ask_again();
                self.mail.notify_all();
                let changes = self.state.borrow().rebalance();
                if matches!(self.write(changes).await, Err(Failure::Resigned)) {
                    break Resigned;
                }
            }
        };
        self.over.set(true);
        self.mail.notify_all();
        self.refuse_asks();
        resigned
    }

    async fn turn(&self) -> Result<(), Failure> {
        if self.unread.brokers.replace(false) {
            self.read_brokers().await?;
        }
        let changed = std::mem::take(&mut *self.unread.changed.borrow_mut());
        if self.unread.topics.replace(false) || !changed.is_empty() {
            self.read_topics(changed).await?;
        }
        if self.unread.deletions.replace(false) {
            let names = self.zk.patiently(|zk| zk.children(path::DELETE_TOPICS, true)).await?;
            names.iter().for_each(|name| self.state.borrow_mut().delete_topic(name));
        }
        if self.unread.failures.replace(false) {
            self.read_failures().await?;
        }
        self.state.borrow_mut().set_loaded();
        // Before anybody asks: what is judged below relies on it.
        self.settle().await?;
        let asks = std::mem::take(&mut *self.asks.borrow_mut());
        for ask in asks {
            self.answer(ask).await?;
        }
        self.settle().await?;
        let arrived = self.state.borrow().arrived();
        if !arrived.is_empty() {
            self.write_moves(arrived).await?;
            self.settle().await?;
        }
        let deleted = self.state.borrow().deleted();
        for name in deleted {
            self.remove_topic(&name).await?;
        }
        Ok(())
    }

    /// Writes until nothing is wanted any more.
    async fn settle(&self) -> Result<(), Failure> {
        loop {
            self.decide().await?;
            let due = self.state.borrow_mut().due();
            if due.is_empty() {
                return Ok(());
            }
            self.write(due).await?;
            self.mail.notify_all();
        }
    }

    /// Writes changes of different partitions side by side. What was not written is read again.
    async fn write(&self, changes: Vec<Change>) -> Result<(), Failure> {
        let topics: BTreeSet<&str> =
            changes.iter().filter(|change| change.is_first).map(|change| &*change.name.0).collect();
        for topic in topics {
            let parent = Op::create(path::partitions(topic), "");
            match self.fence.write(&self.zk, vec![parent]).await {
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                // What is missing then is missed below.
                Ok(_) | Err(Unwritten::At(..) | Unwritten::Unknown) => {}
            }
        }
        let mut told = 0;
        // ZooKeeper syncs each write: thousands of them would take seconds.
        let under_way: Vec<_> = changes
            .chunks(CHANGES_WRITTEN_AT_ONCE)
            .map(|some| (some, self.fence.write(&self.zk, some.iter().flat_map(operations).collect())))
            .collect();
        let mut singly = Vec::new();
        for (some, written) in under_way {
            match written.await {
                Ok(replies) => self.note_written(some, &replies, &mut told),
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                // One that cannot be written is in the way of all.
                Err(_) => singly.extend(some),
            }
        }
        let under_way: Vec<_> = singly
            .into_iter()
            .map(|change| (change, self.fence.write(&self.zk, operations(change))))
            .collect();
        for (change, written) in under_way {
            match written.await {
                Ok(replies) => self.note_written(std::slice::from_ref(change), &replies, &mut told),
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                Err(why) => {
                    let (topic, index) = &change.name;
                    tracing::debug!("{topic}-{index} was not written, and is read again: {why:?}");
                    self.reread(change, why).await?;
                }
            }
        }
        if told > CHANGES_LOGGED_MAX {
            tracing::info!("[Controller id={}] and {} other partitions", self.id, told - CHANGES_LOGGED_MAX);
        }
        Ok(())
    }

    fn note_written(&self, changes: &[Change], replies: &[OpReply], told: &mut usize) {
        let mut replies = replies.iter();
        for change in changes {
            let own = replies.by_ref().take(operations(change).len());
            let version = if let Some(OpReply::Set(stat)) = own.last() { stat.version } else { 0 };
            *told += 1;
            if *told <= CHANGES_LOGGED_MAX {
                let ((topic, index), new) = (&change.name, &change.new);
                tracing::info!(
                    "[Controller id={}] {topic}-{index}: leader {}, epoch {}, in sync {:?}",
                    self.id,
                    new.leader,
                    new.leader_epoch,
                    new.isr
                );
            }
            self.state.borrow_mut().written(change.clone(), version);
        }
    }

    async fn reread(&self, change: &Change, why: Unwritten) -> Result<(), Failure> {
        let (topic, index) = &change.name;
        let found = read_leadership(&self.zk, topic, *index).await?;
        if found.is_none() && matches!(why, Unwritten::At(0, ZkError::NodeExists)) {
            // The partition's own node was made, and the rest was not.
            let state = Op::create(path::state(topic, *index), node::write(&change.new.node()));
            match self.fence.write(&self.zk, vec![state]).await {
                Ok(_) => {
                    self.state.borrow_mut().written(change.clone(), 0);
                    return Ok(());
                }
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                Err(_) => {}
            }
        }
        if found.is_none() {
            // The topic may be gone.
            self.look();
            self.io.sleep(CONTROLLER_PAUSE).await;
        }
        self.state.borrow_mut().reread(&change.name, found);
        Ok(())
    }

    /// Removes the nodes of a topic that no broker has any more, the mark of its deletion last.
    async fn remove_topic(&self, name: &str) -> Result<(), Failure> {
        let partitions =
            self.state.borrow().topic(name).map(|topic| topic.partitions.keys().copied().collect());
        let partitions: Vec<i32> = partitions.unwrap_or_default();
        let below =
            partitions.iter().flat_map(|index| [path::state(name, *index), path::partition(name, *index)]);
        let rest = [
            path::partitions(name),
            path::topic(name),
            path::config(&format!("topics/{name}")),
            path::delete_topic(name),
        ];
        let under_way: Vec<_> =
            below.chain(rest).map(|path| self.fence.write(&self.zk, vec![Op::delete(path)])).collect();
        for removed in under_way {
            match removed.await {
                Ok(_) | Err(Unwritten::At(_, ZkError::NoNode)) => {}
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                Err(why) => {
                    let what = format!("the nodes of deleted topic {name} are not removed yet: {why:?}");
                    return Err(Failure::Trouble(what));
                }
            }
        }
        tracing::info!("[Controller id={}] topic {name} is deleted", self.id);
        self.state.borrow_mut().forget_topic(name);
        Ok(())
    }
}

/// What ended a turn.
enum Failure {
    Resigned,
    /// What may be better next time.
    Trouble(String),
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

/// The multi that writes a leadership.
fn operations(change: &Change) -> Vec<Op> {
    let (topic, index) = &change.name;
    let (path, data) = (path::state(topic, *index), node::write(&change.new.node()));
    match change.is_first {
        true => vec![Op::create(path::partition(topic, *index), ""), Op::create(path, data)],
        false => vec![Op::set(path, data, change.new.version)],
    }
}
