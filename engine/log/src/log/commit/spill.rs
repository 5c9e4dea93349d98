//! Spilling: frees the journal space of a log whose segments cannot be written.
//!
//! The batches that are in no synced segment are written to a spill file in the log directory
//! (`journal/spill.rs`), and the log rejects appends. So the file stays complete, and no other log has to wait
//! for this one. Both end with the checkpoint that covers the whole log. Until then every shutdown is
//! unclean, and the next recovery begins with the spill file.
//!
//! Invariants: the file is durable before the journal releases its batches, and stays until a durable
//! checkpoint covers them.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::state::seed::Unflushed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::small_file::{rename, sync};
use thalweg_engine_journal::bounds::COMMIT_BYTES_MAX;
use thalweg_engine_journal::journal::commit::Entry;
use thalweg_engine_journal::journal::spill::{SpillFileId, SpillWriter};

use super::{JournalPosition, gap_between};
use crate::log::files::deletion::unlink_all;
use crate::log::offsets::LogOffsets;
use crate::log::read::cold_read::ColdRead;
use crate::log::read::slice::joined;
use crate::log::state::FlushLock;
use crate::log::status::Status;
use crate::log::{Isolation, Log, LogState, ReadRequest};

/// The state of a log that has spilled.
pub(crate) struct Spill {
    /// The error with which appends are rejected.
    pub cause: IoFailure,
    /// Appends resume once a durable checkpoint covers everything below this offset.
    pub until: Offset,
    /// The offset below which all records are in `files` or in synced segments.
    pub kept: Offset,
    pub files: Vec<PathBuf>,
}

/// An offset that no checkpoint reaches, so the log stays offline until a restart.
const NEVER: Offset = Offset::MAX;

impl From<Unflushed> for Spill {
    fn from(Unflushed { cause, file }: Unflushed) -> Spill {
        Spill { cause, until: NEVER, kept: NEVER, files: vec![file] }
    }
}

/// Rejects appends with `cause`, and moves the unflushed committed records from the journal to a spill
/// file. If that fails, they stay in the journal.
pub async fn spill_unflushed(log: &Rc<Log>, cause: &IoFailure) {
    // The lock keeps the log from being flushed or removed meanwhile.
    let lock = log.flusher.lock().await;
    let Some(missing) = refuse_appends(log, &lock, cause) else { return };
    let generation = log.volume().generation();
    if let Err(error) = create_spill_file(log, missing, generation).await {
        tracing::error!(
            event = "spill_failed",
            "Failed to write a spill file for {}: {error}. Its unflushed records stay in the journal",
            log.name
        );
    }
}

/// Spills the replayed records when recovery cannot flush the log because of `cause`. The file is for the
/// next recovery, which will read `generation`.
///
/// # Errors
/// If the spill file cannot be written either.
pub async fn spill_in_recovery(
    log: &Rc<Log>,
    cause: IoFailure,
    generation: u64,
) -> Result<Unflushed, ReadError> {
    let missing = log.with_state(|state| state.offsets().synced_end()..state.offsets().committed());
    let file = create_spill_file(log, missing, generation).await?;
    Ok(Unflushed { cause, file })
}

/// Resumes appends and deletes the spill files, if a durable checkpoint up to `offset` covers the whole log.
pub async fn resume_after_spill(log: &Log, offset: Offset) {
    let files = log.state.borrow_mut().end_spill(offset);
    if let Some(files) = files {
        tracing::info!("Flushed {} to its segments. Accepting appends again", log.name);
        unlink_all(&log.volume().discarder, files).await;
    }
}

/// Starts to reject appends. Returns the offsets that only the journal has, if any.
fn refuse_appends(log: &Log, lock: &FlushLock, cause: &IoFailure) -> Option<Range<Offset>> {
    let mut state = log.state.borrow_mut();
    if !matches!(state.status(), Status::Open | Status::Closing) {
        return None;
    }
    if !state.is_spilled() {
        tracing::error!(
            event = "log_spilled",
            "Failed to flush {} to its segments: {cause}. Appends to it are rejected until a flush succeeds",
            log.name
        );
    }
    let missing = state.begin_spill(lock, cause);
    drop(state);
    log.progress.wake_tasks();
    (!missing.is_empty()).then_some(missing)
}

