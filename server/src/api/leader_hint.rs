//! Names a partition's current leader in an error response, so that the client need not refresh its metadata (KIP-951).
//!
//! The local replica learns of an election before the metadata image does, so the newer of the two is used.

use std::collections::BTreeSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::MetadataImage;
use thalweg_protocol::{CurrentLeader, NodeEndpoint};
use thalweg_runtime::scatter;

use super::DataServices;

/// Whether a response with this error names the leader.
pub(super) fn accompanies(error: ResponseError) -> bool {
    matches!(error, ResponseError::NotLeaderOrFollower | ResponseError::FencedLeaderEpoch)
}

/// A partition and its error.
type Failure = (PartitionId, ResponseError);

/// For each partition of a response, returns the leader to name, if the client can reach that leader through
/// `listener`.
pub(super) async fn find(
    services: &Rc<DataServices>,
    listener: &str,
    mut failures: Vec<Option<Failure>>,
) -> Vec<Option<CurrentLeader>> {
    for failure in &mut failures {
        failure.take_if(|(_, error)| !accompanies(*error));
    }
    let queries = failures.iter().flatten().map(|(id, _)| (services.owning_shard(*id), *id)).collect();
    let mut of_replicas = scatter(services, queries, query_replicas).await.into_iter().map(Option::flatten);
    let image = services.metadata.image();
    let hint = |failure: Option<Failure>| {
        let (id, error) = failure?;
        let known = [in_image(&image, id), of_replicas.next().flatten()];
        let leader = known.into_iter().flatten().max_by_key(|leader| leader.leader_epoch)?;
        // Some clients retry at a named leader without backoff, so a broker that cannot lead yet must not name itself.
        let is_useless = leader.leader_id == image.broker.id && error == ResponseError::NotLeaderOrFollower;
        (!is_useless && image.endpoint_on(leader.leader_id, listener).is_some()).then_some(leader)
    };
    failures.into_iter().map(hint).collect()
}

async fn query_replicas(
    services: Rc<DataServices>,
    partitions: Vec<PartitionId>,
) -> Vec<Option<CurrentLeader>> {
    partitions.into_iter().map(|id| services.replicas.current_leader(id)).collect()
}

fn in_image(image: &MetadataImage, id: PartitionId) -> Option<CurrentLeader> {
    let state = image.partition_state(id)?;
    Some(CurrentLeader { leader_id: state.leader, leader_epoch: state.leader_epoch })
}

/// The addresses of `leaders`, without duplicates.
pub(super) fn endpoints<'i>(
    image: &'i MetadataImage,
    listener: &str,
    leaders: &[Option<CurrentLeader>],
) -> Vec<NodeEndpoint<'i>> {
    let endpoint = |node_id| {
        let (broker, at) = (image.live_broker(node_id)?, image.endpoint_on(node_id, listener)?);
        Some(NodeEndpoint { node_id, host: &at.host, port: at.port.into(), rack: broker.rack.as_deref() })
    };
    let ids: BTreeSet<i32> = leaders.iter().flatten().map(|leader| leader.leader_id).collect();
    ids.into_iter().filter_map(endpoint).collect()
}
