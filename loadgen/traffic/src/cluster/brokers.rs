//! Requests that each broker answers for itself.

use std::net::SocketAddr;

use super::{Cluster, ClusterError};
use crate::wire::log_dirs::{self, LogDir};
use crate::wire::usage::{self, Usage};
use crate::wire::{DESCRIBE_CLUSTER, DESCRIBE_LOG_DIRS};

impl Cluster<'_> {
    /// The id and the address of each running broker whose name can be resolved.
    pub fn running_brokers(&mut self) -> Result<Vec<(i32, SocketAddr)>, ClusterError> {
        let mut listed = self.metadata(&[])?.brokers;
        listed.sort_by_key(|broker| broker.node);
        let address = |host: &str, port| self.resolve(&format!("{host}:{port}")).ok()?.first().copied();
        Ok(listed
            .iter()
            .filter_map(|broker| Some((broker.node, address(&broker.host, broker.port)?)))
            .collect())
    }

    pub fn log_dirs(
        &mut self,
        broker: SocketAddr,
        topics: &[(String, Vec<i32>)],
    ) -> Result<Vec<LogDir>, ClusterError> {
        self.call(
            broker,
            DESCRIBE_LOG_DIRS,
            |correlation| log_dirs::request(correlation, topics),
            log_dirs::response,
        )
    }

    pub fn usage(&mut self, broker: SocketAddr) -> Result<Option<Usage>, ClusterError> {
        self.call(broker, DESCRIBE_CLUSTER, usage::request, usage::response)
    }
}
