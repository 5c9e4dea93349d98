//! Runs the balancer while this broker is the active controller, on the controller shard.
//!
//! Invariants: a round and a command that changes the intent exclude each other, so no round acts on an intent that is outdated. The
//! intent is stored before anyone hears of it, and a copy starts only after its brokers have their throttle.

mod command;
mod peers;
mod round;

use std::cell::RefCell;
use std::rc::Rc;

use thalweg_balance::Intent;
use thalweg_balance::balancer::{Backlog, Balancer};
use thalweg_balance::message::{Phase, Status};
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};
use thalweg_metadata::BalancerStatistics;

use super::member::ClusterMember;
use crate::cluster::Cluster;
use crate::controller::{ActiveController, StoredIntent, TopicError};
use peers::Peers;

/// The balancer of one controller epoch.
pub(super) struct Term {
    member: Rc<ClusterMember>,
    cluster: Rc<Cluster>,
    active: Rc<ActiveController>,
    peers: Peers,
    lock: Semaphore,
    /// None until it is read, and after a write has failed.
    stored: RefCell<Option<StoredIntent>>,
    /// Another thread has it while a large cluster is planned.
    balancer: RefCell<Balancer>,
    /// The outcome of the last round. None if a command has changed the intent since.
    status: RefCell<Option<Result<Status, TopicError>>>,
    backlog: RefCell<Backlog>,
    round_wanted: Notify,
    round_ended: Notify,
}

/// Runs as long as the shard does.
pub(super) async fn run(member: Rc<ClusterMember>, cluster: Rc<Cluster>) {
    loop {
        let active = cluster.until_active().await;
        if !active.wait_until_loaded().await {
            continue;
        }
        let term = Rc::new(Term {
            member: Rc::clone(&member),
            cluster: Rc::clone(&cluster),
            active,
            peers: Peers::new(&member),
            lock: Semaphore::new(1),
            stored: RefCell::default(),
            balancer: RefCell::default(),
            status: RefCell::default(),
            backlog: RefCell::default(),
            round_wanted: Notify::new(),
            round_ended: Notify::new(),
        });
        member.balancing.replace(Rc::downgrade(&term));
        term.run_rounds().await;
        member.balancing.take();
        term.round_ended.notify_all();
    }
}

impl Term {
    /// Call it with the lock.
    async fn intent(&self) -> Result<Intent, TopicError> {
        if let Some(stored) = &*self.stored.borrow() {
            return Ok(stored.intent.clone());
        }
        let stored = self.active.read_intent().await?;
        // A new cluster is known as such only until it has topics.
        let stored = match stored.version {
            Some(_) => stored,
            None => self.active.write_intent(stored.intent, None).await?,
        };
        Ok(self.stored.borrow_mut().insert(stored).intent.clone())
    }

    /// Call it with the lock, after [`intent`](Self::intent).
    async fn store(&self, intent: Intent) -> Result<(), TopicError> {
        let version = self.stored.take().and_then(|stored| stored.version);
        self.stored.replace(Some(self.active.write_intent(intent, version).await?));
        Ok(())
    }

    pub(super) fn statistics(&self) -> Option<BalancerStatistics> {
        Some(match self.status.borrow().as_ref()? {
            Ok(status) => BalancerStatistics {
                moves: status.moves.len(),
                bytes_left: status.bytes_left,
                is_blocked: status.phase == Phase::Blocked,
                is_paused: status.phase == Phase::Paused,
            },
            Err(_) => BalancerStatistics { is_blocked: true, ..BalancerStatistics::default() },
        })
    }
}
