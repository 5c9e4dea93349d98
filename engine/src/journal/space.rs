//! Journal space allocation: the file and position of the next commit.
//!
//! Invariants: a file is written front to back, and is not reused until all of its contents are in synced
//! segments under a durable checkpoint (`release`). Files are pre-written with zeros before their first use,
//! so that a durable write does not have to journal file-system metadata. That is only an optimisation, and no commit waits for it:
//! what is not pre-written in time is allocated, reads as zeros too, and is written by the first commits.
//!
//! The cached lane's files are only allocated: its commits go to the page cache, and are no longer needed
//! once the kernel has their batches as part of a segment.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::appender::JournalSettings;
use super::demand::Demand;
use super::expectation::Expectations;
use super::file::{self, FIRST_COMMIT, JournalFileId, Lane};
use super::gathering::Gathering;
use super::overflow::Overflow;
use crate::bounds::{
    CACHED_JOURNAL_FILES, GATHERING_PRESSED_PERCENT, JOURNAL_FILE_BYTES, JOURNAL_FIRST_FILE_BYTES,
    JOURNAL_PRESSED_PERCENT, JOURNAL_PREWRITE_BYTES, JOURNAL_RETRY_MS, JOURNAL_SHORT_PERCENT,
    JOURNAL_SMALL_FILE_BYTES, PREWRITE_AHEAD_BYTES, PREWRITE_PAUSE_MAX, PREWRITE_PAUSE_SHARE,
    PREWRITE_UNTIL_SHARE,
};
use crate::canary::Canary;
use crate::disk::{DiskRoom, SpaceClaim};
use crate::error::IoFailure;
use crate::id::ShardId;
use crate::io::{AlignedBuf, FileUsers, OpenMode, PAGE_BYTES};
use crate::reactor::sync::Notify;
use crate::reactor::{File, Io};

/// A place for one commit.
#[derive(Clone)]
pub(super) struct Slot {
    pub file: File,
    pub path: Rc<Path>,
    pub position: u64,
}

struct JournalFile {
    id: JournalFileId,
    file: File,
    path: Rc<Path>,
    bytes: u64,
    /// Sequence of the last commit in it; 0 when nothing in it is needed.
    last_sequence: u64,
}

pub(super) struct Space {
    io: Io,
    dir: PathBuf,
    journal: Uuid,
    shard: ShardId,
    lane: Lane,
    demand: Demand,
    gathering: Gathering,
    overflow: Overflow,
    checkpoint_wanted: Notify,
    room: Rc<DiskRoom>,
    files: RefCell<Vec<JournalFile>>,
    /// Index of the file being written, and where in it the next commit goes.
    active: Cell<Option<(usize, u64)>>,
    growing: Cell<bool>,
    /// For the file that is about to be allocated.
    growth_claim: Cell<Option<SpaceClaim>>,
    /// A commit waits for a place.
    awaited: Cell<bool>,
    /// The last growth failed; said once.
    growth_failed: Cell<bool>,
    /// Nothing will be freed any more.
    interrupted: RefCell<Option<IoFailure>>,
    next_number: Cell<u32>,
    changed: Notify,
    pub expectations: Rc<Expectations>,
}

impl Space {
    pub fn new(io: &Io, settings: &JournalSettings) -> Space {
        Space {
            io: io.clone(),
            dir: settings.dir.clone(),
            journal: settings.journal,
            shard: settings.shard,
            lane: settings.lane,
            demand: Demand::new(settings.bytes_max),
            gathering: Gathering::new(settings.bytes_max),
            overflow: Overflow::default(),
            checkpoint_wanted: settings.checkpoint_wanted.clone(),
            room: Rc::clone(&settings.room),
            files: RefCell::new(Vec::new()),
            active: Cell::new(None),
            growing: Cell::new(false),
            growth_claim: Cell::new(None),
            awaited: Cell::new(false),
            growth_failed: Cell::new(false),
            interrupted: RefCell::new(None),
            next_number: Cell::new(0),
            changed: Notify::new(),
            expectations: Expectations::new(io, settings.dir.clone(), settings.generation),
        }
    }

