//! Applies a Fetch response on the owning shards. For each partition: append or truncate, then the high watermark and the log start
//! offset.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{ByPartition, PartitionId};
use thalweg_engine_core::log::{EpochEnd, Upcoming};
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{join_in_batches, scatter};

use super::out_of_range::Reset;
use super::position::{PartitionFetch, Position, Readiness, readiness};
use super::{Context, gaps, remote};
use crate::bounds::IDLE_RESULTS_PER_TURN;
use crate::divergence::truncation_offset;
use crate::replica::{Locked, Replica};

/// How a response is applied.
#[derive(Clone, Copy)]
pub(super) struct Manner {
    pub leader: i32,
    /// The shard's other tasks run in between.
    pub takes_turns: bool,
    /// The fetcher [does not wait](super::ahead) for the commit.
    pub goes_ahead: bool,
    /// For one partition: where the leader has removed tombstones, if [that matters](gaps).
    pub purged_below: Option<Offset>,
}

/// What a response has done to one partition.
pub(super) struct Applied {
    pub id: PartitionId,
    pub next: Next,
    /// How many records the log has grown by, and how many it is still behind.
    pub copied: i64,
    pub lag: i64,
    pub readiness: Readiness,
}

/// What the fetcher does with a partition after a response.
pub(super) enum Next {
    Continue,
    /// The result is for an outdated position. The leader may have recorded that last, so the current one must be sent again.
    Repeat,
    /// Fetch again after this time: the error is transient, or the controller is about to change the role.
    BackOff(Duration),
    /// The fetch offset is out of the leader's range.
    ResetOffset(Box<Reset>),
}

pub(super) fn record_bytes(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, Bytes::len)
}

/// Leaves out the partitions of a shard that has shut down.
pub(super) async fn apply_all(
    context: &Rc<Context>,
    manner: Manner,
    results: Vec<(Position, PartitionData)>,
    purged: &ByPartition<Offset>,
) -> impl Iterator<Item = Applied> + use<> {
    let manner_of = |id| Manner { purged_below: purged.get(&id).copied(), ..manner };
    let routed = results.into_iter().map(|(position, data)| {
        (context.owning_shard(position.id), (manner_of(position.id), position, data))
    });
    scatter(context, routed.collect(), apply_here).await.into_iter().flatten()
}

async fn apply_here(context: Rc<Context>, results: Vec<(Manner, Position, PartitionData)>) -> Vec<Applied> {
    let takes_turns = results.first().is_some_and(|(manner, ..)| manner.takes_turns);
    let results = context.storage.prefetching(results, |(_, position, data)| {
        let records = data.records.as_deref().filter(|records| !records.is_empty());
        (position.id, records.map_or(Upcoming::Commit, Upcoming::Append))
    });
    let context = &context;
    let mut applying = results.map(|(manner, position, data)| async move {
        let id = position.id;
        let Some(fetch) = PartitionFetch::find(context, position) else {
            let readiness = readiness(context, manner.leader, context.table.get(id));
            return Applied { id, next: Next::Repeat, copied: 0, lag: 0, readiness };
        };
        let end = fetch.replica.log().end();
        let next = apply(context, &fetch, data, manner).await;
        let (copied, lag) = (fetch.replica.log().end() - end, fetch.replica.lag());
        Applied { id, next, copied, lag, readiness: readiness(context, manner.leader, Some(fetch.replica)) }
    });
    let at_once = if takes_turns { IDLE_RESULTS_PER_TURN } else { usize::MAX };
    let mut applied = join_in_batches(applying.by_ref().take(at_once), at_once).await;
    while applying.size_hint().0 > 0 {
        context.io.yield_now().await;
        applied.extend(join_in_batches(applying.by_ref().take(at_once), at_once).await);
    }
    applied
}

async fn apply(context: &Rc<Context>, fetch: &PartitionFetch, data: PartitionData, manner: Manner) -> Next {
    let replica = &fetch.replica;
    let back_off = || Next::BackOff(context.next_backoff(replica));
    let locked = replica.lock().await;
    if !fetch.is_current() {
        return Next::Repeat;
    }
    match ResponseError::try_from_code(data.error_code) {
        None => (),
        Some(ResponseError::OffsetOutOfRange) => {
            return Next::ResetOffset(Box::new(Reset::of(context, fetch)));
        }
        Some(ResponseError::OffsetMovedToTieredStorage) => {
            remote::start(context, fetch);
            return if replica.is_restarting_in(fetch.position.leader_epoch) {
                Next::Continue
            } else {
                back_off()
            };
        }
        Some(error) => {
            tracing::debug!("Fetching {} from its leader failed with {error}. Retrying.", replica.name());
            return back_off();
        }
    }
    let log = replica.log();
    if !locked.accept_response() {
        return back_off();
    }
    context.record_fetched_bytes(replica, record_bytes(&data));
    let diverging = data.diverging_epoch;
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
        let is_admitted = match manner.purged_below {
            Some(purged_below) => Box::pin(gaps::admit(context, replica, purged_below)).await,
            None => Ok(true),
        };
        match is_admitted {
            Ok(true) => {
                locked.append(data.records.unwrap_or_default(), offsets.start, manner.goes_ahead).await
            }
            Ok(false) => return back_off(),
            Err(error) => Err(error),
        }
    };
    if let Err(error) = outcome {
        locked.note_failure(&error);
        if let AppendError::Corrupt(corruption) = &error {
            context.require_copy(replica.id(), format!("its log is damaged: {corruption}"));
        }
        if !diverges && !is_unverifiable {
            // A deletion may be what frees a full disk.
            follow_offsets(context, replica, &offsets).await;
        }
        return back_off();
    }
    locked.note_success(offsets.end);
    if diverges || is_unverifiable {
        // Fetch again: further truncations may be needed until the log is a prefix of the leader's.
        return Next::Continue;
    }
    follow_offsets(context, replica, &offsets).await;
    if offsets.end == log.end() {
        log.note_epoch_if_emptied(fetch.position.leader_epoch);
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
        && log.last_epoch() < fetch.position.leader_epoch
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
