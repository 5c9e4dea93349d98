//! From a configuration to a running server, and to its end.
//!
//! ```text
//! engine recovers -> metadata -> meta.properties -> listeners -> (serving) -> stop request
//!                 -> connections drained, on all shards -> storage shut down, on all shards -> end
//! ```
//! The first shard leads; the others serve until it tells them that they are done.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use thalweg_engine::bounds::DIRECT_BYTES_MIN;
use thalweg_engine::error::{IoFailure, StartError};
use thalweg_engine::format::meta_properties;
use thalweg_engine::runtime::{self, EngineOptions, ShardContext};
use thalweg_engine::small_file::replace_file;
use thalweg_engine::volume::SharedSyncs;
use thalweg_security::client::zookeeper_login;

use super::host_name;
use super::identity::Identity;
use super::signal::StopRequest;
use crate::bounds::DISK_CHECK_INTERVAL;
use crate::cluster::{
    BrokerEndpoint, BrokerNode, Cluster, ClusterError, Member, SessionStore, Standing, StandingError,
};
use crate::config::{BrokerConfig, Listener};
use crate::connection::ListenError;
use crate::delegation;
use crate::group;
use crate::metadata::{
    self, BrokerInfo, CONTROLLER_SHARD, Endpoint, Metadata, MetadataImage, MetadataStart, MetadataStartError,
};
use crate::metrics::{self, ShardMetrics, Source};
use crate::quota::Meters;
use crate::replica::{self, Membership};
use crate::scatter::on_all_shards;
use crate::security::{self, Acceptor, Connector, ConnectorError, KeyRing, KeyRingError, TlsError};
use crate::shard::ServerShard;
use crate::transaction;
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
    Listen(#[from] ListenError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    #[error(transparent)]
    Connector(#[from] ConnectorError),
    /// What is acknowledged is in the journal, and will be recovered.
    #[error("the shutdown was not clean, so the next start recovers: {0}")]
    Shutdown(String),
    #[error(
        "no directory of log.dirs can be written any more ({0}), so this broker ends and others lead. Replace the disk and start it \
         again with the same broker.id: an empty directory is filled by the other replicas"
    )]
    Disks(IoFailure),
}

/// Serves until `stop` is requested, and ends in good order.
///
/// # Errors
/// [`ServeError`].
pub fn serve(mut config: BrokerConfig, identity: Identity, stop: StopRequest) -> Result<(), ServeError> {
    name_listeners(&mut config.listeners);
    let standing = Standing::find(&config, &identity.dirs)?;
    let membership = match &standing {
        Standing::Alone(_) => None,
        Standing::Member(..) => Some(Arc::new(Membership::new(config.replica_lag_max))),
    };
    let between = &config.listeners[config.inter_broker_listener];
    let connector = match &membership {
        Some(_) => Connector::new(&config)?,
        None => Connector::plain(&between.name),
    };
    let connector = Arc::new(connector);
    let options =
        EngineOptions { in_cluster: membership.is_some(), ..engine_options(&config, &identity.dirs) };
    let broker = BrokerInfo {
        id: identity.broker_id,
        cluster_id: identity.cluster_id.clone(),
        rack: config.rack.clone(),
    };
    let acceptors = Acceptor::all(&config)?;
    let key_rings = KeyRing::all(&config)?;
    let config = Arc::new(config);
    let metadata = Arc::new(Metadata::new(MetadataImage::new(broker, Arc::clone(&config))));
    let shards = ShardMetrics::of_shards(config.shards);
    let source = Source {
        metadata: Arc::clone(&metadata),
        in_cluster: membership.is_some(),
        shards: shards.clone(),
        started: SystemTime::now(),
    };
    metrics::listen(config.metrics.listener.as_ref(), source);
    let failure: Arc<Mutex<Option<ServeError>>> = Arc::default();
    let seen = Arc::clone(&failure);
    let meters: Arc<Meters> = Arc::default();
    let shard = move |context: ShardContext| {
        let (config, metadata, membership) = (Arc::clone(&config), Arc::clone(&metadata), membership.clone());
        let metrics = Arc::clone(&shards[usize::from(context.id.0)]);
        let ways = (Arc::clone(&acceptors), Arc::clone(&connector));
        let meters = Arc::clone(&meters);
        let mut shard = ServerShard::new(context, config, metadata, membership, ways, metrics, meters);
        shard.key_rings = Arc::clone(&key_rings);
        shard
    };
    let main = async move |shard: Rc<ServerShard>| {
        shard.io.spawn("metrics", metrics::answer(Rc::clone(&shard))).detach();
        if shard.id != CONTROLLER_SHARD {
            return shard.ended.wait().await;
        }
        if let Err(error) = lead(&shard, &identity, &standing, &stop).await {
            *seen.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        }
    };
    runtime::run(options, shard, |shard, mesh| shard.attach(mesh), main)?;
    let failure = failure.lock().unwrap_or_else(PoisonError::into_inner).take();
    failure.map_or(Ok(()), Err)
}

