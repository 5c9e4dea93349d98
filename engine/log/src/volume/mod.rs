//! A volume is a shard's part of one log directory: its seat in the journals, its open files, the disk's free space, and
//! its failure state.
//!
//! A failed sync fences the volume, and so does a file that another program has taken away: no append to it is
//! acknowledged after that, but reads continue. That holds for all shards that share its journals. Other log directories are not
//! affected.

mod checkpoint_pace;
mod checkpoints;
mod cold_reads;
mod core_use;
mod decode_gate;
mod duty;
mod file_users;
mod first_use;
mod lanes;
mod local_options;
mod log_queue;
mod other_disks;
mod shared_sync;
mod sharing;
mod unshare;

use std::cell::{Cell, OnceCell, RefCell};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use checkpoints::Checkpoints;
pub(crate) use cold_reads::ColdReads;
use core_use::CoreUse;
use decode_gate::DecodeGate;
use duty::Duty;
use file_users::FileUsers;
use lanes::Lanes;
use local_options::LocalOptions;
use log_queue::FlushQueue;
pub(crate) use log_queue::QueuedLog;
pub use log_queue::TailShare;
use other_disks::OtherDisks;
use shared_sync::SharedSync;
use sharing::SharedSyncPolicy;
pub use sharing::SharedSyncs;
use thalweg_engine_format::checkpoint::BASE_NAME;
use thalweg_engine_io::error::{AppendError, IoFailure, taken_away};
use thalweg_engine_io::id::ShardId;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::{Notify, OwnedPermit, Semaphore};
use thalweg_engine_io::small_file::replace_file;
use thalweg_engine_journal::bounds::{DISK_SPACE_EVERY_MS, INODES_LOW, RESERVE_FILE_BYTES};
pub use thalweg_engine_journal::disk::SegmentFiles;
use thalweg_engine_journal::disk::{
    Budget, Claim, Discarder, DiskSpace, FailedMark, Job, OfflineLinks, ReserveFile, Turn, WriteBehind,
};
use thalweg_engine_journal::journal::{FirstFile, JournalFileId, Seat};
pub(crate) use unshare::copy_window;
use uuid::Uuid;

use crate::bounds::{
    CHUNK_BYTES_MAX, DECOMPRESSIONS_MAX, JOURNAL_OVERFLOW_SHARE, OPEN_SEGMENTS_MAX, OPEN_SEGMENTS_MIN,
    RECOVERY_LOGS_MAX, RESERVE_FILE_UNUSED_BYTES, SEGMENT_BACKLOG_BYTES, SEGMENT_CLOSINGS_MAX,
    SEGMENT_WRITE_BYTES, SEGMENT_WRITES_BYTES_MAX, SEGMENT_WRITES_PACED, SHARED_BYTES_MIN,
    UNCOMMITTED_BYTES_MAX,
};

/// What recovery found out about a directory, the same for all shards.
#[derive(Clone, Debug)]
pub struct VolumeSeed {
    pub dir: PathBuf,
    /// Random id that this directory's journals carry.
    pub journal: Uuid,
    pub generation: u64,
    /// Journal files that may be reused.
    pub journal_files: Vec<JournalFileId>,
    pub has_failed: FailedMark,
}

/// A shard's resource limits in one log directory.
#[derive(Clone, Copy, Debug)]
pub struct VolumeLimits {
    /// Maximum size of each journal, bytes.
    pub journal_bytes: u64,
    /// Maximum dirty bytes in the page cache for logs with `durability=os` or `memory`.
    pub write_behind_bytes: u64,
    /// A log with `durability=disk` bypasses the journal if it has this many bytes in flight.
    pub direct_bytes_min: u64,
    pub shared_syncs: SharedSyncs,
    pub open_segments: usize,
}

/// An estimate of how many directories recovery reads at a time, and so share the open file limit.
const RECOVERY_SHARERS: usize = 4;

