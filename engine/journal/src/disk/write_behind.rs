//! Write-behind: tracks the dirty segment pages in the page cache, and drives their writeback.
//!
//! Appends with `durability=os` or `memory` do not wait for the disk. While the disk keeps up, segments are
//! written with direct I/O, which is cheapest. When it lags, they are written to the page cache, up to a
//! limit, and written back in order and without pauses. So a burst is absorbed at memory speed, and its
//! memory is free again soon after.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{Monotonic, OpenMode};
use thalweg_engine_io::reactor::sync::{Notify, OwnedPermit, Semaphore};
use thalweg_engine_io::reactor::{File, Io};

use super::files::paths_below;
use crate::bounds::{
    WRITE_BACK_BYTES, WRITE_BACK_QUEUED, WRITE_BACK_QUEUED_BYTES, WRITE_BEHIND_EXHAUSTED_SHARE,
    WRITE_BEHIND_LAG, WRITE_BEHIND_LAG_SHARE, WRITE_BEHIND_SYNC_SHARE,
};

/// The dirty segment ranges of one shard in one log directory.
pub struct WriteBehind {
    bytes_max: usize,
    room: Semaphore,
    files_max: usize,
    queue: RefCell<Queue>,
    open_files: Rc<Cell<usize>>,
    /// Counts calls of `forget`. A file that was opened before the count changed may have been renamed or removed.
    invalidations: Cell<u64>,
    /// How long the range that was last written back had been dirty.
    last_dirty_time: Cell<Duration>,
    /// Until this time, the disk's queue counts as filled by other writes.
    queued_until: Cell<Monotonic>,
    added: Notify,
}

/// A file that is open for buffered writes.
pub struct BufferedFile {
    pub file: File,
    invalidations: u64,
}

/// The dirty ranges by file. The kernel may write one file after the other, and memory should be freed as
/// soon as any of them is written. So each file has one range under writeback at a time, and the writers
/// never all wait for the same file.
#[derive(Default)]
struct Queue {
    files: BTreeMap<PathBuf, Unwritten>,
    /// Files with dirty ranges and none under writeback, in round-robin order.
    ready: VecDeque<PathBuf>,
}

/// The dirty ranges of a file. The file stays open while it has any, because only then is a writeback error
/// certain to be reported.
#[derive(Default)]
struct Unwritten {
    /// None when the path may name another file by now.
    file: Option<File>,
    ranges: VecDeque<Range>,
    /// The file's dirty bytes, including the range under writeback.
    bytes: u64,
    is_awaited: bool,
}

/// A dirty range of a file, with its permits in the write-behind limit.
struct Range {
    file: File,
    offset: u64,
    len: u64,
    /// When the range was written to the page cache.
    dirty_since: Monotonic,
    room: Vec<OwnedPermit>,
}

impl Range {
    fn bytes(&self) -> u64 {
        self.room.iter().map(|room| room.permits() as u64).sum()
    }

    /// Whether `next` starts where this range ends, or overlaps it, as a write that repeats the last page does.
    fn is_continued_by(&self, next: &Range) -> bool {
        self.file.id() == next.file.id() && (self.offset..=self.offset + self.len).contains(&next.offset)
    }

    fn join(&mut self, next: Range) {
        self.len = self.len.max(next.offset + next.len - self.offset);
        self.room.extend(next.room);
    }
}

impl Queue {
    /// `is_current`: the range's file is still the one at `path`.
    fn add(&mut self, path: &Path, range: Range, is_current: bool) {
        let file = self.files.entry(path.to_path_buf()).or_default();
        file.bytes += range.len;
        if is_current {
            file.file = Some(range.file.clone());
        }
        file.ranges.push_back(range);
        if !file.is_awaited && file.ranges.len() == 1 {
            self.ready.push_back(path.to_path_buf());
        }
    }

    /// Takes the oldest range of the next file, merged with adjacent ranges up to `bytes_max`.
    fn next(&mut self, bytes_max: u64) -> Option<(PathBuf, Range)> {
        let path = self.ready.pop_front()?;
        let file = self.files.get_mut(&path)?;
        file.is_awaited = true;
        let mut range = file.ranges.pop_front()?;
        while let Some(next) =
            file.ranges.pop_front_if(|next| range.len + next.len <= bytes_max && range.is_continued_by(next))
        {
            range.join(next);
        }
        Some((path, range))
    }

    /// Records that the writeback of a range has ended, successfully or not.
    fn finish(&mut self, path: PathBuf, range: &Range) {
        let Some(file) = self.files.get_mut(&path) else { return };
        file.bytes -= range.bytes();
        file.is_awaited = false;
        if file.ranges.is_empty() {
            self.files.remove(&path);
        } else {
            self.ready.push_back(path);
        }
    }
}

