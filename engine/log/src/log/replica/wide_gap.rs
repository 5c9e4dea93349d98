//! Lets a follower cross an offset gap from compaction that is too wide for one segment.
//!
//! A segment's indexes have 31 bits for a relative offset, and a journal entry has 32 for the gap before its
//! batch. So the log rolls a new segment at the offset after the gap, and a durable checkpoint records that
//! before anything is appended there.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoFailure};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_journal::bounds::JOURNAL_RETRY_MS;

use crate::log::flush::segment_file::SegmentFile;
use crate::log::{AppendLock, Log, Segment};

impl Log {
    /// Whether `last_offset` would overflow the relative offsets of a segment that begins at the log end offset.
    pub(super) fn is_behind_wide_gap(&self, last_offset: i64) -> bool {
        last_offset - self.end() > i64::from(i32::MAX)
    }

    /// Advances the log end offset to `base_offset`.
    pub(super) fn cross_gap<'a>(
        self: &'a Rc<Self>,
        _: &'a AppendLock,
        base_offset: i64,
    ) -> Boxed<'a, Result<(), AppendError>> {
        Box::pin(async move {
            self.wait_for_replacement().await;
            self.wait_committed(self.end() - 1).await?;
            self.wait_direct().await;
            self.note_synced(self.flush_and_sync().await?);
            self.roll_to(base_offset).await?;
            // The roll cannot be undone, so retry. Without the checkpoint, recovery would find offsets missing
            // before the next commit.
            while let Err(failure) = self.checkpoint_end().await {
                self.check_appendable()?;
                self.volume().check_acknowledging()?;
                tracing::warn!("Failed to roll {} at offset {base_offset}: {failure}. Retrying", self.name);
                self.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
            }
            Ok(())
        })
    }

    /// Rolls a new segment at `base_offset`. The whole log must be in synced segments.
    async fn roll_to(&self, base_offset: i64) -> Result<(), AppendError> {
        let _lock = self.flusher.lock().await;
        self.check_appendable()?;
        // An empty segment gets a file too: it may be the one that holds the log start offset.
        if let Some(empty) =
            self.with_state(|state| (!state.active().created).then(|| state.active().base_offset))
        {
            SegmentFile::of(self, empty).open_or_create().await?;
        }
        let state = &mut *self.state.borrow_mut();
        while self.drop_front(state) {}
        state.tail.forget_carry();
        state.segments.roll(Segment::new(base_offset, &state.options, self.io.random()));
        state.offsets.append(Offset(base_offset));
        state.offsets.commit(Offset(base_offset));
        state.offsets.write(LogPosition::start_of(base_offset));
        Ok(())
    }

    async fn checkpoint_end(self: &Rc<Self>) -> Result<(), IoFailure> {
        self.note_synced(self.flush_and_sync().await?);
        self.volume().try_state_stored().await
    }
}
