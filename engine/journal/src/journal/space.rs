//! Journal space allocation: the file and position of the next commit.
//!
//! Invariants: a file is written sequentially, and is not reused until all of its contents are in synced
//! segments under a durable checkpoint (`release`). Files are pre-written with zeros before their first use,
//! so that a durable write does not have to journal file-system metadata. That is only an optimisation, and
//! no commit waits for it: blocks that are not pre-written in time are allocated, also read as zeros, and are
//! first written by commits.
//!
//! The cached lane's files are only allocated. Its commits go to the page cache, and are not needed once
//! their batches have been written to segments.
//!
//! Only the committer has the files. It [publishes](Space::publish) after each change how full they are, and [obeys](Space::obey) what the
//! shards order.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::unit::{Position, Sequence};
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, FileUsers, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::sync::Notify;
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_io::small_file::sync;

use super::appender::JournalSettings;
use super::cached_size::CachedSize;
use super::demand::Demand;
use super::expectation::Expectations;
use super::file::{self, FIRST_COMMIT, JournalFileId, Lane};
use super::overflow::Overflow;
use super::queue::{Fill, Orders};
use crate::bounds::{
    CACHED_JOURNAL_FILES, GROWN_JOURNAL_FLUSH_PERCENT, JOURNAL_FILE_BYTES, JOURNAL_FIRST_FILE_BYTES,
    JOURNAL_FLUSH_PERCENT, JOURNAL_NEARLY_FULL_PERCENT, JOURNAL_PREWRITE_BYTES, JOURNAL_RETRY_MS,
    JOURNAL_SMALL_FILE_BYTES, PREWRITE_AHEAD_BYTES, PREWRITE_PAUSE_MAX, PREWRITE_PAUSE_SHARE,
    PREWRITE_UNTIL_SHARE, SWEEP_PREWRITTEN_AT_SHARE,
};
use crate::canary::Canary;
use crate::disk::SpaceClaim;

/// The file and position for one commit.
#[derive(Clone)]
pub(super) struct Slot {
    pub file: File,
    pub path: Rc<Path>,
    pub position: Position,
}

struct JournalFile {
    id: JournalFileId,
    file: File,
    path: Rc<Path>,
    bytes: u64,
    /// Sequence of the file's last commit; `NONE` if none of its commits is needed.
    last_sequence: Sequence,
}

impl JournalFile {
    fn is_free(&self) -> bool {
        self.last_sequence == Sequence::NONE
    }

    fn has_room(&self, at: Position, bytes: usize) -> bool {
        at + bytes <= Position::new(self.bytes)
    }
}

pub(super) struct Space {
    io: Io,
    settings: Rc<JournalSettings>,
    pub demand: Demand,
    cached_size: CachedSize,
    overflow: Overflow,
    files: RefCell<Vec<JournalFile>>,
    /// Index of the file being written, and where in it the next commit goes.
    active: Cell<Option<(usize, Position)>>,
    growing: Cell<bool>,
    /// The disk space claimed for the file that is about to be allocated.
    growth_claim: Cell<Option<SpaceClaim>>,
    /// A commit is waiting for space.
    awaited: Cell<bool>,
    /// The last attempt to grow failed. The failure is logged only once.
    growth_failed: Cell<bool>,
    next_number: Cell<u32>,
    changed: Notify,
    pub expectations: Rc<Expectations>,
}

impl Space {
    pub fn new(io: &Io, settings: &Rc<JournalSettings>) -> Space {
        Space {
            io: io.clone(),
            settings: Rc::clone(settings),
            demand: Demand::new(settings.bytes_max),
            cached_size: CachedSize::new(settings.bytes_max),
            overflow: Overflow::default(),
            files: RefCell::new(Vec::new()),
            active: Cell::new(None),
            growing: Cell::new(false),
            growth_claim: Cell::new(None),
            awaited: Cell::new(false),
            growth_failed: Cell::new(false),
            next_number: Cell::new(0),
            changed: Notify::new(),
            expectations: Expectations::new(io, settings.dir.clone(), settings.generation),
        }
    }

