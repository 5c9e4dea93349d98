//! Flushes tail chunks to segment files.
//!
//! One flush per log runs at a time, and chunks are written in order. Therefore at most one write in flight
//! covers a page, and `written` is always a prefix of the log. Nothing is written before it is committed to
//! the journal, unless the write itself is the commit (`direct`).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;

use super::segment::FileKind;
use super::tail::Chunk;
use super::{Log, LogPosition};
use crate::bounds::{CHUNK_IDLE_MS, SEGMENT_WRITES_BYTES_MAX};
use crate::error::{AppendError, IoFailure};
use crate::io::{AlignedBuf, PAGE_BYTES};
use crate::journal::Lane;
use crate::reactor::File;
use crate::reactor::sync::OwnedPermit;

/// How much of the tail is to be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Goal {
    /// Sealed chunks: whole pages, and the last page of a closed segment.
    Sealed,
    /// Everything committed so far, the partial last page padded with zeros.
    Committed,
    /// Everything appended so far, durably: the write is the commit. See `direct`.
    Appended,
}

/// How far a flush came.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub(crate) enum Written {
    AsWanted,
    /// Others want the log's files; there are full chunks left.
    GaveWay,
}

/// The way that a write has taken to the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Direct,
    PageCache,
}

/// One write of a chunk.
struct Write {
    segment: i64,
    /// Identifies the chunk within the tail: two may start at the same page.
    first_offset: i64,
    file_start: u64,
    /// Region byte that the write starts at: a page boundary.
    from: usize,
    /// Region byte up to which the chunk will then be written.
    to: usize,
    pages: Bytes,
    /// Padded with zeros; empty where the write ends with a whole page.
    last_page: Bytes,
    /// Appended bytes among them, for the disk's accounting.
    fresh_bytes: u64,
    /// On stable storage when it ends. Otherwise a sync is to follow.
    is_durable: bool,
}

impl Write {
    /// On either route, the device has taken each piece before the next starts, so no dirty pages pile up.
    async fn perform(&self, file: &File, route: Route, piece_bytes: usize) -> std::io::Result<()> {
        let (mut rest, mut position) = (self.pages.clone(), self.file_start + self.from as u64);
        loop {
            let piece = rest.split_to(piece_bytes.min(rest.len()));
            let last_page = if rest.is_empty() { self.last_page.clone() } else { Bytes::new() };
            let len = (piece.len() + last_page.len()) as u64;
            file.write_both(piece, last_page, position, self.is_durable).await?;
            if route == Route::PageCache && !self.is_durable {
                file.write_back(position, len).await?;
            }
            if rest.is_empty() {
                return Ok(());
            }
            position += len;
        }
    }
}

impl Log {
    /// Writes the tail as far as `goal` says, and closes segments that were rolled.
    ///
    /// # Errors
    /// The first failed step. A full disk is also noted on the volume; the data stays in
    /// memory and in the journal.
    pub(crate) async fn flush(self: &Rc<Self>, goal: Goal) -> Result<Written, IoFailure> {
        let written = self.write_chunks(goal).await?;
        self.close_segments().await?;
        Ok(written)
    }

    /// The same without waiting until they are closed.
    ///
    /// # Errors
    /// The first failed write.
    pub(crate) async fn write_out(self: &Rc<Self>, goal: Goal) -> Result<Written, IoFailure> {
        let written = self.write_chunks(goal).await?;
        self.tails.reclaim(&self.volume().tails);
        self.close_beside();
        Ok(written)
    }

    /// Writes full chunks; while memory is short, also the page that the next one goes on with, without which the last stays.
    ///
    /// # Errors
    /// The first failed write.
    pub(crate) async fn write_backlog(self: &Rc<Self>) -> Result<Written, IoFailure> {
        let written = self.write_out(Goal::Sealed).await?;
        if written == Written::GaveWay || !self.tails.is_full() {
            return Ok(written);
        }
        let before = self.tails.memory_bytes();
        let written = self.write_out(Goal::Committed).await;
        if self.tails.memory_bytes() < before {
            self.tails.write_oldest(&self.volume().tails);
        }
        written
    }

