//! A replica: this broker's log of one partition, and its role as the leader or a follower. It lives on the partition's owning shard.
//!
//! - The replica manager changes the role, and on a leader the [`Leadership`].
//! - The replica fetcher changes a follower's log and its [`FollowerLog`], through [`Locked`]. A new role waits for that lock. A stop
//!   does not, so the fetcher checks the role once it has the lock. An append may leave its commit in flight, and the lock's next
//!   holder waits for that.
//! - The fetcher's tasks record in [`FetcherWork`] what they have under way, without the lock.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Notified, Notify, OwnedPermit, Semaphore};
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::IsrProposal;

use crate::canary::Canary;
use crate::early::EarlyReplication;
use crate::leadership::{Assignment, Leadership};
use crate::statistics::{LeaderStatus, Reassigning, ReplicaStatus};

/// The leader id of a partition without a leader.
pub(crate) const NO_LEADER: i32 = -1;

/// This broker's copy of one partition.
pub(crate) struct Replica {
    id: PartitionId,
    /// No other replica of this process has it.
    number: u64,
    log: Rc<Log>,
    role: RefCell<Role>,
    /// The replica was stopped, or has refused its role. It stays in the table so that its epoch fences older requests.
    is_stopped: Cell<bool>,
    reassigning: Cell<Reassigning>,
    early: EarlyReplication,
    follower: FollowerLog,
    fetcher: FetcherWork,
    changed: Notify,
    lock: Semaphore,
    /// The [version](ReplicaTable::version) of the replica's table.
    table_version: Arc<AtomicU64>,
}

enum Role {
    Leader(Leadership),
    Follower { leader: i32, leader_epoch: i32 },
}

/// What a follower knows about its log, compared with the leader's. It outlasts the role, because an append may be in progress.
#[derive(Default)]
struct FollowerLog {
    /// The replica has just begun to follow, so batches that are not committed yet may come from another leader.
    is_new: Cell<bool>,
    /// From this offset on, the log may diverge from the leader's, and has no leader epochs with which to detect that.
    unverified_from: Cell<Option<Offset>>,
    /// The leader has accepted the log as a prefix of its own, since the last role change or truncation.
    agrees_with_leader: Cell<bool>,
    /// How many records the log is behind the leader's high watermark. It counts as lagging until the first response.
    lag: Cell<i64>,
    /// The last append of fetched records failed, and the failure has been logged.
    is_append_failing: Cell<bool>,
    /// The last append has not waited for its commit, and nobody has since.
    is_ahead: Cell<bool>,
}

#[derive(Default)]
struct FetcherWork {
    /// How often the fetcher has backed off since the replica began to follow.
    backoffs: Cell<u32>,
    /// The leader epoch in which the log is being restarted from tiered storage. The replica does not fetch meanwhile.
    restarts_in: Cell<Option<i32>>,
    /// A checkpoint with a higher log start offset is in progress.
    is_persisting_start: Cell<bool>,
}

/// The role, and the leader's state.
impl Replica {
    pub(crate) fn new(log: Rc<Log>, table: &ReplicaTable) -> Replica {
        Replica {
            id: log.id(),
            number: table.version.fetch_add(1, Ordering::Relaxed),
            role: RefCell::new(Role::Follower { leader: NO_LEADER, leader_epoch: -1 }),
            is_stopped: Cell::new(false),
            reassigning: Cell::default(),
            early: EarlyReplication::new(log.last_epoch()),
            follower: FollowerLog { lag: Cell::new(1), ..FollowerLog::default() },
            fetcher: FetcherWork::default(),
            changed: Notify::new(),
            lock: Semaphore::new(1),
            table_version: Arc::clone(&table.version),
            log,
        }
    }

    pub(crate) fn id(&self) -> PartitionId {
        self.id
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn name(&self) -> &TopicPartition {
        self.log.name()
    }

    pub(crate) fn log(&self) -> &Rc<Log> {
        &self.log
    }

    /// Makes the replica fetchers look at all their partitions again before their next requests.
    fn alert_fetchers(&self) {
        self.table_version.fetch_add(1, Ordering::Release);
    }

    /// Whether the replica must refuse to lead with `assignment`, because it has used that epoch before a restart.
    pub(crate) fn needs_new_epoch(&self, assignment: &Assignment) -> bool {
        self.early.needs_new_epoch(assignment)
    }

    /// Starts the replica in a new epoch. The caller then makes it the leader or a follower.
    pub(crate) fn begin_epoch(&self, leader_epoch: i32, leads: bool) {
        self.is_stopped.set(false);
        self.log.begin_epoch(leader_epoch, leads);
    }

    pub(crate) fn note_reassignment(&self, reassigning: Reassigning) {
        self.reassigning.set(reassigning);
    }

    pub(crate) fn become_leader(
        &self,
        broker_id: i32,
        assignment: Assignment,
        deleted_below: Offset,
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
            leadership.require_start(deleted_below);
        }
    }

