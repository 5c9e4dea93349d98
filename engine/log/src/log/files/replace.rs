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
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_io::small_file::{rename, write_synced};

use super::deletion::unlink_all;
use crate::log::index::IndexLock;
use crate::log::state::FlushLock;
use crate::log::status::Status;
use crate::log::tail::Chunk;
use crate::log::tail::eviction::drop_oldest_chunk;
use crate::log::{Log, Phase, PinExclusion};

/// A compacted segment, synced as `.log.cleaned`.
pub struct CleanedSegment {
    pub base_offset: Offset,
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

/// Creates the file that a compacted segment is written to. None if the log was removed.
///
/// # Errors
/// If the file cannot be created.
pub async fn create_cleaned(log: &Log, base_offset: Offset) -> Result<Option<File>, IoFailure> {
    // The lock excludes a removal, after which the directory's name may belong to another partition.
    let _lock = log.flusher.lock().await;
    if log.is_removed() {
        return Ok(None);
    }
    let path = staged(&log.files.path_of(FileKind::Log, base_offset), FileStage::Cleaned);
    log.io.open(&path, OpenMode::DirectCreate).await.map(Some).context("create", &path)
}

/// Deletes the `.cleaned` files of an aborted compaction.
pub async fn discard_cleaned(log: &Log, base_offset: Offset) {
    let _lock = log.flusher.lock().await;
    if log.is_removed() {
        return;
    }
    let kinds = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];
    let paths = kinds.map(|kind| staged(&log.files.path_of(kind, base_offset), FileStage::Cleaned));
    let records = log.io.open(&paths[2], OpenMode::Direct).await.ok();
    unlink_all(&log.volume().discarder, paths).await;
    free_in_background(log, records);
}

/// Durably replaces the consecutive closed segments with the base offsets `group` by `cleaned`.
///
/// # Errors
/// The failed step. Before the first rename, nothing has changed. After it, the log's files are not read
/// until a restart completes or rolls back the swap.
pub async fn replace_segments(
    log: &Rc<Log>,
    _: &PinExclusion,
    group: &[Offset],
    cleaned: CleanedSegment,
) -> Result<Replacement, IoFailure> {
    let swap = SegmentSwap { log, group, cleaned: &cleaned };
    let files = log.flusher.lock().await;
    let index = log.indexer.lock().await;
    // Check before any file is written by path, because another partition may have the directory's name by now.
    if !swap.is_current() {
        return Ok(Replacement::Stale);
    }
    swap.write_indexes().await?;
    if !swap.is_current() {
        return Ok(Replacement::Stale);
    }
    // From here on, no segment is read or deleted.
    log.files.begin_swap(&files, &index);
    log.files.invalidate(&log.cold);
    let outcome = swap.swap_files().await;
    match &outcome {
        Ok(_) => swap.swap_state((&files, &index)),
        Err(failure) => swap.note_half_replaced(failure),
    }
    let deleted = outcome?;
    drop(files);
    let (io, log) = (&log.io, Rc::clone(log));
    let delay = Duration::from_millis(log.options().file_delete_delay_ms);
    let removal = async move {
        log.io.sleep(delay).await;
        if !log.is_removed() {
            unlink_all(&log.volume().discarder, deleted).await;
        }
    };
    io.spawn("segment deletion", removal).detach();
    Ok(Replacement::Done)
}

/// The replacement of the segments with the base offsets `group` by `cleaned`.
struct SegmentSwap<'l> {
    log: &'l Log,
    group: &'l [Offset],
    cleaned: &'l CleanedSegment,
}

