//! Syncs a log's segments, and tracks the position up to which they are durable.

use std::io::ErrorKind;
use std::path::Path;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_journal::journal::Lane;

use super::unsynced::SyncMark;
use crate::log::state::FlushLock;
use crate::log::{Log, LogState};

/// The fields of a log's checkpoint entry that the log itself needs.
#[derive(Clone, Copy)]
pub struct Checkpointed {
    pub log_start: Offset,
    /// The position up to which the segments are synced.
    pub synced: LogPosition,
    /// Whether recovery scans the segments beyond `synced`.
    pub may_exceed_journal: bool,
}

/// Syncs what the log's [`Unsynced`](super::unsynced::Unsynced) lists, and strikes it off. A failed sync fences the volume.
pub(crate) struct Syncer<'l> {
    log: &'l Log,
}

impl<'l> Syncer<'l> {
    pub fn of(log: &'l Log) -> Syncer<'l> {
        Syncer { log }
    }

    pub(super) async fn written(&self) -> Result<LogPosition, IoFailure> {
        let log = self.log;
        let (end, segments) = {
            let _lock = log.flusher.lock().await;
            let state = log.state.borrow();
            (state.closed_end(), state.unsynced().marks())
        };
        if log.is_removed() {
            return Ok(log.state().synced());
        }
        self.new_names().await?;
        for mark in segments {
            if log.volume().write_behind.has_many_dirty_bytes(&log.files.path_of(FileKind::Log, mark.segment))
            {
                return Ok(end.min(LogPosition::start_of(mark.segment)));
            }
            if let Err(failure) = self.segment(mark).await {
                // If the segment was deleted or moved meanwhile, the failure does not concern this log.
                return if self.is_gone(mark) { Ok(log.state().synced()) } else { Err(failure) };
            }
        }
        Ok(end)
    }

    /// Syncs all segments with unsynced writes.
    pub async fn segments(&self, _: &FlushLock) -> Result<(), IoFailure> {
        let log = self.log;
        let segments = log.state().unsynced().marks();
        for mark in segments {
            self.segment(mark).await?;
        }
        Ok(())
    }

    /// Syncs a segment, unless retention has deleted it since its mark was taken.
    pub(super) async fn unless_gone(&self, mark: SyncMark) -> Result<(), IoFailure> {
        if self.is_gone(mark) {
            return Ok(());
        }
        self.segment(mark).await.or_else(|failure| if self.is_gone(mark) { Ok(()) } else { Err(failure) })
    }

    fn is_gone(&self, mark: SyncMark) -> bool {
        let log = self.log;
        log.is_removed() || !log.state().has_segment(mark.segment)
    }

    async fn segment(&self, mark: SyncMark) -> Result<(), IoFailure> {
        let log = self.log;
        self.file(mark.segment).await?;
        log.state.borrow_mut().note_segment_synced(mark);
        Ok(())
    }

    fn file(&self, segment: Offset) -> Boxed<'_, Result<(), IoFailure>> {
        let log = self.log;
        Box::pin(async move {
            let path = log.files.path_of(FileKind::Log, segment);
            let file = log.volume().files.open(&path).await?;
            self.synced_or_fenced(file.sync_serialized().await.context("sync", &path))
        })
    }

    pub async fn new_names(&self) -> Result<(), IoFailure> {
        let log = self.log;
        let is_due = log.state().unsynced().has_names() && !log.is_removed();
        if is_due { self.names().await } else { Ok(()) }
    }

    pub fn names(&self) -> Boxed<'_, Result<(), IoFailure>> {
        let log = self.log;
        Box::pin(async move {
            let (directory, names) = (log.directory(), log.state().unsynced().names());
            match log.io.sync_dir(&directory).await {
                // The log was removed or moved meanwhile, so the old directory needs no sync.
                Err(error) if error.kind() == ErrorKind::NotFound && self.has_left(&directory) => {
                    return Ok(());
                }
                synced => self.synced_or_fenced(synced.context("sync", &directory))?,
            }
            log.state.borrow_mut().note_names_synced(names);
            Ok(())
        })
    }

    fn has_left(&self, directory: &Path) -> bool {
        let log = self.log;
        log.is_removed() || log.files.is_swapping() || log.directory() != directory
    }

    fn synced_or_fenced(&self, outcome: Result<(), IoFailure>) -> Result<(), IoFailure> {
        let log = self.log;
        outcome.inspect_err(|failure| log.volume().fence(failure.clone()))
    }

    /// Before a segment file is created, syncs the previous segment's directory entry, and its growth if it
    /// had been trimmed. Otherwise a power loss could leave a gap before the new file, which a recovery
    /// without a checkpoint would mistake for deletion or compaction.
    pub async fn before_creating_segment(&self) -> Result<(), IoFailure> {
        let log = self.log;
        self.growth().await?;
        let has_names = log.state().unsynced().has_names();
        if has_names { self.names().await } else { Ok(()) }
    }

    /// Syncs a segment that has grown since it was trimmed, so that it cannot look complete after a power loss.
    pub async fn growth(&self) -> Result<(), IoFailure> {
        let log = self.log;
        let is_there = |base: &Offset| log.state().segments().find(*base).is_some_and(|it| it.created());
        let grown = log.state().unsynced().trimmed_segment.filter(is_there);
        if let Some(segment) = grown {
            self.file(segment).await?;
        }
        log.state.borrow_mut().note_growth_synced();
        Ok(())
    }
}

impl LogState {
    /// Whether any committed data is not in a synced segment yet.
    pub fn is_dirty(&self) -> bool {
        self.offsets().synced_end() < self.offsets().committed()
    }

    /// Whether a checkpoint must sync this log, to free durable journal space or to let it switch lanes.
    /// Other logs are synced in the background.
    pub fn waits_for_checkpoint(&self) -> bool {
        self.is_dirty() && (self.journal().lane() == Lane::Durable || self.options().lane() == Lane::Durable)
    }
}
