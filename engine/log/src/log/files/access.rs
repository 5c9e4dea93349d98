//! The owner of where a log's files are, and of who may read, delete or replace them. A *swap* replaces segment files, for compaction
//! or for a move to another log directory.
//!
//! A reader waits for a swap to end, and starts again if the [`content`](Files::content) key has changed during its read. So a swap
//! [invalidates](Files::invalidate) after it begins and before it ends. Retention asks [`may_delete`](Files::may_delete).
//!
//! Invariants: no segment is read or deleted during a swap, and the content key changes whenever a file's name may get other bytes.
//! See the [lock order](crate::lock_order).

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::Notify;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::disk::DiskSpace;

use super::relocation::Relocation;
use crate::lock_order::{Held, Lock, OrderedLock};
use crate::log::ColdReader;
use crate::log::index::IndexLock;
use crate::log::state::FlushLock;
use crate::volume::Volume;

/// A backup takes all. Compaction takes one, so that it excludes a backup but not retention.
const PIN_PERMITS: usize = 2;

pub struct Files {
    location: RefCell<LogLocation>,
    /// The move to another log directory, if one is in progress.
    relocation: RefCell<Option<Rc<Relocation>>>,
    /// This log's key among the shard's spans, independent of the directory name. It changes when segments are
    /// replaced, which invalidates all cached data.
    content: Cell<u64>,
    swap: RefCell<Swap>,
    swap_ended: Notify,
    /// Keeps segment files from being deleted or replaced.
    pin: OrderedLock,
    /// Keeps a shutdown, and a truncation, which may reuse their names, from running amid the deletion of segments.
    deleting: OrderedLock,
    /// Sockets or a backup may hold pages of the batches below this offset.
    sent_below: Cell<Offset>,
}

/// The proof that retention and compaction leave every segment file as it is.
pub struct SegmentPin {
    _permit: Held,
}

/// The proof that nobody has pinned the files.
pub struct PinExclusion {
    _permit: Held,
}

/// The proof that the files of deleted segments are not being renamed by anyone else.
pub(crate) struct DeletionLock {
    _permit: Held,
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
    pub(crate) fn new(log: PartitionId, directory: PathBuf, volume: Rc<Volume>, content: u64) -> Files {
        let (location, content) = (RefCell::new(LogLocation::new(directory, volume)), Cell::new(content));
        let pin = OrderedLock::new(Lock::Pin, Some(log), PIN_PERMITS);
        let deleting = OrderedLock::new(Lock::Deletion, Some(log), 1);
        let (relocation, swap, swap_ended, sent_below) = Default::default();
        Files { location, relocation, content, swap, swap_ended, pin, deleting, sent_below }
    }

    /// `topic-N` in one of the log directories.
    pub(crate) fn directory(&self) -> PathBuf {
        self.location.borrow().directory.clone()
    }

    pub(crate) fn volume(&self) -> Rc<Volume> {
        Rc::clone(&self.location.borrow().volume)
    }

    /// The free space of the file system that holds the segments.
    pub fn disk_space(&self) -> Rc<DiskSpace> {
        Rc::clone(&self.location.borrow().disk_space)
    }

    /// Whether the segments are on another file system than the journal.
    pub fn is_on_other_disk(&self) -> bool {
        let location = self.location.borrow();
        !Rc::ptr_eq(&location.disk_space, &location.volume.disk_space)
    }

    pub(crate) fn path_of(&self, kind: FileKind, base_offset: Offset) -> PathBuf {
        kind.path_at(&self.location.borrow().directory, base_offset)
    }

    /// Makes the names in the log's directory durable.
    pub(crate) async fn sync_directory(&self) -> Result<(), IoFailure> {
        sync(self.volume().io(), &self.directory()).await
    }

    /// Records that the files are in another log directory now.
    pub(crate) fn move_to(&self, directory: PathBuf, volume: Rc<Volume>) {
        assert!(self.is_swapping(), "a log moves outside a swap");
        self.location.replace(LogLocation::new(directory, volume));
    }

    pub(crate) fn relocation(&self) -> Option<Rc<Relocation>> {
        self.relocation.borrow().clone()
    }

    pub fn set_relocation(&self, relocation: Option<Rc<Relocation>>) {
        self.relocation.replace(relocation);
    }

    /// The key of the files' present content, among the shard's spans.
    pub(crate) fn content(&self) -> u64 {
        self.content.get()
    }

    /// Drops all that the shard has validated of the files, because they change. Reads in progress start again.
    pub(crate) fn invalidate(&self, cache: &ColdReader) {
        cache.forget(self.content.replace(cache.new_key()), None);
    }

    /// Keeps every segment file from being deleted or replaced.
    pub(crate) async fn pin(&self) -> SegmentPin {
        SegmentPin { _permit: self.pin.acquire(PIN_PERMITS).await }
    }

    /// Keeps others from pinning the files. Retention goes on.
    pub async fn exclude_pins(&self) -> PinExclusion {
        PinExclusion { _permit: self.pin.acquire(1).await }
    }

    /// Whether segments may leave the log now.
    pub(crate) fn may_delete(&self) -> bool {
        !self.is_swapping() && !self.pin.is_exhausted()
    }

    pub(crate) async fn lock_deletions(&self) -> DeletionLock {
        DeletionLock { _permit: self.deleting.acquire(1).await }
    }

    /// Records that a socket (through sendfile) or a backup may hold the file's pages with the batches below offset `end`.
    pub fn note_sent_below(&self, end: Offset) {
        self.sent_below.set(self.sent_below.get().max(end));
    }

    /// Whether a truncation to `end` would change pages that others hold, so that it has to copy the segment.
    pub(crate) fn has_sent_from(&self, end: Offset) -> bool {
        end < self.sent_below.get()
    }

    /// Records that others hold no pages from `end` on, because a truncation has replaced the file or never shared them.
    pub(crate) fn note_truncated(&self, end: Offset) {
        self.sent_below.set(self.sent_below.get().min(end));
    }

    /// Whether a swap is running, or has failed.
    pub(crate) fn is_swapping(&self) -> bool {
        !matches!(*self.swap.borrow(), Swap::Idle)
    }

    /// After a failed swap, this and [`end_swap`](Self::end_swap) have no effect.
    pub(crate) fn begin_swap(&self, _: &FlushLock, _: &IndexLock) {
        assert!(!matches!(*self.swap.borrow(), Swap::Running), "two swaps of one log overlap");
        self.set_swap(Swap::Running);
    }

    pub(crate) fn end_swap(&self) {
        self.set_swap(Swap::Idle);
    }

    /// Keeps the files from being read or deleted until a restart.
    pub(crate) fn fail_swap(&self, corruption: Corruption) {
        self.set_swap(Swap::Failed(corruption));
    }

    /// Waits until a replacement of segment files has finished or failed.
    pub async fn wait_for_swap(&self) {
        while matches!(*self.swap.borrow(), Swap::Running) {
            self.swap_ended.notified().await;
        }
    }

    /// The error of a segment replacement that failed halfway. The files are then not read until a restart.
    pub fn failed_swap(&self) -> Option<Corruption> {
        let Swap::Failed(corruption) = &*self.swap.borrow() else { return None };
        Some(corruption.clone())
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
