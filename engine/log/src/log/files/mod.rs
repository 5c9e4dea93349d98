//! A log's files as a whole: where they are, and their deletion, replacement and move to another log directory.
//!
//! Invariants: no segment is read or deleted during a swap, and the cache key changes whenever a file's name may get other bytes.
//! Lock order: the append lock, `pin`, `deleting`, the flush lock. A swap holds the flush lock and the index lock.

pub(super) mod backup;
pub(super) mod compact;
mod cutover;
pub mod relocation;
mod remove;
pub(super) mod replace;
pub(super) mod retention;
pub(super) mod throttle;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_io::error::Corruption;
use thalweg_engine_io::reactor::sync::{Notify, Semaphore};
use thalweg_engine_journal::disk::DiskSpace;

use self::relocation::Relocation;
use super::Log;
use crate::volume::Volume;

/// A backup takes all. Compaction takes one, so that it excludes a backup but not retention.
const PIN_PERMITS: usize = 2;

pub(crate) struct Files {
    location: RefCell<LogLocation>,
    /// The move to another log directory, if one is in progress.
    relocation: RefCell<Option<Rc<Relocation>>>,
    /// This log's key in the cold cache, independent of the directory name. It changes when segments are
    /// replaced, which invalidates all cached data.
    content: Cell<u64>,
    swap: RefCell<Swap>,
    swap_ended: Notify,
    /// Keeps segment files from being deleted or replaced.
    pin: Semaphore,
    /// Keeps a shutdown, and a truncation, which may reuse their names, from running amid the deletion of segments.
    pub(super) deleting: Semaphore,
    /// Sockets or a backup may hold pages of the batches below this offset.
    pub(super) sent_below: Cell<i64>,
}

/// The replacement of segment files, by compaction or by a move.
#[derive(Default)]
enum Swap {
    #[default]
    Idle,
    Running,
    /// It has failed halfway. Only a restart completes it.
    Failed(Corruption),
}

/// Where a log is on disk. It changes when the partition is moved to another log directory.
#[derive(Clone)]
struct LogLocation {
    /// `topic-N` in the volume's directory.
    directory: PathBuf,
    volume: Rc<Volume>,
    /// The free space of the file system that holds the directory. That is the volume's, unless a symlink
    /// leads elsewhere.
    disk_space: Rc<DiskSpace>,
}

impl LogLocation {
    fn new(directory: PathBuf, volume: Rc<Volume>) -> LogLocation {
        LogLocation { disk_space: volume.disk_space_for(&directory), directory, volume }
    }
}

impl Files {
    pub fn new(directory: PathBuf, volume: Rc<Volume>, content: u64) -> Files {
        let (location, content) = (RefCell::new(LogLocation::new(directory, volume)), Cell::new(content));
        let (pin, deleting) = (Semaphore::new(PIN_PERMITS), Semaphore::new(1));
        let (relocation, swap, swap_ended, sent_below) = Default::default();
        Files { location, relocation, content, swap, swap_ended, pin, deleting, sent_below }
    }

    pub fn content(&self) -> u64 {
        self.content.get()
    }

    pub fn is_swapping(&self) -> bool {
        !matches!(*self.swap.borrow(), Swap::Idle)
    }

    fn set_swap(&self, swap: Swap) {
        if !matches!(swap, Swap::Running) {
            self.swap_ended.notify_all();
        }
        if !matches!(*self.swap.borrow(), Swap::Failed(_)) {
            self.swap.replace(swap);
        }
    }
}

impl Log {
    /// `topic-N` in one of the log directories.
    pub fn directory(&self) -> PathBuf {
        self.files.location.borrow().directory.clone()
    }

    pub fn volume(&self) -> Rc<Volume> {
        Rc::clone(&self.files.location.borrow().volume)
    }

    /// The free space of the file system that holds the segments.
    pub fn disk_space(&self) -> Rc<DiskSpace> {
        Rc::clone(&self.files.location.borrow().disk_space)
    }

    /// Whether the segments are on another file system than the journal.
    pub fn is_on_other_disk(&self) -> bool {
        let location = self.files.location.borrow();
        !Rc::ptr_eq(&location.disk_space, location.volume.disk_space())
    }

    /// Invalidates all cached and trusted data when the files change. Reads in progress start again.
    pub(super) fn invalidate_cache(&self) {
        self.cold.forget(self.files.content.replace(self.cold.new_key()), None);
    }

    pub(super) fn path_of(&self, kind: FileKind, base_offset: i64) -> PathBuf {
        kind.path(&self.files.location.borrow().directory, base_offset)
    }

    /// Waits until a replacement of segment files has finished or failed.
    pub async fn wait_for_replacement(&self) {
        while matches!(*self.files.swap.borrow(), Swap::Running) {
            self.files.swap_ended.notified().await;
        }
    }

    /// The error of a segment replacement that failed halfway. The files are then not read until a restart.
    pub fn half_replaced(&self) -> Option<Corruption> {
        let Swap::Failed(corruption) = &*self.files.swap.borrow() else { return None };
        Some(corruption.clone())
    }
}
