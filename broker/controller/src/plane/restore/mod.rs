//! Makes it safe to start on a store that was restored from a snapshot. Runs on the controller shard.
//!
//! A snapshot's ISRs may name replicas that have since fallen behind, and its leader epochs and producer ids have been used.
//!
//! ```text
//! a starting broker notices -> a repair is pending -> every broker reports its logs -> one applies `plan`
//! ```
//! On etcd it notices by the store's [gauge](thalweg_node_store::NodeStore::restore_gauge), or by its own `progress`, which also
//! shows an older copy of etcd's disks. On ZooKeeper it notices by its `stamps`.
//!
//! Invariants: no broker registers while a repair is pending. A repair waits for every broker that may have a replica, removes no
//! replica, and can be repeated after an interruption.

mod plan;
mod progress;
mod repair;
mod stamps;

use std::ops::RangeInclusive;
use std::path::Path;
use std::rc::Rc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thalweg_lifecycle::FatalError;
use thalweg_lifecycle::identity::Identity;
use thalweg_node_store::{Session, StoreError};

use self::progress::Progress;
use self::stamps::Stamps;
use super::member::ClusterMember;
use crate::bounds::{RESTORE_POLL_INTERVAL, ZOOKEEPER_LOG_REPEAT_INTERVAL};
use crate::cluster::Cluster;
use crate::error::ClusterError;
use crate::node;

pub(crate) const RESTORE: &str = "/thalweg/restore";

/// The JSON in [`RESTORE`]: the latest repair.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Restore {
    /// When the restore was detected, in ms since 1970. Unlike a count, it differs if one snapshot is restored twice.
    generation: i64,
    is_pending: bool,
    /// An upper bound of the store's gauge.
    gauge: Option<i64>,
}

impl Restore {
    /// Whether the store has been restored since, given its `gauge` now.
    fn is_exceeded_by(&self, gauge: Option<&RangeInclusive<i64>>) -> bool {
        gauge.zip(self.gauge).is_some_and(|(now, before)| *now.start() > before)
    }
}

/// What a broker's directories remember of the store. The part that is for the other kind of store is empty.
#[derive(Default)]
struct Evidence {
    progress: Progress,
    stamps: Stamps,
}

impl Evidence {
    async fn load(
        store: &Session,
        identity: &Identity,
        is_offline: impl Fn(&Path) -> bool,
    ) -> Result<Evidence, ClusterError> {
        let (io, mut evidence) = (&store.state().io, Evidence::default());
        if store.kind().admits_kafka {
            evidence.stamps = Stamps::load(io, identity, is_offline).await?;
        } else {
            let progress = Progress::load(io, identity, is_offline).await;
            evidence.progress = progress.map_err(ClusterError::UnusableProgress)?;
        }
        Ok(evidence)
    }

    /// Whether the store has gone back since `latest` began.
    async fn calls_for_repair(
        &self,
        store: &Session,
        broker: i32,
        latest: Restore,
    ) -> Result<bool, ClusterError> {
        Ok(match store.kind().admits_kafka {
            true => !latest.is_pending && self.stamps.call_for_repair(store, broker).await?,
            false => self.progress.is_ahead_of(store, broker, latest.generation).await?,
        })
    }
}

/// Waits until the store agrees with the brokers' logs. On etcd it records this broker's progress from then on.
pub(super) async fn start(member: &Rc<ClusterMember>, identity: &Identity) -> Result<(), FatalError> {
    let Some(cluster) = member.cluster.get() else { return Ok(()) };
    let (io, kind) = (&member.io, cluster.session().kind());
    let own = Evidence::load(cluster.session(), identity, |dir| member.is_offline(dir)).await?;
    let mut warn_at = io.now();
    let generation = loop {
        match advance(member, cluster, &own).await {
            Ok(Step::Again) | Err(ClusterError::Store(StoreError::BadVersion)) => continue,
            Ok(Step::Done(generation)) => break generation,
            Ok(Step::Waiting(brokers)) if io.now() >= warn_at => {
                warn_at = io.now().after(ZOOKEEPER_LOG_REPEAT_INTERVAL);
                tracing::warn!(
                    event = "restore_repair_waiting",
                    "{} was restored from a snapshot that is older than the logs. The repair of its metadata waits for brokers \
                     {brokers:?}: start or restart them. If one is lost, start a broker with its broker.id and empty log.dirs.",
                    kind.name
                );
            }
            Ok(Step::Repairing(broker)) if io.now() >= warn_at => {
                warn_at = io.now().after(ZOOKEEPER_LOG_REPEAT_INTERVAL);
                tracing::info!(
                    "Waiting for broker {broker} to repair the restored metadata in {}",
                    kind.name
                );
            }
            Ok(_) | Err(ClusterError::Store(StoreError::ConnectionLoss | StoreError::SessionExpired)) => {}
            Err(error) => return Err(error.into()),
        }
        io.sleep(RESTORE_POLL_INTERVAL).await;
    };
    if kind.admits_kafka {
        return Ok(());
    }
    if cluster.session().restore_gauge().await == Ok(None) {
        tracing::warn!(
            event = "restore_detection_limited",
            "This version of etcd refuses its status to etcd.username, so a broker that stopped within a minute of a snapshot cannot \
             tell that it was restored. Upgrade to etcd 3.7, or after a restore start the broker first that stopped last."
        );
    }
    io.spawn("progress", progress::record(Rc::clone(member), Rc::clone(cluster), generation)).detach();
    Ok(())
}

