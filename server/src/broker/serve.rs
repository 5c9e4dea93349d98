//! From a configuration to a running server, and to its end.
//!
//! ```text
//! preflight -> engine recovers -> metadata -> meta.properties -> listeners -> (serving) -> stop request
//!                 -> connections drained, on all shards -> storage shut down, on all shards -> end
//! ```
//! The first shard leads; the others serve until it tells them that they are done.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use nix::sys::resource::{Resource, getrlimit};
use thalweg_engine::bounds::DIRECT_BYTES_MIN;
use thalweg_engine::error::{IoFailure, StartError};
use thalweg_engine::format::meta_properties;
use thalweg_engine::runtime::{self, EngineOptions};
use thalweg_engine::small_file::replace_file;
use thalweg_engine::volume::SharedSyncs;
use thalweg_runtime::{Shard, on_all_shards};
use thalweg_security::client::zookeeper_login;

use super::identity::Identity;
use super::signal::StopRequest;
use super::{preflight, readiness, token_expiry};
use crate::budget::MemoryBudget;
use crate::cluster::{Cluster, ClusterError, Member, SessionStore, Standing, StandingError};
use crate::config::BrokerConfig;
use crate::listener::{self, Started, Startup, name_listeners};
use crate::metadata::{BrokerInfo, CONTROLLER_SHARD, Metadata, MetadataImage};
use crate::metrics::{self, ShardMetrics, Source};
use crate::quota::Meters;
use crate::replica::Membership;
use crate::security::Connector;
use crate::shard::ServerShard;
use crate::standalone::{MetadataStart, MetadataStartError};
use crate::zookeeper::ConnectString;

/// Why the server could not serve, or did not end well.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Engine(#[from] StartError),
    #[error(transparent)]
    Standing(#[from] StandingError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("meta.properties cannot be written: {0}")]
    Identity(#[from] IoFailure),
    #[error(transparent)]
    Metadata(#[from] MetadataStartError),
    #[error(transparent)]
    Listeners(#[from] listener::StartError),
    /// What is acknowledged is in the journal, and will be recovered.
    #[error("the shutdown was not clean, so the next start recovers: {0}")]
    Shutdown(String),
    #[error(
        "no directory of log.dirs can be written any more ({0}), so this broker ends and others lead. Replace the disk and start it \
         again with the same broker.id: an empty directory is filled by the other replicas"
    )]
    Disks(IoFailure),
}

impl ServeError {
    /// The event code of the log line that reports this error, if it has one.
    pub fn event(&self) -> Option<&'static str> {
        match self {
            Self::Standing(error) => error.event(),
            Self::Cluster(error) => error.event(),
            Self::Metadata(error) => error.event(),
            _ => None,
        }
    }
}

/// Serves until `stop` is requested, and ends in good order.
///
/// # Errors
/// [`ServeError`].
pub fn serve(config: BrokerConfig, identity: Identity, stop: StopRequest) -> Result<(), ServeError> {
    check(config, identity, stop)?.map_or(Ok(()), run)
}

/// The part of a start that writes nothing. None if `stop` was requested meanwhile.
pub(super) fn check(
    mut config: BrokerConfig,
    identity: Identity,
    stop: StopRequest,
) -> Result<Option<Arc<Broker>>, ServeError> {
    name_listeners(&mut config.listeners);
    let standing = Standing::find(&config, &identity.dirs, || stop.is_requested())?;
    let session_store = SessionStore::in_directory(&identity.dirs[0]);
    let memory_limit = getrlimit(Resource::RLIMIT_DATA).map_or(u64::MAX, |(soft, _)| soft);
    let broker =
        Arc::new(Broker { memory_limit, ..Broker::new(config, identity, standing, session_store, stop)? });
    metrics::listen(broker.config.metrics.listener.as_ref(), broker.metrics_source());
    let member = match &broker.standing {
        Standing::Alone(_) => None,
        Standing::Member(zookeeper, _) => Some(broker.member(zookeeper)?),
    };
    let startup = preflight::load_listeners(&broker.config, &broker.identity, member.as_ref(), &broker.stop)?;
    *broker.startup.lock().unwrap_or_else(PoisonError::into_inner) = startup;
    match &member {
        None => preflight::check_standalone(&broker.identity, (*broker.metadata.snapshot()).clone())?,
        Some(member) => preflight::check_member(member, &broker.identity, &broker.config, &broker.stop)?,
    }
    if broker.stop.is_requested() {
        tracing::info!("[KafkaServer id={}] shut down completed before the start", broker.identity.broker_id);
        return Ok(None);
    }
    Ok(Some(broker))
}

