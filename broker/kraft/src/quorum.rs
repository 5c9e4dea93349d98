//! This broker's view of the controller quorum: its members' addresses, its epoch and its leader, the active
//! controller.
//!
//! The observer and the channels update it from the controllers' responses, on the controller shard.
//! Invariants: the epoch never decreases, and it is always one that has had a leader. A partitioned Kafka 3.9
//! voter keeps bumping its own epoch, and the active controller would reject every fetch in such an epoch.

use std::cell::RefCell;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use kafka_protocol::messages::ApiVersionsResponse;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Notified, Notify};
use thalweg_net::{Connector, Endpoint};

use crate::config::{KraftConfig, distinct};

/// The active controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub id: i32,
    pub epoch: i32,
    pub at: Endpoint,
}

/// How to reach the controllers. All shards share it.
pub(crate) struct Access {
    pub config: Arc<KraftConfig>,
    pub connector: Arc<Connector>,
    pub cluster_id: String,
    pub broker_id: i32,
    /// The ApiVersions response from the latest connection to any controller.
    versions: Mutex<Option<Arc<ApiVersionsResponse>>>,
    /// The last epoch whose leader has been logged.
    logged_epoch: AtomicI32,
}

impl Access {
    pub(crate) fn new(config: KraftConfig, connector: Connector, cluster_id: &str, broker_id: i32) -> Access {
        let (config, connector, cluster_id) = (Arc::new(config), Arc::new(connector), cluster_id.to_owned());
        Access {
            config,
            connector,
            cluster_id,
            broker_id,
            versions: Mutex::default(),
            logged_epoch: AtomicI32::new(-1),
        }
    }
}

/// This broker's view of the controller quorum.
pub(crate) struct Quorum {
    pub io: Io,
    pub access: Arc<Access>,
    view: RefCell<View>,
    changed: Notify,
}

impl Quorum {
    pub(crate) fn new(io: &Io, access: &Arc<Access>) -> Quorum {
        let view = RefCell::new(View::new(&access.config));
        Quorum { io: io.clone(), access: Arc::clone(access), view, changed: Notify::new() }
    }

    /// The active controller. None while an election seems to be in progress, or the leader's address is unknown.
    pub(crate) fn leader(&self) -> Option<Leader> {
        self.view.borrow().leader()
    }

    /// The latest epoch for which a controller has reported a leader.
    pub(crate) fn epoch(&self) -> i32 {
        self.view.borrow().epoch
    }

    /// Records the epoch, the leader and the leader's address that a controller has reported.
    pub(crate) fn observe(&self, epoch: i32, leader: Option<i32>, at: Option<Endpoint>) {
        self.update(|view| view.observe(epoch, leader, at));
    }

    /// Sets the members of a dynamic quorum.
    pub(crate) fn set_voters(&self, voters: Vec<(i32, Endpoint)>) {
        self.update(|view| view.voters = voters);
    }

    /// The address of the voter `id`.
    pub(crate) fn voter(&self, id: i32) -> Option<Endpoint> {
        self.view.borrow().voter(id).cloned()
    }

    /// The next controller at which to look up the leader, round-robin over the configured addresses and the
    /// known voters.
    pub(crate) fn next_address(&self) -> Option<Endpoint> {
        self.view.borrow_mut().next_address()
    }

    /// Wakes when another leader, epoch or address has become known.
    pub(crate) fn changed(&self) -> Notified {
        self.changed.notified()
    }

    /// The latest ApiVersions response of any controller. Available on every shard.
    pub(crate) fn controller_versions(&self) -> Option<Arc<ApiVersionsResponse>> {
        self.access.versions.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_controller_versions(&self, versions: &Arc<ApiVersionsResponse>) {
        *self.access.versions.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(versions));
    }

    fn update(&self, change: impl FnOnce(&mut View)) {
        let before = self.view.borrow().latest_leader();
        change(&mut self.view.borrow_mut());
        let after = self.view.borrow().latest_leader();
        if after == before {
            return;
        }
        if let Some(Leader { id, epoch, at }) = after
            && self.access.logged_epoch.swap(epoch, Ordering::Relaxed) != epoch
        {
            tracing::info!(
                event = "controller_found",
                "The active controller is node {id} at {at}, in epoch {epoch}"
            );
        }
        self.changed.notify_all();
    }
}

