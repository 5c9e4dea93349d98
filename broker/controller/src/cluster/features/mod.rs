//! Determines whether a broker that cannot read the records of consumer groups (KIP-848) and share groups
//! could become the leader of the topics that hold them. Every broker checks this itself, because the active
//! controller may be such a broker.
//!
//! Any live broker could become the leader, because it may get replicas at any time. A stopped one could if
//! it has a replica.

mod tiering;

use std::cell::Cell;
use std::collections::BTreeSet;

use thalweg_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use thalweg_node_store::{Op, StoreError};
pub(crate) use tiering::with_tiering;

use super::membership::Cluster;
use crate::error::ClusterError;
use crate::ledger::{Ledger, Registration, Registrations};
use crate::node::{self, BrokerNode, TopicNode, path};
use crate::stale::Stale;

const TOPICS: [&str; 2] = [OFFSETS_TOPIC, SHARE_STATE_TOPIC];

/// The brokers that prevent enabling consumer groups (KIP-848) and share groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupSupport {
    /// Live brokers that cannot read the records of these groups.
    pub incapable: Vec<i32>,
    /// Stopped brokers with a replica of the internal topics that are not known to be able to read those records.
    pub unknown: Vec<i32>,
    /// Records of these groups have been written to `__consumer_offsets`.
    pub has_records: bool,
}

impl GroupSupport {
    pub(crate) fn is_complete(&self) -> bool {
        self.incapable.is_empty() && self.unknown.is_empty()
    }
}

/// Tracks when [`Cluster::group_support`] has to run again.
#[derive(Default)]
pub(super) struct FeatureWatch {
    pub(super) stale: Stale,
    /// This broker has seen records of the new group types, and ZooKeeper may not have the marker node yet.
    has_unreported_records: Cell<bool>,
}

impl FeatureWatch {
    /// Handles a watch event without consuming it, because the active controller may need it too.
    pub(super) fn changed(&self, changed: &str) {
        if [path::BROKERS, path::GROUP_RECORDS].contains(&changed)
            || TOPICS.iter().any(|topic| path::topic(topic) == changed)
        {
            self.stale.mark();
        }
    }
}

impl Cluster {
    /// Waits until [`group_support`](Self::group_support) may have another result, or something to write.
    pub(crate) async fn group_support_changed(&self) {
        self.features.stale.marked().await;
    }

    /// Makes the next [`group_support`](Self::group_support) record in ZooKeeper that `__consumer_offsets`
    /// has records of the new group types.
    pub(crate) fn note_group_records(&self) {
        self.features.has_unreported_records.set(true);
        self.features.stale.mark();
    }

    /// Reads and watches the brokers and the replicas of the internal topics, and updates the
    /// `/thalweg/group_support` node.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried. A node that cannot be parsed is left untouched.
    pub(crate) async fn group_support(&self) -> Result<GroupSupport, ClusterError> {
        if self.features.has_unreported_records.get() {
            self.zk.ensure(&[path::GROUP_RECORDS]).await?;
            self.features.has_unreported_records.set(false);
        }
        let has_records = self.zk.with_retries(|zk| zk.exists(path::GROUP_RECORDS, true)).await?.is_some();
        let (incapable, unknown) = match self.zk.kind().admits_kafka {
            true => self.update_ledger().await?.incapable(&self.internal_replicas().await?, self.id()),
            false => Default::default(),
        };
        let has_records = has_records || self.features.has_unreported_records.get();
        Ok(GroupSupport { incapable, unknown, has_records })
    }

    async fn update_ledger(&self) -> Result<Ledger, ClusterError> {
        loop {
            // Read the stored state first, so that the registrations are at least as new as those that it was
            // written for.
            let stored = Ledger::read(&self.zk).await?;
            let Some(now) = self.read_registrations().await? else { continue };
            let (before, version) = stored.unzip();
            let ledger = before.clone().unwrap_or_default().updated(&now);
            let write = match version {
                _ if before.as_ref() == Some(&ledger) => return Ok(ledger),
                Some(version) => Op::set(path::GROUP_SUPPORT, node::write(&ledger), version),
                None => Op::create(path::GROUP_SUPPORT, node::write(&ledger)),
            };
            match self.zk.multi(&[write]).await.map_err(|failure| failure.error) {
                Ok(_) => return Ok(ledger),
                Err(StoreError::NoNode) => self.zk.ensure(&[path::THALWEG]).await?,
                Err(
                    StoreError::BadVersion
                    | StoreError::NodeExists
                    | StoreError::ConnectionLoss
                    | StoreError::SessionExpired,
                ) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Reads all broker registrations. None if a broker has registered or left during the read, or the
    /// session has expired.
    async fn read_registrations(&self) -> Result<Option<Registrations>, StoreError> {
        let changes = async || {
            let stat = self.zk.with_retries(|zk| zk.exists(path::BROKERS, false)).await?;
            Ok::<_, StoreError>(stat.ok_or(StoreError::NoNode)?.child_changes)
        };
        let mut found = Registrations { changes: changes().await?, ..Registrations::default() };
        let counter = self.zk.with_retries(|zk| zk.exists(path::THALWEG, false)).await?;
        found.capable_registrations = counter.map_or(0, |stat| stat.version);
        let names = self.zk.with_retries(|zk| zk.children(path::BROKERS, true)).await?;
        let ids: Vec<i32> = names.iter().filter_map(|name| name.parse().ok()).collect();
        let paths: Vec<String> = ids.iter().map(|id| path::broker(*id)).collect();
        let nodes = match self.zk.get_all(&paths, false).await {
            // Retry instead of failing: an error would disable the new group types, which is fatal for their clients.
            Err(StoreError::SessionExpired) => return Ok(None),
            nodes => nodes?,
        };
        for ((id, path), there) in ids.into_iter().zip(&paths).zip(nodes) {
            let Some((data, stat)) = there else { return Ok(None) };
            let is_capable =
                node::read::<BrokerNode>(path, &data).is_ok_and(|node| node.reads_group_records());
            found.brokers.insert(id, Registration { epoch: stat.czxid, is_capable });
        }
        Ok((changes().await? == found.changes).then_some(found))
    }

    /// The brokers that have a replica of the internal topics, or are getting one in a reassignment.
    async fn internal_replicas(&self) -> Result<BTreeSet<i32>, ClusterError> {
        let mut replicas = BTreeSet::new();
        for path in TOPICS.map(path::topic) {
            // Unlike a read, this also watches a node that does not exist.
            self.zk.with_retries(|zk| zk.exists(&path, true)).await?;
            if let Some((data, _)) = self.zk.with_retries(|zk| zk.get(&path, false)).await? {
                replicas.extend(node::read::<TopicNode>(&path, &data)?.partitions.into_values().flatten());
            }
        }
        Ok(replicas)
    }
}
