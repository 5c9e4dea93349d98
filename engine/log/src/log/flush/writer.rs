//! Flushes tail chunks to segment files.
//!
//! One flush per log runs at a time, and chunks are written in order. Therefore at most one write in flight
//! covers a page, and `written` is always a prefix of the log. Nothing is written before it is committed to
//! the journal, unless the write itself is the commit (`direct`).

use std::path::Path;
use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_io::reactor::{Boxed, File};
use thalweg_engine_journal::journal::Lane;

use super::caching::{note_caching, should_cache_write};
use super::closing::trim_rolled_segments;
use crate::log::state::{FlushLock, Queue};

use super::segment_file::SegmentFile;
use super::segment_write::{Part, Route, Write};
use super::sync::Syncer;
use crate::bounds::SEGMENT_WRITES_BYTES_MAX;
use crate::log::{Log, LogState};

/// How much of the tail is to be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// Sealed chunks: whole pages, and the last page of a closed segment.
    Sealed,
    /// Everything committed so far, the partial last page padded with zeros.
    Committed,
    /// Everything appended so far, durably: the write is the commit. See `direct`.
    Appended,
}

/// The outcome of a flush.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum Written {
    Complete,
    /// The flush yielded to a task that waits for the flush lock. Sealed chunks may be left.
    Yielded,
}

/// Writes chunks up to `goal`. A flush of sealed chunks yields to any task that waits for the flush lock:
/// it is throttled and may never catch up, whereas a checkpoint must finish.
pub(super) fn write_chunks(log: &Log, goal: Goal) -> Boxed<'_, Result<Written, IoFailure>> {
    Box::pin(async move {
        let lock = log.flusher.lock().await;
        if goal == Goal::Sealed {
            log.flusher.leave(Queue::Backlog);
        }
        if log.is_removed() {
            return Ok(Written::Complete);
        }
        log.indexer.count_open_entries(log.state().segments());
        // Retry any trimming that failed during the last flush.
        trim_rolled_segments(log, &lock).await.inspect_err(|_| log.flusher.note_failure())?;
        let until = match goal {
            Goal::Sealed => Offset::MAX,
            // Fix the target now, or continuous appends could keep the loop running forever.
            goal => log.state().writable_end(goal),
        };
        let flush = Flush { log, lock: &lock, goal };
        loop {
            let next = flush.next_write(until);
            let Some(write) = next else { return Ok(Written::Complete) };
            flush.perform(&write).await?;
            trim_rolled_segments(log, &lock).await.inspect_err(|_| log.flusher.note_failure())?;
            if goal == Goal::Sealed && log.flusher.is_contended(&lock) {
                return Ok(Written::Yielded);
            }
        }
    })
}

/// Durably writes everything below offset `end` to the segments.
///
/// # Errors
/// The first failed step.
pub(crate) async fn write_durably(log: &Rc<Log>, end: Offset) -> Result<(), IoFailure> {
    let lock = log.flusher.lock().await;
    let volume = log.volume();
    let mut shared_sync = if volume.sharing.is_on() { Some(volume.shared_sync.join().await) } else { None };
    let flush = Flush { log, lock: &lock, goal: Goal::Appended };
    while !log.is_removed()
        && let Some(mut write) = flush.next_write(end)
    {
        write.is_durable = shared_sync.is_none();
        flush.perform(&write).await?;
    }
    if let Some(shared_sync) = &mut shared_sync {
        shared_sync.wait_written().await;
        if !log.is_removed() {
            Syncer::of(log).segments(&lock).await?;
        }
    }
    Syncer::of(log).new_names().await?;
    let state = log.state.borrow();
    // A rolled segment may not be trimmed yet, and recovery takes its length from the file size.
    let is_synced = state.unsynced().is_empty() && !state.has_closing();
    let written = state.offsets().written();
    drop(state);
    if is_synced {
        log.note_synced(written);
    }
    Ok(())
}

/// The writes towards one goal, under the flush lock.
struct Flush<'l> {
    log: &'l Log,
    lock: &'l FlushLock,
    goal: Goal,
}