impl SegmentSwap<'_> {
    fn is_current(&self) -> bool {
        let Self { log, group, .. } = *self;
        let state = log.state.borrow();
        let from = state.segments().partition_point(|segment| Some(&segment.base()) < group.first());
        let held = state.segments().iter().skip(from).take(group.len());
        let sound = held.filter(|segment| segment.phase() == Phase::Closed).map(|segment| segment.base());
        matches!(state.status(), Status::Open) && sound.eq(group.iter().copied())
    }

    async fn write_indexes(&self) -> Result<(), IoFailure> {
        let Self { log, cleaned, .. } = *self;
        for (kind, content) in
            INDEXES.into_iter().zip([&cleaned.index.offset_index, &cleaned.index.time_index])
        {
            let path = staged(&log.files.path_of(kind, cleaned.base_offset), FileStage::Cleaned);
            write_synced(&log.io, &path, Bytes::copy_from_slice(content)).await?;
        }
        Ok(())
    }

    /// The commit point: durably renames the `.cleaned` files to `.swap`.
    async fn decide(&self) -> Result<(), IoFailure> {
        let Self { log, cleaned, .. } = *self;
        let base_offset = cleaned.base_offset;
        for kind in INDEXES.into_iter().chain([FileKind::Log]) {
            let live = log.files.path_of(kind, base_offset);
            rename(&log.io, &staged(&live, FileStage::Cleaned), &staged(&live, FileStage::Swap)).await?;
        }
        log.files.sync_directory().await
    }

    /// Performs the renames. Returns the `.deleted` files of the segments after the first.
    async fn swap_files(&self) -> Result<Vec<PathBuf>, IoFailure> {
        let Self { log, group, cleaned } = *self;
        let base_offset = cleaned.base_offset;
        self.decide().await?;
        let mut deleted = Vec::new();
        for base in &group[1..] {
            for kind in FileKind::ALL {
                deleted.extend(rename_to_deleted(&log.io, &log.files.path_of(kind, *base)).await?);
            }
        }
        for kind in INDEXES {
            let live = log.files.path_of(kind, base_offset);
            rename(&log.io, &staged(&live, FileStage::Swap), &live).await?;
        }
        log.files.sync_directory().await?;
        let live = log.files.path_of(FileKind::Log, base_offset);
        // Keep the old file open, so that the rename does not free all its blocks at once, which would stall
        // the journal.
        let old = log.io.open(&live, OpenMode::Direct).await.ok();
        rename(&log.io, &staged(&live, FileStage::Swap), &live).await?;
        log.files.sync_directory().await?;
        free_in_background(log, old);
        Ok(deleted)
    }

    fn swap_state(&self, locks: (&FlushLock, &IndexLock)) {
        let Self { log, group, cleaned } = *self;
        assert!(log.files.is_swapping(), "segments are replaced outside a swap");
        // The tail would go on serving aborted records, after a later pass has forgotten that they were aborted.
        let is_replaced = |chunk: &Chunk| Some(&chunk.segment) <= group.last();
        while log.with_state(|state| state.tail().chunks().front().is_some_and(is_replaced))
            && drop_oldest_chunk(log)
        {}
        log.state.borrow_mut().replace_segments(locks, group, cleaned);
        log.indexer.forget(|base| group.contains(&base));
        log.indexer.count_all_entries(log.state().segments());
        for base in group {
            log.volume().forget_files(&log.files.path_of(FileKind::Log, *base));
        }
        log.files.invalidate(&log.cold);
        log.files.end_swap();
    }

    /// Records a failed swap, after which the state of the files is unknown. Appends continue, but no segment
    /// is read or deleted until a restart completes the swap.
    fn note_half_replaced(&self, failure: &IoFailure) {
        let log = self.log;
        tracing::error!(
            event = "segment_swap_failed",
            "Failed to swap in the compacted segments of {}: {failure}. Its older records are unreadable \
             until a restart completes the swap. Restart the broker",
            log.name
        );
        let what = format!("swapping in compacted segments was interrupted ({failure}). Restart the broker");
        log.files.fail_swap(Corruption::at(&failure.path, 0, what));
    }
}

/// Frees the blocks of an unlinked file gradually, in the background.
fn free_in_background(log: &Log, unnamed: Option<File>) {
    let Some(file) = unnamed else { return };
    let discarder = log.volume().discarder.clone();
    log.io.spawn("segment deletion", async move { discarder.shorten(&file).await }).detach();
}

/// Adds the suffix `.deleted` to a file's name. Returns the new path, or None if the file does not exist.
pub(crate) async fn rename_to_deleted(io: &Io, live: &Path) -> Result<Option<PathBuf>, IoFailure> {
    let deleted = staged(live, FileStage::Deleted);
    match rename(io, live, &deleted).await {
        Err(failure) if failure.source.kind() == std::io::ErrorKind::NotFound => Ok(None),
        renamed => renamed.map(|()| Some(deleted)),
    }
}