/// Recovers the directories and serves.
pub(super) fn run(broker: Arc<Broker>) -> Result<(), ServeError> {
    let shared = Arc::clone(&broker);
    runtime::run(broker.engine_options(), Shard::new, Shard::attach, move |shard: Rc<Shard>| {
        // The services are registered before the reactor runs, and so before the first call from another shard.
        let (broker, services) = (Arc::clone(&shared), shared.shard(&shard));
        async move { broker.run(services).await }
    })?;
    broker.outcome()
}

/// One run of a broker: what its shards share, and what each of them does. It starts no thread and reaches disk, network
/// and clock only through its shards, so the cluster simulation runs it as [`serve`] does.
pub struct Broker {
    config: Arc<BrokerConfig>,
    identity: Identity,
    standing: Standing,
    session_store: SessionStore,
    stop: StopRequest,
    membership: Option<Arc<Membership>>,
    metadata: Arc<Metadata>,
    startup: Mutex<Startup>,
    connector: Arc<Connector>,
    metrics: Vec<Arc<ShardMetrics>>,
    meters: Arc<Meters>,
    /// The first shard that starts asks its driver for the memory.
    budget: OnceLock<Arc<MemoryBudget>>,
    /// What the process may allocate, bytes.
    memory_limit: u64,
    failure: Mutex<Option<ServeError>>,
}

impl Broker {
    /// # Errors
    /// None at present: certificates, keys and credentials are loaded once the stored settings are known.
    pub fn new(
        config: BrokerConfig,
        identity: Identity,
        standing: Standing,
        session_store: SessionStore,
        stop: StopRequest,
    ) -> Result<Broker, ServeError> {
        let inter_broker = &config.listeners[config.inter_broker_listener].name;
        let (membership, connector) = match &standing {
            Standing::Alone(_) => (None, Connector::plain(inter_broker)),
            Standing::Member(..) => {
                (Some(Arc::new(Membership::new(config.replica_lag_max))), Connector::pending(inter_broker))
            }
        };
        let info = BrokerInfo {
            id: identity.broker_id,
            cluster_id: identity.cluster_id.clone(),
            rack: config.rack.clone(),
        };
        let config = Arc::new(config);
        Ok(Broker {
            startup: Mutex::default(),
            metadata: Arc::new(Metadata::new(MetadataImage::new(info, Arc::clone(&config)))),
            metrics: ShardMetrics::of_shards(config.shards),
            connector: Arc::new(connector),
            meters: Arc::default(),
            budget: OnceLock::new(),
            memory_limit: u64::MAX,
            failure: Mutex::default(),
            config,
            identity,
            standing,
            session_store,
            stop,
            membership,
        })
    }

    /// How the engine is to run for this broker.
    pub fn engine_options(&self) -> EngineOptions {
        let in_cluster = self.membership.is_some();
        EngineOptions { in_cluster, ..engine_options(&self.config, &self.identity.dirs) }
    }

    fn member(&self, zookeeper: &ConnectString) -> Result<Member, ClusterError> {
        let identity = &self.identity;
        Ok(Member {
            zookeeper: zookeeper.clone(),
            broker_id: (!identity.is_new.broker_id).then_some(identity.broker_id),
            reserved_broker_id_max: self.config.reserved_broker_id_max,
            cluster_id: (!identity.is_new.cluster_id).then(|| identity.cluster_id.clone()),
            proposed_cluster_id: identity.cluster_id.clone(),
            login: zookeeper_login().map_err(ClusterError::Login)?,
            connector: Arc::clone(&self.connector),
            store: self.session_store.clone(),
        })
    }

    async fn start_listeners(&self, shard: &Rc<ServerShard>) -> Result<Started, listener::StartError> {
        let startup = std::mem::take(&mut *self.startup.lock().unwrap_or_else(PoisonError::into_inner));
        listener::start(shard, startup).await
    }

