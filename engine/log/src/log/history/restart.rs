//! Restarts a follower's log after its remote part: the disk is emptied, and the leader epochs and the producer
//! state come from elsewhere.
//!
//! It is a full truncation, so one checkpoint replaces the old log with the new one (see `truncation`). The
//! producer snapshot is durable before that.

use std::rc::Rc;

use thalweg_engine_format::state::{EpochHistory, LogPosition, ProducerState};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::AppendError;

use super::truncation::{Remainder, Truncation};
use crate::bounds::RECEIVED_STATE_BYTES_MAX;
use crate::log::tier::describe_local_start;
use crate::log::tier::exact_snapshot::ExactSnapshots;
use crate::log::{AppendLock, Log};

/// What an empty log knows of the records before it.
#[derive(Default)]
pub(crate) struct Predecessor {
    /// The log start offset, if those records are in remote storage.
    pub remote_start: Option<Offset>,
    pub epochs: EpochHistory,
    pub state: ProducerState,
    /// Whether those records were this log's own. It then keeps its epochs, to which a change of role may add meanwhile.
    pub is_own: bool,
}

/// Truncates the log to `end`, which is in its remote part. The snapshot at the local start is all that is
/// left of the producer state. The caller has quiesced the log.
pub(super) async fn truncate_into_remote(
    log: &Rc<Log>,
    lock: &AppendLock,
    end: Offset,
) -> Result<(), AppendError> {
    let state = ExactSnapshots::of(log).state_in(log.offsets().local_start(), end).await?;
    let mut epochs = log.epoch_history();
    epochs.truncate_from_end(end.get());
    restart_at(
        log,
        lock,
        end,
        Predecessor { remote_start: Some(log.offsets().log_start()), epochs, state, is_own: false },
    )
    .await
}

pub(super) async fn restart_at(
    log: &Rc<Log>,
    lock: &AppendLock,
    offset: Offset,
    predecessor: Predecessor,
) -> Result<(), AppendError> {
    tracing::info!(
        event = "log_restarted_after_remote",
        "Truncating {} fully and starting at offset {offset}. The records from offset {} up to there are in remote storage",
        log.name,
        predecessor.remote_start.unwrap_or(offset)
    );
    {
        let index = log.indexer.lock().await;
        log.state().check_appendable()?;
        ExactSnapshots::of(log).store(&index, offset, predecessor.state.encode(offset)).await?;
    }
    let at = LogPosition::start_of(offset);
    Truncation::to(log, lock, at, Remainder::Nothing(predecessor)).run().await?;
    let files = log.flusher.lock().await;
    log.state().check_appendable()?;
    Ok(describe_local_start(log, &files, offset).await?)
}

pub(super) fn validated(
    log_start: Offset,
    next_offset: Offset,
    leader_epochs: &[u8],
    producer_snapshot: &[u8],
    now_ms: i64,
) -> Result<Predecessor, String> {
    if !(0..=next_offset.get()).contains(&log_start.get()) {
        return Err(format!("log start offset {log_start} is not between 0 and offset {next_offset}"));
    }
    let bytes = leader_epochs.len().max(producer_snapshot.len());
    if bytes > RECEIVED_STATE_BYTES_MAX {
        return Err(format!("an index has {bytes} bytes, more than the limit of {RECEIVED_STATE_BYTES_MAX}"));
    }
    let mut epochs = EpochHistory::decode(leader_epochs).map_err(|fault| fault.to_string())?;
    epochs.truncate_from_end(next_offset.get());
    epochs.truncate_from_start(log_start.get());
    let state = ProducerState::received(producer_snapshot, next_offset, now_ms)?;
    Ok(Predecessor { remote_start: Some(log_start), epochs, state, is_own: false })
}
