//! What this broker is for each partition of a shard: its leader, a follower, or nothing yet.
//!
//! ```text
//! controller -> LeaderAndIsr -> Replicas -> leader:   fetches of followers -> high watermark, in-sync replicas -> controller
//!                                        -> follower: link to the leader -> log
//! ```
//! Alone, this broker leads every partition that it has a log of, and nothing here is in the way of a request.
//!
//! Invariants: a broker acts on what the controller told it, never on what it guesses. A follower asks for what comes behind the
//! part of its log that survives a crash, so a leader never counts more than that.

mod acknowledgement;
mod alteration;
mod disk_watch;
mod divergence;
mod eligibility;
mod leadership;
mod link;
mod lost_log;
mod membership;
mod pace;
mod role;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod throttle;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine::io::Monotonic;
use thalweg_engine::log::Log;
use thalweg_engine::reactor::sync::{Notify, Semaphore};
use uuid::Uuid;

use crate::bounds::IN_SYNC_CHECKS_PER_LAG;
use crate::errors;
use crate::metadata::IsrProposal as Alteration;
use crate::shard::ServerShard;

pub use acknowledgement::{Awaited, Until, has_enough_in_sync, wait_for_all, wait_for_followers};
pub use disk_watch::watch_disks;
pub use leadership::Assignment;
pub use membership::Membership;
pub use role::{Order, give_up, take_on};

use eligibility::Offline;
use leadership::Leadership;
use link::Link;
use thalweg_runtime::on_all_shards;

/// The replica id with which ListOffsets asks any replica, leader or not, about its own log.
pub const DEBUGGING_REPLICA: i32 = -2;

/// See the module. One per shard.
#[derive(Default)]
pub struct Replicas {
    /// None: this broker is alone.
    membership: Option<Arc<Membership>>,
    all: RefCell<ByPartition<Rc<Replica>>>,
    /// By leader.
    links: RefCell<HashMap<i32, Rc<Link>>>,
    /// Partitions whose role is being changed.
    changing: RefCell<HashSet<PartitionId>>,
    unlocked: Notify,
    deleted: RefCell<role::Tombstones>,
    /// Logs whose deletion has failed. The controller keeps asking; the failure is logged once.
    undeleted: RefCell<HashSet<PartitionId>>,
    /// Replicas whose logs may be in a directory that was offline at the start, and would come back with it.
    unreachable: RefCell<ByPartition<TopicPartition>>,
    offline: RefCell<ByPartition<Offline>>,
    /// A replica has gone offline or come back. The response that said so may have gone to a request that timed out.
    has_new_answer: Cell<bool>,
    /// The task that looks after lost logs runs.
    is_recovering: Cell<bool>,
    /// What reads have found wrong with logs. It outlasts a StopReplica that leaves the log.
    damage: RefCell<ByPartition<String>>,
}

/// One partition's copy here.
pub(crate) struct Replica {
    id: PartitionId,
    name: TopicPartition,
    log: Rc<Log>,
    role: RefCell<Role>,
    /// The role, or what it knows of the others, is another one.
    changed: Notify,
    /// Records that consumers see and a follower does not have, as far as it knows. At first it takes itself to lack some.
    lacking: Cell<i64>,
    /// From here on it is not known yet whether the log is its leader's: it has no epochs that would tell.
    doubted_from: Cell<Option<i64>>,
    /// It has been stopped, or has refused its role. It stays, so that its epoch fences older requests.
    is_stopped: Cell<bool>,
    /// It has just begun to follow, so batches that are not committed yet may be those of another leader.
    is_new_follower: Cell<bool>,
    /// What the leader has could not be taken, and that was said.
    is_stuck: Cell<bool>,
    /// A checkpoint with a higher log start offset is under way.
    is_persisting_start: Cell<bool>,
    /// Held while what a leader said is done to the log. Another role begins after it.
    turn: Semaphore,
}

enum Role {
    Leads(Leadership),
    Follows { leader: i32, leader_epoch: i32 },
}

impl Replicas {
    pub fn new(membership: Option<Arc<Membership>>) -> Replicas {
        Replicas { membership, ..Replicas::default() }
    }

    /// None: this broker is alone.
    pub fn membership(&self) -> Option<&Arc<Membership>> {
        self.membership.as_ref()
    }

