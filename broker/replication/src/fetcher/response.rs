//! Applies one partition of a Fetch response to the follower's log: append or truncate, then the high watermark and the log start
//! offset.

use std::ops::Range;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::log::EpochEnd;
use thalweg_engine_core::unit::Offset;

use super::request::PartitionFetch;
use super::{Context, remote};
use crate::divergence::truncation_offset;
use crate::replica::{Locked, Replica};

/// What the fetcher does with a partition after a response.
pub(super) enum Next {
    Continue,
    /// The result is for an outdated position. The leader may have recorded that last, so the current one must be sent again.
    Repeat,
    /// Fetch again after a backoff: the error is transient, or the controller is about to change the role.
    BackOff,
    /// The fetch offset is out of the leader's range.
    ResetOffset,
    /// The records at the fetch offset are in tiered storage.
    RestartAfterRemote,
}

pub(super) async fn apply(context: &Context, fetch: &PartitionFetch, data: PartitionData) -> Next {
    let replica = &fetch.replica;
    let locked = replica.lock().await;
    if !fetch.is_current() {
        return Next::Repeat;
    }
    match ResponseError::try_from_code(data.error_code) {
        None => (),
        Some(ResponseError::OffsetOutOfRange) => return Next::ResetOffset,
        Some(ResponseError::OffsetMovedToTieredStorage) => return Next::RestartAfterRemote,
        Some(error) => {
            tracing::debug!("Fetching {} from its leader failed with {error}. Retrying.", replica.name());
            return Next::BackOff;
        }
    }
    let log = replica.log();
    if !locked.accept_response() {
        return Next::BackOff;
    }
    let diverging = data.diverging_epoch;
    context.record_fetched_bytes(replica, data.records.as_ref().map_or(0, |records| records.len()));
    let diverges = diverging.epoch >= 0 || diverging.end_offset >= 0;
    let offsets = Offset::range(data.log_start_offset..data.high_watermark);
    let is_unverifiable = ends_unverifiably(fetch, offsets.start);
    let outcome = if diverges {
        let leader = EpochEnd { epoch: diverging.epoch, end_offset: diverging.end_offset };
        let end = truncation_offset(leader, log.end_offset_for_epoch(leader.epoch), log.end());
        locked.note_divergence();
        // Rare steps are boxed: this future is moved for every partition of every response.
        Box::pin(truncate(fetch, &locked, end, offsets.start)).await
    } else if is_unverifiable {
        Box::pin(truncate(fetch, &locked, log.end(), offsets.start)).await
    } else {
        locked.append(data.records.unwrap_or_default(), offsets.start).await
    };
    if let Err(error) = outcome {
        locked.note_failure(&error);
        if !diverges && !is_unverifiable {
            // A deletion may be what frees a full disk.
            follow_offsets(context, replica, &offsets).await;
        }
        return Next::BackOff;
    }
    locked.note_success(offsets.end);
    if diverges || is_unverifiable {
        // Fetch again: further truncations may be needed until the log is a prefix of the leader's.
        return Next::Continue;
    }
    follow_offsets(context, replica, &offsets).await;
    if offsets.end == log.end() {
        log.note_epoch_if_emptied(fetch.leader_epoch);
    }
    if locked.note_agreement() {
        context.tier.replica_changed(replica.id());
    }
    Next::Continue
}

/// Takes over the leader's log start offset and high watermark, as far as this log has the records.
async fn follow_offsets(context: &Context, replica: &Rc<Replica>, leader: &Range<Offset>) {
    let log = replica.log();
    log.advance_high_watermark(replica.verified_up_to(leader.end));
    if leader.start > log.log_start() {
        let _ = Box::pin(log.delete_records(leader.start.min(log.high_watermark()))).await;
    }
    replica.persist_log_start(&context.io, leader.start);
}

/// Whether the log ends with records that may never have been committed, at offsets that the leader has deleted. The leader's
/// epoch history begins at its log start offset, so it reports no divergence below that.
fn ends_unverifiably(fetch: &PartitionFetch, leader_start: Offset) -> bool {
    let log = fetch.replica.log();
    !fetch.replica.agrees_with_leader()
        && log.end() <= leader_start
        && log.high_watermark() < log.end()
        && log.last_epoch() < fetch.leader_epoch
}

/// Truncates the log to `end`, and fully if the leader cannot verify the rest. The leader has deleted those offsets anyway, but
/// their producer state would remain: as a leader, this replica would acknowledge a retry of such a batch without storing it.
async fn truncate(
    fetch: &PartitionFetch,
    locked: &Locked<'_>,
    end: Offset,
    leader_start: Offset,
) -> Result<(), AppendError> {
    remote::truncate(fetch.replica.log(), end).await?;
    if ends_unverifiably(fetch, leader_start) {
        fetch.replica.log().truncate_fully_and_start_at(leader_start).await?;
        locked.note_restart();
    }
    Ok(())
}