    /// Reuses a file that recovery has finished with. Returns false if its header does not belong to this journal.
    pub async fn adopt(&self, id: JournalFileId) -> Result<bool, IoFailure> {
        let path: Rc<Path> = self.settings.dir.join(id.file_name()).into();
        let file = self.io.open(&*path, OpenMode::Direct).await.context("open", &*path)?;
        let (read, page) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
        read.context("read", &*path)?;
        let bytes = file.len().context("stat", &*path)? / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        if file::decode_header(&page) != Some(self.settings.journal) || bytes <= FIRST_COMMIT {
            return Ok(false);
        }
        // A killed process may have created the file without syncing it. A power loss would then take its header or its length.
        file.sync().await.context("sync", &*path)?;
        self.expectations.add(id).await;
        self.next_number.set(self.next_number.get().max(id.number + 1));
        self.files.borrow_mut().push(JournalFile { id, file, path, bytes, last_sequence: Sequence::NONE });
        Ok(true)
    }

    /// Deletes a cached-lane file that recovery has finished with, instead of reusing it: a new one is quick
    /// to create, and the old one may be large.
    pub async fn discard(&self, id: JournalFileId) {
        // If the file remains or reappears after a power loss, its commits are of an old generation and are ignored.
        let _ = self.io.unlink(self.settings.dir.join(id.file_name())).await;
    }

    /// Creates the first file when none was adopted.
    pub async fn prepare(&self) -> Result<(), IoFailure> {
        if self.has_files() {
            return Ok(());
        }
        self.grow_first(self.next_file_bytes()).await
    }

    /// Like [`prepare`](Self::prepare), but skips the pre-write, as if a commit were waiting for the file.
    pub async fn prepare_unwritten(&self) -> Result<(), IoFailure> {
        self.awaited.set(true);
        let prepared = self.prepare().await;
        self.awaited.set(false);
        prepared
    }

    /// Creates the first file. If `bytes` do not fit, it falls back to a small one: a broker on a full disk
    /// must start, so that topics can be deleted.
    async fn grow_first(&self, bytes: u64) -> Result<(), IoFailure> {
        match self.grow(bytes).await {
            Err(failure)
                if failure.is_no_space()
                    && self.settings.lane == Lane::Durable
                    && self.settings.seat.number().0 > 0 =>
            {
                self.grow(JOURNAL_SMALL_FILE_BYTES).await
            }
            grown => grown,
        }
    }

    /// Like [`prepare`](Self::prepare), while the broker runs. Many shards may call it at once, and must not
    /// use up the disk's reserve.
    pub async fn prepare_late(&self) -> Result<(), IoFailure> {
        while !self.has_files() && self.growing.get() {
            self.changed.notified().await;
        }
        if self.has_files() {
            return Ok(());
        }
        let bytes = if self.claim_next_file() { self.next_file_bytes() } else { JOURNAL_SMALL_FILE_BYTES };
        self.grow_first(bytes).await
    }

    /// Tells all shards how full the files are.
    pub fn publish(&self) {
        self.settings.queue().publish(Fill {
            has_files: self.has_files(),
            is_half_full: self.needs_flush(),
            is_nearly_full: self.is_nearly_full(),
            is_awaited: self.awaited.get(),
            room_bytes: self.room_bytes(),
            oldest_full: self.oldest_full(),
            committed_bytes: self.demand.committed_bytes(),
            total_bytes: self.total_bytes(),
            wanted_bytes: self.demand.wanted_bytes(),
        });
    }

    /// Carries out what the shards have ordered. A commit that waits for space then looks again, also for a failure of the stream.
    pub fn obey(&self) {
        let Orders { free, forced_flush, overflow_bytes_max, sweep_bytes } =
            self.settings.queue().take_orders();
        if let Some((logs, bytes)) = forced_flush {
            self.cached_size.note_forced_flush(logs, bytes);
        }
        if let Some(bytes_max) = overflow_bytes_max {
            self.overflow.note_stall(self.used_bytes(), bytes_max);
        }
        if let Some(bytes) = sweep_bytes {
            self.demand.sweep_bytes.set(bytes);
        }
        match free {
            Some((needed, committed_bytes)) => self.release(needed, committed_bytes),
            None => self.announce(),
        }
    }

    fn announce(&self) {
        self.publish();
        self.changed.notify_all();
    }

    fn has_files(&self) -> bool {
        !self.files.borrow().is_empty()
    }

