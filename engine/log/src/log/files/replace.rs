//! Swaps a compacted segment in for the segments that it was made from.
//!
//! The order of the steps makes the swap crash-safe:
//!
//! 1. The new files are written and synced as `.cleaned`.
//! 2. They are renamed to `.swap`, the log file last, and the directory is synced. This is the commit point,
//!    after which recovery completes the swap.
//! 3. The segments after the first are renamed to `.deleted`, the indexes get their final names, and the
//!    directory is synced.
//! 4. The new log file is renamed over that of the first segment.
//!
//! So recovery finds either all old segments or the new one. Readers wait meanwhile, and reads in progress
//! are retried (`Log::consistent`).

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::format::names::{FileKind, FileStage, staged};
use thalweg_engine_format::format::segment_index::IndexBytes;
use thalweg_engine_format::format::time_index::TimestampOffset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::File;
use thalweg_engine_io::small_file::{rename, sync, write_synced};

use super::Swap;
use super::retention::unlink_all;
use crate::log::status::Status;
use crate::log::{Log, Phase, Segment};

/// A compacted segment, synced as `.log.cleaned`.
pub struct CleanedSegment {
    pub base_offset: i64,
    pub bytes: u64,
    pub index: IndexBytes,
    pub max_timestamp: Option<TimestampOffset>,
}

/// The outcome of a segment replacement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replacement {
    Done,
    /// The compacted segment is obsolete, because some of its source segments were deleted meanwhile.
    Stale,
}

/// The index files of a segment, which are renamed before its log file.
const INDEXES: [FileKind; 2] = [FileKind::Index, FileKind::TimeIndex];

