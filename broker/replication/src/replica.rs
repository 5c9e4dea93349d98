//! A replica: this broker's log of one partition, and its role as the leader or a follower. It lives on the partition's owning shard.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};
use thalweg_engine_core::unit::Offset;

use crate::early::EarlyReplication;
use crate::leadership::{Assignment, Leadership};
use crate::statistics::Reassigning;

/// The leader id of a partition without a leader.
pub(crate) const NO_LEADER: i32 = -1;

/// This broker's copy of one partition.
pub(crate) struct Replica {
    pub id: PartitionId,
    pub name: TopicPartition,
    pub log: Rc<Log>,
    pub role: RefCell<Role>,
    pub reassigning: Cell<Reassigning>,
    /// Notified when the role, the ISR or a follower's log start offset changes.
    pub changed: Notify,
    /// How many records a follower is behind the leader's high watermark. It counts as lagging until the first response.
    pub lag: Cell<i64>,
    /// From this offset on, the log may diverge from the leader's, and has no leader epochs with which to detect that.
    pub unverified_from: Cell<Option<Offset>>,
    /// The replica was stopped, or has refused its role. It stays in the table so that its epoch fences older requests.
    pub is_stopped: Cell<bool>,
    /// The replica has just begun to follow, so batches that are not committed yet may come from another leader.
    pub is_new_follower: Cell<bool>,
    /// The leader has accepted the follower's log as a prefix of its own, since the last role change or truncation.
    pub agrees_with_leader: Cell<bool>,
    /// The leader epoch in which the follower is restarting its log from tiered storage. It does not fetch meanwhile.
    pub restarts_in: Cell<Option<i32>>,
    /// How often the fetcher has backed off since the replica began to follow.
    pub backoffs: Cell<u32>,
    /// The last append of fetched records failed, and the failure has been logged.
    pub is_append_failing: Cell<bool>,
    /// A checkpoint with a higher log start offset is in progress.
    pub is_persisting_start: Cell<bool>,
    pub early: EarlyReplication,
    /// Held while a leader's response is applied to the log. A role change waits for it.
    pub lock: Semaphore,
    /// The [version](ReplicaTable::version) of the replica's table.
    table_version: Rc<Cell<u64>>,
}

pub(crate) enum Role {
    Leader(Leadership),
    Follower { leader: i32, leader_epoch: i32 },
}

impl Replica {
    pub(crate) fn new(log: Rc<Log>, table: &ReplicaTable) -> Replica {
        Replica {
            id: log.id(),
            name: log.name().clone(),
            role: RefCell::new(Role::Follower { leader: NO_LEADER, leader_epoch: -1 }),
            reassigning: Cell::default(),
            changed: Notify::new(),
            lag: Cell::new(1),
            unverified_from: Cell::new(None),
            is_stopped: Cell::new(false),
            is_new_follower: Cell::new(false),
            agrees_with_leader: Cell::new(false),
            restarts_in: Cell::new(None),
            backoffs: Cell::new(0),
            is_append_failing: Cell::new(false),
            is_persisting_start: Cell::new(false),
            early: EarlyReplication::new(log.last_epoch()),
            lock: Semaphore::new(1),
            table_version: Rc::clone(&table.version),
            log,
        }
    }

    /// Makes the replica fetchers look at all their partitions again before their next requests.
    pub(crate) fn alert_fetchers(&self) {
        self.table_version.set(self.table_version.get() + 1);
    }

    pub(crate) fn become_leader(
        &self,
        broker_id: i32,
        assignment: Assignment,
        now: Monotonic,
        lag_max: Duration,
    ) {
        let end = self.log.end();
        self.early.note_leadership(assignment.leader_epoch);
        self.alert_fetchers();
        let mut role = self.role.borrow_mut();
        match &mut *role {
            Role::Leader(leadership) => leadership.reassign(assignment, end, now),
            Role::Follower { .. } => {
                *role =
                    Role::Leader(Leadership::begin(broker_id, self.id.topic, assignment, end, now, lag_max));
            }
        }
        if let Role::Leader(leadership) = &mut *role {
            leadership.require_start(self.log.log_start());
        }
    }

    pub(crate) fn become_follower(&self, leader: i32, leader_epoch: i32) {
        self.log.set_external_high_watermark(true);
        // Records below the high watermark are on every possible leader, so only later ones can diverge.
        let high_watermark = self.log.high_watermark();
        let is_unverified = self.log.last_epoch() < 0 && high_watermark < self.log.end();
        self.unverified_from.set(is_unverified.then_some(high_watermark));
        self.is_new_follower.set(true);
        self.agrees_with_leader.set(false);
        self.backoffs.set(0);
        *self.role.borrow_mut() = Role::Follower { leader, leader_epoch };
        self.alert_fetchers();
    }