    fn get(&self, id: PartitionId) -> Option<Rc<Replica>> {
        self.all.borrow().get(&id).cloned()
    }

    /// The log of a partition that this broker leads. Whoever appends, or reads for a client, asks here.
    ///
    /// # Errors
    /// What the client is told: to look for the leader, or that the log is not there.
    pub fn led(&self, shard: &ServerShard, id: PartitionId) -> Result<Rc<Log>, ResponseError> {
        if self.membership.is_none() {
            return shard.storage.log(id).ok_or(ResponseError::KafkaStorageError);
        }
        let replica = self.get(id).ok_or(ResponseError::NotLeaderOrFollower)?;
        let leads = matches!(&*replica.role.borrow(), Role::Leads(_));
        if leads { Ok(Rc::clone(&replica.log)) } else { Err(ResponseError::NotLeaderOrFollower) }
    }

    /// The log of a partition for a consumer: where this broker follows, only for one that reads `from_any` replica.
    ///
    /// # Errors
    /// As [`led`](Replicas::led).
    pub fn readable(
        &self,
        shard: &ServerShard,
        id: PartitionId,
        from_any: bool,
    ) -> Result<Rc<Log>, ResponseError> {
        match self.get(id).filter(|replica| from_any && !replica.is_stopped.get()) {
            Some(replica) => Ok(Rc::clone(&replica.log)),
            None => self.led(shard, id),
        }
    }

    /// What a request is told that this broker's role does not allow. A mismatch of the leader epoch comes first: it says which of
    /// the two is behind (KIP-320).
    pub fn refusal(&self, id: PartitionId, current_leader_epoch: i32, error: ResponseError) -> ResponseError {
        let check = |replica: Rc<Replica>| {
            errors::check_leader_epoch(current_leader_epoch, replica.leader_epoch()).err()
        };
        self.get(id).and_then(check).unwrap_or(error)
    }

    /// Whether this broker leads a partition of which `broker` is another replica.
    pub fn has_follower(&self, id: PartitionId, broker: i32) -> bool {
        self.get(id).is_some_and(|replica| match &*replica.role.borrow() {
            Role::Leads(leadership) => leadership.assignment().replicas.contains(&broker),
            Role::Follows { .. } => false,
        })
    }

    /// The broker of `near` that a consumer is to read from rather than from here, if this one leads.
    pub fn nearest(&self, id: PartitionId, near: &[i32], offset: i64) -> Option<i32> {
        match &*self.get(id)?.role.borrow() {
            Role::Leads(leadership) => leadership.nearest(near, offset),
            Role::Follows { .. } => None,
        }
    }

    /// Whether this broker leads a partition, if it has it at all.
    pub fn leads(&self, id: PartitionId) -> bool {
        self.membership.is_none()
            || self.get(id).is_some_and(|replica| matches!(&*replica.role.borrow(), Role::Leads(_)))
    }

    /// Whether a partition of coordinators' state is this broker's to coordinate. Alone, it is while its topic is `topic`; in a
    /// cluster the controller says so, perhaps before the metadata has the topic.
    pub fn has_to_lead(&self, id: PartitionId, topic: Option<Uuid>) -> bool {
        if self.membership.is_some() { self.leads(id) } else { Some(id.topic) == topic }
    }

    /// Whether this broker leads the partition and its high watermark may still be below the previous leader's (KIP-207).
    pub fn is_catching_up(&self, id: PartitionId) -> bool {
        self.get(id).is_some_and(|replica| match &*replica.role.borrow() {
            Role::Leads(leadership) => replica.log.high_watermark() < leadership.epoch_start(),
            Role::Follows { .. } => false,
        })
    }

    /// This broker's log of a partition, whatever its role. None: it has none.
    ///
    /// # Errors
    /// When the log may be in a directory that is offline.
    pub fn stored(&self, shard: &ServerShard, id: PartitionId) -> Result<Option<Rc<Log>>, ResponseError> {
        let is_unknown = eligibility::may_be_on_offline_directory(shard, id);
        if is_unknown { Err(ResponseError::KafkaStorageError) } else { Ok(shard.storage.log(id)) }
    }

    /// A read has found a damaged batch: another replica is to lead, if one is in sync.
    pub fn note_damage(&self, id: PartitionId, what: String) {
        self.damage.borrow_mut().entry(id).or_insert(what);
    }