    /// Full chunks alone give way to whoever else wants the log's files: paced, they may never come to an end, and a checkpoint
    /// must.
    async fn write_chunks(&self, goal: Goal) -> Result<Written, IoFailure> {
        let _one = self.flushing.acquire(1).await;
        if goal == Goal::Sealed {
            self.queued.set(false);
        }
        if self.is_removed() {
            return Ok(Written::AsWanted);
        }
        self.count_open_index_entries();
        // Those that could not be the last time.
        self.cut_to_size().await.inspect_err(|_| self.failing.set(true))?;
        let until = match goal {
            Goal::Sealed => i64::MAX,
            // As of now: with appends that keep pace there would be no end.
            goal => self.state.borrow().writable_end(goal),
        };
        loop {
            let next = self.next_write(goal, until);
            let Some(write) = next else { return Ok(Written::AsWanted) };
            let outcome = self.write(&write, goal).await;
            self.note_disk(&outcome);
            self.note_written(&write, outcome?);
            self.cut_to_size().await.inspect_err(|_| self.failing.set(true))?;
            if goal == Goal::Sealed && self.flushing.is_awaited() {
                return Ok(Written::GaveWay);
            }
        }
    }

    /// Brings everything before offset `end` into the segments, durably.
    ///
    /// # Errors
    /// The first failed step.
    pub(super) async fn write_durably(self: &Rc<Self>, end: i64) -> Result<(), IoFailure> {
        let _one = self.flushing.acquire(1).await;
        let volume = self.volume();
        let mut company = if volume.sharing.is_on() { Some(volume.shared_sync.join().await) } else { None };
        while !self.is_removed()
            && let Some(mut write) = self.next_write(Goal::Appended, end)
        {
            write.is_durable = company.is_none();
            let outcome = self.write(&write, Goal::Appended).await;
            self.note_disk(&outcome);
            self.note_written(&write, outcome?);
        }
        if let Some(company) = &mut company {
            company.wait_written().await;
            if !self.is_removed() {
                self.sync_segments().await?;
            }
        }
        if self.state.borrow().unsynced.has_names() && !self.is_removed() {
            self.sync_names().await?;
        }
        let state = self.state.borrow();
        // A segment that was rolled may not have its true size yet, and a start takes that from the file.
        let is_synced = state.unsynced.is_empty() && !state.has_closing();
        let written = state.reach.written();
        drop(state);
        if is_synced {
            self.note_synced(written);
        }
        Ok(())
    }

    fn note_disk(&self, outcome: &Result<Route, IoFailure>) {
        self.failing.set(outcome.is_err());
        // Another failure says no more of a full disk, and this log may be the only one that would find out.
        self.room().set_full(outcome.as_ref().is_err_and(IoFailure::is_no_space));
    }

    /// The next write of what lies before offset `until`.
    fn next_write(&self, goal: Goal, until: i64) -> Option<Write> {
        let state = self.state.borrow();
        let committed = state.writable_end(goal).min(until);
        state.tail.chunks().iter().find_map(|chunk| plan(chunk, committed, goal))
    }

