//! Takes part in the controller election whenever there is no controller, and runs the active controller after winning.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::ControllerConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_metadata::{ControllerStatistics, InternalReplication};
use thalweg_net::Connector;
use thalweg_node_store::{Session, StoreError};
use thalweg_runtime::first_of;

use super::active::{ActiveController, Resigned};
use super::fence::Fence;
use crate::bounds::{CONTROLLER_BACKOFF, DEPOSITION_INTERVAL, ELECTION_DELAY_AFTER_EXPIRY};
use crate::node::path;
use crate::stale::Stale;

/// This broker as a candidate in controller elections.
pub(crate) struct Candidate {
    pub(crate) config: ControllerConfig,
    /// Marked when there may be no controller.
    pub(crate) vacant: Stale,
    /// The default of `unclean.leader.election.enable`, for topics that do not set it.
    pub(crate) allows_unclean: Rc<Cell<bool>>,
    /// How this broker's settings replicate the internal topics.
    pub(crate) internal_topics: RefCell<Vec<InternalReplication>>,
    /// The brokers that should not lead.
    demoted: RefCell<BTreeSet<i32>>,
    /// Other brokers are better connected, and get a head start in an election.
    is_unfit: Cell<bool>,
    active: RefCell<Option<Rc<ActiveController>>>,
    /// Notified when this broker has become the active controller.
    elected: Notify,
    /// The number of unclean leader elections in this broker's earlier controller epochs.
    earlier_unclean_elections: Cell<u64>,
}

impl Candidate {
    pub(crate) fn new(config: ControllerConfig) -> Candidate {
        Candidate {
            config,
            vacant: Stale::default(),
            allows_unclean: Rc::default(),
            internal_topics: RefCell::default(),
            demoted: RefCell::default(),
            is_unfit: Cell::new(false),
            active: RefCell::default(),
            elected: Notify::new(),
            earlier_unclean_elections: Cell::new(0),
        }
    }

    /// The active controller, if it runs on this broker.
    pub(crate) fn active(&self) -> Option<Rc<ActiveController>> {
        self.active.borrow().clone()
    }

    /// Waits until this broker is the active controller.
    pub(crate) async fn until_active(&self) -> Rc<ActiveController> {
        loop {
            match self.active().filter(|active| !active.has_resigned()) {
                Some(active) => return active,
                None => self.elected.notified().await,
            }
        }
    }

    pub(crate) fn set_health(&self, demoted: BTreeSet<i32>, is_unfit: bool) {
        self.is_unfit.set(is_unfit);
        if *self.demoted.borrow() != demoted {
            self.active().inspect(|active| active.demote(demoted.clone()));
            self.demoted.replace(demoted);
        }
    }

    pub(crate) fn statistics(&self) -> ControllerStatistics {
        let mut statistics =
            self.active().map(|active| active.state.borrow().statistics()).unwrap_or_default();
        statistics.unclean_elections += self.earlier_unclean_elections.get();
        statistics
    }

    /// Runs until the ZooKeeper client is closed. `is_member`: whether the broker is registered.
    pub(crate) async fn run(
        &self,
        io: &Io,
        zk: &Rc<Session>,
        id: i32,
        connector: &Arc<Connector>,
        is_member: impl Fn() -> bool,
    ) {
        let mut session = zk.credentials().id;
        loop {
            self.vacant.marked().await;
            if !is_member() {
                continue;
            }
            // etcd may end all leases at once. The first broker to return would find the others unregistered, and take every
            // partition with an ISR of one.
            let current = zk.credentials().id;
            if std::mem::replace(&mut session, current) != current && !zk.kind().admits_kafka {
                io.sleep(ELECTION_DELAY_AFTER_EXPIRY).await;
                self.vacant.mark();
                continue;
            }
            if self.is_unfit.get() {
                io.sleep(DEPOSITION_INTERVAL).await;
            }
            match Fence::elect(zk, id, io.wall_clock_ms()).await {
                Ok(None) => {}
                Ok(Some(fence)) => {
                    tracing::info!(
                        "[Controller id={id}] Broker {id} successfully elected as the controller. The controller epoch is now {}.",
                        fence.epoch
                    );
                    let (connector, allows_unclean) =
                        (Arc::clone(connector), Rc::clone(&self.allows_unclean));
                    let active =
                        ActiveController::new(io, zk, id, self.config, fence, connector, allows_unclean);
                    active.state.borrow_mut().set_internal_topics(self.internal_topics.borrow().clone());
                    active.demote(self.demoted.borrow().clone());
                    self.active.replace(Some(Rc::clone(&active)));
                    self.elected.notify_all();
                    let watch = async {
                        loop {
                            self.vacant.marked().await;
                            active.changed(path::CONTROLLER);
                        }
                    };
                    first_of(active.run(), watch).await;
                    self.earlier_unclean_elections.set(self.statistics().unclean_elections);
                    self.active.replace(None);
                    tracing::info!(
                        "[Controller id={id}] Resigned in controller epoch {}: {Resigned}",
                        fence.epoch
                    );
                    self.vacant.mark();
                }
                Err(StoreError::Closed) => return,
                Err(error) => {
                    tracing::debug!("Error while electing the controller: {error}. Retrying.");
                    io.sleep(CONTROLLER_BACKOFF).await;
                    self.vacant.mark();
                }
            }
        }
    }
}