    pub(crate) fn become_follower(&self, leader: i32, leader_epoch: i32) {
        self.log.set_external_high_watermark(true);
        // Records below the high watermark are on every possible leader, so only later ones can diverge.
        let high_watermark = self.log.high_watermark();
        let is_unverified = self.log.last_epoch() < 0 && high_watermark < self.log.end();
        self.follower.unverified_from.set(is_unverified.then_some(high_watermark));
        self.follower.is_new.set(true);
        self.follower.agrees_with_leader.set(false);
        self.fetcher.backoffs.set(0);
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

    /// Until the controller responds, the high watermark waits for both the joining and the leaving replicas.
    pub(crate) fn begin_proposal(&self, proposal: &IsrProposal, now: Monotonic) {
        self.as_leader_mut(|leadership| leadership.begin_proposal(proposal));
        self.early.note_proposal(proposal);
        self.update_high_watermark(now);
    }

    /// The role, the ISR or a follower's log start offset has changed: wakes the waiting tasks, and updates the high watermark.
    pub(crate) fn note_change(&self, now: Monotonic) {
        self.changed.notify_all();
        self.update_high_watermark(now);
    }

    /// Completes at the next [change](Self::note_change) or stop.
    pub(crate) fn changed(&self) -> Notified {
        self.changed.notified()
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

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.get()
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

    /// The leader that the replica follows, which may be [`NO_LEADER`]. None on the leader.
    pub(crate) fn followed_leader(&self) -> Option<i32> {
        if let Role::Follower { leader, .. } = *self.role.borrow() { Some(leader) } else { None }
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

    /// The number of replicas in `assignment`, without those that a reassignment is adding.
    pub(crate) fn replication_factor(&self, assignment: &Assignment) -> usize {
        assignment.replicas.len().saturating_sub(self.reassigning.get().adding)
    }

    pub(crate) fn status(&self) -> ReplicaStatus {
        match &*self.role.borrow() {
            Role::Leader(leadership) => ReplicaStatus::Leader(LeaderStatus {
                replication_factor: self.replication_factor(leadership.assignment()),
                isr_size: leadership.assignment().isr.len(),
                is_reassigning: self.reassigning.get().is_ongoing,
            }),
            Role::Follower { leader, .. } => {
                let is_known = *leader != NO_LEADER && !self.follower.is_new.get();
                ReplicaStatus::Follower { lag: if is_known { self.lag().unsigned_abs() } else { 0 } }
            }
        }
    }
}

/// The follower's state.
impl Replica {
    pub(crate) async fn lock(&self) -> Locked<'_> {
        let _permit = self.lock.acquire(1).await;
        if self.is_committing() && !Canary::FollowerRunsAhead.is_active() {
            let _fails_the_next_append_too = Box::pin(self.log.wait_for_appends()).await;
        }
        self.follower.is_ahead.set(false);
        Locked { _permit, log: &self.log, follower: &self.follower }
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.lock.available() == 0 || self.is_committing()
    }

    /// Whether an append has left its commit in flight.
    pub(crate) fn is_committing(&self) -> bool {
        self.follower.is_ahead.get() && self.log.committed() < self.log.end()
    }

    /// `offset`, or the first offset that may diverge undetected if that is lower.
    pub(crate) fn verified_up_to(&self, offset: Offset) -> Offset {
        self.follower.unverified_from.get().map_or(offset, |from| from.min(offset))
    }

    pub(crate) fn agrees_with_leader(&self) -> bool {
        self.follower.agrees_with_leader.get()
    }

    pub(crate) fn lag(&self) -> i64 {
        self.follower.lag.get()
    }

    /// Whether appends of fetched records fail while the disk is full.
    pub(crate) fn lacks_space_to_follow(&self) -> bool {
        self.follower.is_append_failing.get() && !self.log.has_disk_space()
    }

    /// Counts a backoff, and returns how many came before it.
    pub(crate) fn count_backoff(&self) -> u32 {
        self.fetcher.backoffs.replace(self.fetcher.backoffs.get().saturating_add(1))
    }

    /// Returns false if a restart from tiered storage is in progress in this epoch already.
    pub(crate) fn begin_remote_restart(&self, leader_epoch: i32) -> bool {
        self.fetcher.restarts_in.replace(Some(leader_epoch)) != Some(leader_epoch)
    }

    pub(crate) fn end_remote_restart(&self, leader_epoch: i32) {
        self.fetcher.restarts_in.update(|epoch| epoch.filter(|epoch| *epoch != leader_epoch));
    }

    pub(crate) fn is_restarting_in(&self, leader_epoch: i32) -> bool {
        self.fetcher.restarts_in.get() == Some(leader_epoch)
    }

    /// Checkpoints the log start offset in the background. The leader acknowledges DeleteRecords based on the log
    /// start offsets that followers report, so they report only an offset that survives a restart.
    pub(crate) fn persist_log_start(self: &Rc<Self>, io: &Io, leader_start: Offset) {
        let is_durable = self.log.durable_log_start() >= self.log.log_start().min(leader_start);
        if is_durable || self.fetcher.is_persisting_start.replace(true) {
            return;
        }
        let replica = Rc::clone(self);
        let persist = async move {
            let _retried_with_the_next_response = replica.log.volume().try_state_stored().await;
            replica.fetcher.is_persisting_start.set(false);
            replica.alert_fetchers();
        };
        io.spawn("log start offset", persist).detach();
    }
}

/// A replica's lock, which is held while a follower's log is appended to or truncated.
pub(crate) struct Locked<'a> {
    log: &'a Rc<Log>,
    follower: &'a FollowerLog,
    _permit: OwnedPermit,
}

impl Locked<'_> {
    /// The leader has checked for divergence only up to the fetch offset. So a new follower accepts a response only once the rest of
    /// its log is committed: otherwise the leader's batches for those offsets would be skipped as duplicates.
    pub(crate) fn accept_response(&self) -> bool {
        self.follower.is_new.update(|is_new| is_new && self.log.committed() < self.log.end());
        !self.follower.is_new.get()
    }

