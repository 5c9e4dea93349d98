//! Making durable what segments have, and knowing up to where.

use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use super::flush::Goal;
use super::segment::FileKind;
use super::unsynced::Mark;
use super::{Log, LogPosition, LogState};
use crate::error::IoFailure;
use crate::journal::Lane;

/// What a log has to know of its entry in a checkpoint.
#[derive(Clone, Copy)]
pub(crate) struct Checkpointed {
    pub log_start: i64,
    /// Everything up to here is in synced segments.
    pub synced: LogPosition,
    /// More may follow there.
    pub leads: bool,
}

impl Log {
    /// Brings everything that is committed into synced segments. Returns up to where.
    ///
    /// # Errors
    /// The first failed step. Nothing is synced of a log that could not be written: a closed segment may not
    /// have its true size yet, and recovery takes that from the file.
    pub(crate) async fn settle(self: &Rc<Self>) -> Result<LogPosition, IoFailure> {
        let _ = self.flush(Goal::Committed).await?;
        self.sync().await
    }

    /// Makes what was written durable. Returns up to where. Writes wait only for the sync of the last segment: closing and syncing
    /// the earlier ones can take seconds if they are small. The caller keeps truncations and moves away, for example with the turn to
    /// place.
    ///
    /// # Errors
    /// After a failed sync the volume is fenced: what it covered may be lost.
    pub(crate) async fn sync(self: &Rc<Self>) -> Result<LogPosition, IoFailure> {
        let _sync = self.syncing.acquire(1).await;
        let (written, mut rolled) = {
            let _one = self.flushing.acquire(1).await;
            // Another one may have been rolled and written by now.
            self.cut_to_size().await?;
            let state = self.state.borrow();
            (state.reach.written(), state.unsynced.marks())
        };
        self.close_segments().await?;
        let last = rolled.split_off(rolled.partition_point(|mark| mark.segment < written.segment));
        while !rolled.is_empty() {
            let permits = self.permits_for_group(rolled.len());
            let group: Vec<Mark> = rolled.drain(..=permits.len()).collect();
            self.concurrently(group, async |log, mark| log.sync_unless_gone(mark).await).await?;
        }
        // No direct append is under way meanwhile.
        let _one = self.flushing.acquire(1).await;
        for mark in last {
            self.sync_unless_gone(mark).await?;
        }
        if self.state.borrow().unsynced.has_names() && !self.is_removed() {
            self.sync_names().await?;
        }
        Ok(written)
    }

    /// Retention may have deleted the segment since its mark was taken.
    async fn sync_unless_gone(&self, mark: Mark) -> Result<(), IoFailure> {
        let is_gone = || self.is_removed() || !self.has_segment(mark.segment);
        if is_gone() {
            return Ok(());
        }
        self.sync_segment(mark).await.or_else(|failure| if is_gone() { Ok(()) } else { Err(failure) })
    }

    /// As [`sync`](Self::sync), but the log goes on meanwhile: the kernel may have much to bring onto the disk. Where it has too
    /// much of a segment, or one is yet to be closed, that one and what follows are left for another time.
    ///
    /// # Errors
    /// After a failed sync the volume is fenced.
    pub(crate) async fn sync_behind(self: &Rc<Self>) -> Result<LogPosition, IoFailure> {
        let content = self.content.get();
        let reached = self.sync_written().await?;
        // After a truncation the position may be of records that are gone.
        Ok(if content == self.content.get() { reached } else { self.state.borrow().reach.synced() })
    }

    async fn sync_written(self: &Rc<Self>) -> Result<LogPosition, IoFailure> {
        let (end, segments) = {
            let _one = self.flushing.acquire(1).await;
            let state = self.state.borrow();
            (state.closed_end(), state.unsynced.marks())
        };
        if self.is_removed() {
            return Ok(self.state.borrow().reach.synced());
        }
        if self.state.borrow().unsynced.has_names() {
            self.sync_names().await?;
        }
        for mark in segments {
            if self.volume().behind.has_much(&FileKind::Log.path(&self.directory(), mark.segment)) {
                return Ok(end.min(LogPosition::start_of(mark.segment)));
            }
            if let Err(failure) = self.sync_segment(mark).await {
                // Deleted or moved meanwhile: then nothing here is the log's.
                return if self.is_removed() || !self.has_segment(mark.segment) {
                    Ok(self.state.borrow().reach.synced())
                } else {
                    Err(failure)
                };
            }
        }
        Ok(end)
    }