/// How many segment files each of `sharers` volumes keeps open. Half of the open file limit is for the
/// segments of all shards and directories; the rest is mostly for client connections
/// (`Storage::connections_max`).
pub fn open_segments_max(io: &Io, sharers: usize) -> usize {
    (io.driver().open_files_max() / 2 / sharers.max(1)).clamp(OPEN_SEGMENTS_MIN, OPEN_SEGMENTS_MAX)
}

/// A shard's part of one log directory.
pub struct Volume {
    io: Io,
    seed: VolumeSeed,
    pub seat: Rc<Seat>,
    limits: VolumeLimits,
    pub lanes: Lanes,
    /// Limits the bytes that are submitted and not yet committed.
    pub admission: Semaphore,
    /// Limits the large batches that are being decompressed for an append.
    pub decompressions: Semaphore,
    pub(crate) decode_gate: DecodeGate,
    /// Limits the bytes of segment writes in flight.
    pub writes: Semaphore,
    /// Limits the writes of full chunks while flushes are throttled. None in recovery, which is not throttled.
    paced_writes: Option<Semaphore>,
    /// Limits the segment reads in flight. The `ColdReader` sets the limit.
    pub(crate) cold_reads: OnceCell<ColdReads>,
    /// Limits the segments that are being closed in the background.
    pub(crate) closings: Semaphore,
    /// Limits the bytes of the indexes that are being rebuilt.
    pub(crate) index_builds: Semaphore,
    /// Notified when the shard's index entries take too much memory.
    pub index_spill_wanted: Notify,
    core_use: CoreUse,
    /// How busy the direct appends are.
    pub(crate) duty: Duty,
    /// The dirty pages of logs with `durability=os` or `memory`.
    pub write_behind: WriteBehind,
    pub files: SegmentFiles,
    pub(crate) file_users: FileUsers,
    /// The tail memory of this volume's logs.
    pub tails: TailShare,
    pub(crate) options: LocalOptions,
    /// Decides whether the logs that bypass the journal share their syncs.
    pub(crate) sharing: SharedSyncPolicy,
    pub(crate) shared_sync: SharedSync,
    pub disk_space: Rc<DiskSpace>,
    /// The device number of the directory's file system.
    pub device: u64,
    other_disks: OtherDisks,
    pub discarder: Discarder,
    /// Tombstones of removed or moved logs that still have commits in the needed part of a journal.
    pub tombstones: RefCell<Vec<thalweg_engine_journal::journal::sidecar::Tombstone>>,
    reserve_file: ReserveFile,
    /// Whether segments are closed without the files that can be rebuilt, because recovery may need the last inodes.
    pub(crate) saves_inodes: Cell<bool>,
    /// Whether a failure on this shard has been logged.
    is_fenced: Cell<bool>,
    /// New partitions that were placed here and have no directory yet.
    pub reserved_logs: Cell<usize>,
    /// Logs with full chunks to write.
    pub(crate) backlog: FlushQueue,
    /// Logs whose small full chunks wait, so that one write takes several.
    pub deferred: FlushQueue,
    pub checkpoints: Checkpoints,
    /// Whether other processes may read the logs' files, and so have to be told of truncations.
    pub has_outside_readers: Cell<bool>,
}

impl Volume {
    /// Opens the durable journal in the directory.
    ///
    /// # Errors
    /// If the journal's first file cannot be created.
    pub async fn open(
        io: &Io,
        seed: VolumeSeed,
        seat: Seat,
        limits: VolumeLimits,
        first_file: FirstFile,
    ) -> Result<Rc<Volume>, IoFailure> {
        let paced = Some(Semaphore::new(SEGMENT_WRITES_PACED));
        let volume = Volume::new(io, seed, seat, limits, (SEGMENT_WRITES_BYTES_MAX, paced));
        volume.disk_space.refresh();
        volume.open_durable(first_file).await?;
        Ok(volume)
    }

    /// The budget for background I/O on the directory's disk.
    pub fn budget(&self) -> &Rc<Budget> {
        self.disk_space.budget()
    }