    /// Waits for `bytes` of journal space for the commit with this sequence.
    pub async fn take(self: &Rc<Self>, bytes: usize, sequence: Sequence) -> Result<Slot, IoFailure> {
        loop {
            // After a failure, no checkpoint will free any space.
            let taken =
                self.take_now(bytes, sequence).map(Ok).or_else(|| self.settings.seat.failure().map(Err));
            self.awaited.set(taken.is_none());
            self.publish();
            if let Some(taken) = taken {
                return taken;
            }
            let changed = self.changed.notified();
            // The journal exceeds its limit if no file is large enough for the commit, because no checkpoint
            // would help then.
            if !self.growing.get() && (self.claim_growth() || !self.could_fit(bytes)) {
                match self.grow_for(bytes).await {
                    // A checkpoint will free an existing file, so the acknowledged records need no new one.
                    Err(_) if self.could_fit(bytes) => self.pause().await,
                    // Waiting requests time out, but a temporary shortage must not fail the journal for all
                    // other commits.
                    Err(failure) if failure.is_shortage() => self.pause().await,
                    grown => grown?,
                }
            } else {
                changed.await;
            }
        }
    }

    /// Returns space for a commit if some is free now. It may also start creating the next file.
    pub fn take_now(self: &Rc<Self>, bytes: usize, sequence: Sequence) -> Option<Slot> {
        let slot = self.find(bytes, sequence)?;
        self.grow_ahead();
        self.publish();
        Some(slot)
    }

    /// The largest commit that fits the existing files now.
    fn room_bytes(&self) -> u64 {
        let files = self.files.borrow();
        let in_active = self.active.get().map(|(index, at)| files[index].bytes - at.get());
        let in_free = files.iter().filter(|file| file.is_free()).map(|file| file.bytes - FIRST_COMMIT);
        in_free.chain(in_active).max().unwrap_or(0)
    }

    /// Where the last commit ends.
    pub fn end(&self) -> Option<Slot> {
        let (index, position) = self.active.get()?;
        let file = &self.files.borrow()[index];
        Some(Slot { file: file.file.clone(), path: Rc::clone(&file.path), position })
    }

    fn find(&self, bytes: usize, sequence: Sequence) -> Option<Slot> {
        let here = self.active.get().filter(|(index, at)| self.files.borrow()[*index].has_room(*at, bytes));
        // The files that a stall has added remain for a while, but only another stall may fill them.
        if here.is_none() && self.settings.lane == Lane::Cached && self.used_bytes() > self.bytes_max() {
            return None;
        }
        let mut files = self.files.borrow_mut();
        let (index, position) = match here {
            Some(place) => place,
            None => {
                let fits =
                    |file: &JournalFile| file.is_free() && file.has_room(Position::new(FIRST_COMMIT), bytes);
                (self.first_private(&mut files, fits)?, Position::new(FIRST_COMMIT))
            }
        };
        self.active.set(Some((index, position + bytes)));
        self.demand.commit(bytes as u64);
        let file = &mut files[index];
        assert!(position.is_page_aligned() && bytes.is_multiple_of(PAGE_BYTES), "a commit shares a page");
        assert!(position > Position::new(FIRST_COMMIT) || file.is_free(), "a needed journal file is reused");
        file.last_sequence = sequence;
        Some(Slot { file: file.file.clone(), path: Rc::clone(&file.path), position })
    }

    /// The first file that `fits` and may be overwritten. A file with another hard link or a reader is deleted instead.
    fn first_private(
        &self,
        files: &mut Vec<JournalFile>,
        fits: impl Fn(&JournalFile) -> bool,
    ) -> Option<usize> {
        loop {
            let index = files.iter().position(&fits)?;
            if !files[index].file.users().is_ok_and(FileUsers::is_shared)
                || Canary::SharedJournalReused.is_active()
            {
                return Some(index);
            }
            let (io, expectations) = (self.io.clone(), Rc::clone(&self.expectations));
            let shared = self.detach_file(files, index);
            // If the deletion fails, no harm is done: none of the file's commits is needed.
            let delete =
                async move { expectations.remove(shared.id).await && io.unlink(&*shared.path).await.is_ok() };
            self.io.spawn("journal deletion", delete).detach();
        }
    }

