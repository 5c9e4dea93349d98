//! What shards know of the disk under a log directory: its room, how long it takes to write, and whether it has failed.
//!
//! What is acknowledged must fit when it is written to its segment: appends are refused while less than a
//! reserve is free, or after a segment write found the disk full. Some go on then, by their [`Claim`]: without them
//! nobody could make room.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::bounds::{
    DISK_RESERVE_BYTES, DISK_SHORT_BYTES, DISK_SPACE_EVERY_MS, DISK_SPACE_EVERY_MS_WHEN_SHORT,
};
use crate::error::AppendError;
use crate::io::Monotonic;
use crate::meter::Histogram;
use crate::reactor::Io;

/// Set once any shard has seen a directory fail; all shards have the same one.
#[derive(Clone, Debug, Default)]
pub struct FailedMark(Arc<AtomicBool>);

impl FailedMark {
    pub fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// How far an append may go into the room of a disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Claim {
    /// It leaves the reserve alone.
    Spare,
    /// It may take half of the reserve. The other half is for a stop, a start, and what makes room.
    Reserve,
    /// Changes of metadata, among them removals and shorter retention, which make room: whatever there is.
    All,
}

/// The room on the disk, as one shard sees it.
pub struct DiskRoom {
    io: Io,
    dir: PathBuf,
    free_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
    looked: Cell<Option<Monotonic>>,
    /// Bytes acknowledged and not yet in segments.
    unwritten_bytes: Cell<u64>,
    appended_bytes: Cell<u64>,
    /// A segment write met ENOSPC and has not succeeded since.
    full: Cell<bool>,
    /// Less than the reserve was free at the last look.
    short: Cell<bool>,
    /// Writes that an acknowledgement waits for.
    pub awaited_writes: Histogram,
}

impl DiskRoom {
    pub fn new(io: &Io, dir: &Path) -> DiskRoom {
        DiskRoom {
            io: io.clone(),
            dir: dir.to_path_buf(),
            free_bytes: Cell::new(0),
            total_bytes: Cell::new(0),
            looked: Cell::new(None),
            unwritten_bytes: Cell::new(0),
            appended_bytes: Cell::new(0),
            full: Cell::new(false),
            short: Cell::new(false),
            awaited_writes: Histogram::default(),
        }
    }

    /// # Errors
    /// [`AppendError::NoSpace`].
    pub fn check(&self) -> Result<(), AppendError> {
        self.look();
        let (reserve_bytes, free_bytes) = (self.reserve_bytes(), self.free_bytes());
        // Some more than the reserve must be free before it ends: not to refuse and take by turns.
        let enough = if self.short.get() { reserve_bytes + reserve_bytes / 4 } else { reserve_bytes };
        self.note_short(free_bytes < enough, free_bytes);
        if self.full.get() || self.short.get() {
            return Err(AppendError::NoSpace { dir: self.dir.clone(), free_bytes, reserve_bytes });
        }
        Ok(())
    }

    /// Whether `bytes` more may be written for something that has this claim.
    ///
    /// # Errors
    /// [`AppendError::NoSpace`].
    pub fn check_claim(&self, claim: Claim, bytes: u64) -> Result<(), AppendError> {
        match claim {
            Claim::Spare => self.check(),
            Claim::Reserve => {
                self.look();
                let (kept, free_bytes) = (self.reserve_bytes() / 2, self.free_bytes());
                if self.full.get() || free_bytes < kept.saturating_add(bytes) {
                    return Err(AppendError::NoSpace {
                        dir: self.dir.clone(),
                        free_bytes,
                        reserve_bytes: kept,
                    });
                }
                Ok(())
            }
            Claim::All => Ok(()),
        }
    }

    fn note_short(&self, short: bool, free_bytes: u64) {
        if self.short.replace(short) == short {
            return;
        }
        let (dir, reserve_bytes) = (self.dir.display(), self.reserve_bytes());
        if short {
            tracing::error!(
                "{dir} has {free_bytes} bytes free, of which {reserve_bytes} are kept to write what is acknowledged: appends are refused until \
                 there is room"
            );
        } else {
            tracing::info!("{dir} has room again");
        }
    }

    /// Whether `bytes` more would leave the reserve alone.
    pub fn has_beside_reserve(&self, bytes: u64) -> bool {
        self.check().is_ok() && self.spare_bytes() >= bytes
    }

    /// Bytes that may be taken without touching the reserve.
    pub fn spare_bytes(&self) -> u64 {
        self.look();
        self.free_bytes().saturating_sub(self.reserve_bytes())
    }

    /// What is free once everything acknowledged is written.
    fn free_bytes(&self) -> u64 {
        self.free_bytes.get().saturating_sub(self.unwritten_bytes.get())
    }

    /// A small disk keeps a smaller reserve.
    fn reserve_bytes(&self) -> u64 {
        DISK_RESERVE_BYTES.min(self.total_bytes.get() / 50)
    }

    fn look(&self) {
        let now = self.io.recent();
        let is_short = self.free_bytes.get() < DISK_SHORT_BYTES;
        let every_ms = if is_short { DISK_SPACE_EVERY_MS_WHEN_SHORT } else { DISK_SPACE_EVERY_MS };
        let fresh = |at: Monotonic| now.since(at).as_millis() < u128::from(every_ms);
        if self.looked.get().is_some_and(fresh) {
            return;
        }
        self.looked.set(Some(now));
        match self.io.driver().disk_space(&self.dir) {
            Ok((free, total)) => {
                self.free_bytes.set(free);
                self.total_bytes.set(total);
            }
            Err(error) => tracing::warn!("free space of {} is not known: {error}", self.dir.display()),
        }
    }

    /// Does a write that an acknowledgement waits for, and notes how long it took.
    pub async fn awaited<T>(&self, write: impl Future<Output = T>) -> T {
        let began = self.io.now();
        let output = write.await;
        self.awaited_writes.observe(self.io.now().since(began));
        output
    }

    /// `bytes` were appended.
    pub fn appended(&self, bytes: u64) {
        self.unwritten_bytes.set(self.unwritten_bytes.get() + bytes);
        self.appended_bytes.set(self.appended_bytes.get() + bytes);
    }

    /// Since the start, through the journal or past it.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.get()
    }

    /// `bytes` were written to segments, or dropped with their log.
    pub fn written(&self, bytes: u64) {
        self.unwritten_bytes.set(self.unwritten_bytes.get().saturating_sub(bytes));
    }

    /// A segment write or allocation met a full disk, or went through again.
    pub fn set_full(&self, full: bool) {
        if self.full.replace(full) != full {
            self.looked.set(None);
            if full {
                tracing::error!(
                    "{} is full: appends are refused until there is room; nothing acknowledged is lost",
                    self.dir.display()
                );
            } else {
                tracing::info!("{} has room again", self.dir.display());
            }
        }
    }

    pub fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.get()
    }
}
