//! The server's half of a shard: everything a handler can reach. One per shard thread, in an `Rc`.
//!
//! Invariants: nothing here is shared between threads except what sits in an `Arc` (configuration, metadata);
//! another shard's state is reached only through [`Mesh`], whose target type this is. The engine's half
//! (ring, storage) is owned through `ShardContext`.

use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_coordinator::{GroupCoordinator, TransactionCoordinator};
use thalweg_engine::reactor::sync::Latch;
use thalweg_lifecycle::Lifecycle;
use thalweg_runtime::{BlockingWorker, Shard};

use crate::api::k01_fetch::{FetchSessions, FetchWatches};
use crate::budget::MemoryBudget;
use crate::config::BrokerConfig;
use crate::connection::Connections;
use crate::conversion::Conversions;
use crate::listener::Listeners;
use crate::metadata::{ControlPlane, Metadata};
use crate::metrics::ShardMetrics;
use crate::quota::{Meters, QuotaManager};
use crate::replica::{Dependencies, Membership, ReplicaManager};
use crate::security::Connector;

/// Per-shard context of the server.
pub struct ServerShard {
    shard: Rc<Shard>,
    /// The resolved broker configuration.
    pub config: Arc<BrokerConfig>,
    /// `metadata.image()` is the current immutable image.
    pub metadata: Arc<Metadata>,
    pub control_plane: Rc<dyn ControlPlane>,
    /// The same control plane, for the start and the shutdown.
    pub lifecycle: Rc<dyn Lifecycle>,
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
    /// The running listeners, on shard 0.
    pub listeners: Listeners,
    /// What reckons the handshakes of its clients.
    pub handshakes: BlockingWorker,
    /// The way to other brokers.
    pub connector: Arc<Connector>,
    /// What operators see of this shard.
    pub metrics: Arc<ShardMetrics>,
    /// Set when this shard has nothing more to do.
    pub ended: Latch,
    connection_ids: Cell<u64>,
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
        lifecycle: Rc<dyn Lifecycle>,
        config: Arc<BrokerConfig>,
        metadata: Arc<Metadata>,
        membership: Option<Arc<Membership>>,
        connector: Arc<Connector>,
        metrics: Arc<ShardMetrics>,
        meters: Arc<Meters>,
        budget: Arc<MemoryBudget>,
    ) -> Rc<ServerShard> {
        let control_plane: Rc<dyn ControlPlane> = Rc::<dyn Lifecycle>::clone(&lifecycle);
        let dependencies = Dependencies {
            config: Arc::clone(&config),
            metadata: Arc::clone(&metadata),
            connector: Arc::clone(&connector),
            control_plane: Rc::clone(&control_plane),
            membership,
        };
        let replicas = ReplicaManager::new(shard, dependencies);
        lifecycle.attach(&replicas);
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
            lifecycle,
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
            listeners: Listeners::default(),
            handshakes: BlockingWorker::new("TLS handshake"),
            connector,
            metrics,
            config,
            metadata,
            ended: Latch::new(),
            connection_ids: Cell::new(0),
        });
        server
    }

    /// A number that no other connection of this process has (connections are
    /// numbered by the acceptor's shard).
    pub fn next_connection_id(&self) -> u64 {
        self.connection_ids.set(self.connection_ids.get() + 1);
        self.connection_ids.get()
    }
}
