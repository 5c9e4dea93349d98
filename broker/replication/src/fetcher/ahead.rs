//! Fetching ahead: between Thalweg brokers, a follower goes on fetching while it commits.
//!
//! A response has a size limit, so a follower that waits for each commit copies at most that much in a round trip plus a commit. After a
//! response that may have hit the limit, it therefore sends the next request at once. That has two offsets for a partition. The fetch
//! offset is still what the follower has stored, and is all that the leader counts as replicated. A tagged field says where to send from.
//!
//! - The bound is one response. The next is applied only after the commit of the last, for which the replica's lock waits.
//! - Such a request does not wait at the leader, because the follower has a commit to report soon.
//! - After a small response, the follower waits for its commit as before a Kafka leader: more requests would only cost more commits.
//! - A leader that ignored the field would send the same records again, so the follower first asks with ApiVersions whether it is known.

use std::io;

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::FollowerConfig;
use thalweg_net::Peer;

use super::response::record_bytes;

/// The client software name in a replica fetcher's ApiVersions request.
pub const FETCHER_SOFTWARE: &str = "thalweg-replica-fetcher";
/// The feature that a leader lists for that software if its followers may fetch ahead.
pub const FETCH_AHEAD_FEATURE: &str = "thalweg.fetch.ahead";

const API_VERSIONS: (i16, i16) = (18, 3);

/// Whether a size limit may have kept records out of a response. It has only whole batches, so half of the limit counts.
pub(super) fn may_be_cut_short<'a>(
    config: &FollowerConfig,
    results: impl Iterator<Item = &'a PartitionData>,
) -> bool {
    let (largest, total) =
        results.map(record_bytes).fold((0, 0), |(largest, total), bytes| (bytes.max(largest), total + bytes));
    let half = |limit: i32| limit.unsigned_abs() as usize / 2;
    largest > half(config.partition_bytes_max) || total > half(config.response_bytes_max)
}

pub(super) async fn is_allowed(leader: &mut Peer) -> io::Result<bool> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str(FETCHER_SOFTWARE))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response: ApiVersionsResponse =
        leader.client_request(API_VERSIONS.0, API_VERSIONS.1, &request).await?;
    Ok(response.supported_features.iter().any(|feature| &*feature.name == FETCH_AHEAD_FEATURE))
}