    /// From now on the replica neither leads nor follows.
    pub(crate) fn stop(&self, leader_epoch: i32) {
        self.log.begin_epoch(leader_epoch, false);
        self.become_follower(NO_LEADER, leader_epoch);
        self.is_stopped.set(true);
        self.changed.notify_all();
    }

    /// On the leader: advances the high watermark to the offset that every in-sync replica has reached, and turns early replication
    /// on or off. Called after every change of the leader's state.
    pub(crate) fn update_high_watermark(&self, now: Monotonic) {
        let role = self.role.borrow();
        let Role::Leader(leadership) = &*role else { return };
        self.log.set_external_high_watermark(leadership.waits_for_followers(now));
        self.log.set_replicated(leadership.high_watermark(self.log.end(), now));
        self.log.allow_early_replication(self.early.is_allowed(leadership.assignment()));
    }

    #[inline]
    pub(crate) fn is_leader(&self) -> bool {
        matches!(&*self.role.borrow(), Role::Leader(_))
    }

    /// Reads the leader's state. None on a follower.
    pub(crate) fn as_leader<R>(&self, read: impl FnOnce(&Leadership) -> R) -> Option<R> {
        match &*self.role.borrow() {
            Role::Leader(leadership) => Some(read(leadership)),
            Role::Follower { .. } => None,
        }
    }

    /// Changes the leader's state. None on a follower.
    pub(crate) fn as_leader_mut<R>(&self, change: impl FnOnce(&mut Leadership) -> R) -> Option<R> {
        match &mut *self.role.borrow_mut() {
            Role::Leader(leadership) => Some(change(leadership)),
            Role::Follower { .. } => None,
        }
    }

    pub(crate) fn leader_epoch(&self) -> i32 {
        match &*self.role.borrow() {
            Role::Leader(leadership) => leadership.assignment().leader_epoch,
            Role::Follower { leader_epoch, .. } => *leader_epoch,
        }
    }

    /// Whether the replica is a running follower in `leader_epoch`.
    pub(crate) fn follows_in(&self, leader_epoch: i32) -> bool {
        !self.is_stopped.get()
            && matches!(&*self.role.borrow(), Role::Follower { leader_epoch: epoch, .. } if *epoch == leader_epoch)
    }

    /// The epoch in which the replica follows `leader`, if it does.
    pub(crate) fn epoch_under(&self, leader: i32) -> Option<i32> {
        match &*self.role.borrow() {
            Role::Follower { leader: followed, leader_epoch } if *followed == leader => Some(*leader_epoch),
            _ => None,
        }
    }
}

/// The replicas of one shard. It is empty on a standalone broker.
#[derive(Default)]
pub(crate) struct ReplicaTable {
    replicas: RefCell<ByPartition<Rc<Replica>>>,
    version: Rc<Cell<u64>>,
}

impl ReplicaTable {
    /// Changes with the role of any replica. A replica is added without a leader, and is stopped before it is removed.
    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    #[inline]
    pub(crate) fn get(&self, id: PartitionId) -> Option<Rc<Replica>> {
        self.replicas.borrow().get(&id).cloned()
    }

    pub(crate) fn insert(&self, replica: Rc<Replica>) {
        self.replicas.borrow_mut().insert(replica.id, replica);
    }

    pub(crate) fn remove(&self, id: PartitionId) -> Option<Rc<Replica>> {
        self.replicas.borrow_mut().remove(&id)
    }

    pub(crate) fn any(&self, matches: impl FnMut(&Rc<Replica>) -> bool) -> bool {
        self.replicas.borrow().values().any(matches)
    }

    pub(crate) fn ids_where(&self, matches: impl Fn(&Rc<Replica>) -> bool) -> Vec<PartitionId> {
        self.replicas.borrow().values().filter(|replica| matches(replica)).map(|replica| replica.id).collect()
    }

    pub(crate) fn leaders(&self) -> Vec<Rc<Replica>> {
        self.replicas.borrow().values().filter(|replica| replica.is_leader()).cloned().collect()
    }

    /// The replica of a partition and its leader epoch, if it follows `leader`.
    pub(crate) fn follower_of(&self, leader: i32, id: PartitionId) -> Option<(Rc<Replica>, i32)> {
        let replica = self.get(id)?;
        let leader_epoch = replica.epoch_under(leader)?;
        Some((replica, leader_epoch))
    }

    /// The partitions whose replicas follow `leader`.
    pub(crate) fn followers_of(&self, leader: i32) -> Vec<PartitionId> {
        self.ids_where(|replica| replica.epoch_under(leader).is_some())
    }
}