/// Listeners without a host are advertised by this machine's name. Asking for it may take seconds.
fn name_listeners(listeners: &mut [Listener]) {
    let mut name = None;
    for listener in listeners {
        if let Some((host @ None, _)) = &mut listener.advertised {
            *host = Some(name.get_or_insert_with(host_name::canonical).clone());
        }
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
async fn lead(
    shard: &Rc<ServerShard>,
    identity: &Identity,
    standing: &Standing,
    stop: &StopRequest,
) -> Result<(), ServeError> {
    let served = match standing {
        Standing::Alone(why) => {
            tracing::info!("This broker is alone: {why}");
            serve_until(shard, identity, stop).await
        }
        Standing::Member(zookeeper, why) => {
            let shown = &shard.config.properties.get("zookeeper.connect").unwrap_or_default();
            tracing::info!("This broker is a member of the cluster at ZooKeeper {shown}: {why}");
            serve_in_cluster(shard, identity, zookeeper, stop).await
        }
    };
    let ended = end(shard).await;
    served.and(ended)
}

async fn serve_until(
    shard: &Rc<ServerShard>,
    identity: &Identity,
    stop: &StopRequest,
) -> Result<(), ServeError> {
    let found = metadata::start(shard, &identity.strangers(), identity.others_ms).await?;
    // Not before: a disk that is not mounted must look like one at the next start, too.
    for (path, properties) in &identity.missing {
        replace_file(&shard.io, path, Bytes::from(meta_properties::encode(properties))).await?;
    }
    on_all_shards(shard, |there| async move {
        there.storage.set_cleaner_options(there.metadata.snapshot().config.cleaner.clone());
        there.storage.maintain();
        group::start(&there);
        transaction::start(&there);
    })
    .await;
    shard.io.spawn("certificates", security::watch(Rc::clone(shard))).detach();
    shard.io.spawn("delegation tokens", delegation::sweep(Rc::clone(shard))).detach();
    let bound = shard.listen()?;
    // Between binding and here nothing was awaited, so nobody has been accepted yet.
    shard.metadata.advertise(endpoints(&shard.config.listeners, &bound));
    announce(shard, &bound, found);
    let reason = stop.requested().await;
    shard.metrics.set_serving(false);
    tracing::info!("[KafkaServer id={}] shutting down ({reason})", identity.broker_id);
    Ok(())
}

/// As [`serve_until`], where topics and roles come from the cluster's controller.
async fn serve_in_cluster(
    shard: &Rc<ServerShard>,
    identity: &Identity,
    zookeeper: &ConnectString,
    stop: &StopRequest,
) -> Result<(), ServeError> {
    let member = Member {
        zookeeper: zookeeper.clone(),
        broker_id: (!identity.is_new.broker_id).then_some(identity.broker_id),
        reserved_broker_id_max: shard.config.reserved_broker_id_max,
        cluster_id: (!identity.is_new.cluster_id).then(|| identity.cluster_id.clone()),
        proposed_cluster_id: identity.cluster_id.clone(),
        login: zookeeper_login().map_err(ClusterError::Login)?,
        connector: Arc::clone(&shard.connector),
        store: SessionStore::in_directory(&identity.dirs[0]),
    };
    let joining = Cluster::join(&shard.io, &shard.config.cluster, member);
    let Some(cluster) = unless(stop, joining).await.transpose()? else { return Ok(()) };
    assert!(shard.cluster.set(Rc::clone(&cluster)).is_ok(), "a server joins its cluster once");
    let identity = identity.clone().in_cluster(cluster.id(), cluster.cluster_id());
    shard.metadata.identify(identity.broker_id, &identity.cluster_id);
    for (path, properties) in &identity.missing {
        replace_file(&shard.io, path, Bytes::from(meta_properties::encode(properties))).await?;
    }
    on_all_shards(shard, |there| async move {
        there.storage.set_cleaner_options(there.metadata.snapshot().config.cleaner.clone());
        there.storage.maintain();
        group::start(&there);
        transaction::start(&there);
        there.io.spawn("in-sync replicas", replica::watch(Rc::clone(&there))).detach();
    })
    .await;
    shard.io.spawn("in-sync replicas", replica::ask_controller(Rc::clone(shard))).detach();
    let Some(()) = unless(stop, replica::load_settings(shard)).await else {
        cluster.leave().await;
        return Ok(());
    };
    shard.io.spawn("configurations", replica::follow_settings(Rc::clone(shard))).detach();
    shard.io.spawn("certificates", security::watch(Rc::clone(shard))).detach();
    shard.io.spawn("delegation tokens", replica::follow_tokens(Rc::clone(shard))).detach();
    shard.io.spawn("expired tokens", delegation::sweep(Rc::clone(shard))).detach();
    if shard.config.authorizer.is_some() {
        let Some(()) = unless(stop, replica::load_acls(shard)).await.transpose()? else {
            cluster.leave().await;
            return Ok(());
        };
        shard.io.spawn("ACLs", replica::follow_acls(Rc::clone(shard))).detach();
    }
    let bound = shard.listen()?;
    shard.metadata.advertise(endpoints(&shard.config.listeners, &bound));
    let node = registration(shard);
    let mut failure = None;
    if unless(stop, cluster.register(node)).await.is_some() {
        announce(shard, &bound, MetadataStart { topics: 0, partitions: 0, created: 0, removed: 0 });
        failure = unless(stop, watch_disks(shard, &cluster)).await;
        let reason = match &failure {
            Some(failure) => failure.to_string(),
            None => stop.requested().await.to_string(),
        };
        shard.metrics.set_serving(false);
        tracing::info!("[KafkaServer id={}] shutting down ({reason})", identity.broker_id);
        replica::hand_over_leadership(shard).await;
    }
    cluster.leave().await;
    failure.map_or(Ok(()), |failure| Err(ServeError::Disks(failure)))
}

/// Tells the controller when a directory fails, so that others lead what is there. Resolves when a shard has none left that takes
/// anything.
async fn watch_disks(shard: &Rc<ServerShard>, cluster: &Cluster) -> IoFailure {
    let mut told = 0;
    loop {
        shard.io.sleep(DISK_CHECK_INTERVAL).await;
        let failures = on_all_shards(shard, |there| async move {
            let volumes = there.storage.volumes();
            let failures: Vec<IoFailure> = volumes.iter().filter_map(|volume| volume.failure()).collect();
            (failures.len() == volumes.len(), failures)
        });
        let failures: Vec<(bool, Vec<IoFailure>)> = failures.await;
        let count = failures.iter().map(|(_, failures)| failures.len()).sum();
        let of_last = failures.into_iter().filter(|(is_last, _)| *is_last);
        if let Some(failure) = of_last.flat_map(|(_, failures)| failures).next() {
            return failure;
        }
        if count > told {
            match cluster.tell_failure().await {
                Ok(()) => told = count,
                Err(error) => {
                    tracing::warn!("The controller does not know of a failed directory yet: {error}")
                }
            }
        }
    }
}

/// What `work` returns, or None if the server is to stop before it has ended.
async fn unless<T>(stop: &StopRequest, work: impl Future<Output = T>) -> Option<T> {
    let (mut work, mut stop) = (std::pin::pin!(work), std::pin::pin!(stop.requested()));
    std::future::poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => stop.as_mut().poll(cx).map(|_| None),
    })
    .await
}

