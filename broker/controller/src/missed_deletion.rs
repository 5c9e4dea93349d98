//! The record of a topic deletion that has ended without a broker, in `/thalweg/missed_deletions/BROKER/TOPIC_ID`.
//!
//! The controller writes it before it removes the topic's nodes. It is the broker's evidence that its logs with this topic id are
//! to be deleted, and the broker removes it afterwards. Without it, such logs are only set aside.

use serde::{Deserialize, Serialize};
use thalweg_engine_core::format::topic_id;
use thalweg_node_store::{Session, StoreError};
use uuid::Uuid;

use crate::node;

pub(crate) const MISSED_DELETIONS: &str = "/thalweg/missed_deletions";

/// The JSON of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissedDeletionNode {
    pub version: i32,
    pub topic: String,
    /// The partitions of which the broker may have a log.
    pub partitions: Vec<i32>,
    pub deleted_ms: i64,
}

impl MissedDeletionNode {
    pub(crate) const VERSION: i32 = 1;
}

/// A record as it was read.
pub(crate) struct MissedDeletion {
    pub path: String,
    pub topic_id: Uuid,
    /// The transaction that created the record.
    pub created: i64,
    pub node: MissedDeletionNode,
}

pub(crate) fn folder(broker: i32) -> String {
    format!("{MISSED_DELETIONS}/{broker}")
}

pub(crate) fn path(broker: i32, topic: Uuid) -> String {
    format!("{}/{}", folder(broker), topic_id::format(topic))
}

/// The brokers that have had a record.
pub(crate) async fn brokers(store: &Session) -> Result<Vec<i32>, StoreError> {
    Ok(children(store, MISSED_DELETIONS).await?.iter().filter_map(|name| name.parse().ok()).collect())
}

/// A broker's records. One that cannot be parsed, or has a later version, is logged and left out.
pub(crate) async fn read(store: &Session, broker: i32) -> Result<Vec<MissedDeletion>, StoreError> {
    let folder = folder(broker);
    let names = children(store, &folder).await?;
    let paths: Vec<String> = names.iter().map(|name| format!("{folder}/{name}")).collect();
    let (found, mut records) = (store.get_all(&paths, false).await?, Vec::new());
    for ((name, path), found) in names.iter().zip(paths).zip(found) {
        let Some((data, stat)) = found else { continue };
        match (topic_id::parse(name), node::read::<MissedDeletionNode>(&path, &data)) {
            (Ok(topic_id), Ok(node)) if node.version == MissedDeletionNode::VERSION => {
                records.push(MissedDeletion { path, topic_id, created: stat.czxid, node });
            }
            _ => tracing::warn!(
                event = "missed_deletion_invalid",
                "Ignoring {path} in the metadata store, which is no record of a topic deletion that this version can read"
            ),
        }
    }
    Ok(records)
}

async fn children(store: &Session, path: &str) -> Result<Vec<String>, StoreError> {
    match store.with_retries(|store| store.children(path, false)).await {
        Err(StoreError::NoNode) => Ok(Vec::new()),
        names => names,
    }
}
