//! One shard's share partitions: those of the partitions that it owns and this broker leads.
//!
//! ```text
//! the connection's shard:  ShareFetch (fetch.rs), acknowledge (acknowledge.rs)
//! the owning shard:        load -> SharePartition (partition.rs) -> read, store, dead_letter;  sweep
//! ```
//!
//! A share partition is loaded by the first fetch, and closed when its leadership or stored state changes,
//! when its group's last connection ends, or when it is idle. A reload reads the stored state only after the
//! previous instance's last write has completed.

mod acknowledge;
mod batches;
mod dead_letter;
mod dead_letter_topic;
mod fetch;
mod load;
mod partition;
mod read;
mod remote;
mod store;
mod sweep;
mod waiter;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, ShareGroupSettings};
use thalweg_coordinator::ShareCoordinator;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::{ControlPlane, Metadata};
use thalweg_net::{BrokerDirectory, Connector, Endpoint, PeerPool};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{LogLimiter, Shard};
use thalweg_tiered::service::RemoteLogs;

pub use fetch::{FetchLimits, Fetched, ShareFetch};
use partition::SharePartition;
pub use read::Delivery;

use crate::session::ShareSessions;
use crate::window::Rules;

/// Rate-limits the log messages of all shards, because clients retry without a backoff.
static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// The services and settings that [`SharePartitions`] needs.
pub struct Dependencies {
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub sessions: Arc<ShareSessions>,
    pub replicas: Rc<ReplicaManager>,
    /// Creates dead-letter topics.
    pub control_plane: Rc<dyn ControlPlane>,
    pub share_state: Rc<ShareCoordinator>,
    /// None unless tiered storage is on.
    pub tiered: Option<Rc<RemoteLogs>>,
}

/// One shard's counters, in records unless the name says otherwise, and gauges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareStatistics {
    pub acquired: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub renewed: u64,
    pub lock_timeouts: u64,
    pub delivery_limit_reached: u64,
    pub dead_letters: u64,
    /// Failed attempts to write a batch of dead letters.
    pub dead_letter_failures: u64,
    /// Updates that the share coordinator did not confirm.
    pub write_failures: u64,
    /// A gauge: share partitions in memory.
    pub partitions: usize,
    /// A gauge: the records that count against the record lock limits.
    pub in_flight_records: usize,
}

/// The service that holds the share partitions of one shard.
pub struct SharePartitions {
    shard: Rc<Shard>,
    config: Arc<BrokerConfig>,
    metadata: Arc<Metadata>,
    connector: Arc<Connector>,
    sessions: Arc<ShareSessions>,
    replicas: Rc<ReplicaManager>,
    control_plane: Rc<dyn ControlPlane>,
    share_state: Rc<ShareCoordinator>,
    tiered: Option<Rc<RemoteLogs>>,
    partitions: RefCell<BTreeMap<Key, Rc<SharePartition>>>,
    /// Connections to the leaders of dead-letter partitions.
    leaders: PeerPool,
    counters: RefCell<ShareStatistics>,
    is_sweeping: Cell<bool>,
    is_stopping: Cell<bool>,
}

/// A partition and a group.
type Key = (PartitionId, Arc<str>);

impl Deref for SharePartitions {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl SharePartitions {
    /// Builds the service and registers it with `shard`. It runs no task until the first fetch.
    pub fn new(shard: &Rc<Shard>, dependencies: Dependencies) -> Rc<SharePartitions> {
        let Dependencies {
            config,
            metadata,
            connector,
            sessions,
            replicas,
            control_plane,
            share_state,
            tiered,
        } = dependencies;
        shard.register(SharePartitions {
            shard: Rc::clone(shard),
            config,
            metadata,
            connector,
            sessions,
            replicas,
            control_plane,
            share_state,
            tiered,
            partitions: RefCell::default(),
            leaders: PeerPool::default(),
            counters: RefCell::default(),
            is_sweeping: Cell::new(false),
            is_stopping: Cell::new(false),
        })
    }

    /// The broker's share sessions.
    pub fn sessions(&self) -> &ShareSessions {
        &self.sessions
    }

    /// Stops starting background writes. Call it before the connections are closed, so that a shutdown does
    /// not count as a failed delivery. Acknowledgements are still stored.
    pub fn stop(&self) {
        self.is_stopping.set(true);
    }

    pub fn statistics(&self) -> ShareStatistics {
        let partitions = self.partitions.borrow();
        let in_flight =
            partitions.values().filter_map(|partition| partition.if_active(|window| window.in_flight()));
        let in_flight_records = usize::try_from(in_flight.sum::<i64>()).unwrap_or(usize::MAX);
        ShareStatistics { partitions: partitions.len(), in_flight_records, ..*self.counters.borrow() }
    }

    fn find(&self, group: &Arc<str>, id: PartitionId) -> Option<Rc<SharePartition>> {
        self.partitions.borrow().get(&(id, Arc::clone(group))).cloned()
    }

    /// The share partition, if it is loaded and this broker is still its leader.
    fn active(self: &Rc<Self>, group: &Arc<str>, id: PartitionId) -> Option<Rc<SharePartition>> {
        self.find(group, id).filter(|partition| self.check_leadership(partition) && partition.is_active())
    }

    fn settings(&self, group: &str) -> ShareGroupSettings {
        let image = self.metadata.image();
        let mut settings = image.group_settings(group).share;
        settings.dead_letter_topic.take_if(|_| !image.allows_dead_letters());
        settings
    }

    /// The group's current delivery settings and isolation level.
    fn rules(&self, group: &str) -> (Rules, Isolation) {
        let settings = self.settings(group);
        let rules = Rules {
            lock_duration: settings.lock_duration,
            deliveries_max: settings.delivery_count_limit,
            locks_max: i64::try_from(settings.record_locks_max).unwrap_or(i64::MAX),
            may_renew: settings.renew_enabled,
            has_dead_letters: settings.dead_letter_topic.is_some(),
        };
        (rules, if settings.read_committed { Isolation::Committed } else { Isolation::Uncommitted })
    }

    /// Logs a problem of a share partition, at most once a minute for each `event`.
    fn warn(&self, event: &'static str, partition: &SharePartition, problem: std::fmt::Arguments<'_>) {
        if let Some(suppressed) = LOG_LIMITER.due(event.to_owned(), self.io.now()) {
            let group: String = partition.group.chars().take(120).collect();
            tracing::warn!(event, ?group, partition = %partition.log.name(), suppressed, "{problem}");
        }
    }
}

impl BrokerDirectory for SharePartitions {
    fn io(&self) -> &Io {
        &self.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.connector
    }

    fn local_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.metadata.image().endpoint(broker, self.config.inter_broker_listener).cloned()
    }
}
