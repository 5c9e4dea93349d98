//! Applies one partition of a Fetch response to the follower's log: append or truncate, then the high watermark and the log start
//! offset.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::log::EpochEnd;
use thalweg_engine_core::unit::Offset;

use super::request::PartitionFetch;
use super::{Context, remote};
use crate::divergence::truncation_offset;
use crate::replica::Replica;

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
    let _lock = replica.lock.acquire(1).await;
    if !fetch.is_current() {
        return Next::Repeat;
    }
    match ResponseError::try_from_code(data.error_code) {
        None => (),
        Some(ResponseError::OffsetOutOfRange) => return Next::ResetOffset,
        Some(ResponseError::OffsetMovedToTieredStorage) => return Next::RestartAfterRemote,
        Some(error) => {
            tracing::debug!("Fetching {} from its leader failed with {error}. Retrying.", replica.name);
            return Next::BackOff;
        }
    }
    let log = &replica.log;
    // The leader has checked for divergence only up to the fetch offset. Wait until the rest of the log is
    // committed: otherwise the leader's batches for those offsets would be skipped as duplicates.
    if replica.is_new_follower.get() && log.committed() < log.end() {
        return Next::BackOff;
    }
    replica.is_new_follower.set(false);
    let diverging = data.diverging_epoch;
    context.record_fetched_bytes(replica, data.records.as_ref().map_or(0, |records| records.len()));
    let diverges = diverging.epoch >= 0 || diverging.end_offset >= 0;
    let offsets = Offset::range(data.log_start_offset..data.high_watermark);
    let is_unverifiable = ends_unverifiably(fetch, offsets.start);
    let outcome = if diverges {
        let leader = EpochEnd { epoch: diverging.epoch, end_offset: diverging.end_offset };
        let local = log.end_offset_for_epoch(leader.epoch);
        replica.agrees_with_leader.set(false);
        // Rare steps are boxed: this future is moved for every partition of every response.
        Box::pin(truncate(fetch, truncation_offset(leader, local, log.end()), offsets.start)).await
    } else if is_unverifiable {
        Box::pin(truncate(fetch, log.end(), offsets.start)).await
    } else {
        append(replica, data.records.unwrap_or_default(), offsets.start).await
    };
    if let Err(error) = outcome {
        report_failure(replica, &error);
        if !diverges && !is_unverifiable {
            // A deletion may be what frees a full disk.
            follow_offsets(context, replica, &offsets).await;
        }
        return Next::BackOff;
    }
    replica.is_append_failing.set(false);
    replica.lag.set((offsets.end - log.end()).max(0));
    if diverges || is_unverifiable {
        // Fetch again: further truncations may be needed until the log is a prefix of the leader's.
        return Next::Continue;
    }
    follow_offsets(context, replica, &offsets).await;
    if offsets.end == log.end() {
        log.note_epoch_if_emptied(fetch.leader_epoch);
    }
    if replica.unverified_from.get().is_none() && !replica.agrees_with_leader.replace(true) {
        context.tier.replica_changed(replica.id);
    }
    Next::Continue
}

/// Takes over the leader's log start offset and high watermark, as far as this log has the records.
async fn follow_offsets(context: &Context, replica: &Rc<Replica>, leader: &Range<Offset>) {
    let (log, verified_end) = (&replica.log, replica.unverified_from.get().unwrap_or(Offset::MAX));
    log.advance_high_watermark(leader.end.min(verified_end));
    if leader.start > log.log_start() {
        let _ = Box::pin(log.delete_records(leader.start.min(log.high_watermark()))).await;
    }
    persist_log_start(context, replica, leader.start);
}

/// Whether the log ends with records that may never have been committed, at offsets that the leader has deleted. The leader's
/// epoch history begins at its log start offset, so it reports no divergence below that.
fn ends_unverifiably(fetch: &PartitionFetch, leader_start: Offset) -> bool {
    let (replica, log) = (&fetch.replica, &fetch.replica.log);
    !replica.agrees_with_leader.get()
        && log.end() <= leader_start
        && log.high_watermark() < log.end()
        && log.last_epoch() < fetch.leader_epoch
}

/// Truncates the log to `end`, and fully if the leader cannot verify the rest. The leader has deleted those offsets anyway, but
/// their producer state would remain: as a leader, this replica would acknowledge a retry of such a batch without storing it.
async fn truncate(fetch: &PartitionFetch, end: Offset, leader_start: Offset) -> Result<(), AppendError> {
    let replica = &fetch.replica;
    remote::truncate(&replica.log, end).await?;
    if ends_unverifiably(fetch, leader_start) {
        replica.log.truncate_fully_and_start_at(leader_start).await?;
        replica.unverified_from.set(None);
    }
    Ok(())
}

/// Logs the first of a series of failures.
fn report_failure(replica: &Replica, error: &AppendError) {
    let is_closed = matches!(error, AppendError::Closing | AppendError::Removed);
    if !is_closed && !replica.is_append_failing.replace(true) {
        tracing::error!(
            event = "replica_append_failed",
            "Failed to append records fetched from the leader to {}: {error}. Retrying.",
            replica.name
        );
    }
}

/// Appends the batches that the leader has returned for the fetch offset.
async fn append(replica: &Replica, batches: Bytes, leader_start: Offset) -> Result<(), AppendError> {
    let log = &replica.log;
    // After DeleteRecords, the leader's log start offset can be inside a batch. If this log ends exactly
    // there, all of its records are deleted, so it restarts at the batch's base offset.
    let base_offset = batches.first_chunk().map(|bytes| Offset::new(i64::from_be_bytes(*bytes)));
    if let Some(base_offset) = base_offset.filter(|base| *base < leader_start)
        && log.end() == leader_start
        && log.log_start() < leader_start
        && replica.unverified_from.get().is_none()
    {
        Box::pin(log.truncate_fully_and_start_at(base_offset)).await?;
    }
    if let Some(from) = replica.unverified_from.get() {
        let unverified_from = Box::pin(log.truncate_at_divergence(from, &batches)).await?;
        replica.unverified_from.set(unverified_from);
        if unverified_from.is_some() {
            return Ok(());
        }
    }
    log.append_as_follower(batches).await.map(drop)
}

/// Checkpoints the log start offset in the background. The leader acknowledges DeleteRecords based on the log
/// start offsets that followers report, so they report only an offset that survives a restart.
fn persist_log_start(context: &Context, replica: &Rc<Replica>, leader_start: Offset) {
    let is_durable = replica.log.durable_log_start() >= replica.log.log_start().min(leader_start);
    if is_durable || replica.is_persisting_start.replace(true) {
        return;
    }
    let replica = Rc::clone(replica);
    let persist = async move {
        let _retried_with_the_next_response = replica.log.volume().try_state_stored().await;
        replica.is_persisting_start.set(false);
        replica.alert_fetchers();
    };
    context.io.spawn("log start offset", persist).detach();
}