    /// Starts a new file in the background when the last free one is in use and the journal is below its
    /// target size. If the checkpoint that should free a file is late, the journal may grow up to its limit.
    fn grow_ahead(self: &Rc<Self>) {
        let free = self.files.borrow().iter().any(|file| file.is_free());
        let is_late = self.used_share() > 0.75;
        let bytes_max = if is_late { self.bytes_max() } else { self.demand.wanted_bytes() };
        // During a sweep the journal is certain to grow, and an early start leaves more time for the pre-write.
        let is_due = !free && self.total_bytes() < bytes_max && (self.used_share() > 0.5 || self.is_swept());
        if !is_due || self.growing.get() || !self.claim_growth() {
            return;
        }
        // The flag is set before the task is first polled, because another commit may come in between.
        self.growing.set(true);
        let space = Rc::clone(self);
        self.io
            .spawn("journal growth", async move {
                // Not fatal: commits wait for a checkpoint to free a file instead.
                let _ = space.grow(space.next_file_bytes()).await;
            })
            .detach();
    }

    fn is_swept(&self) -> bool {
        self.demand.sweep_bytes.get().is_some()
    }

    /// Claims disk space for the next file, if the journal is below its limit and the disk's reserve stays untouched.
    fn claim_growth(&self) -> bool {
        self.total_bytes() < self.bytes_max() && self.claim_next_file()
    }

    /// If it returns true, the caller has to [`grow`](Self::grow).
    fn claim_next_file(&self) -> bool {
        let claim = self.settings.disk_space.claim_spare(self.next_file_bytes());
        let has_room = claim.is_some();
        self.growth_claim.set(claim);
        has_room
    }

    /// Deletes an unused file because the disk is full. The journal grows again when there is space.
    pub async fn delete_unused_file(&self) -> bool {
        let Some(idle) = self.drop_idle() else { return false };
        self.publish();
        tracing::warn!("Deleting unused journal file {} to free space on a full disk", idle.path.display());
        self.expectations.remove(idle.id).await && self.io.unlink(&*idle.path).await.is_ok()
    }

    /// Deletes one file of a cached journal that has grown, once flushes keep up again or its overflow has ended.
    pub async fn shrink(&self) {
        self.cached_size.decay();
        let has_grown = self.settings.lane == Lane::Cached && self.total_bytes() > self.cached_size.bytes();
        let has_overflowed = self.total_bytes() > self.bytes_max() + self.next_file_bytes();
        let idle = if has_grown && (has_overflowed || !self.needs_flush()) { self.drop_idle() } else { None };
        self.publish();
        if let Some(idle) = idle
            && self.expectations.remove(idle.id).await
        {
            // If the deletion fails, the next start ignores the file as one of an old generation.
            let _ = self.io.unlink(&*idle.path).await;
        }
    }

    /// Removes the largest unused file from the list. One file of the maximum size stays, because the largest
    /// commit may need it.
    fn drop_idle(&self) -> Option<JournalFile> {
        let mut files = self.files.borrow_mut();
        let most = files.iter().map(|file| file.bytes).max().unwrap_or(0);
        let is_only = files.iter().filter(|file| file.bytes == most).count() == 1;
        let is_spare = |file: &JournalFile| file.is_free() && !(is_only && file.bytes == most);
        let idle = files.iter().enumerate().filter(|(_, file)| is_spare(file));
        let (index, _) = idle.max_by_key(|(_, file)| file.bytes)?;
        Some(self.detach_file(&mut files, index))
    }

    /// Removes a file from the list. It must not be the active one.
    fn detach_file(&self, files: &mut Vec<JournalFile>, index: usize) -> JournalFile {
        assert!(files[index].is_free(), "a needed journal file is deleted");
        if let Some((active, position)) = self.active.get().filter(|(active, _)| *active > index) {
            self.active.set(Some((active - 1, position)));
        }
        files.remove(index)
    }

    /// The next file doubles the journal, so that a new journal does not pre-write files long before it needs
    /// them. The total exceeds the limit by at most the minimum file size.
    fn next_file_bytes(&self) -> u64 {
        let total = self.total_bytes();
        let bytes = total.min(self.bytes_max().saturating_sub(total));
        let most = match self.settings.lane {
            Lane::Durable => JOURNAL_FILE_BYTES,
            // Cached files need no pre-writing, and small ones can be reused sooner.
            Lane::Cached => (self.cached_size.bytes_max() / CACHED_JOURNAL_FILES).max(2 * PAGE_BYTES as u64),
        };
        bytes.clamp(JOURNAL_FIRST_FILE_BYTES.min(most), most).next_multiple_of(PAGE_BYTES as u64)
    }