    /// Partitions of any log directory that are offline because of a symbolic link.
    pub fn offline_links(&self) -> &OfflineLinks {
        &self.seed.has_failed.offline_links
    }

    /// A volume for recovery, which writes segments but accepts no new appends.
    pub fn for_recovery(io: &Io, seed: VolumeSeed) -> Rc<Volume> {
        let open_segments = open_segments_max(io, RECOVERY_SHARERS);
        let limits = VolumeLimits {
            journal_bytes: 0,
            write_behind_bytes: 0,
            direct_bytes_min: u64::MAX,
            shared_syncs: SharedSyncs::Never,
            open_segments,
        };
        let seat = Seat::alone(ShardId(0));
        let volume = Volume::new(io, seed, seat, limits, (RECOVERY_LOGS_MAX * CHUNK_BYTES_MAX, None));
        volume.saves_inodes.set(io.driver().free_inodes(volume.dir()).is_some_and(|free| free < INODES_LOW));
        volume
    }

    fn new(
        io: &Io,
        seed: VolumeSeed,
        seat: Seat,
        limits: VolumeLimits,
        (writes_bytes_max, paced_writes): (usize, Option<Semaphore>),
    ) -> Rc<Volume> {
        let write_behind = WriteBehind::new(limits.write_behind_bytes, limits.open_segments / 2);
        let device = io.driver().path_status(&seed.dir).map_or(0, |status| status.device);
        let room = Rc::new(DiskSpace::with_ledger(io, &seed.dir, seed.has_failed.ledgers.of_device(device)));
        Rc::new(Volume {
            io: io.clone(),
            limits,
            lanes: Lanes::default(),
            admission: Semaphore::new(UNCOMMITTED_BYTES_MAX),
            decompressions: Semaphore::new(DECOMPRESSIONS_MAX),
            decode_gate: DecodeGate::new(),
            writes: Semaphore::new(writes_bytes_max),
            paced_writes,
            cold_reads: OnceCell::new(),
            closings: Semaphore::new(SEGMENT_CLOSINGS_MAX),
            index_builds: Semaphore::new(crate::bounds::INDEX_BUILDS_BYTES_MAX),
            index_spill_wanted: Notify::new(),
            core_use: CoreUse::default(),
            duty: Duty::default(),
            files: SegmentFiles::new(io, limits.open_segments, write_behind.open_files()),
            write_behind,
            file_users: FileUsers::new(limits.open_segments),
            tails: TailShare::default(),
            options: LocalOptions::default(),
            sharing: SharedSyncPolicy::new(limits.shared_syncs),
            shared_sync: SharedSync::default(),
            tombstones: RefCell::default(),
            discarder: Discarder::new(io, &room),
            disk_space: room,
            device,
            other_disks: OtherDisks::default(),
            reserve_file: ReserveFile::new(io, &seed.dir, seat.number()),
            saves_inodes: Cell::new(false),
            is_fenced: Cell::new(false),
            reserved_logs: Cell::new(0),
            backlog: FlushQueue::default(),
            deferred: FlushQueue::default(),
            checkpoints: Checkpoints::new(),
            has_outside_readers: Cell::new(false),
            seat: Rc::new(seat),
            seed,
        })
    }

    /// A log with `durability=disk` bypasses the journal if it has this many bytes in flight.
    pub fn direct_bytes_min(&self) -> u64 {
        let unshared = self.limits.direct_bytes_min;
        if self.sharing.is_on() { unshared.min(SHARED_BYTES_MIN) } else { unshared }
    }

    pub fn io(&self) -> &Io {
        &self.io
    }

    pub fn dir(&self) -> &Path {
        &self.seed.dir
    }

    pub fn generation(&self) -> u64 {
        self.seed.generation
    }

    pub fn journal_id(&self) -> Uuid {
        self.seed.journal
    }

    /// The failure that has fenced this volume, if any.
    #[inline]
    pub fn failure(&self) -> Option<IoFailure> {
        self.seat.failure()
    }