    /// Takes over a file that recovery has done with. Files whose header is not this
    /// journal's are not adopted.
    pub async fn adopt(&self, id: JournalFileId) -> Result<bool, IoFailure> {
        let path: Rc<Path> = self.dir.join(id.file_name()).into();
        let failed = |action, error| IoFailure::new(action, &*path, error);
        let file = self.io.open(&*path, OpenMode::Direct).await.map_err(|e| failed("open", e))?;
        let (read, page) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
        read.map_err(|e| failed("read", e))?;
        let bytes = file.len().map_err(|e| failed("stat", e))? / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        if file::decode_header(&page) != Some(self.journal) || bytes <= FIRST_COMMIT {
            return Ok(false);
        }
        self.expectations.add(id).await;
        self.next_number.set(self.next_number.get().max(id.number + 1));
        self.files.borrow_mut().push(JournalFile { id, file, path, bytes, last_sequence: 0 });
        Ok(true)
    }

    /// Removes a file that recovery has done with, instead: one of the cached lane is made at once, and this may be large.
    pub async fn discard(&self, id: JournalFileId) {
        // If it stays, or comes back: it is of a past generation.
        let _ = self.io.unlink(self.dir.join(id.file_name())).await;
    }

    /// Creates the first file when none was adopted.
    pub async fn prepare(&self) -> Result<(), IoFailure> {
        if self.has_files() {
            return Ok(());
        }
        self.grow_first(self.next_file_bytes()).await
    }

    /// A small file has to do where there is no room for `bytes`: a broker on a full disk must start, so that topics can be deleted.
    async fn grow_first(&self, bytes: u64) -> Result<(), IoFailure> {
        match self.grow(bytes).await {
            Err(failure) if failure.is_no_space() && self.lane == Lane::Durable && self.shard.0 > 0 => {
                self.grow(JOURNAL_SMALL_FILE_BYTES).await
            }
            grown => grown,
        }
    }

    /// As [`prepare`](Self::prepare), while the broker runs: many shards may do so at once, and must not use up the disk's reserve.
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

    pub fn has_files(&self) -> bool {
        !self.files.borrow().is_empty()
    }

    /// Waits for a place of `bytes` for the commit with this sequence.
    pub async fn take(self: &Rc<Self>, bytes: u64, sequence: u64) -> Result<Slot, IoFailure> {
        loop {
            if let Some(slot) = self.take_now(bytes, sequence) {
                self.awaited.set(false);
                return Ok(slot);
            }
            if let Some(failure) = self.interrupted.borrow().clone() {
                self.awaited.set(false);
                return Err(failure);
            }
            let changed = self.changed.notified();
            self.awaited.set(true);
            // Past the bound if no file there is has the size: no checkpoint would help.
            if !self.growing.get() && (self.claim_growth() || !self.could_fit(bytes)) {
                match self.grow_for(bytes).await {
                    // A checkpoint will free a file that is there already; nothing that
                    // is acknowledged needs more.
                    Err(_) if self.could_fit(bytes) => self.pause().await,
                    // Who waits is told so after a while; the others' commits must not end with it.
                    Err(failure) if failure.is_shortage() => self.pause().await,
                    grown => grown?,
                }
            } else {
                if self.lane == Lane::Cached {
                    self.checkpoint_wanted.notify_one();
                }
                changed.await;
            }
        }
    }

    /// Ends the wait for a place: after a failure no checkpoint will free one.
    pub fn interrupt(&self, failure: &IoFailure) {
        self.interrupted.borrow_mut().get_or_insert_with(|| failure.clone());
        self.changed.notify_all();
    }

    /// A place that is there now; a further file is made ahead of need.
    pub fn take_now(self: &Rc<Self>, bytes: u64, sequence: u64) -> Option<Slot> {
        let slot = self.find(bytes, sequence)?;
        self.grow_ahead();
        if self.is_pressed() && self.has_full_file() {
            self.checkpoint_wanted.notify_one();
        }
        Some(slot)
    }

    fn find(&self, bytes: u64, sequence: u64) -> Option<Slot> {
        let has_room =
            |(index, position): &(usize, u64)| position + bytes <= self.files.borrow()[*index].bytes;
        let here = self.active.get().filter(has_room);
        // The files that a stall has added remain for a while, but only another stall may fill them.
        if here.is_none() && self.lane == Lane::Cached && self.used_bytes() > self.bytes_max() {
            return None;
        }
        let mut files = self.files.borrow_mut();
        let (index, position) = match here {
            Some(place) => place,
            None => {
                let fits = |file: &JournalFile| file.last_sequence == 0 && FIRST_COMMIT + bytes <= file.bytes;
                (self.first_private(&mut files, fits)?, FIRST_COMMIT)
            }
        };
        self.active.set(Some((index, position + bytes)));
        self.demand.commit(bytes);
        let file = &mut files[index];
        file.last_sequence = sequence;
        Some(Slot { file: file.file.clone(), path: Rc::clone(&file.path), position })
    }

