//! What the kernel has taken for segments and has yet to write.
//!
//! Appends with `os` and `memory` do not wait for the disk. While it keeps up, segments are written past the kernel's
//! memory, which costs least. When it lags, their bytes go there, as many as the bound allows, and from there to the disk in
//! order, without a pause: so a burst is taken at memory's speed, and its memory is free again soon after.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use crate::bounds::{
    WRITE_BACK_BYTES, WRITE_BACK_QUEUED, WRITE_BACK_QUEUED_BYTES, WRITE_BEHIND_EXHAUSTED_SHARE,
    WRITE_BEHIND_LAG, WRITE_BEHIND_LAG_SHARE, WRITE_BEHIND_SYNC_SHARE,
};
use crate::error::IoFailure;
use crate::io::{Monotonic, OpenMode};
use crate::reactor::sync::{Notify, OwnedPermit, Semaphore};
use crate::reactor::{File, Io};

/// See the module. One for each shard and directory.
pub(crate) struct WriteBehind {
    bytes_max: usize,
    room: Semaphore,
    files_max: usize,
    queue: RefCell<Queue>,
    open_files: Rc<Cell<usize>>,
    /// How often something was forgotten: a file that was got before may be gone since.
    forgets: Cell<u64>,
    /// For how long the kernel had the range that was written last.
    kept: Cell<Duration>,
    /// Until then the disk's queue counts as full of what others write.
    queued_until: Cell<Monotonic>,
    added: Notify,
}

/// A file to write to through the kernel's memory.
pub(crate) struct OpenBehind {
    pub file: File,
    forgets: u64,
}

/// The kernel may write one file after the other, and room is to be free as soon as any of them is written. So a file has one range
/// on its way at a time, and nobody waits for one file only.
#[derive(Default)]
struct Queue {
    files: HashMap<PathBuf, Unwritten>,
    /// Files with ranges that nobody waits for, in turn.
    ready: VecDeque<PathBuf>,
}

/// What the kernel has of a file, which stays open for as long: only then is a failure to write it sure to be heard of.
#[derive(Default)]
struct Unwritten {
    /// None when the path may name another file by now.
    file: Option<File>,
    ranges: VecDeque<Range>,
    /// Of the range that is on its way, too.
    bytes: u64,
    is_awaited: bool,
}

/// A part of a file in the kernel's memory, and the room that it takes there.
struct Range {
    file: File,
    offset: u64,
    len: u64,
    /// When the kernel got it.
    given: Monotonic,
    room: Vec<OwnedPermit>,
}

impl Range {
    fn bytes(&self) -> u64 {
        self.room.iter().map(|room| room.permits() as u64).sum()
    }