    /// How many replicas are in sync.
    pub fn in_sync(&self, id: PartitionId) -> usize {
        let Some(replica) = self.get(id) else { return 1 };
        match &*replica.role.borrow() {
            Role::Leads(leadership) => leadership.assignment().isr.len(),
            Role::Follows { .. } => 1,
        }
    }

    /// Another replica, which has everything from the start of `held`, asks for what comes at its end.
    ///
    /// # Errors
    /// When this broker does not lead the partition, or the other is no replica of it.
    pub fn fetched(
        &self,
        shard: &Rc<ServerShard>,
        id: PartitionId,
        follower: i32,
        held: Range<i64>,
    ) -> Result<(), ResponseError> {
        let replica = self.get(id).ok_or(ResponseError::NotLeaderOrFollower)?;
        {
            let mut role = replica.role.borrow_mut();
            let Role::Leads(leadership) = &mut *role else { return Err(ResponseError::NotLeaderOrFollower) };
            if !leadership.fetched(follower, held.end, replica.log.committed(), shard.io.recent()) {
                return Err(ResponseError::NotLeaderOrFollower);
            }
            if leadership.begins_at(follower, held.start) {
                replica.changed.notify_all();
            }
        }
        replica.show(shard.io.recent());
        replica.let_join(shard);
        Ok(())
    }

    fn led_by_us(&self) -> Vec<Rc<Replica>> {
        let all = self.all.borrow();
        all.values().filter(|replica| matches!(&*replica.role.borrow(), Role::Leads(_))).cloned().collect()
    }

    /// A partition, if it follows `leader`, and in which epoch.
    fn follower_of(&self, leader: i32, id: PartitionId) -> Option<(Rc<Replica>, i32)> {
        let replica = self.get(id)?;
        let leader_epoch = replica.follows_in(leader)?;
        Some((replica, leader_epoch))
    }

    /// Partitions of this shard that follow `leader`.
    fn followers_of(&self, leader: i32) -> Vec<(Rc<Replica>, i32)> {
        let all = self.all.borrow();
        let followers =
            all.values().filter_map(|replica| Some((Rc::clone(replica), replica.follows_in(leader)?)));
        let mut found: Vec<_> = followers.collect();
        found.sort_by_key(|(replica, _)| replica.id);
        found
    }
}

impl Replica {
    fn new(log: Rc<Log>) -> Replica {
        Replica {
            id: log.id(),
            name: log.name().clone(),
            role: RefCell::new(Role::Follows { leader: -1, leader_epoch: -1 }),
            changed: Notify::new(),
            lacking: Cell::new(1),
            doubted_from: Cell::new(None),
            is_stopped: Cell::new(false),
            is_new_follower: Cell::new(false),
            is_stuck: Cell::new(false),
            is_persisting_start: Cell::new(false),
            turn: Semaphore::new(1),
            log,
        }
    }

    fn lead(&self, me: i32, assignment: Assignment, now: Monotonic, lag_max: Duration) {
        let end = self.log.end();
        let mut role = self.role.borrow_mut();
        match &mut *role {
            Role::Leads(leadership) => leadership.reassign(assignment, end, now),
            Role::Follows { .. } => {
                *role = Role::Leads(Leadership::begin(me, assignment, end, now, lag_max));
            }
        }
        if let Role::Leads(leadership) = &mut *role {
            leadership.require_start(self.log.log_start());
        }
    }

    /// Begins to follow another leader. What consumers saw of the log is in every leader's.
    fn doubt(&self) {
        let seen = self.log.high_watermark();
        let is_unknown = self.log.last_epoch() < 0 && seen < self.log.end();
        self.doubted_from.set(is_unknown.then_some(seen));
    }

    /// Lets consumers see what every in-sync replica has.
    fn show(&self, now: Monotonic) {
        let role = self.role.borrow();
        let Role::Leads(leadership) = &*role else { return };
        self.log.let_tell(leadership.waits_for_others(now));
        self.log.tell_high_watermark(leadership.high_watermark(self.log.committed(), now));
    }