    async fn write(&self, write: &Write, goal: Goal) -> Result<Route, IoFailure> {
        // First, since it may take long, and logs that wait for the disk need the rest too.
        let room = if goal == Goal::Appended { None } else { self.room_behind(write).await };
        let is_paced = goal == Goal::Sealed && room.is_none();
        let _turn = if is_paced { self.volume().pace().await } else { None };
        let bytes = write.pages.len() + write.last_page.len();
        let end = write.file_start + (write.from + bytes) as u64;
        if !self.has_room_for(write.segment, end) {
            // Beforehand: making a file takes as long as a write, and no disk.
            self.file_for(write.segment, end).await?;
        }
        let _slot = self.volume().writes.acquire(bytes.min(SEGMENT_WRITES_BYTES_MAX)).await;
        // Not before: the log may have been moved while it waited.
        let (file, path) = self.file_for(write.segment, end).await?;
        if !write.is_durable {
            self.state.borrow_mut().unsynced.note(write.segment);
        }
        if let Some(room) = room {
            if self.state.borrow().true_sized == Some(write.segment) {
                // Before the kernel has so much of it that a sync takes long.
                self.sync_growth().await?;
            }
            return self.write_behind(write, &path, room).await.map(|()| Route::PageCache);
        }
        let is_commit = goal == Goal::Appended;
        let (file, route) = self.choose_route(file, &path, is_commit).await;
        // One piece after the other: a large write would hold up the journal's commits on their way to the device.
        let piece_bytes = if is_commit { usize::MAX } else { self.volume().piece_bytes() };
        let began = self.io.now();
        let written = write.perform(&file, route, piece_bytes).await;
        written.map_err(|error| IoFailure::new("write", &path, error))?;
        if !is_commit {
            self.volume().sharing.note_behind(bytes as u64, began, self.io.now());
        }
        Ok(route)
    }

    /// A write goes past the page cache if there is no descriptor for the other way.
    async fn choose_route(&self, direct: File, path: &Path, is_commit: bool) -> (File, Route) {
        if self.should_cache_write(is_commit)
            && let Ok(buffered) = self.volume().files.open_buffered(path).await
        {
            return (buffered, Route::PageCache);
        }
        (direct, Route::Direct)
    }

    /// For a log that does not wait for the disk, the kernel takes the bytes if the disk lags or readers will want them cached: up to
    /// the directory's bound, and until they are written back.
    async fn room_behind(&self, write: &Write) -> Option<OwnedPermit> {
        let volume = self.volume();
        if self.state.borrow().lane == Lane::Durable || !volume.disk_lags() && !self.should_cache_write(false)
        {
            return None;
        }
        let path = FileKind::Log.path(&self.directory(), write.segment);
        volume.behind.take_room(&path, write.pages.len() + write.last_page.len()).await
    }

    async fn write_behind(&self, write: &Write, path: &Path, room: OwnedPermit) -> Result<(), IoFailure> {
        let open = self.volume().behind.open(&self.io, path).await?;
        let position = write.file_start + write.from as u64;
        let failed = |error| IoFailure::new("write", path, error);
        open.file
            .write_both(write.pages.clone(), write.last_page.clone(), position, false)
            .await
            .map_err(failed)?;
        self.volume().behind.add(open, path, position, room, self.io.now());
        Ok(())
    }

    /// Whether the segment has a file with room up to `end`.
    fn has_room_for(&self, segment: i64, end: u64) -> bool {
        let mut state = self.state.borrow_mut();
        state.segment_mut(segment).is_none_or(|segment| segment.created && segment.allocated >= end)
    }

    /// The segment's file, with room up to `end`, and where it lies.
    async fn file_for(&self, segment: i64, end: u64) -> Result<(File, PathBuf), IoFailure> {
        let path = FileKind::Log.path(&self.directory(), segment);
        let file = self.segment_file(segment, &path).await?;
        self.allocate(&file, &path, segment, end).await?;
        Ok((file, path))
    }

    pub(super) async fn segment_file(&self, segment: i64, path: &Path) -> Result<File, IoFailure> {
        let created = self.state.borrow_mut().segment_mut(segment).is_some_and(|segment| segment.created);
        if created {
            return self.open_to_write(segment, path).await;
        }
        self.sync_what_names_follow().await?;
        let file = self.volume().files.create(path).await?;
        let mut state = self.state.borrow_mut();
        state.unsynced.note_name();
        if let Some(segment) = state.segment_mut(segment) {
            segment.created = true;
        }
        Ok(file)
    }

