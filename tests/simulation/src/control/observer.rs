//! Reads the control plane's stored state directly after every write.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Deref;

use uuid::Uuid;

use crate::check;
use crate::cluster::Cluster;
use crate::history::Partition;

/// A partition's state.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct State {
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// Replicas outside the ISR that can be elected without loss (KIP-966).
    pub elr: Vec<i32>,
    /// Replicas whose directory is recorded as lost. The controller does not elect them, even from the ELR.
    pub lost: Vec<i32>,
    /// The first epoch of the current leader's uninterrupted leadership.
    pub leader_since: i32,
    /// A restore has brought it back after a later one, so its ISR is no promise.
    pub is_outdated: bool,
}

/// Distinguishes successive states of a partition, and a partition from a later one with the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Revision {
    pub created: u128,
    pub written: i64,
}

/// The metadata of one kind of control plane.
pub trait View {
    /// A version number that changes with every write.
    fn version(&self) -> i64;
    fn revisions(&self) -> Vec<(Partition, Revision)>;
    fn read_state(&self, partition: &Partition) -> State;
    fn topics(&self) -> Vec<String>;
    fn topic_id(&self, topic: &str) -> Option<Uuid>;
    /// Topics that still exist although their deletion has begun.
    fn deletions(&self) -> Vec<String>;
    fn topic_setting(&self, topic: &str, key: &str) -> Option<String>;
    /// The assignment of every partition of a topic, and whether one of them is being reassigned.
    fn assignments(&self, topic: &str) -> Option<(BTreeMap<i32, Vec<i32>>, bool)>;
    /// A number that increases with each registration of the broker.
    fn registration(&self, broker: i32) -> Option<i64>;
    /// Whether a broker may lead.
    fn is_live(&self, broker: i32) -> bool;
}

/// Tracks the partition states that the control plane stores.
pub struct Observer {
    view: Box<dyn View>,
    seen_version: Cell<i64>,
    states: RefCell<BTreeMap<Partition, (Revision, State)>>,
}

impl Deref for Observer {
    type Target = dyn View;

    fn deref(&self) -> &Self::Target {
        &*self.view
    }
}

impl Observer {
    pub fn new(view: Box<dyn View>) -> Observer {
        Observer { view, seen_version: Cell::new(0), states: RefCell::default() }
    }

    /// Checks every state that was written since the last call.
    pub fn observe(&self, cluster: &Cluster) {
        if self.seen_version.replace(self.version()) == self.version() {
            return;
        }
        if cluster.plan.has_balancer {
            cluster.balancer.observe(cluster, &cluster.stored_nodes());
        }
        let (mut known, mut states) = (self.states.take(), BTreeMap::new());
        for (partition, revision) in self.revisions() {
            let state =
                match known.remove(&partition).filter(|(before, _)| before.created == revision.created) {
                    Some((same, state)) if same == revision => {
                        self.note_in_history(cluster, &partition, &state);
                        state
                    }
                    before => self.follow(cluster, &partition, before.map(|(_, state)| state).as_ref()),
                };
            states.insert(partition, (revision, state));
        }
        self.states.replace(states);
    }

    /// Starts again from the stored states, whose epochs may have gone back.
    pub fn restart(&self, cluster: &Cluster) {
        self.seen_version.take();
        let mut known = self.states.take();
        for (partition, revision) in self.revisions() {
            if known.remove(&partition).is_some_and(|(later, _)| later.written > revision.written) {
                let state = State { is_outdated: true, ..self.read_state(&partition) };
                self.states.borrow_mut().insert(partition, (revision, state));
            }
        }
        self.observe(cluster);
    }

    fn follow(&self, cluster: &Cluster, partition: &Partition, before: Option<&State>) -> State {
        let mut state = self.read_state(partition);
        state.replicas = self.replicas(partition);
        let same_leader = before.filter(|before| before.leader == state.leader);
        state.leader_since = same_leader.map_or(state.leader_epoch, |before| before.leader_since);
        let State { leader, leader_epoch, isr, elr, .. } = &state;
        tracing::info!("{partition}: leader {leader}, epoch {leader_epoch}, ISR {isr:?}, ELR {elr:?}");
        // An election may end the guarantee of a deletion, so the history must know of it before the check.
        self.note_in_history(cluster, partition, &state);
        check::state_change(cluster, partition, before, &state);
        state
    }

    fn note_in_history(&self, cluster: &Cluster, partition: &Partition, state: &State) {
        if let Some(promises) = cluster.history.borrow_mut().partitions.get_mut(partition) {
            promises.deletions.observe(state, |id| self.is_live(id));
        }
    }

    pub fn state(&self, partition: &Partition) -> Option<State> {
        self.states.borrow().get(partition).map(|(_, state)| state.clone())
    }

    pub fn states(&self) -> BTreeMap<Partition, State> {
        self.states
            .borrow()
            .iter()
            .map(|(partition, (_, state))| (partition.clone(), state.clone()))
            .collect()
    }

    pub fn replicas(&self, partition: &Partition) -> Vec<i32> {
        let assigned =
            self.assignments(&partition.topic).and_then(|(mut all, _)| all.remove(&partition.partition));
        assigned.unwrap_or_default()
    }

    /// Why the cluster has not stabilized, if it has not: every partition needs a leader and a full ISR, and
    /// no reassignment or deletion may be pending.
    pub fn unsettled(&self) -> Option<String> {
        if let Some(topic) = self.deletions().first() {
            return Some(format!("topic {topic} is still marked for deletion"));
        }
        self.topics().into_iter().find_map(|topic| {
            let (assignments, is_moving) = self.assignments(&topic)?;
            assignments.into_iter().find_map(|(index, replicas)| {
                let partition = Partition { topic: topic.clone(), partition: index };
                let state = self.state(&partition);
                let is_whole = |state: &State| {
                    !state.is_outdated
                        && state.leader >= 0
                        && replicas.iter().all(|id| state.isr.contains(id))
                };
                let is_settled = !is_moving && state.as_ref().is_some_and(is_whole);
                (!is_settled).then(|| {
                    format!("{partition} has replicas {replicas:?} and {state:?}; reassigning: {is_moving}")
                })
            })
        })
    }
}
