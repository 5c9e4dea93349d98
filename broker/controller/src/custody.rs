//! Whether a store's metadata is the cluster's current one, as `/cluster/id` says.
//!
//! Invariant: the node has Kafka's field `id` only while brokers may use the store. Every broker reads that field before it
//! registers, also Kafka's and one with empty log directories, and founds a cluster only if the node is missing.

use serde::{Deserialize, Serialize};

use crate::error::ClusterError;
use crate::node::{self, ClusterIdNode, path};

/// One run of `thalweg migrate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub cluster_id: String,
    /// Identifies the run, and so the copy that it has verified.
    pub token: String,
    /// The target, for messages.
    pub to: String,
}

/// The content of `/cluster/id`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Custody {
    /// A broker has founded the cluster with this id here.
    Founded(String),
    /// The store has a copy that may be incomplete or outdated.
    Staged(Transfer),
    /// The cluster has moved here.
    Arrived(Transfer),
    /// The cluster has left.
    Retired(Transfer),
}

#[derive(Serialize, Deserialize)]
struct CustodyNode {
    version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    thalweg_migration: Option<Custody>,
}

impl Custody {
    pub(crate) fn decode(data: &[u8]) -> Result<Custody, ClusterError> {
        match node::read::<CustodyNode>(path::CLUSTER_ID, data)?.thalweg_migration {
            Some(custody) => Ok(custody),
            None => Ok(Custody::Founded(node::read::<ClusterIdNode>(path::CLUSTER_ID, data)?.id)),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let thalweg_migration = (!matches!(self, Custody::Founded(_))).then(|| self.clone());
        node::write(&CustodyNode { version: "1".to_owned(), id: self.usable_id().ok(), thalweg_migration })
    }

    pub fn cluster_id(&self) -> &str {
        match self {
            Custody::Founded(id) => id,
            Custody::Staged(it) | Custody::Arrived(it) | Custody::Retired(it) => &it.cluster_id,
        }
    }

    /// The cluster id, if brokers may use the store.
    pub(crate) fn usable_id(&self) -> Result<String, ClusterError> {
        match self {
            Custody::Founded(_) | Custody::Arrived(_) => Ok(self.cluster_id().to_owned()),
            Custody::Staged(_) => Err(ClusterError::Staged),
            Custody::Retired(Transfer { to, .. }) => Err(ClusterError::Retired { to: to.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_knows_no_migration_finds_an_id_only_in_a_usable_store() {
        let transfer = Transfer { cluster_id: "c".into(), token: "t".into(), to: "there".into() };
        let states = [|_| Custody::Founded("c".into()), Custody::Arrived, Custody::Staged, Custody::Retired];
        let has_id = states.map(|state| {
            let custody = state(transfer.clone());
            assert_eq!(Custody::decode(&custody.encode()).unwrap(), custody);
            node::read::<ClusterIdNode>("", &custody.encode()).is_ok()
        });
        assert_eq!(has_id, [true, true, false, false]);
    }
}
