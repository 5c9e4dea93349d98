//! The per-shard service of a cluster member. Only the one on the controller shard has a ZooKeeper session.

use std::cell::{OnceCell, RefCell};
use std::ops::Deref;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kafka_protocol::error::ResponseError;
use thalweg_config::BrokerConfig;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_lifecycle::{BrokerContext, Host, ProducerIdLease};
use thalweg_metadata::{AdvertisedListener, Metadata};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

use super::alter_partition::ProposalQueue;
use super::balancing::Term;
use super::fencing::ControllerEpochs;
use super::late::Announced;
use super::reconciliation::Reconciliation;
use super::tiering::Tiering;
use super::to_controller::ProducerIds;
use crate::address::StoreAddress;
use crate::cluster::{Cluster, JoinOptions, SessionStore};
use crate::error::ClusterError;
use crate::node::BrokerNode;

/// The cluster membership state that all shards of this broker share.
pub(crate) struct Ensemble {
    pub(crate) address: StoreAddress,
    store: SessionStore,
    /// Why this broker is a cluster member, for the log.
    pub(super) reason: String,
    pub(super) epochs: ControllerEpochs,
    announced: Mutex<Announced>,
    tiering: Mutex<Tiering>,
    /// ZooKeeper records, or is about to record, that `__consumer_offsets` has records of consumer groups
    /// (KIP-848) or share groups.
    pub(super) has_group_records: AtomicBool,
}

impl Ensemble {
    pub(crate) fn new(address: StoreAddress, store: SessionStore, reason: String) -> Ensemble {
        Ensemble {
            address,
            store,
            reason,
            epochs: ControllerEpochs::default(),
            announced: Mutex::default(),
            tiering: Mutex::default(),
            has_group_records: AtomicBool::new(false),
        }
    }

    pub(super) fn announced(&self) -> MutexGuard<'_, Announced> {
        self.announced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn tiering(&self) -> MutexGuard<'_, Tiering> {
        self.tiering.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The options with which this broker joins its cluster.
    ///
    /// # Errors
    /// If the ZooKeeper login cannot be read.
    pub(crate) fn join_options(&self, context: &BrokerContext) -> Result<JoinOptions, ClusterError> {
        let identity = &context.identity;
        Ok(JoinOptions {
            address: self.address.clone(),
            broker_id: (!identity.is_new.broker_id).then_some(identity.broker_id),
            reserved_broker_id_max: context.config.reserved_broker_id_max,
            cluster_id: (!identity.is_new.cluster_id).then(|| identity.cluster_id.clone()),
            proposed_cluster_id: identity.cluster_id.clone(),
            cluster_id_variable: identity.cluster_id_variable,
            login: self.address.sasl_login()?,
            connector: Arc::clone(&context.connector),
            store: self.store.clone(),
        })
    }
}

/// The per-shard service of a ZooKeeper cluster member.
pub(super) struct ClusterMember {
    shard: Rc<Shard>,
    pub context: Arc<BrokerContext>,
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub ensemble: Arc<Ensemble>,
    pub budget: Arc<MemoryBudget>,
    pub replicas: OnceCell<Weak<ReplicaManager>>,
    /// The server. Set on the controller shard at startup; the fields below are used only there.
    pub host: OnceCell<Weak<dyn Host>>,
    /// The cluster membership. Set before the listeners open.
    pub cluster: OnceCell<Rc<Cluster>>,
    /// The balancer, while this broker is the active controller.
    pub balancing: RefCell<Weak<Term>>,
    pub proposals: ProposalQueue,
    pub reconciliation: Reconciliation,
    pub producer_ids: ProducerIds,
    /// This shard's lease on a part of the producer id block.
    pub producer_id_lease: ProducerIdLease,
    /// Held while changed settings are applied.
    pub settings_lock: Semaphore,
    /// Held while an UpdateMetadata is applied.
    pub metadata_lock: Semaphore,
    /// Held while changed ACLs are applied.
    pub acls_lock: Semaphore,
}

impl Deref for ClusterMember {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl ClusterMember {
    pub(super) fn new(
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        ensemble: &Arc<Ensemble>,
        budget: &Arc<MemoryBudget>,
    ) -> Rc<ClusterMember> {
        shard.register(ClusterMember {
            shard: Rc::clone(shard),
            context: Arc::clone(context),
            config: Arc::clone(&context.config),
            metadata: Arc::clone(&context.metadata),
            ensemble: Arc::clone(ensemble),
            budget: Arc::clone(budget),
            replicas: OnceCell::new(),
            host: OnceCell::new(),
            cluster: OnceCell::new(),
            balancing: RefCell::default(),
            proposals: ProposalQueue::default(),
            reconciliation: Reconciliation::default(),
            producer_ids: ProducerIds::default(),
            producer_id_lease: ProducerIdLease::default(),
            settings_lock: Semaphore::new(1),
            metadata_lock: Semaphore::new(1),
            acls_lock: Semaphore::new(1),
        })
    }

    /// This broker's registration with these listeners.
    pub(super) fn registration(&self, listeners: &[AdvertisedListener]) -> BrokerNode {
        let node = BrokerNode::new(listeners, self.config.rack.clone(), self.io.wall_clock_ms());
        BrokerNode {
            thalweg_tiered: self.config.tiered.config().is_some(),
            thalweg_reconciles_logs: true,
            ..node
        }
    }

    /// Whether a log directory was unusable at the start, or has failed on this shard.
    pub(super) fn is_offline(&self, dir: &Path) -> bool {
        self.storage.volumes().iter().all(|volume| volume.dir() != dir || volume.failure().is_some())
    }

    /// This shard's replica manager.
    ///
    /// # Errors
    /// BROKER_NOT_AVAILABLE once the broker has shut down.
    pub(super) fn replicas(&self) -> Result<Rc<ReplicaManager>, ResponseError> {
        self.replicas.get().and_then(Weak::upgrade).ok_or(ResponseError::BrokerNotAvailable)
    }

    /// The server, or None once the broker has shut down.
    pub(super) fn host(&self) -> Option<Rc<dyn Host>> {
        self.host.get()?.upgrade()
    }
}
