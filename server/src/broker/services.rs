//! Builds the services of one shard, each from exactly the services that it depends on.
//!
//! ```text
//! listeners -> connections -> dispatcher -> handlers' services -> share partitions -> coordinators, tiered storage -> replicas
//!     -> control plane
//! ```
//! Invariants: only startup and shutdown see [`ShardServices`]; strong references follow the arrows, so they form no cycle; nothing
//! is shared between shards except what is in an `Arc`.

use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_coordinator::{GroupCoordinator, ShareCoordinator, TransactionCoordinator};
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_lifecycle::Lifecycle;
use thalweg_lifecycle::backup::CutService;
use thalweg_metadata::{ControlPlane, Metadata};
use thalweg_metrics::{Inquiries, InquiryDependencies, KafkaSampler, Sampler, ShardMetrics, Surveyor};
use thalweg_net::Connector;
use thalweg_replication::{Membership, ReplicaManager};
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;
use thalweg_share::{SharePartitions, ShareSessions};
use thalweg_statistics::Statistics;
use thalweg_tiered::service::{RemoteLogs, SharedTier};

use super::backup_host::BackupHost;
use crate::api::k01_fetch::FetchSessions;
use crate::api::table::{self, Quorum};
use crate::api::{
    AdminServices, AuthenticationServices, DataServices, GroupServices, InterBrokerServices, ShareServices,
    TransactionServices,
};
use crate::authorizer::Authorizer;
use crate::connection::{self, Connections};
use crate::conversion::Conversions;
use crate::dispatch::{Dispatcher, Handlers};
use crate::listener::{self, Listeners};
use crate::quota::{Meters, QuotaManager};
use crate::security::LoginPace;

/// The state that a shard shares with other threads.
pub(crate) struct Shared {
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    /// The cluster membership. None for a broker that does not replicate.
    pub membership: Option<Arc<Membership>>,
    pub connector: Arc<Connector>,
    pub metrics: Arc<ShardMetrics>,
    pub meters: Arc<Meters>,
    pub budget: Arc<MemoryBudget>,
    pub share_sessions: Arc<ShareSessions>,
    /// None unless the broker has tiered storage.
    pub tiered: Option<Arc<SharedTier>>,
}

/// Owns the services of one shard, and lets the startup code start and stop them.
///
/// It is public only because the cluster simulation (`tests/simulation`) starts a broker's shards itself and holds them.
pub struct ShardServices {
    shard: Rc<Shard>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    #[cfg(test)]
    pub(crate) connector: Arc<Connector>,
    pub metrics: Arc<ShardMetrics>,
    #[cfg(test)]
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) control_plane: Rc<dyn ControlPlane>,
    /// The same control plane, for startup and shutdown.
    pub(crate) lifecycle: Rc<dyn Lifecycle>,
    pub(crate) replicas: Rc<ReplicaManager>,
    pub(crate) tiered: Option<Rc<RemoteLogs>>,
    pub(crate) groups: Rc<GroupCoordinator>,
    pub(crate) transactions: Rc<TransactionCoordinator>,
    pub(crate) share_state: Rc<ShareCoordinator>,
    pub(crate) share_partitions: Rc<SharePartitions>,
    pub(crate) connections: Rc<Connections>,
    pub(crate) listeners: Rc<Listeners>,
    pub(crate) sampler: Rc<Sampler>,
    pub(crate) cuts: Rc<CutService>,
    /// Set when this shard has shut down.
    pub(crate) ended: Latch,
}

