//! The replication service of one shard. Its methods are grouped by caller in the submodules.

mod acknowledgement;
mod comparison;
mod damage;
mod disk_watch;
mod eligibility;
mod follower_fetch;
mod health;
mod isr;
mod lookup;
mod metadata_role;
mod role;
mod role_batch;
mod standing;
mod status;
mod stray;
mod subscription;

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::id::{ByPartition, PartitionId, TopicPartition};
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_metadata::{ControlPlane, Metadata};
use thalweg_net::Connector;
use thalweg_runtime::{CONTROLLER_SHARD, LogLimiter, Shard, SlowWaits};

use self::damage::Damage;
use self::eligibility::Offline;
use self::metadata_role::RetiredEpochs;
use self::role::{RoleLocks, Tombstones};
use self::subscription::Subscriptions;
use crate::decision::Step;
use crate::fetcher;
use crate::membership::Membership;
use crate::replica::ReplicaTable;
use crate::statistics::ReplicationTotals;
use crate::suspicion::Verdict;
use crate::tier::{RemoteTier, Tier};

pub use acknowledgement::{ReplicationWait, WaitCondition};
pub use health::PROBE_SOFTWARE;
pub use lookup::check_leader_epoch;
pub use metadata_role::UpdateReason;
pub use role::{RoleAssignment, RoleChange};
pub use stray::{FoundLog, StrayReason};

/// The services and settings that a [`ReplicaManager`] needs.
pub struct Dependencies {
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    /// Opens connections to other brokers.
    pub connector: Arc<Connector>,
    pub control_plane: Rc<dyn ControlPlane>,
    /// The broker-wide replication state, or None on a standalone broker.
    pub membership: Option<Arc<Membership>>,
}

/// The replicas of the partitions that one shard owns. A method that takes one partition is called on its owning shard.
pub struct ReplicaManager {
    shard: Rc<Shard>,
    config: Arc<BrokerConfig>,
    metadata: Arc<Metadata>,
    connector: Arc<Connector>,
    control_plane: Rc<dyn ControlPlane>,
    /// The broker-wide replication state, or None on a standalone broker.
    membership: Option<Arc<Membership>>,
    table: Rc<ReplicaTable>,
    fetchers: Rc<fetcher::Context>,
    totals: Rc<RefCell<ReplicationTotals>>,
    subscriptions: Subscriptions,
    tier: Rc<Tier>,
    role_locks: RoleLocks,
    deleted: RefCell<Tombstones>,
    /// Logs whose deletion has failed. The deletion is retried, but the failure is logged only once.
    undeleted: RefCell<HashSet<PartitionId>>,
    /// Replicas whose logs may be in a directory that was offline at startup, and would come back with it.
    unreachable: RefCell<ByPartition<TopicPartition>>,
    offline: RefCell<ByPartition<Offline>>,
    retired_epochs: RetiredEpochs,
    /// A replica has gone offline or come back. The controller may have missed that, because its request may
    /// have timed out.
    has_eligibility_changed: Cell<bool>,
    /// The task that compares logs with those of other replicas is running.
    is_comparing: Cell<bool>,
    /// What its last round has decided.
    steps: RefCell<ByPartition<Step>>,
    is_checking_logs: Cell<bool>,
    verdict: RefCell<Verdict>,
    verdict_changes: Notify,
    /// See [`defers_unclean_election`](Self::defers_unclean_election).
    deferred_elections: RefCell<HashSet<PartitionId>>,
    /// The replicas whose roles wait for the disk, although the controller has had its response. They may have no log yet.
    deferred_roles: RefCell<Vec<(PartitionId, TopicPartition)>>,
    /// The waits that a disk which hangs must not prolong.
    disk_waits: SlowWaits,
    /// The corruption that reads have found in logs. An entry outlasts a StopReplica that keeps the log.
    damage: RefCell<ByPartition<Damage>>,
}

impl Deref for ReplicaManager {
    type Target = Shard;

    #[inline]
    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl ReplicaManager {
    /// Builds the service and registers it with `shard`.
    pub fn new(shard: &Rc<Shard>, dependencies: Dependencies) -> Rc<ReplicaManager> {
        let Dependencies { config, metadata, connector, control_plane, membership } = dependencies;
        let version = membership.as_ref().map(|membership| Arc::clone(&membership.roles_version));
        let table = Rc::new(ReplicaTable::new(version.unwrap_or_default()));
        let (totals, tier) = (Rc::default(), Rc::default());
        let fetchers = shard.register(fetcher::Context {
            shard: Rc::clone(shard),
            config: Arc::clone(&config),
            metadata: Arc::clone(&metadata),
            connector: Arc::clone(&connector),
            membership: membership.clone(),
            table: Rc::clone(&table),
            totals: Rc::clone(&totals),
            tier: Rc::clone(&tier),
            restart_failures: LogLimiter::new(),
            known: fetcher::Known::default(),
            stuck: RefCell::default(),
        });
        shard.register(ReplicaManager {
            shard: Rc::clone(shard),
            config,
            metadata,
            connector,
            control_plane,
            membership,
            table,
            fetchers,
            totals,
            subscriptions: Subscriptions::default(),
            tier,
            role_locks: RoleLocks::default(),
            deleted: RefCell::default(),
            undeleted: RefCell::default(),
            unreachable: RefCell::default(),
            offline: RefCell::default(),
            retired_epochs: RetiredEpochs::default(),
            has_eligibility_changed: Cell::new(false),
            is_comparing: Cell::new(false),
            steps: RefCell::default(),
            is_checking_logs: Cell::new(false),
            verdict: RefCell::default(),
            verdict_changes: Notify::new(),
            deferred_elections: RefCell::default(),
            deferred_roles: RefCell::default(),
            disk_waits: SlowWaits::default(),
            damage: RefCell::default(),
        })
    }

    /// Connects the shard's tiered storage.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_remote_tier(&self, tier: Weak<dyn RemoteTier>) {
        self.tier.set(tier);
    }

    /// Starts this shard's periodic checks. A standalone broker only watches its disks.
    pub fn start(self: &Rc<Self>) {
        if self.id == CONTROLLER_SHARD {
            self.io.spawn("health", health::watch(Rc::clone(self))).detach();
        }
        let Some(membership) = &self.membership else { return };
        self.io
            .spawn("ISR expiration", isr::expire_followers(Rc::clone(self), membership.lag_max()))
            .detach();
    }

    /// The broker-wide replication state, or None on a broker that does not replicate.
    pub fn membership(&self) -> Option<&Arc<Membership>> {
        self.membership.as_ref()
    }

    /// Whether partitions can have replicas on other brokers. If not, this broker leads every partition of which it has a log.
    #[inline]
    pub fn replicates(&self) -> bool {
        self.membership.is_some()
    }

    /// Whether a leader refuses a batch that is larger than `segment.bytes`. See
    /// [`AppendOptions::must_fit_segment`](thalweg_engine_core::log::AppendOptions::must_fit_segment).
    #[inline]
    pub fn batches_must_fit_segment(&self) -> bool {
        self.replicates()
    }

    /// See [`RoleSource::MetadataLog`](crate::RoleSource::MetadataLog).
    #[inline]
    fn follows_metadata_log(&self) -> bool {
        self.membership.as_ref().is_some_and(|membership| membership.follows_metadata_log())
    }

    fn broker_id(&self) -> i32 {
        self.metadata.image().broker.id
    }
}
