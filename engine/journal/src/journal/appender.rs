//! A shard's handle of a journal: batches are queued here for the next commit, and their callers wait for it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_format::checkpoint::Amendment;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::reactor::sync::{Notify, OwnedPermit};
use thalweg_engine_io::reactor::{Boxed, Io};
use uuid::Uuid;

use super::commit::{Entry, used_bytes};
use super::file::{JournalFileId, Lane};
use super::pending::{CommitObserver, CommitTicket, Pending, Unobserved};
use super::queue::{Placement, Queue};
use super::space::Space;
use super::stream::Seat;
use super::writer::CommitWriter;
use crate::bounds::SWEEP_FREE_SPACE_DIVISOR;
use crate::disk::{DiskSpace, FailedMark};

/// The settings of one journal.
pub struct JournalSettings {
    pub dir: PathBuf,
    /// The journal id, which is random per log directory; see `commit`.
    pub journal: Uuid,
    pub seat: Rc<Seat>,
    pub lane: Lane,
    pub generation: u64,
    pub bytes_max: u64,
    /// Notified when the journal [needs a flush](Journal::needs_flush) that would free a file.
    pub checkpoint_wanted: Notify,
    /// The free space of the log directory. The journal's growth does not use its reserve.
    pub disk_space: Rc<DiskSpace>,
    /// The log directory's failure flag, which is set when this journal first fails.
    pub has_failed: FailedMark,
}

