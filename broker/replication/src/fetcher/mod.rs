//! Replica fetchers: on each shard, one for every broker that leads partitions which the shard follows.
//!
//! ```text
//! schedule, selection (which partitions) -> session (what the leader knows) -> request -> response (append or truncate) -> log
//! ```
//! A fetcher has three connections, one for each [`Class`] of partitions, each with a task and one request in flight. The records of one
//! response go to the disk together, usually in one journal commit. The fetch offsets of the next request tell the leader that they
//! are stored: a follower fetches from the end of the part of its log that survives a crash.

mod out_of_range;
mod pace;
mod remote;
mod request;
mod response;
mod schedule;
mod selection;
mod session;
mod task;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_engine_core::storage::Storage;
use thalweg_metadata::Metadata;
use thalweg_net::Connector;
use thalweg_net::Endpoint;
use thalweg_runtime::LogLimiter;

use self::schedule::{Class, Schedule};
use crate::bounds::{NEW_FOLLOWER_BACKOFF, REMOTE_RESTARTS_MAX};
use crate::membership::Membership;
use crate::replica::{Replica, ReplicaTable};
use crate::statistics::ReplicationTotals;
use crate::throttle::Throttle;
use crate::tier::Tier;

pub(crate) use request::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, LIST_OFFSETS};

/// The state that all replica fetchers of a shard share.
pub(crate) struct Context {
    pub io: Io,
    /// Used in the fetcher's client id.
    pub shard_id: u16,
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub membership: Option<Arc<Membership>>,
    pub storage: Rc<Storage>,
    pub table: Rc<ReplicaTable>,
    pub totals: Rc<RefCell<ReplicationTotals>>,
    pub tier: Rc<Tier>,
    /// Limits the warnings about restarts from tiered storage, by topic.
    pub restart_failures: LogLimiter,
}

/// The replica fetchers of one shard.
pub(crate) struct Fetchers {
    context: Rc<Context>,
    by_leader: RefCell<HashMap<i32, Rc<Fetcher>>>,
}

/// Fetches from one leader. It runs as long as the shard does.
struct Fetcher {
    leader: i32,
    endpoint: RefCell<Endpoint>,
    schedule: Schedule,
    /// A failure has been logged, and not all connections have recovered since.
    is_failure_logged: Cell<bool>,
    /// Limits the concurrent restarts from tiered storage.
    restarts: Semaphore,
}

impl Fetchers {
    pub(crate) fn new(context: Context) -> Fetchers {
        Fetchers { context: Rc::new(context), by_leader: RefCell::default() }
    }

    /// Starts or wakes the fetcher for `leader`, after a replica has become its follower.
    pub(crate) fn follow(&self, leader: i32, endpoint: Endpoint) {
        let mut by_leader = self.by_leader.borrow_mut();
        if let Some(fetcher) = by_leader.get(&leader) {
            fetcher.endpoint.replace(endpoint);
            return fetcher.schedule.changed.notify_all();
        }
        let fetcher = Rc::new(Fetcher {
            leader,
            endpoint: RefCell::new(endpoint),
            schedule: Schedule::default(),
            is_failure_logged: Cell::new(false),
            restarts: Semaphore::new(REMOTE_RESTARTS_MAX),
        });
        by_leader.insert(leader, Rc::clone(&fetcher));
        for class in Class::ALL {
            let task = task::run(Rc::clone(&self.context), Rc::clone(&fetcher), class);
            self.context.io.spawn("replica fetcher", task).detach();
        }
    }
}

impl Context {
    fn broker_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn follows_metadata_log(&self) -> bool {
        self.membership.as_ref().is_some_and(|membership| membership.follows_metadata_log())
    }

    fn note_fenced_by(&self, leader: i32) {
        if self.membership.as_ref().is_some_and(|membership| membership.note_fenced_fetch(leader)) {
            tracing::warn!(
                event = "leadership_lost",
                "This broker has no session, and broker {leader} shows that a controller has gone on without it. Until this broker \
                 has registered again, it refuses requests for the partitions whose ISR has broker {leader}."
            );
        }
    }

    /// How long a replica is left out of fetch requests after an error. Brokers read the metadata log
    /// independently, so a new follower often applies a leader change just before its leader does, and
    /// `acks=all` requests wait during the backoff.
    fn next_backoff(&self, replica: &Replica) -> Duration {
        let backoff = self.config.follower.backoff;
        if !self.follows_metadata_log() {
            return backoff;
        }
        backoff.min(NEW_FOLLOWER_BACKOFF.saturating_mul(2_u32.saturating_pow(replica.count_backoff())))
    }

    /// Whether `follower.replication.throttled.rate` keeps this replica from fetching now.
    fn is_throttled(&self, replica: &Replica) -> bool {
        self.throttle_of(replica)
            .is_some_and(|(throttle, rate)| throttle.is_exceeded(rate, self.io.cached_now()))
    }

    fn record_fetched_bytes(&self, replica: &Replica, bytes: usize) {
        self.totals.borrow_mut().fetched_bytes += bytes as u64;
        if let Some((throttle, rate)) = self.throttle_of(replica) {
            throttle.record(bytes, rate, self.io.cached_now());
        }
    }

    fn throttle_of(&self, replica: &Replica) -> Option<(&Throttle, u64)> {
        if replica.lag() == 0 {
            return None;
        }
        let image = self.metadata.image();
        let rate = image.config.replication_rates.follower?;
        let throttled = &image.topic_by_id(replica.id().topic)?.config.throttled_followers;
        let is_throttled = throttled.contains(replica.id().index, image.broker.id);
        is_throttled.then_some((&self.membership.as_ref()?.follower_throttle, rate))
    }
}
