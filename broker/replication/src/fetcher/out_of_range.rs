//! Recovers from OFFSET_OUT_OF_RANGE: the leader's log ends before the follower's, or starts after the follower's end.

use std::io;

use thalweg_net::Peer;

use super::request::{LOG_END, LOG_START, PartitionFetch, leader_offset};
use super::response::Next;
use super::{Context, remote};

/// Truncates the log to the leader's end offset, or empties it and restarts it at the leader's start offset. That is the start
/// of both tiers: if its records are only remote, the next fetch gets OFFSET_MOVED_TO_TIERED_STORAGE.
pub(super) async fn reset_offset(
    context: &Context,
    peer: &mut Peer,
    fetch: &PartitionFetch,
) -> io::Result<Next> {
    let log = fetch.replica.log();
    // Query the leader before taking the lock: an unresponsive leader must not block the role change that replaces it.
    let Ok(end) = leader_offset(context, peer, fetch, LOG_END).await? else {
        return Ok(Next::BackOff);
    };
    let Ok(start) = leader_offset(context, peer, fetch, LOG_START).await? else {
        return Ok(Next::BackOff);
    };
    let locked = fetch.replica.lock().await;
    if !fetch.is_current() {
        return Ok(Next::Continue);
    }
    locked.note_divergence();
    let outcome = if end < log.log_start() {
        // An unclean election has put the leader's records at offsets that this log has deleted, so it needs all of them.
        log.truncate_fully_and_start_at(start).await
    } else if end < log.end() {
        remote::truncate(log, end).await
    } else if start <= log.end() && log.is_emptied() && log.last_epoch() > fetch.leader_epoch {
        // The epochs were reset. This drops the one that the leader cannot place.
        remote::truncate(log, log.end()).await
    } else if start <= log.end() {
        locked.skip_verification_below(start);
        return Ok(Next::Continue);
    } else {
        log.truncate_fully_and_start_at(start).await
    };
    Ok(match outcome {
        Ok(()) if remote::skips_uploaded(context, fetch) => Next::RestartAfterRemote,
        Ok(()) => Next::Continue,
        Err(error) => {
            tracing::error!(
                event = "replica_truncation_failed",
                "Failed to truncate {} to its leader's offset range {start} to {end}: {error}. Retrying.",
                log.name()
            );
            Next::BackOff
        }
    })
}