impl WriteBehind {
    /// Allows `bytes_max` dirty bytes in at most `files_max` files.
    pub fn new(bytes_max: u64, files_max: usize) -> WriteBehind {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        WriteBehind {
            bytes_max,
            room: Semaphore::new(bytes_max),
            files_max,
            queue: RefCell::default(),
            open_files: Rc::default(),
            invalidations: Cell::new(0),
            last_dirty_time: Cell::new(Duration::ZERO),
            queued_until: Cell::default(),
            added: Notify::new(),
        }
    }

    /// Whether the disk lags: many bytes are dirty, or writeback takes long.
    pub fn lags(&self) -> bool {
        let bytes = self.bytes_max - self.room.available();
        bytes > self.bytes_max / WRITE_BEHIND_LAG_SHARE
            || bytes > 0 && self.last_dirty_time.get() > WRITE_BEHIND_LAG
    }

    /// Whether the limit on dirty bytes is nearly reached, or the limit on files is reached.
    pub fn is_exhausted(&self) -> bool {
        self.room.available() < self.bytes_max / WRITE_BEHIND_EXHAUSTED_SHARE
            || self.open_files.get() >= self.files_max
    }

    /// Waits until `bytes` more may be dirty, since a direct write would queue behind all pending writeback.
    /// None if `bytes` exceed the whole limit, or the file would exceed the limit on files.
    pub async fn acquire(&self, path: &Path, bytes: usize) -> Option<OwnedPermit> {
        let has_place = self.open_files.get() < self.files_max || self.has(path);
        if has_place && bytes <= self.bytes_max { Some(self.room.acquire(bytes).await) } else { None }
    }

    /// Opens the file at `path` for buffered writes. A file with dirty ranges is already open.
    ///
    /// # Errors
    /// As open(2), with the path.
    pub async fn open(&self, io: &Io, path: &Path) -> Result<BufferedFile, IoFailure> {
        let invalidations = self.invalidations.get();
        let there = self.queue.borrow().files.get(path).and_then(|file| file.file.clone());
        let file = match there {
            Some(file) => file,
            None => io.open(path, OpenMode::WriteBehind).await.context("open", path)?,
        };
        Ok(BufferedFile { file, invalidations })
    }

    /// Stops reusing the descriptors of a file, or of all files below a directory, after a rename or removal.
    pub fn forget(&self, path: &Path) {
        self.invalidations.set(self.invalidations.get() + 1);
        let mut queue = self.queue.borrow_mut();
        for path in paths_below(&queue.files, path) {
            queue.files.entry(path).and_modify(|file| file.file = None);
        }
    }

    /// A live count of the files that are kept open for writeback.
    pub fn open_files(&self) -> Rc<Cell<usize>> {
        Rc::clone(&self.open_files)
    }

    /// Records that a range of a file was written to the page cache.
    pub fn add(
        &self,
        open: BufferedFile,
        path: &Path,
        offset: u64,
        room: OwnedPermit,
        dirty_since: Monotonic,
    ) {
        let is_current = open.invalidations == self.invalidations.get();
        let range =
            Range { file: open.file, offset, len: room.permits() as u64, dirty_since, room: vec![room] };
        let mut queue = self.queue.borrow_mut();
        queue.add(path, range, is_current);
        self.open_files.set(queue.files.len());
        self.added.notify_one();
    }

    /// Whether the file has so many dirty bytes that a sync, which submits all of them to the disk at once,
    /// would delay other I/O.
    pub fn has_many_dirty_bytes(&self, path: &Path) -> bool {
        let most = (self.bytes_max / WRITE_BEHIND_SYNC_SHARE) as u64;
        self.queue.borrow().files.get(path).is_some_and(|file| file.bytes > most)
    }

    /// Whether the file has dirty ranges.
    fn has(&self, path: &Path) -> bool {
        let files = &self.queue.borrow().files;
        !files.is_empty() && files.contains_key(path)
    }

    /// Waits for a dirty range, and writes it back.
    ///
    /// # Errors
    /// If the writeback fails. The range's content on disk is unknown then.
    pub async fn write_next(&self, io: &Io) -> Result<(), IoFailure> {
        let (path, range) = loop {
            let added = self.added.notified();
            let is_queued = io.cached_now() < self.queued_until.get();
            let next = self.queue.borrow_mut().next(if is_queued {
                WRITE_BACK_QUEUED_BYTES
            } else {
                WRITE_BACK_BYTES
            });
            match next {
                Some(next) => break next,
                None => added.await,
            }
        };
        let began = io.now();
        let outcome = range.file.write_back(range.offset, range.len).await.context("write", &path);
        let now = io.now();
        self.last_dirty_time.set(now.since(range.dirty_since));
        if now.since(began) >= WRITE_BACK_QUEUED {
            self.queued_until.set(now.after(WRITE_BACK_QUEUED));
        }
        let mut queue = self.queue.borrow_mut();
        queue.finish(path, &range);
        self.open_files.set(queue.files.len());
        drop(queue);
        // The file may have more ranges, and another writer task may be the one to take them.
        self.added.notify_one();
        outcome
    }
}