    /// Asks the controller to count those who have caught up.
    fn let_join(self: &Rc<Self>, shard: &Rc<ServerShard>) {
        let joining = match &*self.role.borrow() {
            Role::Leads(leadership) => leadership.expansion(self.log.high_watermark()),
            Role::Follows { .. } => None,
        };
        // Two full brokers would hand leadership back and forth.
        if let Some(alteration) = joining.filter(|_| self.log.has_room()) {
            alteration::ask(shard, self, alteration);
        }
    }

    /// Asks the controller to go on without those who have not kept up.
    fn let_leave(self: &Rc<Self>, shard: &Rc<ServerShard>) {
        let now = shard.io.now();
        let leaving = match &*self.role.borrow() {
            Role::Leads(leadership) => {
                let end = self.log.committed();
                let left = leadership.shrinkage(end, now);
                left.inspect(|left| self.say_who_left(leadership, left, end, now))
            }
            Role::Follows { .. } => None,
        };
        if let Some(alteration) = leaving {
            alteration::ask(shard, self, alteration);
        }
    }

    fn say_who_left(&self, leadership: &Leadership, left: &Alteration, end: i64, now: Monotonic) {
        let gone = leadership.assignment().isr.iter().filter(|id| !left.isr.contains(id));
        for id in gone {
            let (behind, since) = leadership.lag(*id, end, now).unwrap_or_default();
            tracing::warn!(
                "{}: broker {id} is no longer in sync: {behind} records behind, for {since:.0?}. In sync are {:?}. Look whether it \
                 runs, reaches this broker, and whether its disk keeps up",
                self.name,
                left.isr
            );
        }
    }
}

impl Replica {
    /// The epoch in which it follows `leader`, if it does.
    fn follows_in(&self, leader: i32) -> Option<i32> {
        match &*self.role.borrow() {
            Role::Follows { leader: of, leader_epoch } if *of == leader => Some(*leader_epoch),
            _ => None,
        }
    }

    fn leader_epoch(&self) -> i32 {
        match &*self.role.borrow() {
            Role::Leads(leadership) => leadership.assignment().leader_epoch,
            Role::Follows { leader_epoch, .. } => *leader_epoch,
        }
    }
}

/// Looks now and then who has not kept up. For as long as the shard runs.
pub async fn watch(shard: Rc<ServerShard>) {
    let Some(membership) = shard.replicas.membership().cloned() else { return };
    loop {
        shard.io.sleep(membership.lag_max() / IN_SYNC_CHECKS_PER_LAG).await;
        for replica in shard.replicas.led_by_us() {
            // A follower outside the ISR that has stopped fetching no longer holds the high watermark.
            replica.show(shard.io.now());
            replica.let_leave(&shard);
        }
    }
}

/// The replicas that this broker has of these topics, with a log or offline. StopReplica has no topic ids, and Kafka's controller
/// removes a topic from the metadata before it has the logs deleted.
pub async fn stored_partitions(
    shard: &Rc<ServerShard>,
    topics: HashSet<String>,
) -> HashMap<TopicPartition, PartitionId> {
    let topics = Arc::new(topics);
    let found = on_all_shards(shard, move |there| {
        let topics = Arc::clone(&topics);
        async move {
            let (offline, logs) = (there.replicas.offline.borrow(), there.storage.logs());
            let offline = offline.iter().map(|(id, offline)| (&offline.name, *id, false));
            let unremoved = there.storage.unremoved();
            let closed = unremoved.iter().map(|(name, id)| (name, *id, true));
            let unreachable = there.replicas.unreachable.borrow();
            let offline = offline.chain(unreachable.iter().map(|(id, name)| (name, *id, false)));
            let all = offline.chain(closed).chain(logs.iter().map(|log| (log.name(), log.id(), true)));
            let wanted = all.filter(|(name, ..)| topics.contains(&name.topic));
            wanted.map(|(name, id, has_log)| (has_log, name.clone(), id)).collect::<Vec<_>>()
        }
    });
    let mut found: Vec<_> = found.await.into_iter().flatten().collect();
    // Of two replicas with one name, the one that has the directory counts.
    found.sort_by_key(|(has_log, ..)| *has_log);
    found.into_iter().map(|(_, name, id)| (name, id)).collect()
}

/// The code of an answer about one partition.
pub fn code(outcome: Result<(), ResponseError>) -> i16 {
    outcome.err().map_or(errors::NONE, |error| error.code())
}
