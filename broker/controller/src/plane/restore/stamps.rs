//! Lets a starting broker see that ZooKeeper is older than its logs, by the counters of its [directories](crate::disks).
//!
//! ZooKeeper has no gauge, and brokers record no progress there. Kafka's brokers would not take part in a repair, so a cluster
//! that has any gets only a warning.

use std::path::Path;

use thalweg_engine_core::reactor::Io;
use thalweg_lifecycle::Identity;
use thalweg_node_store::{Session, StoreError};

use super::repair;
use crate::disks::{DiskRecord, FoundDirectory, Stamp};
use crate::error::ClusterError;
use crate::members::MembersNode;
use crate::node::path;

/// The stamps of a broker's log directories.
#[derive(Default)]
pub(super) struct Stamps(Vec<Stamp>);

impl Stamps {
    pub(super) async fn load(
        io: &Io,
        identity: &Identity,
        is_offline: impl Fn(&Path) -> bool,
    ) -> Result<Stamps, ClusterError> {
        let found = FoundDirectory::read_all(io, identity, is_offline).await?;
        Ok(Stamps(found.into_iter().filter_map(|dir| dir.stamp).collect()))
    }

    /// The highest counter that a store has confirmed.
    pub(super) fn stored(&self) -> u64 {
        self.0.iter().map(|stamp| stamp.stored).max().unwrap_or(0)
    }

    /// Whether the store has lost a write of this broker since its latest repair, and can be repaired.
    pub(super) async fn call_for_repair(&self, store: &Session, broker: i32) -> Result<bool, ClusterError> {
        if self.stored() == 0 {
            return Ok(false);
        }
        let record = match DiskRecord::read(store, broker).await {
            Err(ClusterError::Store(StoreError::NoAuth)) => None,
            record => record?,
        };
        if !record.is_some_and(|record| self.0.iter().any(|stamp| record.is_older_than(stamp)))
            || repair::reported_counter(store, broker).await? >= self.stored()
        {
            return Ok(false);
        }
        let members = store.get(path::MEMBERS, false).await?;
        let members = members.and_then(|(data, _)| MembersNode::read(&data).ok());
        let is_repairable = members.is_some_and(|members| members.brokers.values().all(|one| !one.kafka));
        if !is_repairable {
            tracing::warn!(
                event = "restore_unrepaired",
                "ZooKeeper is older than this broker's logs, and cannot be repaired, because Kafka brokers may be members. A replica \
                 that lacks acknowledged records may become the leader. If there is a later copy of ZooKeeper's data, stop all \
                 brokers and restore that."
            );
        }
        Ok(is_repairable)
    }
}
