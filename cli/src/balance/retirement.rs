//! Unregisters decommissioned brokers, in a cluster that keeps a record of its members in etcd or ZooKeeper.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{DescribeQuorumRequest, UnregisterBrokerRequest};

use super::view;
use crate::admin::cluster;
use crate::client::{Client, ClientError, Target};

/// Whether the cluster keeps that record. KRaft has UnregisterBroker too, but there it ends a running broker.
pub fn keeps_members(client: &mut Client) -> Result<bool, ClientError> {
    let is_offered = |version| match version {
        Ok(_) => Ok(true),
        Err(ClientError::Unsupported { .. }) => Ok(false),
        Err(error) => Err(error),
    };
    Ok(is_offered(client.version_of::<UnregisterBrokerRequest>(&Target::Controller))?
        && !is_offered(client.version_of::<DescribeQuorumRequest>(&Target::Controller))?)
}

/// Unregisters a broker. Returns whether it was a member.
pub fn unregister(client: &mut Client, id: i32) -> Result<bool, ClientError> {
    match view::retry(client, |client| cluster::unregister(client, id)) {
        Err(ClientError::Refused(error)) if error.code == ResponseError::BrokerIdNotRegistered => Ok(false),
        done => done.map(|()| true),
    }
}