    /// The limit on the total size of the files. Only a file for a single oversized commit may exceed it.
    fn bytes_max(&self) -> u64 {
        match self.settings.lane {
            Lane::Durable => self.settings.bytes_max,
            Lane::Cached => self.cached_size.bytes_max().max(self.overflow.bytes_max()),
        }
    }

    fn could_fit(&self, bytes: usize) -> bool {
        self.files.borrow().iter().any(|file| file.has_room(Position::new(FIRST_COMMIT), bytes))
    }

    /// Waits until a file is freed, but only briefly, because there is no notification when disk space becomes free.
    async fn pause(&self) {
        let changed = self.changed.notified();
        let _ = self.io.timeout(Duration::from_millis(JOURNAL_RETRY_MS), changed).await;
    }

    /// The used fraction of the active file, from 0 to 1.
    fn used_share(&self) -> f64 {
        let Some((index, position)) = self.active.get() else { return 0.0 };
        position.get() as f64 / self.files.borrow()[index].bytes as f64
    }

    /// Creates a file of the usual size. If the disk has no space for that and no existing file is large
    /// enough, it creates one just for this commit.
    async fn grow_for(&self, bytes: usize) -> Result<(), IoFailure> {
        let least = (FIRST_COMMIT + bytes as u64).next_multiple_of(PAGE_BYTES as u64);
        let wanted = self.next_file_bytes().max(least);
        let grown = self.grow(wanted).await;
        let is_short = grown.as_ref().is_err_and(IoFailure::is_no_space);
        if is_short && least < wanted && !self.could_fit(bytes) { self.grow(least).await } else { grown }
    }

    async fn grow(&self, bytes: u64) -> Result<(), IoFailure> {
        self.growing.set(true);
        let (shard, lane) = (self.settings.seat.number(), self.settings.lane);
        let id = JournalFileId { shard, lane, number: self.next_number.get() };
        self.next_number.set(id.number + 1);
        let grown = self.create(id, bytes).await;
        self.growing.set(false);
        self.changed.notify_all();
        if let Err(failure) = &grown {
            if !self.growth_failed.replace(true) {
                tracing::warn!("Failed to extend the journal in {}: {failure}", self.settings.dir.display());
            }
            // A partly created file only wastes space.
            self.discard(id).await;
        }
        self.files.borrow_mut().push(grown?);
        self.growth_failed.set(false);
        self.publish();
        Ok(())
    }

    /// Creates a journal file with all blocks allocated. In the durable lane, the file and its header are synced.
    async fn create(&self, id: JournalFileId, bytes: u64) -> Result<JournalFile, IoFailure> {
        let path: Rc<Path> = self.settings.dir.join(id.file_name()).into();
        let (header, claim) = (file::encode_header(self.settings.journal).freeze(), self.growth_claim.take());
        if self.settings.lane == Lane::Cached {
            let file = self.io.open(&*path, OpenMode::BufferedCreate).await.context("create", &*path)?;
            file.allocate(0, bytes, true).await.context("allocate", &*path)?;
            file.write_at(header, 0, false).await.context("write", &*path)?;
            self.expectations.add_unsynced(id);
            // If flushes lag, the next release syncs the directory instead. On a stalled disk, that sync
            // would block the creation of the next file: ext4 locks a directory block while it is written.
            if self.used_bytes() <= self.cached_size.bytes() {
                self.expectations.sync_in_background();
            }
            return Ok(JournalFile { id, file, path, bytes, last_sequence: Sequence::NONE });
        }
        let file = self.io.open(&*path, OpenMode::DirectCreate).await.context("create", &*path)?;
        file.allocate(0, bytes, true).await.context("allocate", &*path)?;
        drop(claim);
        self.prewrite(&file, bytes).await.context("pre-write", &*path)?;
        file.write_at(header, 0, false).await.context("write", &*path)?;
        file.sync().await.context("sync", &*path)?;
        sync(&self.io, &self.settings.dir).await?;
        self.expectations.add(id).await;
        Ok(JournalFile { id, file, path, bytes, last_sequence: Sequence::NONE })
    }

