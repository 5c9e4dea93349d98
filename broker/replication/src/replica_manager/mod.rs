//! The replication service of one shard. Its methods are grouped by caller in the submodules.

mod acknowledgement;
mod damage;
mod disk_watch;
mod eligibility;
mod follower_fetch;
mod isr;
mod lookup;
mod lost_log;
mod metadata_role;
mod role;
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
use thalweg_metadata::{ControlPlane, Metadata};
use thalweg_net::Connector;
use thalweg_runtime::{LogLimiter, Shard};

use self::damage::Damage;
use self::eligibility::Offline;
use self::metadata_role::Restrictions;
use self::role::{RoleLocks, Tombstones};
use self::subscription::Subscriptions;
use crate::fetcher;
use crate::membership::Membership;
use crate::replica::ReplicaTable;
use crate::statistics::ReplicationTotals;
use crate::tier::{RemoteTier, Tier};

pub use acknowledgement::{ReplicationWait, WaitCondition};
pub use lookup::check_leader_epoch;
pub use lost_log::{DELETED_END, LogStart, ON_MISSING_DISK};
pub use metadata_role::UpdateReason;
pub use role::{RoleAssignment, RoleChange};
pub use stray::{FoundLog, StrayReason};

/// The replica id with which ListOffsets queries the local log of any replica, leader or not.
pub const DEBUGGING_REPLICA: i32 = -2;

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
    restrictions: Restrictions,
    /// A replica has gone offline or come back. The controller may have missed that, because its request may
    /// have timed out.
    has_eligibility_changed: Cell<bool>,
    /// The task that recovers lost logs is running.
    is_recovering: Cell<bool>,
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
            restrictions: Restrictions::default(),
            has_eligibility_changed: Cell::new(false),
            is_recovering: Cell::new(false),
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

    /// Starts this shard's periodic ISR check. A standalone broker has none.
    pub fn start(self: &Rc<Self>) {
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