struct View {
    configured: Vec<Endpoint>,
    voters: Vec<(i32, Endpoint)>,
    epoch: i32,
    leader: Option<i32>,
    /// The leader's address, if a controller has reported it.
    named: Option<Endpoint>,
    /// A controller has reported a later epoch without a leader, and none has confirmed this leader since.
    is_disputed: bool,
    turn: usize,
}

impl View {
    fn new(config: &KraftConfig) -> View {
        let (configured, voters) = (config.addresses(), config.voters.clone());
        View { configured, voters, epoch: 0, leader: None, named: None, is_disputed: false, turn: 0 }
    }

    fn leader(&self) -> Option<Leader> {
        self.latest_leader().filter(|_| !self.is_disputed)
    }

    fn latest_leader(&self) -> Option<Leader> {
        let id = self.leader?;
        Some(Leader { id, epoch: self.epoch, at: self.named.as_ref().or(self.voter(id))?.clone() })
    }

    fn voter(&self, id: i32) -> Option<&Endpoint> {
        self.voters.iter().find(|(voter, _)| *voter == id).map(|(_, at)| at)
    }

    fn observe(&mut self, epoch: i32, leader: Option<i32>, at: Option<Endpoint>) {
        match leader.filter(|id| *id >= 0) {
            Some(id) if epoch >= self.epoch => {
                self.named = at.or(self.named.take().filter(|_| epoch == self.epoch));
                (self.epoch, self.leader, self.is_disputed) = (epoch, Some(id), false);
            }
            Some(_) => (),
            // Only a later epoch casts doubt on the leader: an epoch keeps its leader, even if some voter has
            // not learned of it.
            None => self.is_disputed |= epoch > self.epoch,
        }
    }

    fn next_address(&mut self) -> Option<Endpoint> {
        let all = distinct(self.configured.iter().chain(self.voters.iter().map(|(_, at)| at)));
        let index = self.turn.checked_rem(all.len())?;
        self.turn = index + 1;
        all.into_iter().nth(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::resolved;

    fn at(host: &str) -> Endpoint {
        Endpoint { host: host.to_owned(), port: 1 }
    }

    fn view() -> View {
        View::new(&resolved(&[("controller.quorum.voters", "1@a:1,2@b:1")]).unwrap())
    }

    #[test]
    fn the_epoch_never_decreases_and_keeps_its_leader() {
        let mut view = view();
        view.observe(5, Some(2), None);
        view.observe(4, Some(1), Some(at("old")));
        view.observe(5, None, None);
        view.observe(5, Some(-1), None);
        assert_eq!(view.leader(), Some(Leader { id: 2, epoch: 5, at: at("b") }));
        view.observe(6, None, None);
        assert_eq!((view.epoch, view.leader()), (5, None));
    }

    /// The observer would fetch in the voter's epoch, and get UNKNOWN_LEADER_EPOCH from the leader until that voter is back.
    #[test]
    fn the_epoch_of_a_partitioned_voter_is_not_adopted() {
        let mut view = view();
        for _ in 0..2 {
            view.observe(50, None, None);
            assert_eq!(view.leader(), None);
            view.observe(5, Some(2), None);
            assert_eq!((view.epoch, view.leader()), (5, Some(Leader { id: 2, epoch: 5, at: at("b") })));
        }
    }

    #[test]
    fn a_reported_leader_address_is_valid_only_for_its_epoch() {
        let mut view = view();
        view.observe(1, Some(2), Some(at("named")));
        view.observe(1, Some(2), None);
        assert_eq!(view.leader().unwrap().at, at("named"));
        view.observe(2, Some(3), None);
        assert_eq!(view.leader(), None);
        view.voters = vec![(3, at("c"))];
        assert_eq!(view.leader().unwrap().at, at("c"));
    }

    /// KAFKA-19354: an observer kept retrying bootstrap servers that had left the quorum.
    #[test]
    fn configured_addresses_and_later_voters_are_tried_round_robin() {
        let mut view = view();
        view.voters = vec![(2, at("b")), (3, at("c"))];
        let asked: Vec<_> = (0..4).map(|_| view.next_address().unwrap().host).collect();
        assert_eq!(asked, ["a", "b", "c", "a"]);
    }
}
