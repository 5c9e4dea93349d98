//! Runs a broker, from its configuration to its shutdown.
//!
//! ```text
//! select the control plane -> preflight -> recovery -> the control plane starts the broker -> (serving) -> stop request
//!     -> connections drained on all shards -> storage shut down on all shards
//! ```
//!
//! The controller shard drives this. The other shards serve until it ends them.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use nix::sys::resource::{Resource, getrlimit};
use thalweg_config::BrokerConfig;
use thalweg_engine_core::bounds::DIRECT_BYTES_MIN;
use thalweg_engine_core::error::StartError;
use thalweg_engine_core::handover::Handover;
use thalweg_engine_core::io::SelectedDriver;
use thalweg_engine_core::runtime::{self, EngineOptions, Hosting, RunMode};
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_lifecycle::backup::{self, BackupRequests};
use thalweg_lifecycle::{BrokerContext, ControlPlaneFactory, FatalError, Identity, StopRequest};
use thalweg_metadata::CONTROLLER_SHARD;
use thalweg_metrics::{MetricsListener, ShardMetrics, Source};
use thalweg_replication::Membership;
use thalweg_runtime::budget::MemoryBudget;
use thalweg_runtime::{Shard, on_all_shards};
use thalweg_share::ShareSessions;
use thalweg_startup::{Checked, Start, StartupError};
use thalweg_tiered::service::SharedTier;
use thalweg_tiered::store::Store;

use super::host::{self, Readiness};
use super::partition_memory;
use super::services::{ShardServices, Shared};
use crate::api::table;
use crate::bounds::SHUTDOWN_MARKERS_TIMEOUT;
use crate::listener::{self, Blocking, Startup};
use crate::quota::Meters;

/// Why the broker could not start, or did not shut down cleanly.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Engine(#[from] StartError),
    #[error(transparent)]
    ControlPlane(#[from] FatalError),
    #[error(transparent)]
    Listeners(#[from] listener::StartError),
    #[error("cannot set up tiered storage: {0}")]
    TieredStorage(String),
    /// The shutdown was not clean. Acknowledged records are in the journal, and will be recovered.
    #[error("the shutdown was not clean, so the next start will run recovery: {0}")]
    Shutdown(String),
}

impl ServeError {
    /// The event code of the log line that reports this error, if it has one.
    pub(crate) fn event(&self) -> Option<&'static str> {
        match self {
            Self::ControlPlane(error) => error.event(),
            _ => None,
        }
    }
}

/// The read-only part of startup. Returns None if `stop` was requested meanwhile.
pub(super) fn check(
    start: Start<'_>,
    hosting: Hosting,
    mut readiness: Readiness,
) -> Result<Option<Arc<BrokerInstance>>, StartupError> {
    let metrics = ShardMetrics::of_shards(start.configuration.config.shards);
    let mut metrics_listener = None;
    // Health checks are answered while the remaining checks wait for the cluster.
    let checked = thalweg_startup::check(start, |context, driver| {
        let source = Source {
            metadata: Arc::clone(&context.metadata),
            shards: metrics.clone(),
            apis: table::names(|_| true),
            started: SystemTime::now(),
            driver: Some(driver.clone()),
        };
        let listener = thalweg_metrics::listen(context.config.metrics.listener.as_ref(), source);
        ShardMetrics::measure_reserves(&metrics, &context.config.log_dirs);
        readiness.metrics = listener.as_ref().map(MetricsListener::address);
        match hosting {
            // The server program answers health checks until it exits.
            Hosting::Dedicated => listener.into_iter().for_each(MetricsListener::detach),
            _ => metrics_listener = listener,
        }
    });
    let Checked { context, control_plane, driver, tiered, listeners } = checked?;
    if context.stop.is_requested() {
        tracing::info!(
            "[KafkaServer id={}] shut down completed before the start",
            context.identity.broker_id
        );
        return Ok(None);
    }
    let memory_limit = getrlimit(Resource::RLIMIT_DATA).map_or(u64::MAX, |(soft, _)| soft);
    Ok(Some(Arc::new(BrokerInstance {
        startup: Mutex::new(Startup { blocking: Blocking::OnThread, of_file: listeners.ok() }),
        metrics,
        tiered,
        memory_limit: Some(memory_limit.min(thalweg_engine_core::io::memory_limit_bytes())),
        hosting,
        readiness: Mutex::new(readiness),
        _metrics_listener: metrics_listener,
        driver: Some(driver),
        ..BrokerInstance::of(context, control_plane)
    })))
}