    /// No write may be in flight.
    pub(super) async fn sync_segments(&self) -> Result<(), IoFailure> {
        let segments = self.state.borrow().unsynced.marks();
        for mark in segments {
            self.sync_segment(mark).await?;
        }
        Ok(())
    }

    async fn sync_segment(&self, mark: Mark) -> Result<(), IoFailure> {
        self.sync_file(mark.segment).await?;
        let mut state = self.state.borrow_mut();
        state.unsynced.synced(mark);
        state.true_sized = state.true_sized.filter(|found| *found != mark.segment);
        Ok(())
    }

    async fn sync_file(&self, segment: i64) -> Result<(), IoFailure> {
        let path = FileKind::Log.path(&self.directory(), segment);
        let file = self.volume().files.open(&path).await?;
        self.synced_or_fenced(file.sync_alone().await.map_err(|error| IoFailure::new("sync", &path, error)))
    }

    pub(super) async fn sync_names(&self) -> Result<(), IoFailure> {
        let (directory, names) = (self.directory(), self.state.borrow().unsynced.names());
        match self.io.sync_dir(&directory).await {
            // Removed or moved meanwhile: nothing there is the log's.
            Err(error) if error.kind() == ErrorKind::NotFound && self.has_left(&directory) => return Ok(()),
            synced => self.synced_or_fenced(synced.map_err(|e| IoFailure::new("sync", &directory, e)))?,
        }
        self.state.borrow_mut().unsynced.names_synced(names);
        Ok(())
    }

    fn has_left(&self, directory: &Path) -> bool {
        self.is_removed() || self.replacing.get() || self.directory() != directory
    }

    fn synced_or_fenced(&self, outcome: Result<(), IoFailure>) -> Result<(), IoFailure> {
        outcome.inspect_err(|failure| self.volume().fence(failure.clone()))
    }

    /// Everything up to `position` is in synced segments.
    pub(crate) fn note_synced(&self, position: LogPosition) {
        let mut state = self.state.borrow_mut();
        if state.reach.sync(position) {
            state.transactions.forget_synced(position.offset);
            state.retired.retain(|retired| retired.end_offset > position.offset);
        }
    }

    /// A checkpoint that says this of the log is durable.
    pub(crate) fn note_checkpointed(&self, Checkpointed { log_start, synced, leads }: Checkpointed) {
        let mut state = self.state.borrow_mut();
        state.reach.checkpoint(log_start, synced);
        state.leads = leads && state.is_joined_to(synced);
    }

    /// A checkpoint is made that does not say that the log leads: what an earlier one says no longer counts.
    pub(crate) fn forget_leading(&self) {
        self.state.borrow_mut().leads = false;
    }

    /// Without a checkpoint, a start would take for deleted or compacted what a power loss took in front of a name. So the one in
    /// front is durable first, and that a segment has grown which had looked complete.
    pub(super) async fn sync_what_names_follow(&self) -> Result<(), IoFailure> {
        self.sync_growth().await?;
        let has_names = self.state.borrow().unsynced.has_names();
        if has_names { self.sync_names().await } else { Ok(()) }
    }

    /// Has the disk know that a segment grew that had its true size, as a complete one has.
    pub(super) async fn sync_growth(&self) -> Result<(), IoFailure> {
        let grown = {
            let state = self.state.borrow();
            let is_there = |base: &i64| state.segments.iter().any(|s| s.base_offset == *base && s.created);
            state.true_sized.filter(is_there)
        };
        if let Some(segment) = grown {
            self.sync_file(segment).await?;
        }
        self.state.borrow_mut().true_sized = None;
        Ok(())
    }

    /// Whether something committed is in no synced segment.
    pub(crate) fn is_dirty(&self) -> bool {
        let state = self.state.borrow();
        state.reach.synced().offset < state.reach.committed()
    }

    /// Whether a checkpoint would free something of this log, or brings it to another journal. Others are synced beside it.
    pub(crate) fn waits_for_checkpoint(&self) -> bool {
        let is_durable =
            |state: &LogState| state.lane == Lane::Durable || state.options.lane() == Lane::Durable;
        self.is_dirty() && is_durable(&self.state.borrow())
    }
}
