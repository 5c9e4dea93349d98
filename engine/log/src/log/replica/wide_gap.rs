//! Lets a follower cross an offset gap from compaction that is too wide for one segment.
//!
//! A segment's indexes have 31 bits for a relative offset, and a journal entry has 32 for the gap before its
//! batch. So the log rolls a new segment at the offset after the gap, and a durable checkpoint records that
//! before anything is appended there.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoFailure};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_journal::bounds::JOURNAL_RETRY_MS;

use crate::log::flush::segment_file::SegmentFile;
use crate::log::{AppendLock, Log};

/// Whether `last_offset` would overflow the relative offsets of a segment that begins at the log end offset `end`.
pub(super) fn is_behind_wide_gap(end: Offset, last_offset: Offset) -> bool {
    last_offset - end > i64::from(i32::MAX)
}

/// Advances the log end offset to `base_offset`.
pub(super) fn cross_gap<'a>(
    log: &'a Rc<Log>,
    lock: &'a AppendLock,
    base_offset: Offset,
) -> Boxed<'a, Result<(), AppendError>> {
    Box::pin(async move {
        log.files.wait_for_swap().await;
        log.wait_committed(log.offsets().end() - 1).await?;
        log.wait_direct().await;
        let reached = log.flush_and_sync().await?;
        log.note_synced(reached);
        roll_to(log, lock, base_offset).await?;
        // The roll cannot be undone, so retry. Without the checkpoint, recovery would find offsets missing
        // before the next commit.
        while let Err(failure) = checkpoint_end(log).await {
            log.state().check_appendable()?;
            log.volume().check_acknowledging()?;
            tracing::warn!("Failed to roll {} at offset {base_offset}: {failure}. Retrying", log.name);
            log.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
        }
        Ok(())
    })
}

/// Rolls a new segment at `base_offset`. The whole log must be in synced segments.
async fn roll_to(log: &Log, appends: &AppendLock, base_offset: Offset) -> Result<(), AppendError> {
    let files = log.flusher.lock().await;
    log.state().check_appendable()?;
    // An empty segment gets a file too: it may be the one that holds the log start offset.
    if let Some(empty) = log.with_state(|state| (!state.active().created()).then(|| state.active().base())) {
        SegmentFile::of(log, empty).open_or_create(&files).await?;
    }
    log.state.borrow_mut().skip_to((appends, &files), log, base_offset);
    Ok(())
}

async fn checkpoint_end(log: &Rc<Log>) -> Result<(), IoFailure> {
    let reached = log.flush_and_sync().await?;
    log.note_synced(reached);
    log.volume().try_state_stored().await
}