    /// Stops all acknowledgements, because after a failed sync it is unknown which data is on disk.
    pub fn fence(&self, failure: IoFailure) {
        self.seed.has_failed.set();
        if !self.is_fenced.replace(true) {
            tracing::error!(
                event = "volume_failed",
                "Log directory {} rejects writes after an I/O error: {failure}. {} and restart the broker",
                self.dir().display(),
                failure.remedy()
            );
        }
        self.seat.fence(&failure);
    }

    /// On the committer, frees space for a checkpoint of `bytes` on a full disk. Returns whether anything was freed.
    async fn make_room(&self, bytes: usize) -> bool {
        if self.reserve_file.release(bytes as u64).await {
            return true;
        }
        for journal in self.journals() {
            if journal.delete_unused_file().await {
                return true;
            }
        }
        false
    }

    /// Replaces a checkpoint file durably, and draws on the reserves if the disk is full.
    ///
    /// # Errors
    /// As [`replace_file`].
    pub async fn replace_checkpoint(&self, path: &Path, bytes: Bytes) -> Result<(), IoFailure> {
        let replace = || replace_file(&self.io, path, bytes.clone());
        let mut written = replace().await;
        while written.as_ref().is_err_and(IoFailure::is_no_space) && self.make_room(bytes.len()).await {
            written = replace().await;
        }
        if written.as_ref().is_err_and(IoFailure::is_no_space)
            && let Some(_loan) = self.reserve_file.lend_inode(&self.disk_space).await
        {
            written = replace().await;
            self.allocate_reserve_file().await;
        }
        written
    }

    /// Frees the whole reserve file, for the final writes to this volume.
    pub async fn release_reserve_file(&self) {
        self.reserve_file.release(u64::MAX / 2).await;
    }

    /// Allocates or refills the reserve file for checkpoints, if the disk has space.
    pub async fn allocate_reserve_file(&self) {
        let least = if self.is_in_use() { RESERVE_FILE_BYTES } else { RESERVE_FILE_UNUSED_BYTES };
        let bytes = least.max(self.checkpoints.pace.bytes().next_power_of_two());
        self.reserve_file.allocate(&self.disk_space, bytes).await;
    }

