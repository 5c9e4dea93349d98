//! The blocking connection to the coordinator of one group, which follows it to another broker.

use std::net::SocketAddr;
use std::time::Duration;

use crate::cluster::{Cluster, ClusterError, refused};
use crate::wire::decode::Decoder;
use crate::wire::encode::CLIENT_ID;
use crate::wire::group::{self, Offset};
use crate::wire::{self, Api, WireError, error};

/// The timeout of requests that wait for no other member.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the request may succeed later, or on another coordinator.
pub fn is_transient(failure: &ClusterError) -> bool {
    match failure {
        ClusterError::Refused { code, .. } => matches!(
            *code,
            error::COORDINATOR_LOAD_IN_PROGRESS
                | error::COORDINATOR_NOT_AVAILABLE
                | error::NOT_COORDINATOR
                | error::REQUEST_TIMED_OUT
                | error::UNKNOWN_TOPIC_OR_PARTITION
        ),
        ClusterError::Connect { .. } | ClusterError::Io { .. } => true,
        _ => false,
    }
}

pub struct Coordinator {
    pub cluster: Cluster<'static>,
    pub group: String,
    address: Option<SocketAddr>,
}

impl Coordinator {
    pub fn new(control: &Cluster<'_>, group: &str) -> Self {
        let cluster = Cluster::new(control.bootstrap(), None, control.access().clone()).with_timeout(TIMEOUT);
        Self { cluster, group: group.to_string(), address: None }
    }

    /// Sends a request, whose response `decode` turns into an error code and a result.
    pub fn call<T>(
        &mut self,
        api: Api,
        encode: impl FnOnce(i32) -> Vec<u8>,
        decode: impl FnOnce(&mut Decoder<'_>) -> Result<(i16, T), WireError>,
    ) -> Result<T, ClusterError> {
        let address = self.address.take().map_or_else(|| self.cluster.group_coordinator(&self.group), Ok)?;
        let waits_for_others = [wire::JOIN_GROUP, wire::SYNC_GROUP].contains(&api);
        let timeout = TIMEOUT
            + Duration::from_millis(if waits_for_others { group::REBALANCE_TIMEOUT_MS as u64 } else { 0 });
        let outcome =
            match self.cluster.within(timeout, |cluster| cluster.call(address, api, encode, decode))? {
                (error::NONE, result) => Ok(result),
                (code, _) => Err(refused(format!("{} of group {}", api.name, self.group), code, "")),
            };
        self.address = (!outcome.as_ref().is_err_and(is_transient)).then_some(address);
        outcome
    }

    /// Each committed offset, with whether this program has committed it.
    pub fn committed(&mut self) -> Result<Vec<(Offset, bool)>, ClusterError> {
        let name = self.group.clone();
        self.call(wire::OFFSET_FETCH, |c| group::fetch_offsets(c, &name), group::fetched_offsets)
    }

    /// Why the group seems to be an application's, if it does.
    pub fn foreign_use(&mut self) -> Result<Option<String>, ClusterError> {
        let name = self.group.clone();
        let is_listed = self.call(wire::LIST_GROUPS, group::list_groups, group::listed)?.contains(&name);
        let Some(clients) =
            self.call(wire::DESCRIBE_GROUPS, |c| group::describe(c, &name), group::described)?
        else {
            return Ok(is_listed.then(|| "is not a classic consumer group".to_string()));
        };
        if let Some(client) = clients.iter().find(|client| *client != CLIENT_ID) {
            return Ok(Some(format!("has a member with client id {client:?}")));
        }
        let foreign = self.committed()?.into_iter().find(|(_, is_own)| !is_own);
        Ok(foreign.map(|(offset, _)| {
            format!("has offsets for topic {} that another program committed or reset", offset.topic)
        }))
    }

    pub fn delete_group(&mut self) -> Result<(), ClusterError> {
        let name = self.group.clone();
        let is_gone = |code| if code == error::GROUP_ID_NOT_FOUND { error::NONE } else { code };
        self.call(wire::DELETE_GROUPS, |c| group::delete(c, &name), |d| Ok((is_gone(group::deleted(d)?), ())))
    }
}