/// Refuses a repair without a disk that may only be unmounted. Call it before that directory gets its `meta.properties`.
pub(super) async fn check_directories(store: &Session, identity: &Identity) -> Result<(), FatalError> {
    let Some(dir) = identity.unidentified_dirs().pop() else { return Ok(()) };
    loop {
        match needs_repair(store, Some(identity)).await {
            Ok(true) => break,
            Ok(false) => return Ok(()),
            Err(ClusterError::Store(StoreError::ConnectionLoss | StoreError::SessionExpired)) => {}
            Err(error) => return Err(error.into()),
        }
        store.state().io.sleep(RESTORE_POLL_INTERVAL).await;
    }
    let obstacle =
        format!("{} has no meta.properties. Mount its disk, or remove it from log.dirs", dir.display());
    Err(ClusterError::RestoredWithoutAllLogs(obstacle).into())
}

enum Step {
    Done(i64),
    Waiting(Vec<i32>),
    /// This other broker is to repair.
    Repairing(i32),
    Again,
}

async fn advance(
    member: &Rc<ClusterMember>,
    cluster: &Cluster,
    own: &Evidence,
) -> Result<Step, ClusterError> {
    let store = cluster.session();
    let (restore, version) = read::<Restore>(store, RESTORE).await?.unwrap_or_default();
    let gauge = store.restore_gauge().await?;
    if restore.is_exceeded_by(gauge.as_ref()) || own.calls_for_repair(store, cluster.id(), restore).await? {
        let generation = member.io.wall_clock_ms().max(own.progress.generation.max(restore.generation) + 1);
        let pending = Restore { generation, is_pending: true, gauge: gauge.map(|now| *now.end()) };
        store.ensure(&[RESTORE]).await?;
        store.set(RESTORE, &node::write(&pending), version).await?;
        return Ok(Step::Again);
    }
    match restore.is_pending {
        true => repair::take_part(member, cluster, own, restore, version).await,
        false => record_gauge(store).await.map(|()| Step::Done(restore.generation)),
    }
}

/// Stores the gauge, unless there is one. etcd may offer it only after an upgrade.
async fn record_gauge(store: &Session) -> Result<(), ClusterError> {
    let (restore, version) = read::<Restore>(store, RESTORE).await?.unwrap_or_default();
    // Measured in any case, because the session goes by its own first measurement.
    let Some(now) = store.restore_gauge().await? else { return Ok(()) };
    if restore.is_pending || restore.gauge.is_some() {
        return Ok(());
    }
    store.ensure(&[RESTORE]).await?;
    store.set(RESTORE, &node::write(&Restore { gauge: Some(*now.end()), ..restore }), version).await?;
    Ok(())
}

/// The data of [`RESTORE`] in a store that a migration fills, which outranks the progress that brokers have made in another one.
pub(crate) fn new_generation(now_ms: i64) -> Vec<u8> {
    node::write(&Restore { generation: now_ms, ..Restore::default() })
}

/// Whether the store was restored from a snapshot, and the brokers have not repaired it yet.
pub(crate) async fn needs_repair(store: &Session, local: Option<&Identity>) -> Result<bool, ClusterError> {
    let (restore, _) = read::<Restore>(store, RESTORE).await?.unwrap_or_default();
    if let Some(broker) = local {
        let own = Evidence::load(store, broker, |_| false).await?;
        if own.calls_for_repair(store, broker.broker_id, restore).await? {
            return Ok(true);
        }
    }
    Ok(restore.is_pending || restore.is_exceeded_by(store.restore_gauge().await?.as_ref()))
}

/// A node's JSON and version. None if it is missing or empty.
async fn read<T: DeserializeOwned>(store: &Session, path: &str) -> Result<Option<(T, i32)>, ClusterError> {
    let found = store.get(path, false).await?.filter(|(data, _)| !data.is_empty());
    found.map(|(data, stat)| Ok((node::read(path, &data)?, stat.version))).transpose()
}