    /// Appends the batches that the leader has returned for the fetch offset. With `goes_ahead`, a log that agrees with the leader's
    /// does not wait for their commit.
    pub(crate) async fn append(
        &self,
        batches: Bytes,
        leader_start: Offset,
        goes_ahead: bool,
    ) -> Result<(), AppendError> {
        let (log, unverified_from) = (self.log, &self.follower.unverified_from);
        // After DeleteRecords, the leader's log start offset can be inside a batch. If this log ends exactly
        // there, all of its records are deleted, so it restarts at the batch's base offset.
        let base_offset = batches.first_chunk().map(|bytes| Offset::new(i64::from_be_bytes(*bytes)));
        if let Some(base_offset) = base_offset.filter(|base| *base < leader_start)
            && log.end() == leader_start
            && log.log_start() < leader_start
            && unverified_from.get().is_none()
        {
            Box::pin(log.truncate_fully_and_start_at(base_offset)).await?;
        }
        if let Some(from) = unverified_from.get() {
            unverified_from.set(Box::pin(log.truncate_at_divergence(from, &batches)).await?);
            if unverified_from.get().is_some() {
                return Ok(());
            }
        }
        // An append needs disk space even for nothing, and its failure would take an idle partition's replica out of the ISR.
        if batches.is_empty() {
            return Ok(());
        }
        if goes_ahead && self.follower.agrees_with_leader.get() {
            Box::pin(log.queue_as_follower(batches)).await?;
            self.follower.is_ahead.set(true);
            return Ok(());
        }
        log.append_as_follower(batches).await.map(drop)
    }

    /// A response has been applied to the log.
    pub(crate) fn note_success(&self, leader_high_watermark: Offset) {
        self.follower.is_append_failing.set(false);
        self.follower.lag.set((leader_high_watermark - self.log.end()).max(0));
    }

    /// Logs the first of a series of failures.
    pub(crate) fn note_failure(&self, error: &AppendError) {
        let is_closed = matches!(error, AppendError::Closing | AppendError::Removed);
        if !is_closed && !self.follower.is_append_failing.replace(true) {
            tracing::error!(
                event = "replica_append_failed",
                "Failed to append records fetched from the leader to {}: {error}. Retrying.",
                self.log.name()
            );
        }
    }

    /// The leader has found no divergence. Returns whether the log agrees with the leader's from now on, and did not before.
    pub(crate) fn note_agreement(&self) -> bool {
        self.follower.unverified_from.get().is_none() && !self.follower.agrees_with_leader.replace(true)
    }

    /// The log does not continue into the leader's, and may be truncated.
    pub(crate) fn note_divergence(&self) {
        self.follower.agrees_with_leader.set(false);
    }

    /// The log has been emptied, so it has nothing left to verify.
    pub(crate) fn note_restart(&self) {
        self.follower.unverified_from.set(None);
    }

    /// The leader has deleted the records below `leader_start`, so verification continues there.
    pub(crate) fn skip_verification_below(&self, leader_start: Offset) {
        self.follower.unverified_from.update(|from| from.map(|from| from.max(leader_start)));
    }
}

/// The replicas of one shard. It is empty on a standalone broker.
pub(crate) struct ReplicaTable {
    replicas: RefCell<ByPartition<Rc<Replica>>>,
    version: Arc<AtomicU64>,
}

impl ReplicaTable {
    /// The tables of all shards share `version`.
    pub(crate) fn new(version: Arc<AtomicU64>) -> ReplicaTable {
        ReplicaTable { replicas: RefCell::default(), version }
    }

    /// Changes with the role of any replica of the broker. A replica is added without a leader, and is stopped before it is removed.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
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

    /// The partitions whose replicas follow `leader`.
    pub(crate) fn followers_of(&self, leader: i32) -> Vec<PartitionId> {
        self.ids_where(|replica| replica.epoch_under(leader).is_some())
    }
}
