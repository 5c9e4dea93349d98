//! Lets a starting broker see that the store is older than its logs.
//!
//! After each change of leaders, ISRs or producer ids, and at intervals, a broker raises the version of a node that only it writes, and then stores
//! that version in its log directories. Other brokers' writes cannot hide that the node has gone back.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thalweg_engine_core::small_file::{read_file, replace_file};
use thalweg_lifecycle::FatalError;
use thalweg_node_store::StoreError;

use super::super::member::ClusterMember;
use crate::bounds::{PROGRESS_INTERVAL_MAX, PROGRESS_INTERVAL_MIN};
use crate::cluster::Cluster;
use crate::node::{self, path};

const FILE_NAME: &str = "thalweg.progress";

/// The JSON in [`FILE_NAME`]. A greater value is a later one.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Progress {
    /// That of the latest repair, or 0.
    pub generation: i64,
    node_version: i32,
    /// The brokers that have replicas. A snapshot may not know all of them.
    pub brokers: BTreeSet<i32>,
}

fn node_of(cluster: &Cluster) -> String {
    format!("{}/progress/{}", path::THALWEG, cluster.id())
}

impl Progress {
    /// The latest of the log directories. One that cannot be read is left to the disk watch.
    pub(super) async fn load(member: &ClusterMember) -> Result<Progress, FatalError> {
        let mut latest = Progress::default();
        for path in member.context.identity.dirs.iter().map(|dir| dir.join(FILE_NAME)) {
            let Ok(Some(json)) = read_file(&member.io, &path).await else { continue };
            latest = latest.max(serde_json::from_slice(&json).map_err(|error| {
                FatalError::new(format!(
                    "{} is damaged: {error}. Delete it. If etcd was restored from a snapshot, start another broker first",
                    path.display()
                ))
            })?);
        }
        Ok(latest)
    }

    /// Whether this broker has seen a later state than the store has, whose latest repair has this generation.
    pub(super) async fn is_ahead_of(&self, cluster: &Cluster, generation: i64) -> Result<bool, StoreError> {
        let stored = cluster.session().exists(&node_of(cluster), false).await?;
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
        let Ok(node_version) = raise_version(&cluster).await else { continue };
        let image = member.metadata.snapshot();
        let partitions = image.topics().flat_map(|topic| &topic.partitions);
        let mut brokers = BTreeSet::new();
        partitions.for_each(|partition| brokers.extend(&partition.placement.replicas));
        let json = Bytes::from(node::write(&Progress { generation, node_version, brokers }));
        for dir in &member.context.identity.dirs {
            // The disk watch reports a full or failed directory.
            if let Err(error) = replace_file(&member.io, &dir.join(FILE_NAME), json.clone()).await {
                tracing::debug!("Failed to record this broker's progress: {error}");
            }
        }
        let _retried_next_time = super::record_gauge(cluster.session()).await;
        member.io.sleep(PROGRESS_INTERVAL_MIN).await;
    }
}

async fn raise_version(cluster: &Cluster) -> Result<i32, StoreError> {
    let (store, own) = (cluster.session(), node_of(cluster));
    store.with_retries(|store| store.exists(path::PRODUCER_IDS, true)).await?;
    loop {
        match store.with_retries(|store| store.set(&own, b"", -1)).await {
            Err(StoreError::NoNode) => store.ensure(&[&own]).await?,
            raised => return Ok(raised?.version),
        }
    }
}
