//! Recovers from OFFSET_OUT_OF_RANGE: the leader's log ends before the follower's, or starts after the follower's end.

use std::io;

use kafka_protocol::messages::ListOffsetsResponse;
use thalweg_net::Peer;

use super::request::{self, EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, LIST_OFFSETS, PartitionFetch};
use super::response::Next;
use super::{Context, remote};

/// Truncates the log to the leader's end offset, or empties it and restarts it at the leader's start offset. That is the start
/// of both tiers: if its records are only remote, the next fetch gets OFFSET_MOVED_TO_TIERED_STORAGE.
pub(super) async fn reset_offset(
    context: &Context,
    peer: &mut Peer,
    fetch: &PartitionFetch,
) -> io::Result<Next> {
    let (replica, log) = (&fetch.replica, &fetch.replica.log);
    // Query the leader before taking the lock: an unresponsive leader must not block the role change that replaces it.
    let Some(end) = leader_offset(context, peer, fetch, LATEST_TIMESTAMP).await? else {
        return Ok(Next::BackOff);
    };
    let Some(start) = leader_offset(context, peer, fetch, EARLIEST_TIMESTAMP).await? else {
        return Ok(Next::BackOff);
    };
    let _lock = replica.lock.acquire(1).await;
    if !fetch.is_current() {
        return Ok(Next::Continue);
    }
    replica.agrees_with_leader.set(false);
    let outcome = if end < log.end() {
        remote::truncate(log, end).await
    } else {
        if start <= log.end() {
            replica.unverified_from.set(replica.unverified_from.get().map(|from| from.max(start)));
            return Ok(Next::Continue);
        }
        log.truncate_fully_and_start_at(start).await
    };
    Ok(match outcome {
        Ok(()) if remote::skips_uploaded(context, fetch) => Next::RestartAfterRemote,
        Ok(()) => Next::Continue,
        Err(error) => {
            tracing::error!(
                "Failed to truncate {} to its leader's offset range {start} to {end}: {error}. Retrying.",
                replica.name
            );
            Next::BackOff
        }
    })
}

/// Fetches an offset from the leader with ListOffsets. None if the leader responds with an error.
async fn leader_offset(
    context: &Context,
    peer: &mut Peer,
    fetch: &PartitionFetch,
    timestamp: i64,
) -> io::Result<Option<i64>> {
    let request = request::list_offsets(context, fetch, timestamp);
    let response: ListOffsetsResponse = peer.client_request(LIST_OFFSETS.0, LIST_OFFSETS.1, &request).await?;
    let found = response.topics.first().and_then(|topic| topic.partitions.first());
    Ok(found.filter(|found| found.error_code == 0).map(|found| found.offset))
}
