//! Delegation tokens in ZooKeeper, as Kafka 3.2.0 stores them (`DelegationTokenManager.scala`): one node per token, and change
//! notifications.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_node_store::{Op, Session, StoreError};

use super::membership::Cluster;
use super::notification::NotificationLog;
use crate::error::ClusterError;
use crate::node;
use crate::stale::Stale;

pub(crate) const TOKENS: &str = "/delegation_token/tokens";
const NOTIFICATIONS: NotificationLog =
    NotificationLog { folder: "/delegation_token/token_changes", prefix: "token_change_" };

/// The JSON in a delegation token's node. Its principals are URL-encoded, as in paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenNode {
    pub version: i32,
    pub owner: String,
    pub renewers: Vec<String>,
    pub issue_timestamp: i64,
    pub max_timestamp: i64,
    pub expiry_timestamp: i64,
    pub token_id: String,
}

/// This broker's position in the token change notifications.
pub(super) struct TokenNotifications {
    stale: Stale,
    /// Notifications may have been missed while there was no session.
    are_lost: Cell<bool>,
    /// The first sequence number that has not been read.
    next: Cell<u64>,
    lock: Semaphore,
}

impl Default for TokenNotifications {
    fn default() -> TokenNotifications {
        TokenNotifications {
            stale: Stale::default(),
            are_lost: Cell::default(),
            next: Cell::default(),
            lock: Semaphore::new(1),
        }
    }
}

impl TokenNotifications {
    /// Marks all tokens as possibly changed.
    pub(super) fn invalidate(&self) {
        self.are_lost.set(true);
        self.stale.mark();
    }

    /// Handles a watch event. Returns whether `path` concerns tokens.
    pub(super) fn changed(&self, path: &str) -> bool {
        let is_ours = path == NOTIFICATIONS.folder;
        if is_ours {
            self.stale.mark();
        }
        is_ours
    }
}

fn path(id: &str) -> String {
    format!("{TOKENS}/{id}")
}

impl Cluster {
    /// Held while tokens are changed through this broker, or changes are applied.
    pub fn tokens_lock(&self) -> &Semaphore {
        &self.tokens.lock
    }

    /// Creates the parent nodes of tokens.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried.
    pub async fn ensure_token_nodes(&self) -> Result<(), ClusterError> {
        Ok(self.zk.ensure(&[TOKENS, NOTIFICATIONS.folder]).await?)
    }

    /// The token of that id, if there is one.
    ///
    /// # Errors
    /// As [`ensure_token_nodes`](Self::ensure_token_nodes).
    pub async fn token(&self, id: &str) -> Result<Option<TokenNode>, ClusterError> {
        let path = path(id);
        let found = self.zk.with_retries(|zk| zk.get(&path, false)).await?;
        found.map(|(data, _)| node::read::<TokenNode>(&path, &data)).transpose()
    }

    /// Writes a token and notifies all brokers.
    ///
    /// # Errors
    /// As [`ensure_token_nodes`](Self::ensure_token_nodes).
    pub async fn set_token(&self, token: &TokenNode) -> Result<(), ClusterError> {
        let (id, path, data) = (&token.token_id, path(&token.token_id), node::write(token));
        match self.write_token(id, Op::set(&path, data.clone(), -1)).await {
            Err(StoreError::NoNode) => {}
            written => return Ok(written?),
        }
        match self.write_token(id, Op::create(&path, data)).await {
            // An earlier attempt has created the node, and its response was lost.
            Err(StoreError::NodeExists) => Ok(()),
            written => Ok(written?),
        }
    }

    /// Removes a token and notifies all brokers.
    ///
    /// # Errors
    /// As [`ensure_token_nodes`](Self::ensure_token_nodes).
    pub async fn remove_token(&self, id: &str) -> Result<(), ClusterError> {
        match self.write_token(id, Op::delete(path(id))).await {
            Err(StoreError::NoNode) => Ok(()),
            written => Ok(written?),
        }
    }

    /// Applies a change and its notification in one transaction, so that no broker keeps a token whose remover has failed.
    async fn write_token(&self, id: &str, change: Op) -> Result<(), StoreError> {
        let ops = [change, NOTIFICATIONS.notification(id.as_bytes().to_vec())];
        let write = |zk: &Session| {
            let written = zk.multi(&ops);
            async { written.await.map(drop).map_err(|failure| failure.error) }
        };
        self.zk.with_retries(write).await
    }

    /// Marks all tokens as possibly changed.
    pub fn invalidate_tokens(&self) {
        self.tokens.invalidate();
    }

    /// Waits until tokens may have changed.
    pub async fn some_changed_tokens(&self) {
        self.tokens.stale.marked().await;
    }

    /// The ids of the tokens that have changed, and whether the set is a complete list of all tokens. Watches
    /// for more changes.
    ///
    /// # Errors
    /// As [`ensure_token_nodes`](Self::ensure_token_nodes).
    pub async fn changed_tokens(&self) -> Result<(BTreeSet<String>, bool), ClusterError> {
        let are_lost = self.tokens.are_lost.replace(false);
        let mut changed = BTreeSet::new();
        let take = |_: &str, id: &[u8]| changed.extend([String::from_utf8_lossy(id).into_owned()]);
        let has_missed = NOTIFICATIONS.read(&self.zk, &self.io, &self.tokens.next, take).await?;
        let are_lost = are_lost || has_missed;
        if are_lost {
            changed.extend(self.zk.with_retries(|zk| zk.children(TOKENS, false)).await?);
        }
        Ok((changed, are_lost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test data was written by Kafka 3.2.0.
    #[test]
    fn kafkas_token_nodes_are_parsed() {
        let text = br#"{"issueTimestamp":1797837919336,"renewers":["User%3Abo"],"tokenId":"BbsMelUpQHGvB4hmRk3ktA","owner":"User%3Aal","expiryTimestamp":1797924319336,"maxTimestamp":1798442719336,"version":1}"#;
        let node = node::read::<TokenNode>("/t", text).unwrap();
        assert_eq!((node.version, node.owner.as_str()), (1, "User%3Aal"));
        assert_eq!(node::read::<TokenNode>("/t", &node::write(&node)).unwrap(), node);
    }
}
