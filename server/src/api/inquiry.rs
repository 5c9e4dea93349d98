//! Authorizes Thalweg's own requests, which travel in a tagged field of DescribeCluster (`thalweg_balance::message`).
//!
//! ClusterAction allows all of them, since brokers pass on what their status pages and hooks ask.

use kafka_protocol::error::ResponseError;
use thalweg_balance::message::{self, Command, REQUEST_BYTES_MAX, Request, Top};
use thalweg_metadata::Refusal;

use super::AdminServices;
use crate::authorizer::{Access, CLUSTER, Operation, ResourceKind};

/// The encoded response, or None if this cluster has no balancer.
pub(super) async fn respond(
    services: &AdminServices,
    access: &Access,
    json: &[u8],
) -> Result<Option<Vec<u8>>, Refusal> {
    let invalid = |why: String| (ResponseError::InvalidRequest, why);
    if json.len() > REQUEST_BYTES_MAX {
        return Err(invalid(format!("The request is larger than {REQUEST_BYTES_MAX} bytes.")));
    }
    let is_broker = access.would_allow(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER);
    let require = |operation: Operation| match is_broker || access.allows_cluster(operation) {
        true => Ok(()),
        false => Err((
            ResponseError::ClusterAuthorizationFailed,
            format!("This request needs the {operation:?} permission on the cluster."),
        )),
    };
    require(Operation::Describe)?;
    let unknown = |error| {
        invalid(format!("This broker does not know the request. Use the tools of its version. ({error})"))
    };
    let request = message::decode(json).map_err(unknown)?;
    require(needed(&request))?;
    let restrict = |top: &mut Top| {
        let may_describe = |kind, name: &str| access.would_allow(Operation::Describe, kind, name);
        top.partitions.retain(|row| may_describe(ResourceKind::Topic, &row.name.topic));
        top.groups.retain(|row| {
            may_describe(ResourceKind::Group, &row.group) && may_describe(ResourceKind::Topic, &row.topic)
        });
        // Only that permission shows other users and their client ids in Kafka, with their quotas.
        if !access.would_allow(Operation::DescribeConfigs, ResourceKind::Cluster, CLUSTER) {
            top.clients.clear();
        }
    };
    services.inquiries.respond(request, restrict).await
}

/// Describe on the cluster shows the names of partitions in Kafka too, with DescribeLogDirs and ListPartitionReassignments.
fn needed(request: &Request) -> Operation {
    match request {
        Request::Ping
        | Request::Top
        | Request::Usage
        | Request::Controller(Command::Status | Command::Traffic) => Operation::Describe,
        Request::Controller(_) => Operation::Alter,
        Request::Load | Request::Pace(_) | Request::Activity | Request::Lags(_) => Operation::ClusterAction,
    }
}
