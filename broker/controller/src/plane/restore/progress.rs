//! Lets a starting broker see that the store is older than its logs, and keeps what the logs do not tell.
//!
//! After each change of leaders, ISRs, settings or producer ids, and at intervals, a broker raises the version of a node that only it writes, and then stores
//! that version in its log directories. Other brokers' writes cannot hide that the node has gone back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::{read_file_within, replace_file};
use thalweg_lifecycle::Identity;
use thalweg_node_store::{Session, Stat, StoreError};
use thalweg_runtime::InTurns;

use super::super::member::ClusterMember;
use crate::bounds::{
    PROGRESS_BYTES_PER_INTERVAL, PROGRESS_FILE_BYTES_MAX, PROGRESS_INTERVAL_MAX, PROGRESS_INTERVAL_MIN,
};
use crate::cluster::{Cluster, Settings};
use crate::node::{self, path};

pub(super) const LOG_DEFAULTS: &str = "log.";
const FILE_NAME: &str = "thalweg.progress";

/// The JSON in [`FILE_NAME`]. A greater value is a later one.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Progress {
    /// That of the latest repair, or 0.
    pub generation: i64,
    node_version: i32,
    /// The store's revision, by which brokers compare their progress.
    pub revision: i64,
    /// The brokers that have replicas. A snapshot may not know all of them.
    pub brokers: BTreeSet<i32>,
    /// The id and settings of each topic. An older retention would delete records.
    #[serde(skip_serializing)]
    pub topics: BTreeMap<String, (String, Settings)>,
    /// The replicas of each topic's partitions. A replica that was down may have no log yet.
    #[serde(default, skip_serializing)]
    pub replicas: BTreeMap<String, Vec<Vec<i32>>>,
    /// The cluster-wide defaults that begin with [`LOG_DEFAULTS`].
    pub defaults: Settings,
    /// The same of this broker.
    pub own_defaults: Settings,
    /// The ids of the cluster and the broker. Another one's progress would look like a restore.
    owner: Option<(String, i32)>,
}

impl Progress {
    /// The latest of the log directories. A file that cannot be read is an error, unless its directory `is_offline`.
    pub(super) async fn load(
        io: &Io,
        identity: &Identity,
        is_offline: impl Fn(&Path) -> bool,
    ) -> Result<Progress, String> {
        const ADVICE: &str = "If etcd was restored from a snapshot, start another broker first";
        let mut latest = Progress::default();
        for dir in &identity.dirs {
            let path = dir.join(FILE_NAME);
            let json = match read_file_within(io, &path, PROGRESS_FILE_BYTES_MAX).await {
                Ok(Some(json)) => json,
                Err(error) if !is_offline(dir) => {
                    return Err(format!("{error}. Make it readable, or delete it. {ADVICE}"));
                }
                _ => continue,
            };
            let damaged = |error| format!("{} is damaged: {error}. Delete it. {ADVICE}", path.display());
            let progress: Progress = serde_json::from_slice(&json).map_err(damaged)?;
            if let Some((cluster, broker)) = &progress.owner
                && (cluster, *broker) != (&identity.cluster_id, identity.broker_id)
            {
                return Err(format!(
                    "{} belongs to broker {broker} of cluster {}. For a new broker, use empty log.dirs, or delete that file",
                    path.display(),
                    cluster.escape_debug()
                ));
            }
            latest = latest.max(progress);
        }
        Ok(latest)
    }

    /// Whether the broker has seen a later state than the store has, whose latest repair has this generation.
    pub(super) async fn is_ahead_of(
        &self,
        store: &Session,
        broker: i32,
        generation: i64,
    ) -> Result<bool, StoreError> {
        let stored = store.exists(&path::progress(broker), false).await?;
        Ok((self.generation, self.node_version) > (generation, stored.map_or(0, |stat| stat.version)))
    }
}

/// Runs for as long as the shard does.
pub(super) async fn record(member: Rc<ClusterMember>, cluster: Rc<Cluster>, generation: i64) {
    let mut changed = cluster.contact_changed();
    loop {
        let _is_due = member.io.timeout(PROGRESS_INTERVAL_MAX, changed).await;
        changed = cluster.contact_changed();
        if cluster.connection_state().metadata.is_none() {
            continue;
        }
        let Ok(stat) = raise_version(&cluster).await else { continue };
        let json = Bytes::from(current(&member, &cluster, generation, stat).await);
        for dir in &member.context.identity.dirs {
            // The disk watch reports a full or failed directory.
            if let Err(error) = replace_file(&member.io, &dir.join(FILE_NAME), json.clone()).await {
                tracing::debug!("Failed to record this broker's progress: {error}");
            }
        }
        let _retried_next_time = super::record_gauge(cluster.session()).await;
        member
            .io
            .sleep(PROGRESS_INTERVAL_MIN * json.len().div_ceil(PROGRESS_BYTES_PER_INTERVAL) as u32)
            .await;
    }
}

/// The JSON of the current [`Progress`]. The topics are written one at a time, because thousands at once would hold the shard.
async fn current(member: &ClusterMember, cluster: &Cluster, generation: i64, stat: Stat) -> Vec<u8> {
    let image = member.metadata.snapshot();
    let (mut brokers, mut topics, mut replicas) = (BTreeSet::new(), Vec::new(), Vec::new());
    let [defaults, own_defaults] = ["", &image.broker.id.to_string()].map(|id| {
        image.stored_settings(id).into_iter().filter(|(name, _)| name.starts_with(LOG_DEFAULTS)).collect()
    });
    let noted = image.topics().for_each_in_turns(&member.io, |topic| {
        topic.partitions.iter().for_each(|partition| brokers.extend(&partition.placement.replicas));
        let entry = (topic_id::format(topic.id), BTreeMap::from_iter(topic.config.stored()));
        let assigned =
            Vec::from_iter(topic.partitions.iter().map(|partition| &partition.placement.replicas[..]));
        for (object, value) in [(&mut topics, node::write(&entry)), (&mut replicas, node::write(&assigned))] {
            let separator = if object.is_empty() { "" } else { "," };
            object.extend([separator.as_bytes(), &node::write(&topic.name), b":", &value].concat());
        }
    });
    noted.await;
    let rest = node::write(&Progress {
        generation,
        node_version: stat.version,
        revision: stat.mzxid,
        brokers,
        topics: BTreeMap::new(),
        replicas: BTreeMap::new(),
        defaults,
        own_defaults,
        owner: Some((cluster.cluster_id().to_owned(), cluster.id())),
    });
    [&b"{\"topics\":{"[..], &topics, b"},\"replicas\":{", &replicas, b"},", &rest[1..]].concat()
}

async fn raise_version(cluster: &Cluster) -> Result<Stat, StoreError> {
    let (store, own) = (cluster.session(), path::progress(cluster.id()));
    store.with_retries(|store| store.exists(path::PRODUCER_IDS, true)).await?;
    loop {
        match store.with_retries(|store| store.set(&own, b"", -1)).await {
            Err(StoreError::NoNode) => store.ensure(&[&own]).await?,
            raised => return raised,
        }
    }
}
