//! A log's part of a clean shutdown. It reads no segment, and rewrites no file that is already up to date.

use std::rc::Rc;

use thalweg_engine_format::format::epoch_checkpoint;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::reactor::Boxed;

use crate::log::index::writer::WriteReason;
use crate::log::{Goal, Log};

impl Log {
    /// Flushes and syncs everything, trims the active segment, and writes the index, snapshot and leader
    /// epoch files that Kafka expects.
    ///
    /// # Errors
    /// The first failed step.
    pub fn finish(self: &Rc<Self>) -> Boxed<'_, Result<(), IoFailure>> {
        Box::pin(async move {
            self.unflushed_cause().map_or(Ok(()), Err)?;
            self.wait_direct().await;
            drop(self.files.deleting.acquire(1).await);
            let _ = self.flush(Goal::Committed).await?;
            let (segment, bytes, is_created, is_only) = self.with_state(|state| {
                let active = state.active();
                (active.base_offset, active.bytes, active.created, state.segments.len() == 1)
            });
            // Once retention has deleted every record, only the name of an empty segment keeps the log end offset.
            if is_created || is_only && segment > 0 {
                self.trim_active(segment, bytes).await?;
            }
            if is_created || self.end() > 0 {
                self.write_all_aborted().await?;
                // The snapshot at the local start is durable, and a new one would not be.
                if !self.is_remote(self.end() - 1) {
                    self.write_snapshot(self.end()).await?;
                }
                let epochs = self.with_state(|state| state.epochs.encode());
                self.write_if_changed(&self.directory().join(epoch_checkpoint::FILE_NAME), epochs).await?;
            }
            let reached = self.sync().await?;
            self.note_synced(reached);
            Ok(())
        })
    }

    async fn trim_active(self: &Rc<Self>, segment: i64, bytes: u64) -> Result<(), IoFailure> {
        let path = self.path_of(FileKind::Log, segment);
        let file = match self.with_state(|state| state.active().created) {
            true => self.volume().files.open(&path).await?,
            false => self.segment_file(segment, &path).await?,
        };
        // Truncate only if necessary: it updates the modification time, which retention uses for records
        // without timestamps.
        if file.len().context("stat", &path)? != bytes {
            drop(file);
            self.trim_segment(segment, bytes).await?;
            self.state.borrow_mut().unsynced.note(segment);
        }
        let _lock = self.indexer.lock().await;
        self.write_index(segment, WriteReason::Shutdown).await
    }
}