async fn create_spill_file(
    log: &Rc<Log>,
    missing: Range<Offset>,
    generation: u64,
) -> Result<PathBuf, ReadError> {
    debug_assert!(missing.end <= log.offsets().committed(), "uncommitted records are spilled");
    let volume = log.volume();
    let id =
        SpillFileId { generation, partition: log.id, start: missing.start.get(), end: missing.end.get() };
    let path = volume.dir().join(id.file_name());
    if !volume.disk_space.fits_above_reserve(log.state().unsynced_bytes()) {
        return Err(IoFailure::new("allocate space for", path, std::io::ErrorKind::StorageFull.into()).into());
    }
    let beside = path.with_added_extension("tmp");
    if let Err(error) = write_spill_file(log, &beside, id).await {
        unlink_all(&log.volume().discarder, vec![beside]).await;
        return Err(error);
    }
    log.state.borrow_mut().note_spill_file(path.clone());
    rename(&log.io, &beside, &path).await?;
    sync(&log.io, volume.dir()).await?;
    log.state.borrow_mut().note_spilled(missing.end);
    Ok(path)
}

async fn write_spill_file(log: &Rc<Log>, path: &Path, id: SpillFileId) -> Result<(), ReadError> {
    let journal = log.volume().journal_id();
    let mut writer = SpillWriter::create(&log.io, path, journal, id.generation).await?;
    let mut offset = Offset::new(id.start);
    while offset < Offset::new(id.end) {
        let bytes = unsynced_from(log, offset, Offset::new(id.end)).await?;
        let mut batches = Vec::new();
        let mut at = 0;
        for BatchHeader { base_offset, last_offset, total_bytes, .. } in
            StoredBatch::all(&bytes).map(|batch| batch.header)
        {
            if base_offset != offset && log.offsets().local_start() > offset {
                break;
            }
            let (batch, gap) = (bytes.slice(at..at + total_bytes), gap_between(offset, base_offset));
            batches.push(Entry { partition: log.id, bytes: batch, gap });
            offset = last_offset.next();
            at += total_bytes;
        }
        if batches.is_empty() || at < bytes.len() {
            // The records were deleted meanwhile. The next checkpoint records that, and the spill is then
            // retried for the rest.
            return Err(ReadError::OutOfRange { log_start: log.log_start().get(), high_watermark: id.end });
        }
        writer.add(&batches).await?;
    }
    Ok(writer.finish().await?)
}

/// Reads whole batches from `offset` on, even below the log start offset: they are part of the log until
/// a checkpoint records their deletion.
async fn unsynced_from(log: &Rc<Log>, offset: Offset, end: Offset) -> Result<Bytes, ReadError> {
    let tail = log.state().tail().read(offset, end, COMMIT_BYTES_MAX, true);
    if let Some(slices) = tail {
        return Ok(joined(slices.into_iter().map(|slice| slice.bytes).collect()));
    }
    let request = ReadRequest::scan(offset, COMMIT_BYTES_MAX);
    let slice = log
        .consistent(async || ColdRead::below(log, &request, Isolation::Replica, Offset::MAX).read().await)
        .await?;
    Ok(joined(slice.bytes))
}

impl LogState {
    /// The error that keeps the log offline, if recovery could not flush it.
    pub fn unflushed_cause(&self) -> Option<IoFailure> {
        self.journal().spill.as_ref().filter(|spill| spill.until == NEVER).map(|spill| spill.cause.clone())
    }

    /// The size of the data after the synced position, rounded up to whole pages.
    fn unsynced_bytes(&self) -> u64 {
        let behind = self.segments().iter().filter(|segment| segment.base() >= self.synced().base());
        let bytes = behind.map(|segment| segment.bytes()).sum::<u64>();
        bytes.saturating_sub(self.synced().position).next_multiple_of(PAGE_BYTES as u64)
    }
}

impl JournalPosition {
    /// The offset below which all records survive without the journal.
    pub(crate) fn kept(&self, offsets: &LogOffsets) -> Offset {
        self.spill.as_ref().map_or(offsets.synced_end(), |spill| spill.kept.max(offsets.synced_end()))
    }

    pub fn check_not_spilled(&self) -> Result<(), IoFailure> {
        self.spill.as_ref().map_or(Ok(()), |spill| Err(spill.cause.clone()))
    }
}
