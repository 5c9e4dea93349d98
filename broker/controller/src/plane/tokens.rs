//! Applies the delegation tokens in ZooKeeper to the image, and writes token changes to ZooKeeper. Runs on
//! the controller shard.
//!
//! As in Kafka, concurrent changes of one token through two brokers may overwrite each other.

use std::rc::Rc;

use thalweg_engine_core::format::metadata_record::{
    DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord,
};
use thalweg_metadata::delegation::TokenError;
use thalweg_metadata::{ChangeError, TokenUpdate};
use thalweg_node_store::StoreError;

use super::member::ClusterMember;
use crate::bounds::ZOOKEEPER_LOG_REPEAT_INTERVAL;
use crate::cluster::{Cluster, TokenNode};
use crate::error::ClusterError;
use crate::sanitizer::{plain, sanitized};

pub(crate) fn node(record: &DelegationTokenRecord) -> TokenNode {
    TokenNode {
        version: 1,
        owner: sanitized(&record.owner),
        renewers: record.renewers.iter().map(|renewer| sanitized(renewer)).collect(),
        issue_timestamp: record.issue_timestamp,
        max_timestamp: record.max_timestamp,
        expiry_timestamp: record.expiration_timestamp,
        token_id: record.token_id.clone(),
    }
}

/// Converts a token's node to a metadata record. None if a principal cannot be decoded.
pub(crate) fn record(node: &TokenNode) -> Option<DelegationTokenRecord> {
    let owner = plain(&node.owner)?.into_owned();
    Some(DelegationTokenRecord {
        // In Kafka 3.2.0, a token's requester is always its owner.
        requester: owner.clone(),
        owner,
        renewers: node.renewers.iter().map(|name| Some(plain(name)?.into_owned())).collect::<Option<_>>()?,
        issue_timestamp: node.issue_timestamp,
        max_timestamp: node.max_timestamp,
        expiration_timestamp: node.expiry_timestamp,
        token_id: node.token_id.clone(),
    })
}

/// Applies token changes for as long as the shard runs.
pub(super) async fn follow(member: Rc<ClusterMember>) {
    let Some(cluster) = member.cluster.get().map(Rc::clone).filter(|_| member.config.delegation.is_some())
    else {
        return;
    };
    cluster.invalidate_tokens();
    loop {
        cluster.some_changed_tokens().await;
        let lock = cluster.tokens_lock().acquire(1).await;
        let reloaded = reload(&member, &cluster).await;
        drop(lock);
        match reloaded {
            Ok(()) => {}
            Err(ClusterError::Store(StoreError::Closed)) => return,
            Err(error) => {
                tracing::error!(
                    event = "token_reload_failed",
                    "Failed to read changed delegation tokens from the metadata store: {error}. The previous tokens still apply. \
                     Retrying."
                );
                member.io.sleep(ZOOKEEPER_LOG_REPEAT_INTERVAL).await;
            }
        }
    }
}

/// Applies the changes made through any broker so far. The caller holds the lock.
async fn reload(member: &ClusterMember, cluster: &Cluster) -> Result<(), ClusterError> {
    // After an error, reload all tokens, because the notifications that were already read would not be read again.
    reload_changed(member, cluster).await.inspect_err(|_| cluster.invalidate_tokens())
}

async fn reload_changed(member: &ClusterMember, cluster: &Cluster) -> Result<(), ClusterError> {
    cluster.ensure_token_nodes().await?;
    let (mut ids, are_all) = cluster.changed_tokens().await?;
    if are_all {
        ids.extend(member.metadata.image().tokens().iter().map(|token| token.record.token_id.clone()));
    }
    for id in ids {
        let change = match cluster.token(&id).await? {
            None => RemoveDelegationTokenRecord { token_id: id }.into(),
            Some(node) => match record(&node) {
                Some(record) => record.into(),
                None => {
                    tracing::warn!(
                        id,
                        "Skipping a delegation token in the metadata store whose owner or renewer name cannot be decoded"
                    );
                    continue;
                }
            },
        };
        apply(member, &change);
    }
    Ok(())
}

fn apply(member: &ClusterMember, record: &MetadataRecord) {
    let applied = member.metadata.apply(std::slice::from_ref(record));
    assert!(applied.is_ok(), "a token record cannot be inconsistent: {applied:?}");
}

/// Changes tokens for the whole cluster, as `update` computes.
///
/// # Errors
/// [`TokenError`]. Some of the tokens may have been changed.
pub(super) async fn update(member: &Rc<ClusterMember>, update: TokenUpdate) -> Result<(), TokenError> {
    let failed = |error: ClusterError| ChangeError::Storage(error.to_string());
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    let _lock = cluster.tokens_lock().acquire(1).await;
    reload(member, cluster).await.map_err(failed)?;
    let records = update(member.metadata.image().tokens())?;
    for change in records {
        match &change {
            MetadataRecord::DelegationToken(token) => cluster.set_token(&node(token)).await,
            MetadataRecord::RemoveDelegationToken(token) => cluster.remove_token(&token.token_id).await,
            other => unreachable!("{other:?} is about no token"),
        }
        .map_err(failed)?;
        apply(member, &change);
    }
    Ok(())
}