    /// A write begins where the last one ended, or with its last page.
    fn goes_on_in(&self, next: &Range) -> bool {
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

    /// The oldest range of the file whose turn it is, with those that follow on within `bytes_max`.
    fn next(&mut self, bytes_max: u64) -> Option<(PathBuf, Range)> {
        let path = self.ready.pop_front()?;
        let file = self.files.get_mut(&path)?;
        file.is_awaited = true;
        let mut range = file.ranges.pop_front()?;
        while let Some(next) =
            file.ranges.pop_front_if(|next| range.len + next.len <= bytes_max && range.goes_on_in(next))
        {
            range.join(next);
        }
        Some((path, range))
    }

    /// A range of the file is written, or lost.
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
    /// For so many bytes, of so many files.
    pub fn new(bytes_max: u64, files_max: usize) -> WriteBehind {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        WriteBehind {
            bytes_max,
            room: Semaphore::new(bytes_max),
            files_max,
            queue: RefCell::default(),
            open_files: Rc::default(),
            forgets: Cell::new(0),
            kept: Cell::new(Duration::ZERO),
            queued_until: Cell::default(),
            added: Notify::new(),
        }
    }

    /// The kernel has much to write: the disk has not caught up yet.
    pub fn lags(&self) -> bool {
        let bytes = self.bytes_max - self.room.available();
        bytes > self.bytes_max / WRITE_BEHIND_LAG_SHARE || bytes > 0 && self.kept.get() > WRITE_BEHIND_LAG
    }

    /// Whether flushes wait for room, or soon will, or have more files than can be taken.
    pub fn is_exhausted(&self) -> bool {
        self.room.available() < self.bytes_max / WRITE_BEHIND_EXHAUSTED_SHARE
            || self.open_files.get() >= self.files_max
    }

    /// Waits for room, since a direct write would queue up behind all that the kernel has given to the disk. None where there
    /// can never be so much, and for one file too many.
    pub async fn take_room(&self, path: &Path, bytes: usize) -> Option<OwnedPermit> {
        let has_place = self.open_files.get() < self.files_max || self.has(path);
        if has_place && bytes <= self.bytes_max { Some(self.room.acquire(bytes).await) } else { None }
    }

    /// The file at `path`, which is open already while the kernel has something of it.
    ///
    /// # Errors
    /// As open(2), with the path.
    pub async fn open(&self, io: &Io, path: &Path) -> Result<OpenBehind, IoFailure> {
        let forgets = self.forgets.get();
        let there = self.queue.borrow().files.get(path).and_then(|file| file.file.clone());
        let file = match there {
            Some(file) => file,
            None => {
                let opened = io.open(path, OpenMode::WriteBehind).await;
                opened.map_err(|error| IoFailure::new("open", path, error))?
            }
        };
        Ok(OpenBehind { file, forgets })
    }

    /// Files below a directory, or one file, were renamed or removed.
    pub fn forget(&self, path: &Path) {
        self.forgets.set(self.forgets.get() + 1);
        let mut queue = self.queue.borrow_mut();
        queue.files.iter_mut().filter(|(of, _)| of.starts_with(path)).for_each(|(_, file)| file.file = None);
    }

    /// How many files it has open, now and later.
    pub fn open_files(&self) -> Rc<Cell<usize>> {
        Rc::clone(&self.open_files)
    }

    /// The kernel has taken these bytes of a file.
    pub fn add(&self, open: OpenBehind, path: &Path, offset: u64, room: OwnedPermit, given: Monotonic) {
        let is_current = open.forgets == self.forgets.get();
        let range = Range { file: open.file, offset, len: room.permits() as u64, given, room: vec![room] };
        let mut queue = self.queue.borrow_mut();
        queue.add(path, range, is_current);
        self.open_files.set(queue.files.len());
        self.added.notify_one();
    }

    /// Whether so much of the file is to be written that a sync, which has the kernel give the disk all of it at once, would
    /// keep others waiting.
    pub fn has_much(&self, path: &Path) -> bool {
        let most = (self.bytes_max / WRITE_BEHIND_SYNC_SHARE) as u64;
        self.queue.borrow().files.get(path).is_some_and(|file| file.bytes > most)
    }

    /// Whether the kernel has something of the file.
    fn has(&self, path: &Path) -> bool {
        let files = &self.queue.borrow().files;
        !files.is_empty() && files.contains_key(path)
    }

    /// Has the oldest range of a file written; waits for one.
    ///
    /// # Errors
    /// When the disk does not take it: then nothing is known of what it has.
    pub async fn write_next(&self, io: &Io) -> Result<(), IoFailure> {
        let (path, range) = loop {
            let added = self.added.notified();
            let is_queued = io.recent() < self.queued_until.get();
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
        let written = range.file.write_back(range.offset, range.len).await;
        let outcome = written.map_err(|error| IoFailure::new("write", &path, error));
        let now = io.now();
        self.kept.set(now.since(range.given));
        if now.since(began) >= WRITE_BACK_QUEUED {
            self.queued_until.set(now.after(WRITE_BACK_QUEUED));
        }
        let mut queue = self.queue.borrow_mut();
        queue.finish(path, &range);
        self.open_files.set(queue.files.len());
        drop(queue);
        // There may be more of the file, and who waits for that is not always who had this.
        self.added.notify_one();
        outcome
    }
}