/// Recovers the directories and serves.
pub(super) fn run(broker: Arc<BrokerInstance>, backups: BackupRequests) -> Result<(), ServeError> {
    let shared = Arc::clone(&broker);
    let Some(driver) = &broker.driver else { unreachable!("`check` has selected the driver") };
    let mut mode = RunMode::new(broker.hosting, broker.handover());
    mode.is_tiered = broker.context.config.tiered.config().is_some();
    mode.lends_shards = true;
    runtime::run_mode(
        mode,
        driver,
        broker.engine_options(),
        Shard::new,
        Shard::attach,
        move |shard: Rc<Shard>| {
            // The services are registered before the reactor runs, and so before the first call from another shard.
            let (broker, services) = (Arc::clone(&shared), shared.shard(&shard));
            if shard.id == CONTROLLER_SHARD {
                let is_member = broker.control_plane.replicates();
                shard
                    .io
                    .spawn("backups", backup::serve(Rc::clone(&services.cuts), backups.clone(), is_member))
                    .detach();
            }
            let listeners = CloseListeners(Rc::clone(&services));
            async move {
                broker.run(services).await;
                drop(listeners);
            }
        },
    )?;
    broker.outcome()
}

/// Closes the listening sockets if a shard ends without a shutdown, as an embedded broker's do after a panic.
struct CloseListeners(Rc<ShardServices>);

impl Drop for CloseListeners {
    fn drop(&mut self) {
        self.0.connections.close_listeners();
    }
}

/// One run of a broker: what its shards share, and what each of them does. It starts no thread and reaches disk, network
/// and clock only through its shards, so the cluster simulation runs it as the server does.
pub struct BrokerInstance {
    context: Arc<BrokerContext>,
    control_plane: Box<dyn ControlPlaneFactory>,
    membership: Option<Arc<Membership>>,
    startup: Mutex<Startup>,
    metrics: Vec<Arc<ShardMetrics>>,
    meters: Arc<Meters>,
    /// The memory budget, computed by the first shard that starts.
    budget: OnceLock<Arc<MemoryBudget>>,
    share_sessions: Arc<ShareSessions>,
    /// None unless the broker has tiered storage.
    tiered: Option<Arc<SharedTier>>,
    /// The process's memory limit in bytes. None in a simulation, where the driver supplies it.
    memory_limit: Option<u64>,
    hosting: Hosting,
    readiness: Mutex<Readiness>,
    /// The metrics endpoint of an embedded broker, which ends with it.
    _metrics_listener: Option<MetricsListener>,
    /// The selected I/O driver. None in a simulation.
    driver: Option<SelectedDriver>,
    failure: Mutex<Option<ServeError>>,
}

impl BrokerInstance {
    /// Creates the broker without loading certificates and credentials, which wait until the stored settings are known.
    /// Nothing is checked: a store that cannot be opened is left out, for [`with_store`](Self::with_store) to replace.
    pub fn new(
        config: BrokerConfig,
        identity: Identity,
        control_plane: Box<dyn ControlPlaneFactory>,
        stop: StopRequest,
    ) -> BrokerInstance {
        let context = thalweg_startup::context(config, identity, &*control_plane, stop);
        let tiered = context.config.tiered.config().and_then(|config| SharedTier::open(config).ok());
        BrokerInstance { tiered, ..BrokerInstance::of(context, control_plane) }
    }

    fn of(context: BrokerContext, control_plane: Box<dyn ControlPlaneFactory>) -> BrokerInstance {
        let config = &context.config;
        let membership = control_plane.replicates().then(|| {
            Arc::new(Membership::new(config.replica_lag_max).with_source(control_plane.role_source()))
        });
        BrokerInstance {
            startup: Mutex::default(),
            metrics: ShardMetrics::of_shards(config.shards),
            meters: Arc::default(),
            budget: OnceLock::new(),
            share_sessions: Arc::default(),
            tiered: None,
            memory_limit: None,
            hosting: Hosting::Dedicated,
            readiness: Mutex::default(),
            _metrics_listener: None,
            driver: None,
            failure: Mutex::default(),
            context: Arc::new(context),
            control_plane,
            membership,
        }
    }

    /// Replaces the object store of the configuration, for a simulation. It has no effect unless tiered storage is on.
    ///
    /// # Errors
    /// If an encryption key cannot be used.
    pub fn with_store(self, store: Arc<dyn Store>) -> Result<BrokerInstance, ServeError> {
        let tiered = self.context.config.tiered.config().map(|config| SharedTier::with_store(config, store));
        Ok(BrokerInstance { tiered: tiered.transpose().map_err(ServeError::TieredStorage)?, ..self })
    }

    /// The engine options for this broker.
    pub fn engine_options(&self) -> EngineOptions {
        let in_cluster = self.control_plane.replicates();
        EngineOptions { in_cluster, ..engine_options(&self.context.config, &self.context.identity.dirs) }
    }

    /// The kind of Kafka broker with which the log directories may be exchanged.
    pub fn handover(&self) -> Handover {
        self.control_plane.handover()
    }