    fn metrics_source(&self) -> Source {
        Source {
            metadata: Arc::clone(&self.metadata),
            in_cluster: self.membership.is_some(),
            shards: self.metrics.clone(),
            started: SystemTime::now(),
        }
    }

    /// The server's half of one shard.
    pub fn shard(&self, shard: &Rc<Shard>) -> Rc<ServerShard> {
        let (config, metadata) = (Arc::clone(&self.config), Arc::clone(&self.metadata));
        let metrics = Arc::clone(&self.metrics[usize::from(shard.id.0)]);
        let connector = Arc::clone(&self.connector);
        let (membership, meters) = (self.membership.clone(), Arc::clone(&self.meters));
        let budget = self.budget.get_or_init(|| {
            let memory_bytes = shard.io.driver().memory_available().min(self.memory_limit);
            Arc::new(MemoryBudget::new(memory_bytes, config.coordinator_memory_bytes))
        });
        ServerShard::new(shard, config, metadata, membership, connector, metrics, meters, Arc::clone(budget))
    }

    /// The main task of each shard. It returns when the broker has shut down.
    pub async fn run(&self, shard: Rc<ServerShard>) {
        shard.io.spawn("metrics", metrics::answer(Rc::clone(&shard))).detach();
        if shard.id != CONTROLLER_SHARD {
            return shard.ended.wait().await;
        }
        if let Err(error) = lead(&shard, self).await {
            *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        }
    }