    /// Whether another program has moved or removed the log directory or its contents. Within a file system, a move unlinks nothing,
    /// so this looks for the base checkpoint, which is in place from recovery on.
    pub async fn is_gone(&self) -> bool {
        let looked = self.io.disk_space(&self.dir().join(BASE_NAME)).await;
        looked.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Fences the volume if it [is gone](Self::is_gone).
    pub async fn fence_if_gone(&self) {
        if self.is_gone().await {
            self.fence(IoFailure::new("find", self.dir().join(BASE_NAME), taken_away()));
        }
    }

    /// Whether new partitions may be placed here. That ends once any shard has seen the directory fail,
    /// although the partitions in other journals continue for as long as their I/O succeeds.
    pub fn takes_new_logs(&self) -> bool {
        self.failure().is_none() && !self.seed.has_failed.is_set()
    }

    /// Waits until a batch of `bytes` fits the limit on uncommitted bytes, but fails if the disk becomes full meanwhile.
    pub(crate) async fn admit(&self, claim: Claim, bytes: usize) -> Result<OwnedPermit, AppendError> {
        let permits = bytes.min(UNCOMMITTED_BYTES_MAX);
        match self.admission.try_acquire(permits) {
            Some(permit) => Ok(permit),
            None => Box::pin(self.wait_unless_full(claim, self.admission.acquire(permits))).await,
        }
    }

    /// As [`wait_while_writable`](Self::wait_while_writable), but an append that may use all disk space waits in any case.
    pub(crate) async fn wait_unless_full<T>(
        &self,
        claim: Claim,
        what: impl Future<Output = T>,
    ) -> Result<T, AppendError> {
        if claim == Claim::All { Ok(what.await) } else { self.wait_while_writable(claim, what).await }
    }

    /// Waits for `what`, and periodically checks that an append with this claim would still be accepted.
    ///
    /// # Errors
    /// As [`check_writable`](Self::check_writable).
    pub async fn wait_while_writable<T>(
        &self,
        claim: Claim,
        what: impl Future<Output = T>,
    ) -> Result<T, AppendError> {
        let mut what = pin!(what);
        loop {
            match self.io.timeout(Duration::from_millis(DISK_SPACE_EVERY_MS), what.as_mut()).await {
                Ok(output) => return Ok(output),
                Err(_) => self.check_writable(claim, 0)?,
            }
        }
    }

    /// Checks that an append of `bytes` with this claim can be accepted now.
    ///
    /// # Errors
    /// [`AppendError::Fenced`], [`AppendError::NoSpace`], and [`AppendError::Io`] while the journal is full
    /// and cannot be flushed.
    pub fn check_writable(&self, claim: Claim, bytes: usize) -> Result<(), AppendError> {
        self.check_committing()?;
        self.disk_space.check_claim(claim, bytes as u64)
    }

    /// As [`check_writable`](Self::check_writable), for appends that already have their disk space.
    pub(crate) fn check_committing(&self) -> Result<(), AppendError> {
        self.check_acknowledging()?;
        self.journals().find_map(|journal| journal.stuck()).map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Whether what was appended can still be acknowledged.
    ///
    /// # Errors
    /// [`AppendError::Fenced`].
    pub fn check_acknowledging(&self) -> Result<(), AppendError> {
        match self.failure() {
            Some(cause) => Err(AppendError::Fenced { dir: self.dir().to_path_buf(), cause }),
            None => Ok(()),
        }
    }

    /// Throttles the write of a full chunk while flushes keep up with appends. The write shares the device
    /// with journal commits, which clients wait for.
    pub(crate) async fn pace(&self) -> Option<(OwnedPermit, Turn)> {
        let paced = self.paced_writes.as_ref().filter(|_| !self.is_behind())?;
        let permit = paced.acquire(1).await;
        // The other shards that are flushing have about as much left.
        let keeps_up = |parts| self.unwritten_bytes() * u64::from(parts) <= SEGMENT_BACKLOG_BYTES;
        let wait_max = |parts| if keeps_up(parts) { Duration::MAX } else { Duration::ZERO };
        Some((permit, self.budget().take_turn(&self.io, Job::Flush, wait_max).await))
    }

    /// The current maximum size of one write of a chunk, bytes.
    pub(crate) fn write_bytes_max(&self) -> usize {
        if self.paced_writes.is_none() || self.is_behind() { usize::MAX } else { SEGMENT_WRITE_BYTES }
    }

    fn is_behind(&self) -> bool {
        self.unwritten_bytes() > SEGMENT_BACKLOG_BYTES || self.is_journal_nearly_full()
    }

    /// Whether the disk lags so much that appends with `durability=os` or `memory` would have to wait. A full
    /// journal on a CPU-bound shard does not count, because direct I/O costs the least CPU.
    pub(crate) fn disk_lags(&self) -> bool {
        self.core_use.sample(&self.io);
        let is_short = self.cached_journal().is_some_and(|journal| journal.is_nearly_full());
        self.write_behind.lags() || is_short && !self.core_use.is_busy()
    }

    /// Lets the cached journal overflow if it is filling up because flushes are stalled. If they are limited by the core or by the
    /// disk's bandwidth instead, a full journal is the backpressure that producers need.
    pub fn absorb_stall(&self) {
        self.core_use.sample(&self.io);
        let Some(journal) = self.cached_journal().filter(|journal| journal.is_nearly_full()) else { return };
        if !self.core_use.is_busy() && !self.write_behind.is_exhausted() {
            let share = self.shared_write_behind_bytes() / JOURNAL_OVERFLOW_SHARE;
            journal.allow_overflow(share.min(self.limits.journal_bytes));
        }
    }

    /// Drops the cached descriptors of a file, or of all files below a directory, before or after a rename or removal.
    pub(crate) fn forget_files(&self, path: &Path) {
        self.files.forget(path);
        self.write_behind.forget(path);
    }
}