    fn note_written(&self, write: &Write, route: Route) {
        let state = &mut *self.state.borrow_mut();
        self.room().flushed(write.fresh_bytes);
        let is_it = |chunk: &&mut Chunk| chunk.first_offset() == write.first_offset;
        let Some(chunk) = state.tail.chunks_mut().iter_mut().find(is_it) else { return };
        self.note_caching(chunk, write.from, write.to, route == Route::PageCache);
        chunk.written = chunk.written.max(write.to);
        let (byte, offset) = chunk.boundary_at(chunk.written);
        let position =
            LogPosition { segment: chunk.segment, position: chunk.file_start + byte as u64, offset };
        state.identity.note_flush(chunk, state.reach.synced().offset);
        state.reach.write(position);
    }

    /// Drops chunks that nobody touched for long, the open one too: an idle log keeps no memory.
    pub(crate) fn drop_idle_chunks(&self) {
        let now = self.io.now();
        let mut state = self.state.borrow_mut();
        loop {
            let (synced, end) = (state.reach.synced().offset, state.reach.end());
            let idle = |chunk: &Chunk| now.since(chunk.touched).as_millis() >= u128::from(CHUNK_IDLE_MS);
            let droppable =
                |chunk: &Chunk| idle(chunk) && chunk.end_offset <= synced && (chunk.sealed || synced == end);
            if !state.tail.chunks().front().is_some_and(droppable) || !self.drop_front(&mut state) {
                return;
            }
        }
    }

    /// Reads the bytes of the last page before the end, for the next chunk to carry.
    pub(super) async fn load_carry(self: &Rc<Self>) -> Result<(), AppendError> {
        let _one = self.flushing.acquire(1).await;
        self.check_appendable()?;
        let (at, segment) = {
            let state = self.state.borrow();
            let active = state.active();
            (
                LogPosition {
                    segment: active.base_offset,
                    position: active.bytes,
                    offset: state.reach.end(),
                },
                active.base_offset,
            )
        };
        let path = FileKind::Log.path(&self.directory(), segment);
        let page = at.position / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        let wanted = usize::try_from(at.position - page).unwrap_or(0);
        let file = self.volume().files.open(&path).await?;
        let (read, buf) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, page).await;
        let read = read.map_err(|error| IoFailure::new("read", &path, error))?;
        if read < wanted {
            let error = std::io::Error::from(ErrorKind::UnexpectedEof);
            return Err(IoFailure::new("read", &path, error).into());
        }
        self.state.borrow_mut().carry = Some((at, buf[..wanted].to_vec()));
        Ok(())
    }
}

fn plan(chunk: &Chunk, committed: i64, goal: Goal) -> Option<Write> {
    if committed < chunk.first_offset() {
        // Not even the batch that it carries on is committed; its first part lies in the chunk before.
        return None;
    }
    let commits = chunk.end_below(committed);
    let whole = chunk.sealed && commits == chunk.filled();
    let to = match (goal, whole) {
        (_, true) => chunk.responsibility(),
        (Goal::Committed | Goal::Appended, false) => commits,
        (Goal::Sealed, false) if chunk.sealed => commits / PAGE_BYTES * PAGE_BYTES,
        (Goal::Sealed, false) => return None,
    };
    if to <= chunk.written {
        return None;
    }
    let from = chunk.written / PAGE_BYTES * PAGE_BYTES;
    let whole_pages = to / PAGE_BYTES * PAGE_BYTES;
    let last_page = if to > whole_pages { chunk.padded_page(whole_pages, to) } else { Bytes::new() };
    let fresh = to.saturating_sub(chunk.written.max(chunk.counted_from));
    Some(Write {
        segment: chunk.segment,
        first_offset: chunk.first_offset(),
        file_start: chunk.file_start,
        from,
        to,
        pages: chunk.view(from, whole_pages.max(from)),
        last_page,
        fresh_bytes: fresh as u64,
        is_durable: false,
    })
}