impl Flush<'_> {
    fn next_write(&self, until: Offset) -> Option<Write> {
        self.log.state().next_write(self.goal, until, self.log.tails.has_many_logs())
    }

    /// Performs a write. Records whether the disk is failing or full, and what has been written.
    async fn perform(&self, write: &Write) -> Result<(), IoFailure> {
        let log = self.log;
        let outcome = self.write(write).await;
        log.flusher.note_write(&outcome);
        // Any other error clears the disk-full state too: this log may be the only one that could detect free space.
        log.files.disk_space().set_full(outcome.as_ref().is_err_and(IoFailure::is_no_space));
        let route = outcome?;
        write.parts().for_each(|part| self.note_part_written(part, route));
        Ok(())
    }

    async fn write(&self, write: &Write) -> Result<Route, IoFailure> {
        let Self { log, lock, goal } = *self;
        // Acquire this first, because it may take long, and logs with `durability=disk` also need the other permits.
        let room = if goal == Goal::Appended { None } else { self.reserve_write_behind(write).await };
        // Copies for readers are paced too: the journal's buffered writes queue behind them for the same kernel worker.
        let is_paced = goal == Goal::Sealed && (room.is_none() || !log.volume().disk_lags());
        let _permit = if is_paced { log.volume().pace().await } else { None };
        let bytes = write.bytes();
        let (end, segment) = (write.position + bytes, SegmentFile::of(log, write.segment));
        if !segment.has_room_for(end) {
            // Create and allocate the file before taking a write slot: that takes as long as a write, but
            // uses no disk bandwidth.
            segment.allocated_to(lock, end).await?;
        }
        let _slot = log.volume().writes.acquire(bytes.min(SEGMENT_WRITES_BYTES_MAX)).await;
        // Look up the file only now, because the log may have been moved during the waits.
        let (file, path) = segment.allocated_to(lock, end).await?;
        if !write.is_durable {
            log.state.borrow_mut().note_unsynced(lock, write.segment);
        }
        if let Some(room) = room {
            if log.state().unsynced().trimmed_segment == Some(write.segment) {
                // Sync now, before so many pages are dirty that the sync takes long.
                Syncer::of(log).growth().await?;
            }
            return self.write_behind(write, &path, room).await.map(|()| Route::PageCache);
        }
        let is_commit = goal == Goal::Appended;
        let (file, route) = self.choose_route(file, &path, is_commit).await;
        // Write in pieces, because one large write would delay the journal's commits in the device queue.
        let piece_bytes = if is_commit { usize::MAX } else { log.volume().write_bytes_max() };
        let began = log.io.now();
        write.perform(&file, route, piece_bytes).await.context("write", &path)?;
        self.check_linked(&file, &path)?;
        if !is_commit {
            log.volume().sharing.note_background_flush(bytes as u64, began, log.io.now());
        }
        Ok(route)
    }

    /// Fences the volume if the segment that was just written has no name, so that the write is not acknowledged and the journal keeps
    /// its records. Only another program can have done that, because the engine needs the flush lock to delete or replace a segment.
    /// A retry would be unsafe: a copy of the file that is put back may lack earlier writes.
    fn check_linked(&self, file: &File, path: &Path) -> Result<(), IoFailure> {
        file.check_linked()
            .context("write", path)
            .inspect_err(|failure| self.log.volume().fence(failure.clone()))
    }

    /// Chooses between the page cache and direct I/O. Falls back to direct I/O if the file cannot be opened
    /// for buffered I/O.
    async fn choose_route(&self, direct: File, path: &Path, is_commit: bool) -> (File, Route) {
        let log = self.log;
        if should_cache_write(log, is_commit)
            && let Ok(buffered) = log.volume().files.open_buffered(path).await
        {
            return (buffered, Route::PageCache);
        }
        (direct, Route::Direct)
    }

    /// Reserves write-behind capacity for a log in the cached lane, if the disk lags or readers need the data
    /// cached. The capacity is bounded per log directory, and is held until the pages are written back.
    async fn reserve_write_behind(&self, write: &Write) -> Option<OwnedPermit> {
        let log = self.log;
        let volume = log.volume();
        if log.state().journal().lane() == Lane::Durable
            || !volume.disk_lags() && !should_cache_write(log, false)
        {
            return None;
        }
        let path = log.files.path_of(FileKind::Log, write.segment);
        volume.write_behind.acquire(&path, write.bytes()).await
    }

    async fn write_behind(&self, write: &Write, path: &Path, room: OwnedPermit) -> Result<(), IoFailure> {
        let log = self.log;
        let open = log.volume().write_behind.open(&log.io, path).await?;
        let position = write.position.get();
        open.file
            .write_both(write.pages(), write.last_page.clone(), position, false)
            .await
            .context("write", path)?;
        self.check_linked(&open.file, path)?;
        log.volume().write_behind.add(open, path, position, room, log.io.now());
        Ok(())
    }

    fn note_part_written(&self, part: &Part, route: Route) {
        let log = self.log;
        let state = &mut *log.state.borrow_mut();
        log.files.disk_space().flushed(part.fresh_bytes);
        if let Some(chunk) = state.note_written(self.lock, part.first_offset, part.to) {
            note_caching(log, chunk, part.from, part.to, route == Route::PageCache);
        }
    }
}

impl LogState {
    /// Whether a sealed chunk has to be flushed before it can be evicted, even if only the page that it shares with the next.
    pub fn has_unwritten_chunk(&self) -> bool {
        let last = self.tail().chunks().iter().rev().find(|chunk| chunk.sealed);
        last.is_some_and(|chunk| chunk.end_offset > self.offsets().written_end())
    }

    /// Plans the next write of data below offset `until`.
    fn next_write(&self, goal: Goal, until: Offset, may_merge: bool) -> Option<Write> {
        if self.history().is_truncating() {
            // The files still have the truncated batches, and are shortened next.
            return None;
        }
        let committed = self.writable_end(goal).min(until);
        let mut writes = self.tail().chunks().iter().filter_map(|chunk| Write::plan(chunk, committed, goal));
        let first = writes.next()?;
        Some(if goal != Goal::Appended && may_merge { first.merge(writes) } else { first })
    }
}
