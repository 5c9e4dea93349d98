//! Discovers the active controller by querying any controller. A Fetch in epoch 0 always returns the current
//! leader and never records, and unlike DescribeCluster it needs no permission beyond those that a broker has
//! anyway.

use std::io::{self, ErrorKind};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_net::Endpoint;

use super::connection::{Api, Connection};
use super::error::ChannelError;
use crate::bounds::lifecycle::CONNECT_TIMEOUT_MIN;
use crate::quorum::{Leader, Quorum};

const FETCH: Api = Api { name: "Fetch", key: ApiKey::Fetch as i16, min: 17, max: 17 };

/// Returns the quorum leader according to the controller behind `connection`, and records it in `quorum`.
pub(crate) async fn discover_leader(
    quorum: &Quorum,
    connection: &mut Connection,
) -> Result<Leader, ChannelError> {
    let timeout = quorum.access.config.request_timeout.max(CONNECT_TIMEOUT_MIN);
    let response = connection.call(FETCH, timeout, |_| request(&quorum.access.cluster_id)).await;
    let response: FetchResponse = response.map_err(with_likely_cause)?;
    match ResponseError::try_from_code(response.error_code) {
        Some(ResponseError::InconsistentClusterId) => {
            Err(ChannelError::OtherCluster(connection.at().clone()))
        }
        Some(ResponseError::ClusterAuthorizationFailed) => {
            Err(ChannelError::Unauthorized(connection.at().clone()))
        }
        _ => leader_in(quorum, &response).ok_or(ChannelError::NoLeader),
    }
}

/// Adds the likely cause to an error: a SASL listener responds to ApiVersions before authentication, but
/// closes the connection on any other request.
fn with_likely_cause(error: ChannelError) -> ChannelError {
    match error {
        ChannelError::Io(error)
            if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) =>
        {
            let why =
                format!("{error}. If the controllers require SASL, say so in listener.security.protocol.map");
            io::Error::new(error.kind(), why).into()
        }
        other => other,
    }
}

fn request(cluster_id: &str) -> FetchRequest {
    let partition = FetchPartition::default().with_current_leader_epoch(0).with_last_fetched_epoch(0);
    let topic = FetchTopic::default().with_topic_id(METADATA_TOPIC_ID).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_cluster_id(Some(StrBytes::from_string(cluster_id.to_owned())))
        .with_topics(vec![topic])
}

fn leader_in(quorum: &Quorum, response: &FetchResponse) -> Option<Leader> {
    let current = &response.responses.first()?.partitions.first()?.current_leader;
    let (id, epoch) = (current.leader_id.0, current.leader_epoch);
    let node = response.node_endpoints.iter().find(|node| node.node_id.0 == id);
    let named = node
        .and_then(|node| Some(Endpoint { host: node.host.to_string(), port: node.port.try_into().ok()? }));
    quorum.observe(epoch, Some(id), named.clone());
    Some(Leader { id, epoch, at: named.or_else(|| quorum.voter(id))? })
}
