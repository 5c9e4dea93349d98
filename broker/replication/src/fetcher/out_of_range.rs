//! Recovers from OFFSET_OUT_OF_RANGE: the leader's log ends before the follower's, or starts after the follower's end.

use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::id::TopicPartition;
use thalweg_engine_core::journal::standing::Standing;
use thalweg_engine_core::unit::Offset;
use thalweg_net::Peer;
use thalweg_runtime::long_call_on;

use super::position::{PartitionFetch, Position};
use super::request::{LOG_END, LOG_START, leader_offset};
use super::{Context, remote};
use crate::report;

/// A partition whose fetch offset is out of the leader's range.
pub(super) struct Reset {
    pub position: Position,
    topic: String,
    /// How long the partition waits if the reset fails.
    backoff: Duration,
}

impl Reset {
    pub(super) fn of(context: &Context, PartitionFetch { replica, position }: &PartitionFetch) -> Reset {
        Reset {
            position: *position,
            topic: replica.name().topic.clone(),
            backoff: context.next_backoff(replica),
        }
    }
}

/// Runs on the fetcher's home. Returns the partition's backoff if that has failed.
pub(super) async fn reset_offset(
    context: &Rc<Context>,
    peer: &mut Peer,
    Reset { position, topic, backoff }: Reset,
) -> io::Result<Option<Duration>> {
    // Query the leader before taking the lock: an unresponsive leader must not block the role change that replaces it.
    let Ok(end) = leader_offset(context, peer, &topic, &position, LOG_END).await? else {
        return Ok(Some(backoff));
    };
    let Ok(start) = leader_offset(context, peer, &topic, &position, LOG_START).await? else {
        return Ok(Some(backoff));
    };
    let (name, mut is_trimmed) = (TopicPartition { topic, partition: position.id.index }, false);
    if start > position.stored
        && let Some(mut reports) = report::ask(peer, &[&name]).await?
    {
        let Some(report) = reports.remove(&name) else { return Ok(Some(backoff)) };
        is_trimmed = report.is_trimmed;
    }
    let owner = context.owning_shard(position.id);
    let reset = long_call_on(context, owner, (position, start..end, is_trimmed), reset_here);
    Ok((reset.await != Some(true)).then_some(backoff))
}

/// Truncates the log to the leader's end offset, or empties it and restarts it at the leader's start offset. That is the start
/// of both tiers: if its records are only remote, the next fetch gets OFFSET_MOVED_TO_TIERED_STORAGE. Returns whether to fetch on at once.
///
/// If the leader `is_trimmed`, nobody has deleted this log's records. So it is set aside, and its successor is trimmed like the leader's.
async fn reset_here(
    context: Rc<Context>,
    (position, Range { start, end }, is_trimmed): (Position, Range<Offset>, bool),
) -> bool {
    let Some(fetch) = PartitionFetch::find(&context, position) else { return true };
    let (log, locked) = (fetch.replica.log(), fetch.replica.lock().await);
    if !fetch.is_current() {
        return true;
    }
    if is_trimmed && log.log_start() < log.end() {
        context.require_copy(
            position.id,
            format!("its log ends before offset {start}, below which the leader has lost its segments"),
        );
        return false;
    }
    if is_trimmed
        && context.storage.lower_standing(position.id, Standing::trimmed_below(start)).await.is_err()
    {
        return false;
    }
    locked.note_divergence();
    let outcome = if end < log.log_start() {
        // An unclean election has put the leader's records at offsets that this log has deleted, so it needs all of them.
        log.truncate_fully_and_start_at(start).await
    } else if end < log.end() {
        remote::truncate(log, end).await
    } else if start <= log.end() && log.is_emptied() && log.last_epoch() > position.leader_epoch {
        // The epochs were reset. This drops the one that the leader cannot place.
        remote::truncate(log, log.end()).await
    } else if start <= log.end() {
        locked.skip_verification_below(start);
        return true;
    } else {
        log.truncate_fully_and_start_at(start).await
    };
    match &outcome {
        Ok(()) if remote::skips_uploaded(&context, &fetch) => remote::start(&context, &fetch),
        Ok(()) => (),
        Err(error) => tracing::error!(
            event = "replica_truncation_failed",
            "Failed to truncate {} to its leader's offset range {start} to {end}: {error}. Retrying.",
            log.name()
        ),
    }
    outcome.is_ok()
}