impl JournalSettings {
    #[inline]
    pub(super) fn queue(&self) -> &Queue {
        self.seat.queue(self.lane)
    }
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

/// One lane's journal in a directory, as one shard uses it. Cheap to share (`Rc`) within the shard.
pub struct Journal {
    settings: Rc<JournalSettings>,
    /// The files. Only the committer has them.
    pub(super) space: Option<Rc<Space>>,
    /// This shard's entries that wait for their commits, oldest first.
    pending: RefCell<VecDeque<Pending>>,
    /// The atomic commit that this shard is filling, and how many of its entries are still to come.
    reserved: Cell<Option<(Sequence, usize)>>,
    is_swept: Cell<bool>,
    /// Notified when the committer's news have been handled.
    updated: Notify,
}

impl Journal {
    /// On the committer, opens the journal on the files that recovery left (`files`), and starts its writing task. Any other shard
    /// waits for that.
    ///
    /// # Errors
    /// When the first file cannot be created.
    pub fn open<'a>(
        io: &'a Io,
        settings: JournalSettings,
        files: &'a [JournalFileId],
        first_file: FirstFile,
    ) -> Boxed<'a, Result<Rc<Journal>, IoFailure>> {
        Box::pin(async move {
            let settings = Rc::new(settings);
            let space = if settings.seat.is_committer() {
                let opened = open_files(io, &settings, files, first_file).await;
                settings.queue().note_opened(opened.as_ref().map(drop).map_err(IoFailure::clone));
                Some(opened?)
            } else {
                opened_by_committer(&settings).await?;
                None
            };
            let (pending, reserved, is_swept, updated) = Default::default();
            let journal = Rc::new(Journal { settings, space, pending, reserved, is_swept, updated });
            io.spawn("journal news", Rc::clone(&journal).follow_news()).detach();
            Ok(journal)
        })
    }

    #[inline]
    fn queue(&self) -> &Queue {
        self.settings.queue()
    }

    #[inline]
    fn seat(&self) -> usize {
        self.settings.seat.index
    }

    /// Creates the first file, if that was deferred. Only a journal that no other shard shares may defer it.
    pub async fn prepare(&self) -> Result<(), IoFailure> {
        let Some(space) = &self.space else { return Ok(()) };
        space.prepare_late().await
    }

    pub fn has_files(&self) -> bool {
        self.queue().fill().has_files
    }

    /// Whether `entries` with `bytes` in total can be written after the queued commits without a new file or a checkpoint.
    pub fn has_room_for(&self, entries: usize, bytes: usize) -> bool {
        self.queue().has_room_for(used_bytes(entries, bytes).next_multiple_of(PAGE_BYTES))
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
        self.add(entry, false, |pending, bytes| {
            pending.add(observer, Offset::new(end), bytes, Some(admitted))
        })
    }

    /// Queues an entry that its log applies only once it is durable. An amendment makes its commit atomic, so that it counts only
    /// together with all that was submitted before it.
    pub fn submit_ahead(&self, entry: Entry) -> Submitted {
        assert_eq!(self.lane(), Lane::Durable, "the cached lane may lose any part of its end");
        let is_atomic = Amendment::is_in(&entry.bytes);
        self.add(entry, is_atomic, |pending, bytes| {
            pending.add(Rc::new(Unobserved), Offset::default(), bytes, None)
        })
    }

    /// Returns a sequence above `floor`, and makes sure that the next entry joins no earlier commit. That entry is the first of
    /// `entries` with `bytes` in total.
    pub fn open_commit_after(&self, floor: Sequence, entries: usize, bytes: usize) -> Sequence {
        self.queue().open_commit_after(floor, entries, bytes)
    }

    fn add(&self, entry: Entry, is_atomic: bool, observe: impl FnOnce(&mut Pending, usize)) -> Submitted {
        let placement = match self.reserved.take() {
            Some((sequence, entries)) => {
                self.reserved.set((entries > 1).then_some((sequence, entries - 1)));
                Placement::Reserved(sequence)
            }
            None => Placement::Last { is_atomic },
        };
        let bytes = entry.bytes.len();
        let sequence = self.queue().push(self.seat(), entry, placement);
        let mut all = self.pending.borrow_mut();
        if all.back().is_none_or(|last| last.sequence != sequence) {
            all.push_back(Pending::new(sequence));
            if self.queue().is_finished() {
                // No writer is left to report the failure.
                self.queue().news[self.seat()].raise();
            }
        }
        let last = all.len() - 1;
        observe(&mut all[last], bytes);
        Submitted { sequence: sequence.get(), ticket: all[last].ticket.clone() }
    }

    /// Puts the next `entries` entries, which have `bytes` in total, into one atomic commit. The caller submits them without yielding.
    pub fn reserve_atomic(&self, entries: usize, bytes: usize) {
        assert_eq!(self.lane(), Lane::Durable, "the cached lane may lose any part of its end");
        self.cancel_reserved();
        self.reserved.set((entries > 0).then(|| (self.queue().reserve_atomic(entries, bytes), entries)));
        // If some entries go elsewhere, the commits of all shards would wait for them.
        self.queue().news[self.seat()].raise();
    }

    fn cancel_reserved(&self) {
        if let Some((sequence, entries)) = self.reserved.take() {
            self.queue().cancel_reserved(sequence, entries);
        }
    }

    /// Passes the outcomes of commits to this shard's observers, and the need for space to its storage.
    async fn follow_news(self: Rc<Self>) {
        let (_clear, queue) = (ClearPending(&self), self.queue());
        // The disk counts as full on this shard too while the committer finds it so.
        let mut blocked = None;
        loop {
            queue.news[self.seat()].wait().await;
            self.cancel_reserved();
            let block = || blocked.take().unwrap_or_else(|| self.settings.disk_space.block_commit());
            blocked = (self.space.is_none() && queue.is_blocked()).then(block);
            // In this order, a commit that has ended and is not committed has failed.
            let (ended, committed) = (queue.ended(), queue.committed());
            let next = || self.pending.borrow_mut().pop_front_if(|pending| pending.sequence <= ended);
            while let Some(pending) = next() {
                let failure = (pending.sequence > committed).then(|| self.failure());
                pending.finish(match failure {
                    None => Ok(()),
                    Some(Some(failure)) => Err(failure),
                    Some(None) => unreachable!("a commit fails only once its stream has failed"),
                });
            }
            if let Some(failure) = self.stuck() {
                self.pending.borrow().iter().for_each(|pending| pending.time_out(&failure));
            }
            if self.needs_flush() && self.oldest_full().is_some() {
                self.settings.checkpoint_wanted.notify_one();
            }
            self.updated.notify_all();
        }
    }

    /// The failure after which nothing more is acknowledged, if there was one.
    #[inline]
    pub fn failure(&self) -> Option<IoFailure> {
        self.settings.seat.failure()
    }

    /// The cause, if the next commit has waited for space for longer than its timeout. Queued commits are
    /// still written later.
    #[inline]
    pub fn stuck(&self) -> Option<IoFailure> {
        self.queue().stuck()
    }

    /// Everything up to this commit is durable. This shard's observers may not have been told yet.
    pub fn committed_sequence(&self) -> u64 {
        self.queue().committed().get()
    }

    /// Sequence that the next new commit will have.
    pub fn next_sequence(&self) -> u64 {
        self.queue().next_sequence().get()
    }

    /// Whether the journal is full enough that its oldest records should be flushed to segments now, and this shard has some of them.
    pub fn needs_flush(&self) -> bool {
        self.queue().needs_flush(self.seat())
    }

    /// Whether the journal is so full that appends would soon have to wait.
    #[inline]
    pub fn is_nearly_full(&self) -> bool {
        self.queue().is_nearly_full()
    }

    /// Bytes of all commits since the journal was opened, for [`release`](Self::release).
    pub fn committed_bytes(&self) -> u64 {
        self.queue().fill().committed_bytes
    }

    /// The sequence of the last commit in the oldest full file; None if no full file has needed commits.
    pub fn oldest_full(&self) -> Option<u64> {
        self.queue().fill().oldest_full.map(Sequence::get)
    }

    /// On the committer, deletes an unused journal file to free disk space. Returns whether there was one.
    pub async fn delete_unused_file(&self) -> bool {
        let Some(space) = &self.space else { return false };
        space.delete_unused_file().await
    }

    /// Reports that `logs` logs have to flush `bytes` in total to free the oldest file of a cached journal.
    /// Small flushes make it grow.
    pub fn note_forced_flush(&self, logs: usize, bytes: u64) {
        self.queue().note_forced_flush(logs, bytes);
        self.deliver_orders();
    }

    /// Lets a cached journal exceed its usual size for a while, to a total of at most `bytes_max`.
    pub fn allow_overflow(&self, bytes_max: u64) {
        self.queue().allow_overflow(bytes_max);
        self.deliver_orders();
    }

    fn deliver_orders(&self) {
        match &self.space {
            Some(space) => space.obey(),
            None => self.queue().ordered.raise(),
        }
    }

    /// On the committer, shrinks a cached journal that has grown by at most one file, once its load has dropped.
    pub async fn shrink(&self) {
        if let Some(space) = &self.space {
            space.shrink().await;
        }
    }

    /// Lets the journal grow as far as the disk has plenty of space, because this shard's sweep frees it more slowly than checkpoints
    /// do. Returns the size that it may reach.
    pub fn begin_sweep(&self) -> u64 {
        let spare_bytes = self.settings.disk_space.spare_bytes() / SWEEP_FREE_SPACE_DIVISOR;
        let bytes = (self.queue().fill().total_bytes + spare_bytes).min(self.settings.bytes_max);
        self.set_sweep(Some(bytes));
        bytes.max(self.queue().fill().wanted_bytes)
    }

    pub fn end_sweep(&self) {
        self.set_sweep(None);
    }

    fn set_sweep(&self, bytes: Option<u64>) {
        self.is_swept.set(bytes.is_some());
        self.queue().set_sweep(self.seat(), bytes);
        self.deliver_orders();
    }

    /// Whether this shard is in a sweep.
    pub fn is_swept(&self) -> bool {
        self.is_swept.get()
    }

    /// Declares that this shard needs no commit below `needed`. All those commits must have ended. The cached lane then frees the files
    /// that no shard needs; the flush that allows this began at `committed_bytes`.
    pub fn release(&self, needed: u64, committed_bytes: u64) {
        assert!(needed <= self.committed_sequence() + 1, "a commit is released before it has ended");
        self.queue().release(self.seat(), Sequence::new(needed), committed_bytes);
        self.deliver_orders();
    }

    /// On the committer, frees the durable lane's files that hold only commits below `needed`, where a durable checkpoint starts its
    /// replay. That checkpoint began at `committed_bytes`, and `interval_bytes` should be committed before the next one is needed.
    pub fn free(&self, needed: u64, committed_bytes: u64, interval_bytes: u64) {
        assert!(needed <= self.committed_sequence() + 1, "a commit is freed before it has ended");
        let Some(space) = &self.space else { unreachable!("only the committer writes checkpoints") };
        space.demand.hold_between_checkpoints(interval_bytes);
        space.release(Sequence::new(needed), committed_bytes);
    }

    /// Waits until this shard's commits are durable or have failed. The last shard to close also waits for the empty commit that
    /// records that.
    pub async fn close(&self) {
        let seat = &self.settings.seat;
        seat.close();
        while !self.pending.borrow().is_empty() || seat.are_all_closed() && !self.queue().is_finished() {
            self.updated.notified().await;
        }
    }

    /// On the committer, after the checkpoint of a clean shutdown: the next start does not need the journal's files.
    pub async fn mark_unneeded(&self) {
        if let Some(space) = &self.space {
            space.expectations.remove_all().await;
        }
    }
}