    /// How it ended, once [`run`](Self::run) has returned on every shard.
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

/// The first shard's part. Whatever happens, the storage of every shard is shut down, and every shard ends.
async fn lead(shard: &Rc<ServerShard>, broker: &Broker) -> Result<(), ServeError> {
    let served = match &broker.standing {
        Standing::Alone(why) => {
            tracing::info!(event = "standalone_mode", "This broker is alone: {why}");
            serve_until(shard, broker).await
        }
        Standing::Member(zookeeper, why) => {
            let shown = &shard.config.properties.get("zookeeper.connect").unwrap_or_default();
            tracing::info!("This broker is a member of the cluster at ZooKeeper {shown}: {why}");
            serve_in_cluster(shard, broker, zookeeper).await
        }
    };
    let ended = end(shard).await;
    served.and(ended)
}

async fn serve_until(shard: &Rc<ServerShard>, broker: &Broker) -> Result<(), ServeError> {
    let (identity, stop) = (&broker.identity, &broker.stop);
    let found = crate::standalone::start(shard, &identity.strangers(), identity.others_ms).await?;
    // Not before: a disk that is not mounted must look like one at the next start, too.
    for (path, properties) in &identity.missing {
        replace_file(&shard.io, path, Bytes::from(meta_properties::encode(properties))).await?;
    }
    on_all_shards(shard, |there| async move {
        there.storage.set_cleaner_options(there.metadata.snapshot().config.cleaner.clone());
        there.storage.maintain();
        there.groups.start();
        there.transactions.start();
    })
    .await;
    shard.io.spawn("delegation tokens", token_expiry::sweep(Rc::clone(shard))).detach();
    let listeners = broker.start_listeners(shard).await?;
    announce(shard, &listeners, found);
    let reason = stop.requested().await;
    shard.metrics.set_serving(false);
    tracing::info!(
        event = "shutdown_requested",
        "[KafkaServer id={}] shutting down ({reason})",
        identity.broker_id
    );
    Ok(())
}

/// As [`serve_until`], where topics and roles come from the cluster's controller.
async fn serve_in_cluster(
    shard: &Rc<ServerShard>,
    broker: &Broker,
    zookeeper: &ConnectString,
) -> Result<(), ServeError> {
    let (identity, stop, member) = (&broker.identity, &broker.stop, broker.member(zookeeper)?);
    let joining = Cluster::join(&shard.io, &shard.config.cluster, member);
    let Some(cluster) = stop.unless_requested(joining).await.transpose()? else { return Ok(()) };
    assert!(shard.cluster.set(Rc::clone(&cluster)).is_ok(), "a server joins its cluster once");
    let identity = identity.clone().in_cluster(cluster.id(), cluster.cluster_id());
    shard.metadata.identify(identity.broker_id, &identity.cluster_id);
    for (path, properties) in &identity.missing {
        replace_file(&shard.io, path, Bytes::from(meta_properties::encode(properties))).await?;
    }
    readiness::start(shard, &cluster).await;
    // Before retention and compaction start, and before any topic inherits from the broker's settings.
    let loaded = stop.unless_requested(crate::cluster::plane::load_settings(shard)).await;
    if !matches!(loaded, Some(Ok(()))) {
        cluster.leave().await;
        return Ok(loaded.unwrap_or(Ok(()))?);
    }
    on_all_shards(shard, |there| async move {
        there.storage.set_cleaner_options(there.metadata.snapshot().config.cleaner.clone());
        there.storage.maintain();
        there.groups.start();
        there.transactions.start();
        there.replicas.start();
    })
    .await;
    shard.io.spawn("in-sync replicas", crate::cluster::plane::send_isr_proposals(Rc::clone(shard))).detach();
    shard.io.spawn("configurations", crate::cluster::plane::follow_settings(Rc::clone(shard))).detach();
    shard.io.spawn("delegation tokens", crate::cluster::plane::follow_tokens(Rc::clone(shard))).detach();
    shard.io.spawn("expired tokens", token_expiry::sweep(Rc::clone(shard))).detach();
    if shard.config.authorizer.is_some() {
        let loaded = stop.unless_requested(crate::cluster::plane::load_acls(shard)).await;
        if !matches!(loaded, Some(Ok(()))) {
            cluster.leave().await;
            return Ok(loaded.unwrap_or(Ok(()))?);
        }
        shard.io.spawn("ACLs", crate::cluster::plane::follow_acls(Rc::clone(shard))).detach();
    }
    let listeners = match broker.start_listeners(shard).await {
        Ok(listeners) => listeners,
        Err(error) => {
            cluster.leave().await;
            return Err(error.into());
        }
    };
    let node = listeners.registration(shard);
    // Again: recovery may have taken long, and only now is every port known.
    let checked = stop.unless_requested(cluster.check_addresses(&node)).await;
    if !matches!(checked, Some(Ok(()))) {
        cluster.leave().await;
        return Ok(checked.unwrap_or(Ok(()))?);
    }
    let mut failure = None;
    if stop.unless_requested(cluster.register(node)).await.is_some() {
        announce(shard, &listeners, MetadataStart { topics: 0, partitions: 0, created: 0, removed: 0 });
        failure = stop.unless_requested(shard.replicas.watch_disks()).await;
        let reason = match &failure {
            Some(failure) => failure.to_string(),
            None => stop.requested().await.to_string(),
        };
        shard.metrics.set_serving(false);
        tracing::info!(
            event = "shutdown_requested",
            "[KafkaServer id={}] shutting down ({reason})",
            identity.broker_id
        );
        crate::cluster::plane::hand_over_leadership(shard).await;
    }
    cluster.leave().await;
    failure.map_or(Ok(()), |failure| Err(ServeError::Disks(failure)))
}

/// One summary of the start.
fn announce(shard: &ServerShard, listeners: &Started, found: MetadataStart) {
    let image = shard.metadata.image();
    let config = &shard.config;
    listeners.announce();
    shard.metrics.set_serving(true);
    let dirs: Vec<_> = config.log_dirs.iter().map(|dir| dir.display().to_string()).collect();
    let MetadataStart { topics, partitions, created, removed } = found;
    tracing::info!(
        "[KafkaServer id={}] started: cluster {}, {} shards, log.dirs {}, {topics} topics with {partitions} partitions \
         ({created} logs created, {removed} removed), durability {}",
        image.broker.id,
        image.broker.cluster_id,
        shard.shards,
        dirs.join(","),
        config.topic_defaults.log.durability,
    );
}

/// Ends every shard: first the connections of all, then the storage of all, so that no shard
/// waits for one that is gone.
async fn end(shard: &Rc<ServerShard>) -> Result<(), ServeError> {
    let started = shard.io.now();
    on_all_shards(shard, |there| async move { there.connections.shutdown(&there).await }).await;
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
