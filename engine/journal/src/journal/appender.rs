//! The append side of a journal: batches are queued here for the next commit, and their callers wait for it.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_format::checkpoint::Amendment;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::ShardId;
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::reactor::sync::{Notify, OwnedPermit};
use thalweg_engine_io::reactor::{Boxed, Io};
use uuid::Uuid;

use super::commit::{Entry, used_bytes};
use super::file::{JournalFileId, Lane};
use super::group::{CommitObserver, CommitTicket, Group, Unobserved};
use super::space::Space;
use super::writer::CommitWriter;
use crate::bounds::{COMMITS_IN_FLIGHT_MAX, CONCURRENT_COMMIT_BYTES_MIN};
use crate::disk::{DiskSpace, FailedMark};

/// The settings of one journal.
pub struct JournalSettings {
    pub dir: PathBuf,
    /// The journal id, which is random per log directory; see `commit`.
    pub journal: Uuid,
    pub shard: ShardId,
    pub lane: Lane,
    pub generation: u64,
    pub bytes_max: u64,
    /// Notified when half of the journal is in use or, in the cached lane, when a commit waits for space.
    pub checkpoint_wanted: Notify,
    /// The free space of the log directory. The journal's growth does not use its reserve.
    pub disk_space: Rc<DiskSpace>,
    /// The log directory's failure flag, which is set when this journal first fails.
    pub has_failed: FailedMark,
}

/// When a journal that finds no file creates one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstFile {
    Now,
    /// Now, but without pre-writing it. That shortens the start, and slows the commits that first fill the file.
    Unwritten,
    /// In [`Journal::prepare`], or else with the first commit.
    Deferred,
}

/// The commit that a submitted entry has joined.
pub struct Submitted {
    /// Sequence of the commit that contains the entry.
    pub sequence: u64,
    pub ticket: CommitTicket,
}

/// One journal of a shard in a directory. Cheap to share (`Rc`) within the shard.
pub struct Journal {
    pub(super) io: Io,
    pub(super) settings: Rc<JournalSettings>,
    pub(super) space: Rc<Space>,
    pub(super) queue: RefCell<VecDeque<Group>>,
    next_sequence: Cell<Sequence>,
    /// Everything up to this commit is durable, without a gap.
    pub(super) committed_sequence: Cell<Sequence>,
    /// Commits that are being written.
    pub(super) in_flight: Cell<usize>,
    pub(super) failure: RefCell<Option<IoFailure>>,
    /// Set while the next commit has waited too long for journal or disk space. New appends are rejected meanwhile.
    pub(super) stuck: RefCell<Option<IoFailure>>,
    pub(super) closing: Cell<bool>,
    pub(super) work: Notify,
    idle: Notify,
}

impl Journal {
    /// Opens the journal on the files that recovery left (`files`), and starts its writing task.
    ///
    /// # Errors
    /// When the first file cannot be created.
    pub async fn open(
        io: &Io,
        settings: JournalSettings,
        files: &[JournalFileId],
    ) -> Result<Rc<Journal>, IoFailure> {
        Journal::open_with(io, settings, files, FirstFile::Now).await
    }