    /// Writes zeros to a new file until it is full or needed. While commits share the device, it pauses after
    /// each step.
    async fn prewrite(&self, file: &File, bytes: u64) -> io::Result<()> {
        let zeros: Bytes = AlignedBuf::zeroed(JOURNAL_PREWRITE_BYTES).freeze();
        let mut position = 0;
        while position < bytes && !self.awaited.get() && self.used_share() < PREWRITE_UNTIL_SHARE {
            let is_beside_commits = self.active.get().is_some();
            let step = if is_beside_commits { PREWRITE_AHEAD_BYTES } else { zeros.len() };
            let step = usize::try_from(bytes - position).map_or(step, |left| left.min(step));
            let began = self.io.now();
            file.write_at(zeros.slice(..step), position, false).await?;
            position += step as u64;
            if is_beside_commits {
                let worked = self.io.now().since(began);
                let is_ahead = self.is_swept()
                    && position as f64 / bytes as f64 > self.used_share() / SWEEP_PREWRITTEN_AT_SHARE;
                let pause = if is_ahead { PREWRITE_PAUSE_MAX } else { worked * PREWRITE_PAUSE_SHARE };
                self.io.sleep(pause.min(PREWRITE_PAUSE_MAX)).await;
            }
        }
        Ok(())
    }

    /// Everything below `needed` is in synced segments under a durable checkpoint, which began at
    /// `committed_bytes`: frees files that hold nothing else.
    pub fn release(&self, needed: Sequence, committed_bytes: u64) {
        self.demand.checkpointed(committed_bytes);
        let active = self.active.get().map(|(index, _)| index);
        for (index, file) in self.files.borrow_mut().iter_mut().enumerate() {
            if !file.is_free() && file.last_sequence < needed {
                file.last_sequence = Sequence::NONE;
                self.overflow.note_released(file.bytes);
                if Some(index) == active {
                    self.active.set(None);
                }
            }
        }
        self.expectations.sync_in_background();
        self.announce();
    }

    fn total_bytes(&self) -> u64 {
        self.files.borrow().iter().map(|file| file.bytes).sum()
    }

    /// Bytes of the files that hold needed commits. The active file counts up to its write position.
    fn used_bytes(&self) -> u64 {
        let active = self.active.get();
        let files = self.files.borrow();
        let used = files.iter().enumerate().filter(|(_, file)| !file.is_free());
        used.map(|(index, file)| match active {
            Some((at, position)) if at == index => position.get(),
            _ => file.bytes,
        })
        .sum()
    }

    /// The last sequence in the oldest full file; None if no full file holds needed commits. While a commit
    /// waits for space, the active file counts as full.
    fn oldest_full(&self) -> Option<Sequence> {
        let active = self.active.get().filter(|_| !self.awaited.get()).map(|(index, _)| index);
        let files = self.files.borrow();
        let full = files.iter().enumerate().filter(|(index, _)| Some(*index) != active);
        full.map(|(_, file)| file.last_sequence).filter(|last| *last != Sequence::NONE).min()
    }

    /// Whether the journal is full enough that its oldest records should be flushed to segments now.
    fn needs_flush(&self) -> bool {
        if self.cached_size.has_grown() {
            // This uses the target size, not the size of the existing files: the journal adds a file only
            // when all are in use.
            return self.uses_more_than(GROWN_JOURNAL_FLUSH_PERCENT, self.cached_size.bytes());
        }
        let capacity_bytes = match self.settings.lane {
            Lane::Durable => self.capacity_bytes(),
            Lane::Cached => self.capacity_bytes().min(self.cached_size.bytes()),
        };
        self.uses_more_than(JOURNAL_FLUSH_PERCENT, capacity_bytes)
    }

    /// Whether the journal is so full that appends would soon have to wait.
    fn is_nearly_full(&self) -> bool {
        // The cached lane creates files almost instantly, so its limit counts as its capacity.
        let capacity_bytes = if self.settings.lane == Lane::Cached {
            self.cached_size.bytes_max()
        } else {
            self.capacity_bytes()
        };
        self.uses_more_than(JOURNAL_NEARLY_FULL_PERCENT, capacity_bytes)
    }

    /// Whether more than `percent` of the capacity is in use. It is always true while a commit waits for space.
    fn uses_more_than(&self, percent: u64, capacity_bytes: u64) -> bool {
        self.awaited.get() || self.used_bytes() * 100 > capacity_bytes * percent
    }

    /// The journal's current size, or its target size if that is larger.
    fn capacity_bytes(&self) -> u64 {
        self.demand.wanted_bytes().max(self.total_bytes())
    }
}