/// Opens the files on the committer, and starts the tasks that use them.
async fn open_files(
    io: &Io,
    settings: &Rc<JournalSettings>,
    files: &[JournalFileId],
    first_file: FirstFile,
) -> Result<Rc<Space>, IoFailure> {
    let space = Rc::new(Space::new(io, settings));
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
    space.publish();
    io.spawn("journal", CommitWriter::new(io, settings, &space).run()).detach();
    let (owned, committer) = (Rc::clone(&space), Committer(Rc::clone(settings)));
    let obey = async move {
        let committer = committer;
        loop {
            committer.0.queue().ordered.wait().await;
            owned.obey();
        }
    };
    io.spawn("journal space", obey).detach();
    Ok(space)
}

async fn opened_by_committer(settings: &JournalSettings) -> Result<(), IoFailure> {
    if settings.lane == Lane::Cached {
        settings.seat.want_cached_journal();
    }
    loop {
        match settings.queue().opened() {
            Some(outcome) => return outcome,
            None => settings.queue().news[settings.seat.index].wait().await,
        }
    }
}

/// Tells the other shards when the committer's tasks are cancelled.
struct Committer(Rc<JournalSettings>);

impl Drop for Committer {
    fn drop(&mut self) {
        self.0.seat.abandon(&self.0.dir);
    }
}

/// Drops the pending entries when the shard stops. They hold their logs, which hold this journal, so that none of them would be freed.
struct ClearPending<'a>(&'a Journal);

impl Drop for ClearPending<'_> {
    fn drop(&mut self) {
        drop(self.0.pending.take());
    }
}
