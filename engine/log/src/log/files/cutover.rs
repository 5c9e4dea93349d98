//! The cutover at the end of a move to another log directory.
//!
//! Appends are paused, all data is copied and synced, and the copy is marked as complete. Then the original
//! directory is renamed for deletion, which is the commit point. This process then gives the copy the
//! partition's name, and so does a recovery that finds a complete copy and no live directory. Nothing is
//! appended in between, so after a power loss at any step, either directory has all acknowledged records.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::checkpoint::{Checkpoint, PartitionCheckpoint};
use thalweg_engine_format::format::epoch_checkpoint;
use thalweg_engine_format::format::names::{
    DirectoryStage, PartitionDirectory, SegmentFile, SegmentFileKind,
};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoContext, IoFailure};
use thalweg_engine_io::id::TopicPartition;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::{rename, sync};
use thalweg_engine_journal::disk::purge_slowly;

use super::relocation::{Copy, Relocation, RelocationError};
use crate::bounds::RELOCATION_SWITCH_TIMEOUT_MS;
use crate::log::commit::tombstone::leave_tombstone;
use crate::log::state::{AppendLock, FlushLock};
use crate::log::tier::exact_snapshot::LIST_NAME;
use crate::log::{Goal, Log, LogState, Phase, Segment};
use crate::volume::Volume;

/// The part of a segment that is written to its file.
#[derive(Clone, Copy, Debug)]
pub struct WrittenSegment {
    pub base_offset: Offset,
    pub bytes: u64,
    /// Whether the segment is closed: it no longer grows, and its index files are written.
    pub is_closed: bool,
}

/// Durably replaces the log's directory with the copy. Returns false if the log did not quiesce in time;
/// appends then continue, and the caller may retry.
///
/// # Errors
/// The failed step. The log continues in its old directory, except after [`RelocationError::Undecided`]:
/// then it rejects appends until a restart.
pub fn cut_over<'a>(
    log: &'a Rc<Log>,
    copy: &'a mut Copy,
    relocation: &'a Relocation,
    head: &'a Checkpoint,
) -> Boxed<'a, Result<bool, RelocationError>> {
    Box::pin(async move {
        let source = log.volume();
        // Block checkpoints of the source, which would otherwise record the log's state in the target.
        let _unchecked = source.checkpoints.exclude_for(log.id).await;
        let timeout = Duration::from_millis(RELOCATION_SWITCH_TIMEOUT_MS);
        let Some(appends) = log.lock_appends_within(timeout).await else {
            return Ok(false);
        };
        match log.io.timeout(timeout, log.wait_committed(log.offsets().end() - 1)).await {
            Ok(Ok(())) => (),
            Ok(Err(AppendError::Io(failure))) => return Err(failure.into()),
            Ok(Err(_)) | Err(_) => return Ok(false),
        }
        let _ = log.flush(Goal::Committed).await?;
        let files = log.flusher.lock().await;
        let indexes = log.indexer.lock().await;
        if !log.state().offsets().is_flushed() || !log.is_open() || log.files.is_swapping() {
            return Ok(false);
        }
        relocation.check(log)?;
        // From here on, no segment is read or deleted, and the move cannot be cancelled.
        log.files.begin_swap(&files, &indexes);
        // Make reads in progress retry, because their files may disappear.
        log.files.invalidate(&log.cold);
        let outcome =
            Cutover { log, locks: (&appends, &files), relocation, source: &source }.run(copy, head).await;
        log.files.end_swap();
        outcome.map(|()| true)
    })
}

/// The steps during which the log is quiescent, and holds all its locks.
struct Cutover<'l> {
    log: &'l Log,
    locks: (&'l AppendLock, &'l FlushLock),
    relocation: &'l Relocation,
    source: &'l Volume,
}