    /// The first file that `fits` and may be overwritten. One with another hard link or a reader is deleted instead.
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
            let shared = self.take_out(files, index);
            // If it stays, none of its commits is needed.
            let delete =
                async move { expectations.remove(shared.id).await && io.unlink(&*shared.path).await.is_ok() };
            self.io.spawn("journal deletion", delete).detach();
        }
    }

    /// Starts a new file in the background when the last free one is in use and the journal is smaller than
    /// it should be; or, up to its bound, when the checkpoint that should free one is late.
    fn grow_ahead(self: &Rc<Self>) {
        let free = self.files.borrow().iter().any(|file| file.last_sequence == 0);
        let is_late = self.used_share() > 0.75;
        let bytes_max = if is_late { self.bytes_max() } else { self.demand.wanted_bytes() };
        let is_due = !free && self.total_bytes() < bytes_max && self.used_share() > 0.5;
        if !is_due || self.growing.get() || !self.claim_growth() {
            return;
        }
        // Now, not when the task is first polled: another commit may come before that.
        self.growing.set(true);
        let space = Rc::clone(self);
        self.io
            .spawn("journal growth", async move {
                // Not fatal: commits wait for a checkpoint to free a file instead.
                let _ = space.grow(space.next_file_bytes()).await;
            })
            .detach();
    }

    /// Within the bound, and without touching what the disk keeps for what is acknowledged.
    fn claim_growth(&self) -> bool {
        self.total_bytes() < self.bytes_max() && self.claim_next_file()
    }

    /// If it returns true, the caller has to [`grow`](Self::grow).
    fn claim_next_file(&self) -> bool {
        let claim = self.room.claim_spare(self.next_file_bytes());
        let has_room = claim.is_some();
        self.growth_claim.set(claim);
        has_room
    }

    /// Removes a file that nothing is in: the disk is full. The journal grows again when there is room.
    pub async fn give_back(&self) -> bool {
        let Some(idle) = self.drop_idle() else { return false };
        tracing::warn!("Deleting unused journal file {} to free space on a full disk", idle.path.display());
        self.expectations.remove(idle.id).await && self.io.unlink(&*idle.path).await.is_ok()
    }

    /// Lets a cached journal [overflow](Overflow), to a total of at most `bytes_max`.
    pub fn allow_overflow(&self, bytes_max: u64) {
        self.overflow.note_stall(self.used_bytes(), bytes_max);
        self.changed.notify_all();
    }

    /// Removes a file of a cached journal that had to grow, once segments keep up again or its overflow has ended.
    pub async fn shrink(&self) {
        self.gathering.relax();
        let has_grown = self.lane == Lane::Cached && self.total_bytes() > self.gathering.bytes();
        let has_overflowed = self.total_bytes() > self.bytes_max() + self.next_file_bytes();
        let idle = if has_grown && (has_overflowed || !self.is_pressed()) { self.drop_idle() } else { None };
        if let Some(idle) = idle
            && self.expectations.remove(idle.id).await
        {
            // If it stays, it is of a past generation at the next start.
            let _ = self.io.unlink(&*idle.path).await;
        }
    }

    /// Forgets the largest file that nothing is in. One of the size that the largest commit may need stays.
    fn drop_idle(&self) -> Option<JournalFile> {
        let mut files = self.files.borrow_mut();
        let most = files.iter().map(|file| file.bytes).max().unwrap_or(0);
        let is_only = files.iter().filter(|file| file.bytes == most).count() == 1;
        let is_spare = |file: &JournalFile| file.last_sequence == 0 && !(is_only && file.bytes == most);
        let idle = files.iter().enumerate().filter(|(_, file)| is_spare(file));
        let (index, _) = idle.max_by_key(|(_, file)| file.bytes)?;
        Some(self.take_out(&mut files, index))
    }

    /// Forgets a file that is not the active one.
    fn take_out(&self, files: &mut Vec<JournalFile>, index: usize) -> JournalFile {
        if let Some((active, position)) = self.active.get().filter(|(active, _)| *active > index) {
            self.active.set(Some((active - 1, position)));
        }
        files.remove(index)
    }

    /// As much as there is already, so that a young journal is not busy with files that it will need much
    /// later. No further past the bound than the smallest file.
    fn next_file_bytes(&self) -> u64 {
        let total = self.total_bytes();
        let bytes = total.min(self.bytes_max().saturating_sub(total));
        let most = match self.lane {
            Lane::Durable => JOURNAL_FILE_BYTES,
            // Nothing is written beforehand, and small files are free again soon.
            Lane::Cached => (self.gathering.bytes_max() / CACHED_JOURNAL_FILES).max(2 * PAGE_BYTES as u64),
        };
        bytes.clamp(JOURNAL_FIRST_FILE_BYTES.min(most), most).next_multiple_of(PAGE_BYTES as u64)
    }

    /// All files together have no more bytes, but for one that a single commit needs.
    fn bytes_max(&self) -> u64 {
        match self.lane {
            Lane::Durable => self.demand.bytes_max(),
            Lane::Cached => self.gathering.bytes_max().max(self.overflow.bytes_max()),
        }
    }

    fn could_fit(&self, bytes: u64) -> bool {
        self.files.borrow().iter().any(|file| FIRST_COMMIT + bytes <= file.bytes)
    }

    /// Until something was freed, but not for long: room on the disk comes without notice.
    async fn pause(&self) {
        let changed = self.changed.notified();
        let _ = self.io.timeout(Duration::from_millis(JOURNAL_RETRY_MS), changed).await;
    }

    /// Of the active file, 0 to 1.
    fn used_share(&self) -> f64 {
        let Some((index, position)) = self.active.get() else { return 0.0 };
        position as f64 / self.files.borrow()[index].bytes as f64
    }

    /// Makes a file of the usual size, or where the disk has no room for that and no file is
    /// large enough, one for this commit alone.
    async fn grow_for(&self, bytes: u64) -> Result<(), IoFailure> {
        let least = (FIRST_COMMIT + bytes).next_multiple_of(PAGE_BYTES as u64);
        let wanted = self.next_file_bytes().max(least);
        let grown = self.grow(wanted).await;
        let is_short = grown.as_ref().is_err_and(IoFailure::is_no_space);
        if is_short && least < wanted && !self.could_fit(bytes) { self.grow(least).await } else { grown }
    }

    async fn grow(&self, bytes: u64) -> Result<(), IoFailure> {
        self.growing.set(true);
        let id = JournalFileId { shard: self.shard, lane: self.lane, number: self.next_number.get() };
        self.next_number.set(id.number + 1);
        let grown = self.create(id, bytes).await;
        self.growing.set(false);
        self.changed.notify_all();
        if let Err(failure) = &grown {
            if !self.growth_failed.replace(true) {
                tracing::warn!("Failed to extend the journal in {}: {failure}", self.dir.display());
            }
            // What there is of it only takes room.
            let _ = self.io.unlink(self.dir.join(id.file_name())).await;
        }
        self.files.borrow_mut().push(grown?);
        self.growth_failed.set(false);
        Ok(())
    }

    /// Creates a file: every block is allocated, and with the header it is durable.
    async fn create(&self, id: JournalFileId, bytes: u64) -> Result<JournalFile, IoFailure> {
        let path: Rc<Path> = self.dir.join(id.file_name()).into();
        let failed = |action, error| IoFailure::new(action, &*path, error);
        let (header, claim) = (file::encode_header(self.journal).freeze(), self.growth_claim.take());
        if self.lane == Lane::Cached {
            let file =
                self.io.open(&*path, OpenMode::BufferedCreate).await.map_err(|e| failed("create", e))?;
            file.allocate(0, bytes, true).await.map_err(|e| failed("allocate", e))?;
            file.write_at(header, 0, false).await.map_err(|e| failed("write", e))?;
            self.expectations.add_unsynced(id);
            // Otherwise flushes lag, and the next release does it. On a stalled disk, a sync of the directory would block the creation
            // of the next file: ext4 locks a directory block while it is written.
            if self.used_bytes() <= self.gathering.bytes() {
                self.expectations.sync_in_background();
            }
            return Ok(JournalFile { id, file, path, bytes, last_sequence: 0 });
        }
        let file = self.io.open(&*path, OpenMode::DirectCreate).await.map_err(|e| failed("create", e))?;
        file.allocate(0, bytes, true).await.map_err(|e| failed("allocate", e))?;
        drop(claim);
        self.prewrite(&file, bytes).await.map_err(|e| failed("pre-write", e))?;
        file.write_at(header, 0, false).await.map_err(|e| failed("write", e))?;
        file.sync().await.map_err(|e| failed("sync", e))?;
        self.io.sync_dir(&self.dir).await.map_err(|e| IoFailure::new("sync", &self.dir, e))?;
        self.expectations.add(id).await;
        Ok(JournalFile { id, file, path, bytes, last_sequence: 0 })
    }

    /// Writes zeros to a new file until it is full or needed. Beside commits, which share the device, it pauses after each step.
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
                self.io.sleep((worked * PREWRITE_PAUSE_SHARE).min(PREWRITE_PAUSE_MAX)).await;
            }
        }
        Ok(())
    }

    /// Everything below `needed` is in synced segments under a durable checkpoint, which began at
    /// `committed_bytes`: frees files that hold nothing else.
    pub fn release(&self, needed: u64, committed_bytes: u64) {
        self.demand.checkpointed(committed_bytes);
        let active = self.active.get().map(|(index, _)| index);
        for (index, file) in self.files.borrow_mut().iter_mut().enumerate() {
            if file.last_sequence != 0 && file.last_sequence < needed {
                file.last_sequence = 0;
                self.overflow.note_released(file.bytes);
                if Some(index) == active {
                    self.active.set(None);
                }
            }
        }
        self.expectations.sync_in_background();
        self.changed.notify_all();
    }

    fn total_bytes(&self) -> u64 {
        self.files.borrow().iter().map(|file| file.bytes).sum()
    }

    /// Bytes in files that hold needed commits, the active one up to where it is written.
    fn used_bytes(&self) -> u64 {
        let active = self.active.get();
        let files = self.files.borrow();
        let used = files.iter().enumerate().filter(|(_, file)| file.last_sequence != 0);
        used.map(|(index, file)| match active {
            Some((at, position)) if at == index => position,
            _ => file.bytes,
        })
        .sum()
    }

    /// The last sequence in the oldest file that is full; None unless one holds needed commits. While a commit waits for a place,
    /// the active file counts as full.
    pub fn oldest_full(&self) -> Option<u64> {
        let active = self.active.get().filter(|_| !self.awaited.get()).map(|(index, _)| index);
        let files = self.files.borrow();
        let full = files.iter().enumerate().filter(|(index, _)| Some(*index) != active);
        full.map(|(_, file)| file.last_sequence).filter(|last| *last != 0).min()
    }

    /// So many logs have to write so many bytes that the oldest file is free.
    pub fn gathered(&self, logs: usize, bytes: u64) {
        self.gathering.gathered(logs, bytes);
    }

    /// Whether a checkpoint would free a file at once.
    fn has_full_file(&self) -> bool {
        let active = self.active.get().map(|(index, _)| index);
        let files = self.files.borrow();
        files.iter().enumerate().any(|(index, file)| file.last_sequence != 0 && Some(index) != active)
    }

    /// So much is in use that its oldest part should be in segments now.
    pub fn is_pressed(&self) -> bool {
        if self.gathering.has_grown() {
            // Not by the files that there are: it gets more only when these are all in use.
            return self.uses_more_than(GATHERING_PRESSED_PERCENT, self.gathering.bytes());
        }
        let capacity_bytes = match self.lane {
            Lane::Durable => self.capacity_bytes(),
            Lane::Cached => self.capacity_bytes().min(self.gathering.bytes()),
        };
        self.uses_more_than(JOURNAL_PRESSED_PERCENT, capacity_bytes)
    }

    /// So much is in use that appends would soon have to wait.
    pub fn is_short(&self) -> bool {
        // The cached lane's files are there in no time.
        let capacity_bytes =
            if self.lane == Lane::Cached { self.gathering.bytes_max() } else { self.capacity_bytes() };
        self.uses_more_than(JOURNAL_SHORT_PERCENT, capacity_bytes)
    }

    /// So it does, too, while a commit waits for a place.
    fn uses_more_than(&self, percent: u64, capacity_bytes: u64) -> bool {
        self.awaited.get() || self.used_bytes() * 100 > capacity_bytes * percent
    }

    /// What there is, or soon will be.
    fn capacity_bytes(&self) -> u64 {
        self.demand.wanted_bytes().max(self.total_bytes())
    }

    /// Bytes of all commits since the journal was opened.
    pub fn committed_bytes(&self) -> u64 {
        self.demand.committed_bytes()
    }
}