impl Log {
    /// Creates the file that a compacted segment is written to. None if the log was removed.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub async fn create_cleaned(&self, base_offset: i64) -> Result<Option<File>, IoFailure> {
        // The lock excludes a removal, after which the directory's name may belong to another partition.
        let _lock = self.flusher.lock().await;
        if self.is_removed() {
            return Ok(None);
        }
        let path = staged(&self.path_of(FileKind::Log, base_offset), FileStage::Cleaned);
        self.io.open(&path, OpenMode::DirectCreate).await.map(Some).context("create", &path)
    }

    /// Deletes the `.cleaned` files of an aborted compaction.
    pub async fn discard_cleaned(&self, base_offset: i64) {
        let _lock = self.flusher.lock().await;
        if self.is_removed() {
            return;
        }
        let kinds = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];
        let paths = kinds.map(|kind| staged(&self.path_of(kind, base_offset), FileStage::Cleaned));
        let records = self.io.open(&paths[2], OpenMode::Direct).await.ok();
        unlink_all(&self.volume().discarder, paths).await;
        self.free_in_background(records);
    }

    /// Frees the blocks of an unlinked file gradually, in the background.
    fn free_in_background(&self, unnamed: Option<File>) {
        let Some(file) = unnamed else { return };
        let discarder = self.volume().discarder.clone();
        self.io.spawn("segment deletion", async move { discarder.shorten(&file).await }).detach();
    }

    /// Durably replaces the consecutive closed segments with the base offsets `group` by `cleaned`.
    ///
    /// # Errors
    /// The failed step. Before the first rename, nothing has changed. After it, the log's files are not read
    /// until a restart completes or rolls back the swap.
    pub async fn replace_segments(
        self: &Rc<Self>,
        group: &[i64],
        cleaned: CleanedSegment,
    ) -> Result<Replacement, IoFailure> {
        let one = self.flusher.lock().await;
        let _index = self.indexer.lock().await;
        // Check before any file is written by path, because another partition may have the directory's name by now.
        if !self.holds_group(group) {
            return Ok(Replacement::Stale);
        }
        self.write_indexes(&cleaned).await?;
        if !self.holds_group(group) {
            return Ok(Replacement::Stale);
        }
        // From here on, no segment is read or deleted.
        self.files.set_swap(Swap::Running);
        self.invalidate_cache();
        let outcome = self.swap_files(group, cleaned.base_offset).await;
        match &outcome {
            Ok(_) => self.swap_state(group, &cleaned),
            Err(failure) => self.note_half_replaced(failure),
        }
        let deleted = outcome?;
        drop(one);
        let log = Rc::clone(self);
        let delay = Duration::from_millis(self.options().file_delete_delay_ms);
        let removal = async move {
            log.io.sleep(delay).await;
            if !log.is_removed() {
                unlink_all(&log.volume().discarder, deleted).await;
            }
        };
        self.io.spawn("segment deletion", removal).detach();
        Ok(Replacement::Done)
    }

    fn holds_group(&self, group: &[i64]) -> bool {
        let state = self.state.borrow();
        let from = state.segments.partition_point(|segment| Some(&segment.base_offset) < group.first());
        let held = state.segments.iter().skip(from).take(group.len());
        let sound = held.filter(|segment| segment.phase == Phase::Closed).map(|segment| segment.base_offset);
        matches!(state.status, Status::Open) && sound.eq(group.iter().copied())
    }

    async fn write_indexes(&self, cleaned: &CleanedSegment) -> Result<(), IoFailure> {
        for (kind, content) in
            INDEXES.into_iter().zip([&cleaned.index.offset_index, &cleaned.index.time_index])
        {
            let path = staged(&self.path_of(kind, cleaned.base_offset), FileStage::Cleaned);
            write_synced(&self.io, &path, Bytes::copy_from_slice(content)).await?;
        }
        Ok(())
    }

    /// The commit point: durably renames the `.cleaned` files to `.swap`.
    async fn decide_on(&self, base_offset: i64) -> Result<(), IoFailure> {
        for kind in INDEXES.into_iter().chain([FileKind::Log]) {
            let live = self.path_of(kind, base_offset);
            rename(&self.io, &staged(&live, FileStage::Cleaned), &staged(&live, FileStage::Swap)).await?;
        }
        self.sync_directory().await
    }

    /// Performs the renames. Returns the `.deleted` files of the segments after the first.
    async fn swap_files(&self, group: &[i64], base_offset: i64) -> Result<Vec<PathBuf>, IoFailure> {
        self.decide_on(base_offset).await?;
        let mut deleted = Vec::new();
        for base in &group[1..] {
            for kind in FileKind::ALL {
                deleted.extend(self.rename_to_deleted(&self.path_of(kind, *base)).await?);
            }
        }
        for kind in INDEXES {
            let live = self.path_of(kind, base_offset);
            rename(&self.io, &staged(&live, FileStage::Swap), &live).await?;
        }
        self.sync_directory().await?;
        let live = self.path_of(FileKind::Log, base_offset);
        // Keep the old file open, so that the rename does not free all its blocks at once, which would stall
        // the journal.
        let old = self.io.open(&live, OpenMode::Direct).await.ok();
        rename(&self.io, &staged(&live, FileStage::Swap), &live).await?;
        self.sync_directory().await?;
        self.free_in_background(old);
        Ok(deleted)
    }

    fn swap_state(&self, group: &[i64], cleaned: &CleanedSegment) {
        let mut state = self.state.borrow_mut();
        let mut segment = Segment::recovered(cleaned.base_offset, cleaned.bytes);
        segment.max_timestamp = cleaned.max_timestamp;
        state.segments.replace(group.len(), segment);
        state.unsynced.forget(|base| group.contains(&base));
        self.indexer.forget(|base| group.contains(&base));
        drop(state);
        self.indexer.count_all_entries(&self.state.borrow().segments);
        for base in group {
            self.volume().forget_files(&self.path_of(FileKind::Log, *base));
        }
        self.invalidate_cache();
        self.files.set_swap(Swap::Idle);
    }

    /// Records a failed swap, after which the state of the files is unknown. Appends continue, but no segment
    /// is read or deleted until a restart completes the swap.
    fn note_half_replaced(&self, failure: &IoFailure) {
        tracing::error!(
            event = "segment_swap_failed",
            "Failed to swap in the compacted segments of {}: {failure}. Its older records are unreadable \
             until a restart completes the swap. Restart the broker",
            self.name
        );
        let what = format!("swapping in compacted segments was interrupted ({failure}). Restart the broker");
        self.files.set_swap(Swap::Failed(Corruption::at(&failure.path, 0, what)));
    }

    /// Adds the suffix `.deleted` to a file's name. Returns the new path, or None if the file does not exist.
    pub(crate) async fn rename_to_deleted(&self, live: &Path) -> Result<Option<PathBuf>, IoFailure> {
        let deleted = staged(live, FileStage::Deleted);
        match rename(&self.io, live, &deleted).await {
            Err(failure) if failure.source.kind() == std::io::ErrorKind::NotFound => Ok(None),
            renamed => renamed.map(|()| Some(deleted)),
        }
    }

    pub(crate) async fn sync_directory(&self) -> Result<(), IoFailure> {
        sync(&self.io, &self.directory()).await
    }
}
