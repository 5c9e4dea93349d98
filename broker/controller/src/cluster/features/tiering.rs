//! Finds the brokers without tiered storage, and keeps Kafka's out of a cluster that has remote records.
//!
//! Kafka 3.2.0 takes the first offset on its disk for the log start offset. On the log directories of a tiered broker it would pass
//! that on to the other replicas, which then delete the remote segments. It exits before it opens a log if `/feature` has a
//! finalized feature that it does not know (KIP-584), so such a feature is set before the first upload.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thalweg_node_store::{Op, StoreError};

use crate::cluster::Cluster;
use crate::error::ClusterError;
use crate::node::{self, BrokerNode, path};

const FEATURE: &str = "thalweg.tiered.storage";

/// The format version of [`FeatureNode`].
const VERSION: i32 = 1;

/// The status with which Kafka's brokers obey the features.
const ENABLED: i32 = 1;

/// The JSON in `/feature`.
#[derive(Serialize, Deserialize)]
struct FeatureNode {
    version: i32,
    status: i32,
    features: BTreeMap<String, Value>,
}

impl Cluster {
    /// The live brokers that have not registered with tiered storage.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried.
    pub(crate) async fn brokers_without_tiering(&self) -> Result<BTreeSet<i32>, ClusterError> {
        let names = self.zk.with_retries(|zk| zk.children(path::BROKERS, false)).await?;
        let mut found = BTreeSet::new();
        for id in names.iter().filter_map(|name| name.parse().ok()) {
            let path = path::broker(id);
            if let Some((data, _)) = self.zk.with_retries(|zk| zk.get(&path, false)).await?
                && !node::read::<BrokerNode>(&path, &data)?.thalweg_tiered
            {
                found.insert(id);
            }
        }
        Ok(found)
    }

    /// Sets the feature unless it is set. Returns the brokers that prevent that: the live ones without tiered storage, and the
    /// stopped ones among `replicas` that may run Kafka.
    ///
    /// # Errors
    /// [`ClusterError`]. A node that cannot be parsed is left untouched.
    pub(crate) async fn finalize_tiering(
        &self,
        replicas: &BTreeSet<i32>,
    ) -> Result<BTreeSet<i32>, ClusterError> {
        loop {
            let stored = self.zk.with_retries(|zk| zk.get(path::FEATURE, false)).await?;
            let features = match &stored {
                Some((data, _)) => finalized(data)?,
                None => BTreeMap::new(),
            };
            if features.contains_key(FEATURE) {
                return Ok(BTreeSet::new());
            }
            let mut incapable = self.brokers_without_tiering().await?;
            let (live, stopped) = self.update_ledger().await?.incapable(replicas, self.id());
            incapable.extend(live.into_iter().chain(stopped));
            if !incapable.is_empty() {
                return Ok(incapable);
            }
            let data = with_tiering(features);
            let write = match stored {
                Some((_, stat)) => Op::set(path::FEATURE, data, stat.version),
                None => Op::create(path::FEATURE, data),
            };
            match self.zk.multi(&[write]).await.map_err(|failure| failure.error) {
                Ok(_) => tracing::info!(
                    event = "tiering_finalized",
                    "Finalized the feature {FEATURE} in {}. Kafka brokers can no longer start in this cluster.",
                    path::FEATURE
                ),
                // Another broker may have set it.
                Err(StoreError::BadVersion | StoreError::NodeExists) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// The data of `/feature` with these features, and the one that keeps Kafka out.
pub(crate) fn with_tiering(mut features: BTreeMap<String, Value>) -> Vec<u8> {
    features.insert(FEATURE.to_owned(), json!({"min_version_level": 1, "max_version_level": 1}));
    node::write(&FeatureNode { version: VERSION, status: ENABLED, features })
}

/// The features that a Kafka broker must support.
fn finalized(data: &[u8]) -> Result<BTreeMap<String, Value>, ClusterError> {
    match node::read(path::FEATURE, data)? {
        FeatureNode { version: VERSION, status: ENABLED, features } => Ok(features),
        FeatureNode { version: VERSION, .. } => Ok(BTreeMap::new()),
        FeatureNode { version, .. } => Err(ClusterError::Malformed {
            path: path::FEATURE.to_owned(),
            what: format!("version {version} is not supported"),
        }),
    }
}