    pub fn open_with<'a>(
        io: &'a Io,
        settings: JournalSettings,
        files: &'a [JournalFileId],
        first_file: FirstFile,
    ) -> Boxed<'a, Result<Rc<Journal>, IoFailure>> {
        Box::pin(async move {
            let settings = Rc::new(settings);
            let space = Rc::new(Space::new(io, &settings));
            for id in files {
                match settings.lane {
                    Lane::Durable => drop(space.adopt(*id).await?),
                    Lane::Cached => space.discard(*id).await,
                }
            }
            match first_file {
                FirstFile::Now => space.prepare().await?,
                FirstFile::Unwritten => space.prepare_unwritten().await?,
                FirstFile::Deferred => (),
            }
            let journal = Rc::new(Journal {
                io: io.clone(),
                settings,
                space,
                queue: RefCell::new(VecDeque::new()),
                next_sequence: Cell::new(Sequence::new(1)),
                committed_sequence: Cell::new(Sequence::NONE),
                in_flight: Cell::new(0),
                failure: RefCell::new(None),
                stuck: RefCell::new(None),
                closing: Cell::new(false),
                work: Notify::new(),
                idle: Notify::new(),
            });
            io.spawn("journal", Rc::clone(&journal).write_commits()).detach();
            Ok(journal)
        })
    }

    /// Creates the first file, if that was deferred.
    pub async fn prepare(&self) -> Result<(), IoFailure> {
        self.space.prepare_late().await
    }

    pub fn has_files(&self) -> bool {
        self.space.has_files()
    }

    /// Whether `entries` with `bytes` in total can be written after the queued commits without a new file or a checkpoint.
    pub fn has_room_for(&self, entries: usize, bytes: usize) -> bool {
        let queue = self.queue.borrow();
        let commits =
            queue.iter().map(|group| (group.entries.len(), group.payload_bytes)).chain([(entries, bytes)]);
        let padded = commits.map(|(entries, bytes)| used_bytes(entries, bytes).next_multiple_of(PAGE_BYTES));
        !self.space.is_awaited() && self.space.has_room_for(padded.sum())
    }

    pub fn dir(&self) -> &Path {
        &self.settings.dir
    }

    #[inline]
    pub fn lane(&self) -> Lane {
        self.settings.lane
    }

    /// Queues a batch, whose offsets are assigned, for the next commit. It never waits: the caller has
    /// already acquired the permit `admitted`, which is released when the commit ends.
    pub fn submit(
        &self,
        entry: Entry,
        end: i64,
        observer: Rc<dyn CommitObserver>,
        admitted: OwnedPermit,
    ) -> Submitted {
        self.add(entry, observer, Offset::new(end), Some(admitted))
    }

    /// Queues an entry that its log applies only once it is durable. An amendment makes its commit atomic, so that it counts only
    /// together with all that was submitted before it.
    pub fn submit_ahead(&self, entry: Entry) -> Submitted {
        assert_eq!(self.lane(), Lane::Durable, "the cached lane may lose any part of its end");
        self.open_group(1, entry.bytes.len()).is_atomic |= Amendment::is_in(&entry.bytes);
        self.add(entry, Rc::new(Unobserved), Offset::default(), None)
    }

    /// Makes sure that the next entry joins a commit after `floor`, and returns its sequence. It is the first of `entries` with
    /// `bytes` in total, and the caller submits it without yielding.
    pub fn open_commit_after(&self, floor: Sequence, entries: usize, bytes: usize) -> Sequence {
        while self.open_group(entries, bytes).sequence <= floor {
            self.queue.borrow_mut().push_back(self.new_group());
        }
        self.open_group(entries, bytes).sequence
    }

    fn add(
        &self,
        entry: Entry,
        observer: Rc<dyn CommitObserver>,
        end: Offset,
        admitted: Option<OwnedPermit>,
    ) -> Submitted {
        let mut group = self.open_group(1, entry.bytes.len());
        group.add(entry, observer, end, admitted);
        let submitted = Submitted { sequence: group.sequence.get(), ticket: group.ticket.clone() };
        drop(group);
        if self.may_start() {
            self.work.notify_all();
        }
        submitted
    }

    /// Puts the next `entries` entries, which have `bytes` in total, into one atomic commit. The caller submits them without yielding.
    pub fn reserve_atomic(&self, entries: usize, bytes: usize) {
        assert_eq!(self.lane(), Lane::Durable, "the cached lane may lose any part of its end");
        let mut group = self.open_group(entries, bytes);
        (group.is_atomic, group.reserved_entries) = (true, entries);
    }

    /// The last queued group, or a new one if that has no room for these entries.
    fn open_group(&self, entries: usize, bytes: usize) -> RefMut<'_, Group> {
        let mut queue = self.queue.borrow_mut();
        if !queue.back().is_some_and(|group| group.takes(entries, bytes)) {
            queue.push_back(self.new_group());
        }
        let last = queue.len() - 1;
        RefMut::map(queue, |queue| &mut queue[last])
    }

    pub(super) fn new_group(&self) -> Group {
        Group::new(self.next_sequence.replace(self.next_sequence.get().next()))
    }

    /// Whether the next commit may start. It may if none is in flight, and otherwise only if it is large
    /// enough, since each write costs the device and this core about the same. The cached lane has one commit
    /// in flight, because the kernel serializes buffered writes to a file.
    ///
    /// An atomic commit waits for all earlier ones. If one of them were lost, its entries would continue only some of their logs.
    pub(super) fn may_start(&self) -> bool {
        let in_flight = self.in_flight.get();
        let queue = self.queue.borrow();
        let Some(next) = queue.front() else { return false };
        in_flight == 0
            || in_flight < COMMITS_IN_FLIGHT_MAX
                && self.lane() == Lane::Durable
                && !next.is_atomic
                && (next.payload_bytes >= CONCURRENT_COMMIT_BYTES_MIN || queue.len() > 1)
    }

    /// The failure after which nothing more is acknowledged, if there was one.
    #[inline]
    pub fn failure(&self) -> Option<IoFailure> {
        self.failure.borrow().clone()
    }

    /// The cause, if the next commit has waited for space for longer than its timeout. Queued commits are
    /// still written later.
    #[inline]
    pub fn stuck(&self) -> Option<IoFailure> {
        self.stuck.borrow().clone()
    }

    /// Records that a commit has failed. Nothing is acknowledged after that.
    pub(super) fn fail(&self, failure: &IoFailure) {
        self.settings.has_failed.set();
        if self.failure.borrow_mut().replace(failure.clone()).is_none() {
            tracing::error!(
                event = "journal_failed",
                "Log directory {} rejects writes after a journal I/O error: {failure}. {} and restart the broker",
                self.dir().display(),
                failure.remedy()
            );
        }
    }

    /// Stops acknowledging, as after a failed commit. It is called when another sync in the log directory fails.
    pub fn fence(&self, failure: &IoFailure) {
        self.failure.borrow_mut().get_or_insert_with(|| failure.clone());
        self.work.notify_all();
        self.space.interrupt(failure);
    }

    pub fn committed_sequence(&self) -> u64 {
        self.committed_sequence.get().get()
    }

    /// Sequence that the next new commit will have.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence.get().get()
    }

    pub fn generation(&self) -> u64 {
        self.settings.generation
    }

    /// Whether the journal is full enough that its oldest records should be flushed to segments now.
    pub fn needs_flush(&self) -> bool {
        self.space.needs_flush()
    }

    /// Whether the journal is so full that appends would soon have to wait.
    pub fn is_nearly_full(&self) -> bool {
        self.space.is_nearly_full()
    }

    /// Bytes of all commits since the journal was opened, for [`release`](Self::release).
    pub fn committed_bytes(&self) -> u64 {
        self.space.demand.committed_bytes()
    }

    /// The sequence of the last commit in the oldest full file; None if no full file has needed commits.
    pub fn oldest_full(&self) -> Option<u64> {
        self.space.oldest_full().map(|last| last.get())
    }

    /// Deletes an unused journal file to free disk space. Returns whether there was one.
    pub async fn delete_unused_file(&self) -> bool {
        self.space.delete_unused_file().await
    }

    /// Reports that `logs` logs have to flush `bytes` in total to free the oldest file of a cached journal.
    /// Small flushes make it grow.
    pub fn note_forced_flush(&self, logs: usize, bytes: u64) {
        self.space.cached_size.note_forced_flush(logs, bytes);
    }

    /// Lets a cached journal exceed its usual size for a while, to a total of at most `bytes_max`.
    pub fn allow_overflow(&self, bytes_max: u64) {
        self.space.allow_overflow(bytes_max);
    }

    /// Shrinks a cached journal that has grown by at most one file, once its load has dropped.
    pub async fn shrink(&self) {
        self.space.shrink().await;
    }

    /// From the next release on, the target size lets `bytes` be committed before a checkpoint is needed.
    pub fn hold_between_checkpoints(&self, bytes: u64) {
        self.space.demand.hold_between_checkpoints(bytes);
    }

    /// Lets the journal grow, because a sweep frees it more slowly than checkpoints do. Returns the size that it may reach.
    pub fn begin_sweep(&self) -> u64 {
        self.space.begin_sweep()
    }

    pub fn end_sweep(&self) {
        self.space.demand.sweep_bytes.set(None);
    }

    pub fn is_swept(&self) -> bool {
        self.space.is_swept()
    }

    /// Frees the files that hold only commits below `needed`. The checkpoint that allows this began at
    /// `committed_bytes`. All those commits must have ended.
    pub fn release(&self, needed: u64, committed_bytes: u64) {
        assert!(needed <= self.committed_sequence() + 1, "a commit is released before it has ended");
        self.space.release(Sequence::new(needed), committed_bytes);
    }

    /// Waits until all submitted commits are durable or have failed, records that with an empty commit, and
    /// ends the writer task.
    pub async fn close(&self) {
        self.closing.set(true);
        self.work.notify_all();
        while !self.queue.borrow().is_empty() || self.closing.get() {
            self.idle.notified().await;
        }
    }

    /// After the checkpoint of a clean shutdown: the next start does not need the journal's files.
    pub async fn mark_unneeded(&self) {
        self.space.expectations.remove_all().await;
    }

    async fn write_commits(self: Rc<Self>) {
        let _clear = ClearQueue(&self);
        CommitWriter::new(Rc::clone(&self)).run().await;
        self.closing.set(false);
        self.idle.notify_all();
    }
}

/// Drops the queued commits when the writer task is cancelled. They hold their logs, which hold this journal, so that none of
/// them would be freed.
struct ClearQueue<'a>(&'a Journal);

impl Drop for ClearQueue<'_> {
    fn drop(&mut self) {
        drop(self.0.queue.take());
    }
}