impl Cutover<'_> {
    async fn run(&self, copy: &mut Copy, head: &Checkpoint) -> Result<(), RelocationError> {
        let log = self.log;
        copy.stop_throttling();
        copy.catch_up(log).await?;
        copy.copy_open_indexes(log).await?;
        if log.state().is_tiered() {
            // These may have changed since their segments were copied, or belong to none.
            let snapshot =
                SegmentFile::live(log.local_start().get(), SegmentFileKind::ProducerSnapshot).file_name();
            copy.copy_named(log, &[&snapshot, LIST_NAME, epoch_checkpoint::FILE_NAME]).await?;
        }
        let live = self.free_name().await?;
        copy.complete(self.checkpoint_after_move(), head).await?;
        let away = self.retire_original().await?;
        let directory = self.activate_copy(live, &away).await?;
        self.use_location(directory);
        Ok(())
    }

    /// The log's checkpoint entry for its new directory.
    fn checkpoint_after_move(&self) -> PartitionCheckpoint {
        let log = self.log;
        let written = log.state().offsets().written();
        let now = log.state().checkpoint_entry(log.id, &log.name, written);
        // `truncated_below` refers to the source's journals, so it is reset.
        PartitionCheckpoint { moves: now.moves + 1, truncated_below: [0, 0], ..now }
    }

    /// The partition's path in the target. Fails if that exists, for example as a leftover of a deleted topic.
    async fn free_name(&self) -> Result<PathBuf, IoFailure> {
        let Self { log, relocation, .. } = *self;
        let target = &relocation.target;
        let live = target.dir().join(log.name.to_string());
        let entries = log.io.list_dir(target.dir()).await.context("list", target.dir())?;
        match entries.iter().any(|entry| live.ends_with(&entry.name)) {
            true => Err(IoFailure::new("rename the copy to", live, ErrorKind::AlreadyExists.into())),
            false => Ok(live),
        }
    }

    /// The commit point: durably renames the original directory for deletion. Returns its new path.
    async fn retire_original(&self) -> Result<PathBuf, RelocationError> {
        let Self { log, source, .. } = *self;
        leave_tombstone(log).await.inspect_err(|failure| source.fence(failure.clone()))?;
        let here = log.directory();
        let away = source.directory_of(log.name(), DirectoryStage::Delete(source.new_directory_id()));
        if let Err(failure) = rename(&log.io, &here, &away).await {
            if failure.is_no_space() {
                return Err(failure.into());
            }
            source.fence(failure.clone());
            return Err(RelocationError::Undecided(failure));
        }
        if let Err(failure) = sync(&log.io, source.dir()).await {
            source.fence(failure.clone());
            // Rename it back for the log's readers. The next recovery decides which copy is live.
            let _ = log.io.rename(&away, &here).await;
            return Err(RelocationError::Undecided(failure));
        }
        Ok(away)
    }

    /// Gives the copy the partition's name, and removes the original, which is at `away`. If that rename
    /// fails, the original is renamed back.
    async fn activate_copy(&self, live: PathBuf, away: &Path) -> Result<PathBuf, RelocationError> {
        let Self { log, relocation, source, .. } = *self;
        let target = &relocation.target;
        if let Err(failure) = rename(&log.io, &relocation.directory, &live).await {
            target.fence(failure.clone());
            if self.free_name().await.is_err_and(|it| it.source.kind() == ErrorKind::AlreadyExists) {
                // The rename took effect despite the error.
                return Ok(live);
            }
            let back = log.io.rename(away, &log.directory()).await;
            if let Err(error) = back.and(log.io.sync_dir(source.dir()).await) {
                source.fence(IoFailure::new("rename", away, error));
                return Err(RelocationError::Undecided(failure));
            }
            return Err(failure.into());
        }
        if let Err(failure) = sync(&log.io, target.dir()).await {
            // Keep the original. The next recovery removes it.
            target.fence(failure);
            return Ok(live);
        }
        let (discarder, away) = (source.discarder.clone(), away.to_path_buf());
        log.io.spawn("partition removal", async move { purge_slowly(&discarder, &away).await }).detach();
        Ok(live)
    }

    fn use_location(&self, directory: PathBuf) {
        let Self { log, relocation, source, .. } = *self;
        let target = &relocation.target;
        source.forget_files(&log.directory());
        log.files.move_to(directory, Rc::clone(target));
        let mut guard = log.state.borrow_mut();
        let state = &mut *guard;
        source.tails.hand_over(state.tail().memory_bytes(), &target.tails);
        state.note_moved(self.locks);
        // A closed segment's index may have been rebuilt since it was copied.
        let first_open = state.segments().open().first().map_or(Offset::MAX, |segment| segment.base());
        log.indexer.reopen_below(first_open);
        drop(guard);
        log.files.invalidate(&log.cold);
        source.checkpoints.stale.set(true);
        // Until the target has a new checkpoint, only a file in the partition's own directory records the log's state.
        target.request_checkpoint();
    }
}

impl LogState {
    pub(crate) fn has_segment(&self, base_offset: Offset) -> bool {
        self.segments().find(base_offset).is_some()
    }

    /// The segments that have a file.
    pub fn written_segments(&self) -> Vec<WrittenSegment> {
        let written = |segment: &Segment| WrittenSegment {
            base_offset: segment.base(),
            bytes: self.written_bytes(segment.base(), segment.bytes()),
            is_closed: segment.phase() == Phase::Closed,
        };
        self.segments().iter().filter(|segment| segment.created()).map(written).collect()
    }
}

impl Volume {
    /// The path of a partition's directory here, at this stage of its life.
    pub fn directory_of(&self, name: &TopicPartition, stage: DirectoryStage) -> PathBuf {
        let live = PartitionDirectory::live(&name.topic, name.partition);
        self.dir().join(PartitionDirectory { stage, ..live }.directory_name())
    }

    /// A random id for the name of such a directory.
    pub fn new_directory_id(&self) -> uuid::Uuid {
        uuid::Uuid::from_u64_pair(self.io().random(), self.io().random())
    }
}
