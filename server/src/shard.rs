//! The server's half of a shard: everything a handler can reach. One per shard thread, in an `Rc`.
//!
//! Invariants: nothing here is shared between threads except what sits in an `Arc` (configuration, metadata);
//! another shard's state is reached only through [`Mesh`], whose target type this is. The engine's half
//! (ring, storage) is owned through `ShardContext`.

use std::cell::{Cell, OnceCell};
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use thalweg_coordinator::{GroupCoordinator, TransactionCoordinator};
use thalweg_engine::reactor::sync::{Latch, Semaphore};
use thalweg_runtime::BlockingWorker;
use thalweg_runtime::Shard;

use crate::api::k01_fetch::{FetchSessions, FetchWatches};
use crate::bounds::LOG_CHANGES_MAX;
use crate::budget::MemoryBudget;
use crate::cluster::Cluster;
use crate::cluster::plane::{Alterations, ProducerIds, ZooKeeperPlane};
use crate::config::BrokerConfig;
use crate::connection::Connections;
use crate::conversion::Conversions;
use crate::listener::Listeners;
use crate::metadata::{ControlPlane, Metadata};
use crate::metrics::ShardMetrics;
use crate::quota::{Meters, QuotaManager};
use crate::replica::{Dependencies, Membership, ReplicaManager};
use crate::security::Connector;
use crate::standalone::{ControllerSlot, StandalonePlane};

/// Per-shard context of the server.
pub struct ServerShard {
    shard: Rc<Shard>,
    /// The resolved broker configuration.
    pub config: Arc<BrokerConfig>,
    /// `metadata.image()` is the current immutable image.
    pub metadata: Arc<Metadata>,
    pub control_plane: Rc<dyn ControlPlane>,
    /// Filled on shard 0 when the metadata has been read.
    pub controller: ControllerSlot,
    /// Filled on shard 0 before anybody can connect, if this broker is a member of a cluster.
    pub cluster: OnceCell<Rc<Cluster>>,
    /// Held by logs that are being created or removed here.
    pub log_changes: Rc<Semaphore>,
    /// Of all shards.
    pub budget: Arc<MemoryBudget>,
    pub connections: Connections,
    /// For clients of old record formats.
    pub conversions: Conversions,
    pub fetch_sessions: FetchSessions,
    pub fetch_watches: FetchWatches,
    pub groups: Rc<GroupCoordinator>,
    pub transactions: Rc<TransactionCoordinator>,
    pub quotas: QuotaManager,
    /// What this broker is for each partition of the shard.
    pub replicas: Rc<ReplicaManager>,
    /// What leaders ask of the controller, on its shard.
    pub alterations: Alterations,
    /// What the controller gave this broker, on its shard.
    pub producer_ids: ProducerIds,
    /// The running listeners, on shard 0.
    pub listeners: Listeners,
    /// What reckons the handshakes of its clients.
    pub handshakes: BlockingWorker,
    /// The way to other brokers.
    pub connector: Arc<Connector>,
    /// Held while settings of the cluster are brought into force.
    pub settings_turn: Semaphore,
    /// The same for what the controller says of topics and brokers.
    pub metadata_turn: Semaphore,
    /// The same for its ACLs.
    pub acls_turn: Semaphore,
    /// What operators see of this shard.
    pub metrics: Arc<ShardMetrics>,
    /// Set when this shard has nothing more to do.
    pub ended: Latch,
    connection_ids: Cell<u64>,
}

/// A control plane's weak reference to the server, which holds it.
#[derive(Clone, Default)]
pub struct ServerSlot(Rc<OnceCell<Weak<ServerShard>>>);

impl ServerSlot {
    pub fn get(&self) -> Rc<ServerShard> {
        match self.0.get().and_then(Weak::upgrade) {
            Some(server) => server,
            None => unreachable!("the server outlives the calls to its control plane"),
        }
    }
}

impl Deref for ServerShard {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl ServerShard {
    /// Called once per shard thread, inside `engine::runtime::run`'s `start`.
    #[expect(clippy::too_many_arguments, reason = "each part that shards share has its own type")]
    pub fn new(
        shard: &Rc<Shard>,
        config: Arc<BrokerConfig>,
        metadata: Arc<Metadata>,
        membership: Option<Arc<Membership>>,
        connector: Arc<Connector>,
        metrics: Arc<ShardMetrics>,
        meters: Arc<Meters>,
        budget: Arc<MemoryBudget>,
    ) -> Rc<ServerShard> {
        let slot = ServerSlot::default();
        let control_plane: Rc<dyn ControlPlane> = match membership {
            Some(_) => Rc::new(ZooKeeperPlane(slot.clone())),
            None => Rc::new(StandalonePlane(slot.clone())),
        };
        let dependencies = Dependencies {
            config: Arc::clone(&config),
            metadata: Arc::clone(&metadata),
            connector: Arc::clone(&connector),
            control_plane: Rc::clone(&control_plane),
            membership,
        };
        let replicas = ReplicaManager::new(shard, dependencies);
        let dependencies = thalweg_coordinator::Dependencies {
            shard: Rc::clone(shard),
            config: Arc::clone(&config),
            metadata: Arc::clone(&metadata),
            replicas: Rc::clone(&replicas),
            control_plane: Rc::clone(&control_plane),
            budget: Arc::clone(&budget),
        };
        let groups = GroupCoordinator::new(dependencies.clone());
        let transactions =
            TransactionCoordinator::new(dependencies, Rc::clone(&groups), Arc::clone(&connector));
        let server = shard.register(ServerShard {
            control_plane,
            shard: Rc::clone(shard),
            connections: Connections::new(&config, shard.shards, shard.storage.connections_max()),
            conversions: Conversions::default(),
            fetch_sessions: FetchSessions::new(&config, shard.shards, &budget),
            fetch_watches: FetchWatches::default(),
            groups,
            transactions,
            quotas: QuotaManager::new(
                shard.io.clone(),
                config.quotas,
                Arc::clone(&metadata),
                meters,
                Arc::clone(&metrics.counters),
            ),
            budget,
            replicas,
            alterations: Alterations::default(),
            producer_ids: ProducerIds::default(),
            listeners: Listeners::default(),
            handshakes: BlockingWorker::new("TLS handshake"),
            connector,
            settings_turn: Semaphore::new(1),
            metadata_turn: Semaphore::new(1),
            acls_turn: Semaphore::new(1),
            metrics,
            controller: ControllerSlot::default(),
            cluster: OnceCell::new(),
            log_changes: Rc::new(Semaphore::new(LOG_CHANGES_MAX)),
            config,
            metadata,
            ended: Latch::new(),
            connection_ids: Cell::new(0),
        });
        slot.0.get_or_init(|| Rc::downgrade(&server));
        server
    }

    /// A number that no other connection of this process has (connections are
    /// numbered by the acceptor's shard).
    pub fn next_connection_id(&self) -> u64 {
        self.connection_ids.set(self.connection_ids.get() + 1);
        self.connection_ids.get()
    }
}