impl Deref for ShardServices {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl ShardServices {
    /// Called once per shard, before its reactor runs any task.
    pub(crate) fn new(shard: &Rc<Shard>, lifecycle: Rc<dyn Lifecycle>, shared: Shared) -> Rc<ShardServices> {
        let backend = Backend::new(shard, &lifecycle, &shared);
        let handlers = backend.handlers(shard, &shared);
        let admin = Rc::clone(&handlers.admin);
        let kafka =
            handlers.data.statistics.clone().map(|statistics| KafkaSampler::new(&shard.io, statistics));
        let refused_writes = Rc::clone(&handlers.data.refused_writes);
        let connections = connections(shard, &shared, handlers);
        let Backend { control_plane, replicas, tiered, groups, transactions, share_state, share_partitions } =
            backend;
        let Shared { config, metadata, connector, metrics, .. } = shared;
        let dependencies = listener::Dependencies {
            config: Arc::clone(&config),
            metadata: Arc::clone(&metadata),
            control_plane: Rc::clone(&control_plane),
            connections: Rc::clone(&connections),
            connector: Arc::clone(&connector),
        };
        let listeners = Listeners::new(shard, dependencies);
        admin.config_writer.get_or_init(|| Rc::<Listeners>::downgrade(&listeners));
        let quorum = Quorum::of(&config, &*control_plane);
        let sampler = Rc::new(Sampler {
            shard: Rc::clone(shard),
            metadata: Arc::clone(&metadata),
            metrics: Arc::clone(&metrics),
            connections: Rc::<Connections>::clone(&connections),
            certificates: Rc::<Listeners>::clone(&listeners),
            offered_apis: table::names(|api| api.is_offered(quorum)),
            groups: Rc::clone(&groups),
            share_partitions: Rc::clone(&share_partitions),
            replicas: Rc::clone(&replicas),
            tiered: tiered.clone(),
            refused_writes,
            kafka,
            surveyor: Surveyor {
                io: shard.io.clone(),
                config: Arc::clone(&config),
                metadata: Arc::clone(&metadata),
                metrics: Arc::clone(&metrics),
                connector: Arc::clone(&connector),
                control_plane: Rc::clone(&control_plane),
                groups: Rc::clone(&groups),
                inquiries: Rc::clone(&admin.inquiries),
                latest: Default::default(),
            },
        });
        let host = BackupHost { transactions: Rc::clone(&transactions), metrics: Arc::clone(&metrics) };
        let cuts = CutService::new(shard, Box::new(host), Arc::clone(&metadata));
        shard.register(ShardServices {
            shard: Rc::clone(shard),
            config,
            metadata,
            #[cfg(test)]
            connector,
            metrics,
            #[cfg(test)]
            budget: shared.budget,
            control_plane,
            lifecycle,
            replicas,
            tiered,
            groups,
            transactions,
            share_state,
            share_partitions,
            connections,
            listeners,
            sampler,
            cuts,
            ended: Latch::new(),
        })
    }
}

/// The services below the protocol layer.
struct Backend {
    control_plane: Rc<dyn ControlPlane>,
    replicas: Rc<ReplicaManager>,
    tiered: Option<Rc<RemoteLogs>>,
    groups: Rc<GroupCoordinator>,
    transactions: Rc<TransactionCoordinator>,
    share_state: Rc<ShareCoordinator>,
    share_partitions: Rc<SharePartitions>,
}

impl Backend {
    fn new(shard: &Rc<Shard>, lifecycle: &Rc<dyn Lifecycle>, shared: &Shared) -> Backend {
        let control_plane: Rc<dyn ControlPlane> = Rc::<dyn Lifecycle>::clone(lifecycle);
        let dependencies = thalweg_replication::Dependencies {
            config: Arc::clone(&shared.config),
            metadata: Arc::clone(&shared.metadata),
            connector: Arc::clone(&shared.connector),
            control_plane: Rc::clone(&control_plane),
            membership: shared.membership.clone(),
        };
        let replicas = ReplicaManager::new(shard, dependencies);
        lifecycle.attach(&replicas);
        let tiered = shared.tiered.as_ref().map(|tier| {
            let dependencies = thalweg_tiered::service::Dependencies {
                shared: Arc::clone(tier),
                metadata: Arc::clone(&shared.metadata),
                connector: Arc::clone(&shared.connector),
                replicas: Rc::clone(&replicas),
                control_plane: Rc::clone(&control_plane),
                copy_marks: &thalweg_lifecycle::backup::COPY_MARKS,
            };
            RemoteLogs::new(shard, dependencies)
        });
        let dependencies = thalweg_coordinator::Dependencies {
            shard: Rc::clone(shard),
            config: Arc::clone(&shared.config),
            metadata: Arc::clone(&shared.metadata),
            replicas: Rc::clone(&replicas),
            control_plane: Rc::clone(&control_plane),
            budget: Arc::clone(&shared.budget),
        };
        let share_state = ShareCoordinator::new(dependencies.clone(), Arc::clone(&shared.connector));
        let groups = GroupCoordinator::new(dependencies.clone(), Rc::clone(&share_state));
        let transactions =
            TransactionCoordinator::new(dependencies, Rc::clone(&groups), Arc::clone(&shared.connector));
        let dependencies = thalweg_share::Dependencies {
            config: Arc::clone(&shared.config),
            metadata: Arc::clone(&shared.metadata),
            connector: Arc::clone(&shared.connector),
            sessions: Arc::clone(&shared.share_sessions),
            replicas: Rc::clone(&replicas),
            control_plane: Rc::clone(&control_plane),
            share_state: Rc::clone(&share_state),
            tiered: tiered.clone(),
        };
        let share_partitions = SharePartitions::new(shard, dependencies);
        Backend { control_plane, replicas, tiered, groups, transactions, share_state, share_partitions }
    }

