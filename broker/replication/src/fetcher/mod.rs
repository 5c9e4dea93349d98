//! Replica fetchers: for every broker that leads partitions which this one follows, one fetcher that serves many shards.
//!
//! ```text
//! home shard:    schedule, selection (which partitions) -> session (what the leader knows) -> request
//!                     ^                                                                          |
//! owning shards:      +------------------ position (where each log is) <- response (append or truncate)
//! ```
//! A fetcher has three connections, one for each [`Class`] of partitions, each with a task and one request in flight. It runs on one
//! shard, its **home**, and knows partitions only by their [positions](position::Position). One call to each owning shard applies a
//! response and returns the new positions. So the records of a response usually share one journal commit, however many shards own them.
//!
//! The fetch offsets of the next request tell the leader what is stored: they are the ends of the parts of the logs that survive a crash.
//! After a large response, that request [does not wait](ahead) for the commit.

mod ahead;
mod gaps;
mod home;
mod out_of_range;
mod pace;
mod position;
mod remote;
mod request;
mod response;
mod schedule;
mod selection;
mod session;
mod task;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::id::{ByPartition, PartitionId};
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};
use thalweg_metadata::Metadata;
use thalweg_net::{Connector, Endpoint, Peer};
use thalweg_runtime::{LogLimiter, Shard, first_of};

use self::home::{Fetcher, FetcherId};
use self::schedule::Class;
use crate::bounds::{NEW_FOLLOWER_BACKOFF, REMOTE_RESTARTS_MAX};
use crate::membership::Membership;
use crate::replica::{Replica, ReplicaTable};
use crate::statistics::ReplicationTotals;
use crate::throttle::{Side, Throttle};
use crate::tier::Tier;

pub use ahead::{FETCH_AHEAD_FEATURE, FETCHER_SOFTWARE};

/// One shard's part in fetching: it is the home of some fetchers, and applies the responses for its own replicas.
pub(crate) struct Context {
    pub shard: Rc<Shard>,
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub membership: Option<Arc<Membership>>,
    pub table: Rc<ReplicaTable>,
    pub totals: Rc<RefCell<ReplicationTotals>>,
    pub tier: Rc<Tier>,
    /// Limits the warnings about restarts from tiered storage, by topic.
    pub restart_failures: LogLimiter,
    pub known: Known,
    /// The replicas that cannot follow with the logs that they have, each with the cause.
    pub stuck: RefCell<ByPartition<String>>,
}

impl Deref for Context {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

/// The leaders and fetchers that a shard has met. They stay as long as the shard does.
#[derive(Default)]
pub(crate) struct Known {
    leaders: RefCell<BTreeMap<i32, Rc<Leader>>>,
    fetchers: RefCell<BTreeMap<FetcherId, Rc<Fetcher>>>,
}

/// A broker from which this shard fetches, or whose partitions it follows.
struct Leader {
    id: i32,
    endpoint: RefCell<Endpoint>,
    /// A task is about to tell the fetcher's home that this shard follows the leader.
    is_announcing: Cell<bool>,
    /// Limits the concurrent restarts from tiered storage.
    restarts: Semaphore,
    /// See [`Context::reconnect`].
    relinked: Notify,
}

impl Leader {
    /// Gives up `exchange` when the link to the leader has been repaired.
    async fn unless_relinked<T>(&self, exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut outcome = None;
        first_of(async { outcome = Some(exchange.await) }, self.relinked.notified()).await;
        outcome.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
    }
}

impl Context {
    /// Records the address of a leader.
    fn meet(&self, id: i32, endpoint: Endpoint) -> Rc<Leader> {
        let mut leaders = self.known.leaders.borrow_mut();
        let leader = leaders.entry(id).or_insert_with(|| {
            let (endpoint, restarts) = (RefCell::new(endpoint.clone()), Semaphore::new(REMOTE_RESTARTS_MAX));
            Rc::new(Leader {
                id,
                endpoint,
                is_announcing: Cell::new(false),
                restarts,
                relinked: Notify::new(),
            })
        });
        leader.endpoint.replace(endpoint);
        Rc::clone(leader)
    }

    /// Replaces the connections to a leader that responds to probes again. TCP would retransmit on the old ones only after a backoff that
    /// is as long as the outage.
    pub(crate) fn reconnect(&self, leader: i32) {
        self.known.leaders.borrow().get(&leader).inspect(|leader| leader.relinked.notify_all());
    }

    /// The role of a replica may have lacked the address of its leader, which another shard's role has had.
    fn leader(&self, id: i32) -> Option<Rc<Leader>> {
        let known = self.known.leaders.borrow().get(&id).cloned();
        let listed = || self.metadata.image().endpoint(id, self.config.inter_broker_listener).cloned();
        known.or_else(|| Some(self.meet(id, listed()?)))
    }

    /// `number` is that of the fetcher, for the client id.
    async fn connect(&self, leader: &Leader, number: u16) -> io::Result<Peer> {
        let endpoint = leader.endpoint.borrow().clone();
        let client_id = format!("broker-{}-fetcher-{number}", self.broker_id());
        let timeout = self.config.follower.request_timeout;
        let connected = leader
            .unless_relinked(Peer::connect(&self.io, &self.connector, &endpoint, &client_id, timeout))
            .await;
        // Look up the leader's address again: if its listener is reconfigured at runtime, no LeaderAndIsr announces that.
        if connected.is_err()
            && *leader.endpoint.borrow() == endpoint
            && let Some(current) =
                self.metadata.image().endpoint(leader.id, self.config.inter_broker_listener)
        {
            leader.endpoint.replace(current.clone());
        }
        connected
    }

    fn broker_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn follows_metadata_log(&self) -> bool {
        self.membership.as_ref().is_some_and(|membership| membership.follows_metadata_log())
    }

    /// Has the replica set its log aside, and copy the leader's.
    fn require_copy(&self, id: PartitionId, cause: String) {
        self.stuck.borrow_mut().insert(id, cause);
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

    /// How long a replica is left out of fetch requests after an error. A new follower often takes its role just before its leader does,
    /// and `acks=all` requests wait during the backoff.
    fn next_backoff(&self, replica: &Replica) -> Duration {
        let backoff = self.config.follower.backoff;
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
        self.membership.as_ref()?.throttles.of(Side::Follower, &image, replica.id(), image.broker.id)
    }
}
