//! The server's half of a shard: everything a handler can reach. One per shard thread, in an `Rc`.
//!
//! Invariants: nothing here is shared between threads except what sits in an `Arc` (configuration, metadata);
//! another shard's state is reached only through [`Mesh`], whose target type this is. The engine's half
//! (ring, storage) is owned through `ShardContext`.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::reactor::sync::{Latch, Semaphore};
use thalweg_engine::reactor::{Io, Mesh};
use thalweg_engine::runtime::ShardContext;
use thalweg_engine::storage::Storage;

use crate::api::k01_fetch::{FetchSessions, FetchWatches};
use crate::aside::Worker;
use crate::bounds::LOG_CHANGES_MAX;
use crate::budget::MemoryBudget;
use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::connection::Connections;
use crate::conversion::Conversions;
use crate::errand::Errands;
use crate::group::Coordinator;
use crate::listener::Listeners;
use crate::metadata::{ControllerSlot, Metadata};
use crate::metrics::ShardMetrics;
use crate::quota::Meters;
use crate::replica::{Alterations, Membership, ProducerIds, Replicas};
use crate::security::Connector;
use crate::transaction::{Joined, Transactions};

/// Per-shard context of the server.
pub struct ServerShard {
    pub id: ShardId,
    pub shards: u16,
    pub io: Io,
    pub storage: Rc<Storage>,
    /// The resolved broker configuration.
    pub config: Arc<BrokerConfig>,
    /// `metadata.image()` is the current immutable image.
    pub metadata: Arc<Metadata>,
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
    /// The consumer groups that live here.
    pub groups: Coordinator,
    /// The transactional ids that live here.
    pub transactions: Transactions,
    /// Transactions that are known to have a partition.
    pub joined: Joined,
    /// What clients with a quota have used, of all shards.
    pub meters: Arc<Meters>,
    /// What this broker is for each partition of the shard.
    pub replicas: Replicas,
    /// What leaders ask of the controller, on its shard.
    pub alterations: Alterations,
    /// What the controller gave this broker, on its shard.
    pub producer_ids: ProducerIds,
    /// The running listeners, on shard 0.
    pub listeners: Listeners,
    /// What reckons the handshakes of its clients.
    pub handshakes: Worker,
    /// The way to other brokers.
    pub connector: Arc<Connector>,
    /// Held while settings of the cluster are brought into force.
    pub settings_turn: Semaphore,
    /// The same for what the controller says of topics and brokers.
    pub metadata_turn: Semaphore,
    /// The same for its ACLs.
    pub acls_turn: Semaphore,
    pub errands: Errands,
    /// What operators see of this shard.
    pub metrics: Arc<ShardMetrics>,
    /// Set when this shard has nothing more to do.
    pub ended: Latch,
    /// Set once by [`attach`](Self::attach), before the first task runs.
    mesh: OnceCell<Mesh<ServerShard>>,
    connection_ids: Cell<u64>,
}

impl ServerShard {
    /// Called once per shard thread, inside `engine::runtime::run`'s `start`.
    #[expect(clippy::too_many_arguments, reason = "each part that shards share has its own type")]
    pub fn new(
        context: ShardContext,
        config: Arc<BrokerConfig>,
        metadata: Arc<Metadata>,
        membership: Option<Arc<Membership>>,
        connector: Arc<Connector>,
        metrics: Arc<ShardMetrics>,
        meters: Arc<Meters>,
        budget: Arc<MemoryBudget>,
    ) -> ServerShard {
        ServerShard {
            id: context.id,
            shards: context.shards,
            io: context.io,
            connections: Connections::new(&config, context.shards, context.storage.connections_max()),
            storage: context.storage,
            conversions: Conversions::default(),
            fetch_sessions: FetchSessions::new(&config, context.shards, &budget),
            fetch_watches: FetchWatches::default(),
            groups: Coordinator::new(&budget),
            transactions: Transactions::default(),
            joined: Joined::default(),
            meters,
            budget,
            replicas: Replicas::new(membership),
            alterations: Alterations::default(),
            producer_ids: ProducerIds::default(),
            listeners: Listeners::default(),
            handshakes: Worker::new("TLS handshake"),
            connector,
            settings_turn: Semaphore::new(1),
            metadata_turn: Semaphore::new(1),
            acls_turn: Semaphore::new(1),
            errands: Errands::default(),
            metrics,
            controller: ControllerSlot::default(),
            cluster: OnceCell::new(),
            log_changes: Rc::new(Semaphore::new(LOG_CHANGES_MAX)),
            config,
            metadata,
            ended: Latch::new(),
            mesh: OnceCell::new(),
            connection_ids: Cell::new(0),
        }
    }

    /// Gives the shard its way to the others: the mesh needs the shard first, as the target of calls.
    pub fn attach(&self, mesh: Mesh<ServerShard>) {
        assert!(self.mesh.set(mesh).is_ok(), "a shard is attached once");
    }

    /// The way to the other shards.
    pub fn mesh(&self) -> &Mesh<ServerShard> {
        match self.mesh.get() {
            Some(mesh) => mesh,
            None => unreachable!("attached before the first task runs"),
        }
    }

    /// Whether clients may ask this broker for what only the controller does. Alone, it is the controller.
    pub fn controls(&self) -> bool {
        let image = self.metadata.image();
        self.replicas.membership().is_none() || image.controller() == Some(image.broker.id)
    }

    /// The shard that owns `partition`.
    pub fn home(&self, partition: PartitionId) -> ShardId {
        partition.home(self.shards)
    }

    /// A number that no other connection of this process has (connections are
    /// numbered by the acceptor's shard).
    pub fn next_connection_id(&self) -> u64 {
        self.connection_ids.set(self.connection_ids.get() + 1);
        self.connection_ids.get()
    }
}