    /// Builds the services of one shard.
    pub fn shard(&self, shard: &Rc<Shard>) -> Rc<ShardServices> {
        let (config, metadata) = (Arc::clone(&self.context.config), Arc::clone(&self.context.metadata));
        let metrics = Arc::clone(&self.metrics[usize::from(shard.id.0)]);
        let connector = Arc::clone(&self.context.connector);
        let (membership, meters) = (self.membership.clone(), Arc::clone(&self.meters));
        let budget = self.budget.get_or_init(|| {
            let memory_bytes = self.memory_limit.unwrap_or_else(|| shard.io.driver().memory_available());
            let budget = MemoryBudget::new(memory_bytes, config.coordinator_memory_bytes);
            Arc::new(budget.with_producer_bytes(config.producer_state_bytes))
        });
        shard.storage.set_producer_budget(&budget.producers);
        let warning = partition_memory::warn_of_excess(Rc::clone(shard), budget.fitting_partitions);
        shard.io.spawn("partition memory", warning).detach();
        let control_plane = self.control_plane.build(shard, &self.context, budget);
        let (budget, share_sessions) = (Arc::clone(budget), Arc::clone(&self.share_sessions));
        let tiered = self.tiered.clone();
        let shared = Shared {
            config,
            metadata,
            membership,
            connector,
            metrics,
            meters,
            budget,
            share_sessions,
            tiered,
        };
        ShardServices::new(shard, control_plane, shared)
    }

    /// The main task of each shard. It returns when the broker has shut down.
    pub async fn run(&self, shard: Rc<ShardServices>) {
        shard.io.spawn("metrics", thalweg_metrics::serve_samples(Rc::clone(&shard.sampler))).detach();
        if shard.id != CONTROLLER_SHARD {
            return shard.ended.wait().await;
        }
        if let Err(error) = self.lead(&shard).await {
            *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        }
    }

    /// The controller shard's main task. Whatever happens, every shard shuts its storage down and stops.
    async fn lead(&self, shard: &Rc<ShardServices>) -> Result<(), ServeError> {
        let startup = std::mem::take(&mut *self.startup.lock().unwrap_or_else(PoisonError::into_inner));
        let readiness = std::mem::take(&mut *self.readiness.lock().unwrap_or_else(PoisonError::into_inner));
        // Keep the host alive until the end, since requests that are being drained may still need it.
        let host = host::new(shard, startup, readiness);
        let departure = &self.context.identity.marks.departure;
        if !self.control_plane.replicates()
            && let Some(left_ms) = departure.left_ms()
        {
            on_all_shards(shard, move |there| async move { there.transactions.leave_to_cluster(left_ms) })
                .await;
        }
        let served = match departure.settle(&shard.replicas, self.control_plane.replicates()).await {
            Ok(()) => shard.lifecycle.run(Rc::clone(&host)).await,
            refused => refused,
        };
        let ended = end(shard, self.control_plane.replicates()).await;
        served.map_err(ServeError::from).and(ended)
    }

    /// The result of the run, once [`run`](Self::run) has returned on every shard.
    ///
    /// # Errors
    /// [`ServeError`].
    pub fn outcome(&self) -> Result<(), ServeError> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).take().map_or(Ok(()), Err)
    }
}

fn engine_options(config: &BrokerConfig, dirs: &[PathBuf]) -> EngineOptions {
    EngineOptions {
        dirs: dirs.to_vec(),
        shards: config.shards,
        journals: config.journal_count(),
        journal_bytes_max: config.journal_bytes,
        write_behind_bytes: config.write_behind_bytes,
        direct_bytes_min: DIRECT_BYTES_MIN,
        shared_syncs: SharedSyncs::default(),
        cache_bytes: config.cache_bytes,
        cold_read_rate: config.cold_read_rate,
        in_cluster: false,
        idle_poll: config.idle_poll,
        default_log_options: (*config.topic_defaults.log).clone(),
        retention_check_interval: config.retention_check_interval,
        cleaner: config.cleaner.clone(),
    }
}

/// Stops every shard: first the connections of all, then the storage of all, so that no shard waits for one
/// that has stopped.
async fn end(shard: &Rc<ShardServices>, is_member: bool) -> Result<(), ServeError> {
    let started = shard.io.now();
    on_all_shards(shard, |there| async move {
        there.share_partitions.stop();
        there.tiered.iter().for_each(|tiered| tiered.stop());
        there.connections.shutdown().await;
    })
    .await;
    if !is_member {
        // Complete decided transactions, so that the directories (and a backup of them) have each
        // transaction's markers in all its partitions or in none.
        on_all_shards(shard, |there| async move {
            // After a timeout, the next start writes the remaining markers.
            let _completed =
                there.io.timeout(SHUTDOWN_MARKERS_TIMEOUT, there.transactions.pause_completions()).await;
        })
        .await;
    }
    let closed = on_all_shards(shard, |there| async move {
        there.storage.shutdown().await.map_err(|error| format!("shard {}: {error}", there.id.0))
    })
    .await;
    on_all_shards(shard, |there| async move { there.ended.set() }).await;
    let failures: Vec<String> = closed.into_iter().filter_map(Result::err).collect();
    let took: Duration = shard.io.now().since(started);
    if failures.is_empty() {
        tracing::info!(
            "[KafkaServer id={}] shut down completed in {took:?}",
            shard.metadata.image().broker.id
        );
        return Ok(());
    }
    Err(ServeError::Shutdown(failures.join("; ")))
}