/// How this broker is known in its cluster.
fn registration(shard: &ServerShard) -> BrokerNode {
    let image = shard.metadata.image();
    let listeners = shard.config.listeners.iter().enumerate();
    let endpoints = listeners.filter_map(|(index, listener)| {
        let Endpoint { host, port } = image.endpoint(image.broker.id, index)?.clone();
        Some(BrokerEndpoint { listener: listener.name.clone(), protocol: listener.protocol, host, port })
    });
    let endpoints: Vec<BrokerEndpoint> = endpoints.collect();
    BrokerNode::new(&endpoints, image.broker.rack.clone(), shard.io.wall_clock_ms())
}

/// What clients are told for each advertised listener, by its name, now that every port is known.
fn endpoints(listeners: &[Listener], bound: &[SocketAddr]) -> Vec<(String, Endpoint)> {
    let endpoint = |(listener, bound): (&Listener, &SocketAddr)| {
        let (host, port) = listener.advertised.clone()?;
        let port = if port == 0 { bound.port() } else { port };
        Some((listener.name.clone(), Endpoint { host: host?, port }))
    };
    listeners.iter().zip(bound).filter_map(endpoint).collect()
}

/// One summary of the start.
fn announce(shard: &ServerShard, bound: &[SocketAddr], found: MetadataStart) {
    let image = shard.metadata.image();
    let config = &shard.config;
    for (index, (listener, bound)) in config.listeners.iter().zip(bound).enumerate() {
        match image.endpoint(image.broker.id, index) {
            None => tracing::info!("Listening on {}://{bound}, not advertised", listener.name),
            Some(endpoint) => {
                tracing::info!(
                    "Listening on {}://{bound}, advertised as {}:{}",
                    listener.name,
                    endpoint.host,
                    endpoint.port
                );
            }
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::resolve;

    #[test]
    fn advertised_addresses_fall_back_to_the_host_and_the_bound_port() {
        let settings = [
            ("listeners", "A://127.0.0.1:0,B://127.0.0.1:9,C://:8"),
            ("advertised.listeners", "A://a.example:0,C://:8"),
            ("listener.security.protocol.map", "A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT"),
            ("inter.broker.listener.name", "A"),
        ];
        let mut config = resolve(settings.into_iter().collect(), 1).unwrap().0;
        name_listeners(&mut config.listeners);
        let bound: Vec<SocketAddr> = ["127.0.0.1:4321", "127.0.0.1:9", "127.0.0.1:8"]
            .iter()
            .map(|text| text.parse().unwrap())
            .collect();
        let endpoints = endpoints(&config.listeners, &bound);
        let told = |name: &str, host: String, port| (name.to_owned(), Endpoint { host, port });
        assert_eq!(endpoints, [told("A", "a.example".into(), 4321), told("C", host_name::canonical(), 8)]);
    }
}