    fn handlers(&self, shard: &Rc<Shard>, shared: &Shared) -> Handlers {
        let (config, metadata) = (|| Arc::clone(&shared.config), || Arc::clone(&shared.metadata));
        let response_memory = Rc::default();
        let statistics = Statistics::if_enabled(&shard.io, &shared.config, &shared.metadata);
        let inquiries = InquiryDependencies {
            config: config(),
            metadata: metadata(),
            connector: Arc::clone(&shared.connector),
            metrics: Arc::clone(&shared.metrics),
            control_plane: Rc::clone(&self.control_plane),
            replicas: Rc::clone(&self.replicas),
            groups: Rc::clone(&self.groups),
        };
        Handlers {
            data: shard.register(DataServices {
                commit_waits: thalweg_runtime::SlowWaits::default(),
                shard: Rc::clone(shard),
                config: config(),
                metadata: metadata(),
                authorizer: authorizer(shared),
                replicas: Rc::clone(&self.replicas),
                tiered: self.tiered.clone(),
                transactions: Rc::clone(&self.transactions),
                conversions: Conversions::default(),
                fetch_sessions: Rc::new(FetchSessions::new(&shared.config, shard.shards, &shared.budget)),
                response_memory: Rc::clone(&response_memory),
                counters: Arc::clone(&shared.metrics.counters),
                refused_writes: Rc::default(),
                statistics: statistics.clone(),
            }),
            group: Rc::new(GroupServices {
                io: shard.io.clone(),
                config: config(),
                metadata: metadata(),
                authorizer: authorizer(shared),
                groups: Rc::clone(&self.groups),
            }),
            share: Rc::new(ShareServices {
                config: config(),
                metadata: metadata(),
                authorizer: authorizer(shared),
                partitions: Rc::clone(&self.share_partitions),
                statistics,
                response_memory,
            }),
            transaction: Rc::new(TransactionServices {
                io: shard.io.clone(),
                config: config(),
                metadata: metadata(),
                authorizer: authorizer(shared),
                transactions: Rc::clone(&self.transactions),
                groups: Rc::clone(&self.groups),
                share_state: Rc::clone(&self.share_state),
                control_plane: Rc::clone(&self.control_plane),
            }),
            admin: Rc::new(AdminServices {
                io: shard.io.clone(),
                config: config(),
                metadata: metadata(),
                authorizer: authorizer(shared),
                control_plane: Rc::clone(&self.control_plane),
                inquiries: Inquiries::new(shard, inquiries),
                config_writer: OnceCell::new(),
            }),
            authentication: Rc::new(AuthenticationServices {
                io: shard.io.clone(),
                config: config(),
                metadata: metadata(),
                login_pace: LoginPace::default(),
                counters: Arc::clone(&shared.metrics.counters),
                authorizer: authorizer(shared),
                replicas: Rc::clone(&self.replicas),
                control_plane: Rc::clone(&self.control_plane),
            }),
            inter_broker: Rc::new(InterBrokerServices {
                control_plane: Rc::clone(&self.control_plane),
                controller_partitions_max: shared.budget.controller_partitions_max,
            }),
        }
    }
}

fn authorizer(shared: &Shared) -> Authorizer {
    Authorizer::new(shared.config.authorizer.clone(), Arc::clone(&shared.metadata))
}

fn connections(shard: &Rc<Shard>, shared: &Shared, handlers: Handlers) -> Rc<Connections> {
    let Shared { config, metadata, metrics, meters, .. } = shared;
    let counters = || Arc::clone(&metrics.counters);
    let quotas = QuotaManager::new(
        shard.io.clone(),
        config.quotas,
        Arc::clone(metadata),
        Arc::clone(meters),
        counters(),
    );
    let dependencies = connection::Dependencies {
        config: Arc::clone(config),
        metadata: Arc::clone(metadata),
        counters: counters(),
        client_meter: Rc::clone(&handlers.admin.inquiries.clients),
        statistics: handlers.data.statistics.clone(),
        fetch_sessions: Rc::clone(&handlers.data.fetch_sessions),
        share_partitions: Rc::clone(&handlers.share.partitions),
        response_memory: Rc::clone(&handlers.data.response_memory),
        dispatcher: Dispatcher::new(shard.io.clone(), authorizer(shared), quotas, handlers),
    };
    Connections::new(shard, dependencies)
}
