//! A volume is a shard's part of one log directory: its journals, its open files, the disk's free space, and
//! its failure state.
//!
//! A failed sync fences the volume: no append to it is acknowledged after that, but reads continue. Other
//! volumes of the shard are not affected.

mod checkpoint_pace;
mod cold_reads;
mod core_use;
mod decode_gate;
mod first_use;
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

use uuid::Uuid;

use checkpoint_pace::CheckpointPace;
use core_use::CoreUse;
use decode_gate::DecodeGate;
use local_options::LocalOptions;
use log_queue::FlushQueue;
use other_disks::OtherDisks;
use shared_sync::SharedSync;
use sharing::SharedSyncPolicy;

pub use crate::disk::SegmentFiles;
pub(crate) use cold_reads::ColdReads;
pub(crate) use log_queue::QueuedLog;
pub use log_queue::TailShare;
pub use sharing::SharedSyncs;
pub(crate) use unshare::copy_window;

use crate::bounds::{
    CACHED_JOURNAL_BYTES_MAX, CACHED_JOURNAL_SHARE, CHUNK_BYTES_MAX, CONCURRENT_REMOVALS_MAX,
    DECOMPRESSIONS_MAX, DISK_SPACE_EVERY_MS, JOURNAL_OVERFLOW_SHARE, OPEN_SEGMENTS_MAX, OPEN_SEGMENTS_MIN,
    RECOVERY_LOGS_MAX, RESERVE_FILE_BYTES, RESERVE_FILE_UNUSED_BYTES, SEGMENT_BACKLOG_BYTES,
    SEGMENT_CLOSINGS_MAX, SEGMENT_WRITE_BYTES, SEGMENT_WRITES_BYTES_MAX, SEGMENT_WRITES_PACED,
    SHARED_BYTES_MIN, UNCOMMITTED_BYTES_MAX,
};
use crate::disk::{
    Claim, Discarder, DiskSpace, FailedMark, OfflineLinks, ProducerActivity, ReserveFile, WriteBehind,
};
use crate::error::{AppendError, IoFailure};
use crate::id::ShardId;
use crate::journal::{FirstFile, Journal, JournalFileId, JournalSettings, Lane};
use crate::reactor::Io;
use crate::reactor::sync::{Notify, OwnedPermit, Semaphore};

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
    shard: ShardId,
    limits: VolumeLimits,
    durable: OnceCell<Rc<Journal>>,
    cached: OnceCell<Rc<Journal>>,
    opening_cached: Cell<bool>,
    /// The attempt to open the cached journal has ended, successfully or not.
    cached_settled: Cell<bool>,
    cached_opened: Notify,
    /// Limits the bytes that are submitted and not yet committed.
    pub admission: Semaphore,
    /// Limits the large batches that are being decompressed for an append.
    pub unpacking: Semaphore,
    pub(crate) decode_gate: DecodeGate,
    /// Limits the bytes of segment writes in flight.
    pub writes: Semaphore,
    /// Limits the writes of full chunks while flushes are throttled. None in recovery, which is not throttled.
    paced_writes: Option<Semaphore>,
    /// Limits the segment reads in flight. The cold cache sets the limit.
    pub(crate) cold_reads: OnceCell<ColdReads>,
    /// Limits the segments that are being closed in the background.
    pub(crate) closings: Semaphore,
    /// Limits the bytes of the indexes that are being rebuilt.
    pub(crate) index_builds: Semaphore,
    /// Notified when the shard's index entries take too much memory.
    pub index_spill_wanted: Notify,
    core_use: CoreUse,
    /// The dirty pages of logs with `durability=os` or `memory`.
    pub write_behind: WriteBehind,
    pub files: SegmentFiles,
    /// The tail memory of this volume's logs.
    pub tails: TailShare,
    pub(crate) options: LocalOptions,
    /// Decides whether the logs that bypass the journal share their syncs.
    pub(crate) sharing: SharedSyncPolicy,
    pub(crate) shared_sync: SharedSync,
    pub room: Rc<DiskSpace>,
    /// The device number of the directory's file system.
    device: u64,
    other_disks: OtherDisks,
    pub discarder: Discarder,
    /// Tombstones of removed or moved logs that still have commits in the needed part of a journal.
    pub tombstones: RefCell<Vec<crate::journal::sidecar::Tombstone>>,
    reserve_file: ReserveFile,
    failure: RefCell<Option<IoFailure>>,
    /// New partitions that were placed here and have no directory yet.
    pub reserved_logs: Cell<usize>,
    /// Logs with full chunks to write.
    pub(crate) backlog: FlushQueue,
    /// Logs whose small full chunks wait, so that one write takes several.
    pub deferred: FlushQueue,
    /// Notified when a checkpoint has left its dirty logs to a sweep.
    pub sweep_wanted: Notify,
    /// The next checkpoint has to sync all dirty logs itself, however many they are.
    pub sync_wanted: Cell<bool>,
    /// Notified to request a checkpoint before the next periodic one.
    pub checkpoint_wanted: Notify,
    /// Notified when the cached journal is filling up.
    pub cached_journal_filled: Notify,
    /// The state has changed since the last durable checkpoint.
    pub checkpoint_stale: Cell<bool>,
    /// Logs were synced since the last checkpoint. Recovery finds their records without a new one, by a longer scan.
    pub has_synced_logs: Cell<bool>,
    pub checkpoint_pace: CheckpointPace,
    /// A checkpoint takes all permits, so only one runs at a time. A partition that is being removed or moved
    /// takes one.
    pub checkpointing: Semaphore,
    /// The numbers of the last checkpoint that has captured its state, and of the last durable one.
    checkpoints: Cell<(u64, u64)>,
    checkpoint_done: Notify,
    /// How many checkpoints failed, and why the last one did.
    checkpoint_failures: RefCell<(u64, Option<IoFailure>)>,
    /// The checkpoint of a clean shutdown is written, and no other follows.
    pub closed: Cell<bool>,
}

impl Volume {
    /// Opens the shard's journal in the directory.
    ///
    /// # Errors
    /// If the journal's first file cannot be created.
    pub async fn open(
        io: &Io,
        seed: VolumeSeed,
        shard: ShardId,
        limits: VolumeLimits,
    ) -> Result<Rc<Volume>, IoFailure> {
        Volume::open_with(io, seed, shard, limits, FirstFile::Now).await
    }

    pub async fn open_with(
        io: &Io,
        seed: VolumeSeed,
        shard: ShardId,
        limits: VolumeLimits,
        first_file: FirstFile,
    ) -> Result<Rc<Volume>, IoFailure> {
        let paced = Some(Semaphore::new(SEGMENT_WRITES_PACED));
        let volume = Volume::new(io, seed, shard, limits, (SEGMENT_WRITES_BYTES_MAX, paced));
        volume.disk_space().refresh();
        let journal = volume.open_journal(Lane::Durable, first_file).await?;
        let _ = volume.durable.set(journal);
        Ok(volume)
    }

    /// Whether any shard has appended to the directory lately.
    pub fn producers(&self) -> &ProducerActivity {
        &self.seed.has_failed.producers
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
        Volume::new(io, seed, ShardId(0), limits, (RECOVERY_LOGS_MAX * CHUNK_BYTES_MAX, None))
    }

    fn new(
        io: &Io,
        seed: VolumeSeed,
        shard: ShardId,
        limits: VolumeLimits,
        (writes_bytes_max, paced_writes): (usize, Option<Semaphore>),
    ) -> Rc<Volume> {
        let write_behind = WriteBehind::new(limits.write_behind_bytes, limits.open_segments / 2);
        let device = io.driver().path_status(&seed.dir).map_or(0, |status| status.device);
        let room = Rc::new(DiskSpace::with_ledger(io, &seed.dir, seed.has_failed.ledgers.of_device(device)));
        Rc::new(Volume {
            io: io.clone(),
            shard,
            limits,
            durable: OnceCell::new(),
            cached: OnceCell::new(),
            opening_cached: Cell::new(false),
            cached_settled: Cell::new(false),
            cached_opened: Notify::new(),
            admission: Semaphore::new(UNCOMMITTED_BYTES_MAX),
            unpacking: Semaphore::new(DECOMPRESSIONS_MAX),
            decode_gate: DecodeGate::new(),
            writes: Semaphore::new(writes_bytes_max),
            paced_writes,
            cold_reads: OnceCell::new(),
            closings: Semaphore::new(SEGMENT_CLOSINGS_MAX),
            index_builds: Semaphore::new(crate::bounds::INDEX_BUILDS_BYTES_MAX),
            index_spill_wanted: Notify::new(),
            core_use: CoreUse::new(),
            files: SegmentFiles::new(io, limits.open_segments, write_behind.open_files()),
            write_behind,
            tails: TailShare::default(),
            options: LocalOptions::default(),
            sharing: SharedSyncPolicy::new(limits.shared_syncs),
            shared_sync: SharedSync::default(),
            tombstones: RefCell::default(),
            discarder: Discarder::new(io, &room),
            room,
            device,
            other_disks: OtherDisks::default(),
            reserve_file: ReserveFile::new(io, &seed.dir, shard),
            failure: RefCell::new(None),
            reserved_logs: Cell::new(0),
            backlog: FlushQueue::default(),
            deferred: FlushQueue::default(),
            sweep_wanted: Notify::new(),
            sync_wanted: Cell::new(false),
            checkpoint_wanted: Notify::new(),
            cached_journal_filled: Notify::new(),
            checkpoint_stale: Cell::new(false),
            has_synced_logs: Cell::new(false),
            checkpoint_pace: CheckpointPace::default(),
            checkpointing: Semaphore::new(CONCURRENT_REMOVALS_MAX),
            checkpoints: Cell::new((0, 0)),
            checkpoint_done: Notify::new(),
            checkpoint_failures: RefCell::default(),
            closed: Cell::new(false),
            seed,
        })
    }

    async fn open_journal(&self, lane: Lane, first_file: FirstFile) -> Result<Rc<Journal>, IoFailure> {
        let files: Vec<JournalFileId> = self
            .seed
            .journal_files
            .iter()
            .copied()
            .filter(|file| file.shard == self.shard && file.lane == lane)
            .collect();
        let (bytes_max, checkpoint_wanted) = match lane {
            Lane::Durable => (self.limits.journal_bytes, &self.checkpoint_wanted),
            Lane::Cached => (self.cached_journal_bytes_max(), &self.cached_journal_filled),
        };
        let settings = JournalSettings {
            dir: self.seed.dir.clone(),
            journal: self.seed.journal,
            shard: self.shard,
            lane,
            generation: self.seed.generation,
            bytes_max,
            checkpoint_wanted: checkpoint_wanted.clone(),
            room: Rc::clone(self.disk_space()),
            has_failed: self.seed.has_failed.clone(),
        };
        Journal::open_with(&self.io, settings, &files, first_file).await
    }

    /// A log with `durability=disk` bypasses the journal if it has this many bytes in flight.
    pub fn direct_bytes_min(&self) -> u64 {
        let unshared = self.limits.direct_bytes_min;
        if self.sharing.is_on() { unshared.min(SHARED_BYTES_MIN) } else { unshared }
    }

    fn cached_journal_bytes_max(&self) -> u64 {
        let share = self.limits.write_behind_bytes / CACHED_JOURNAL_SHARE;
        share.min(self.limits.journal_bytes).min(CACHED_JOURNAL_BYTES_MAX)
    }

    /// The cached journal, if anything uses it.
    pub fn cached_journal(&self) -> Option<&Rc<Journal>> {
        self.cached.get()
    }

    /// The journal of a lane. The first use of the cached lane opens it in the background, and the durable
    /// journal is returned until then: an acknowledgement may promise more durability than requested, never
    /// less.
    pub fn journal(self: &Rc<Self>, lane: Lane) -> Rc<Journal> {
        if lane == Lane::Cached {
            if let Some(cached) = self.cached.get() {
                return Rc::clone(cached);
            }
            self.open_cached_in_background();
        }
        match self.durable.get() {
            Some(durable) => Rc::clone(durable),
            None => panic!("a volume without its journal"),
        }
    }

    fn open_cached_in_background(self: &Rc<Self>) {
        if self.opening_cached.replace(true) {
            return;
        }
        let volume = Rc::clone(self);
        self.io
            .spawn("journal open", async move {
                match volume.open_journal(Lane::Cached, FirstFile::Now).await {
                    Ok(journal) => drop(volume.cached.set(journal)),
                    Err(failure) => {
                        tracing::warn!(
                            "Failed to open the journal for durability=os in {}: {failure}. Using \
                             durability=disk instead",
                            volume.dir().display()
                        )
                    }
                }
                volume.cached_settled.set(true);
                volume.cached_opened.notify_all();
            })
            .detach();
    }

    /// Waits until the lane's own journal is open, or has failed to open.
    pub async fn open_lane(self: &Rc<Self>, lane: Lane) {
        if lane == Lane::Cached && !self.cached_settled.get() {
            let opened = self.cached_opened.notified();
            self.open_cached_in_background();
            opened.await;
        }
    }

    /// The journals that are open.
    pub fn journals(&self) -> impl Iterator<Item = &Rc<Journal>> {
        self.durable.get().into_iter().chain(self.cached.get())
    }

    pub fn io(&self) -> &Io {
        &self.io
    }

    pub fn dir(&self) -> &Path {
        &self.seed.dir
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    pub fn generation(&self) -> u64 {
        self.seed.generation
    }

    pub fn journal_id(&self) -> Uuid {
        self.seed.journal
    }

    /// The failure that has fenced this volume, if any.
    pub fn failure(&self) -> Option<IoFailure> {
        self.failure.borrow().clone().or_else(|| self.journals().find_map(|journal| journal.failure()))
    }

    /// Stops all acknowledgements, because after a failed sync it is unknown which data is on disk.
    pub fn fence(&self, failure: IoFailure) {
        self.seed.has_failed.set();
        if self.failure.borrow().is_none() {
            tracing::error!(
                event = "volume_failed",
                "Log directory {} rejects writes after an I/O error: {failure}. Repair the disk and restart the broker",
                self.dir().display()
            );
        }
        for journal in self.journals() {
            journal.fence(&failure);
        }
        self.failure.borrow_mut().get_or_insert(failure);
    }

    /// Frees space for a checkpoint of `bytes` on a full disk. Returns whether anything was freed.
    pub async fn make_room(&self, bytes: usize) -> bool {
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

    /// Frees the whole reserve file, for the final writes to this volume.
    pub async fn release_reserve_file(&self) {
        self.reserve_file.release(u64::MAX / 2).await;
    }

    /// Allocates or refills the reserve file for checkpoints, if the disk has space.
    pub async fn allocate_reserve_file(&self) {
        let least = if self.is_in_use() { RESERVE_FILE_BYTES } else { RESERVE_FILE_UNUSED_BYTES };
        let bytes = least.max(self.checkpoint_pace.bytes().next_power_of_two());
        self.reserve_file.allocate(self.disk_space(), bytes).await;
    }

    /// Whether the log directory itself was removed, so that writes go to unlinked files.
    pub async fn is_gone(&self) -> bool {
        let looked = self.io.disk_space(self.dir()).await;
        looked.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Whether new partitions may be placed here. That ends once any shard has seen the directory fail,
    /// although this shard's existing partitions continue for as long as their I/O succeeds.
    pub fn takes_new_logs(&self) -> bool {
        self.failure().is_none() && !self.seed.has_failed.is_set()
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
        self.check_acknowledging()?;
        if let Some(failure) = self.journals().find_map(|journal| journal.stuck()) {
            return Err(failure.into());
        }
        self.disk_space().check_claim(claim, bytes as u64)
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
    pub(crate) async fn pace(&self) -> Option<OwnedPermit> {
        let paced = self.paced_writes.as_ref().filter(|_| !self.is_behind())?;
        Some(paced.acquire(1).await)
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
        let is_short = self.cached.get().is_some_and(|journal| journal.is_nearly_full());
        self.write_behind.lags() || is_short && !self.core_use.is_busy()
    }

    /// Lets the cached journal overflow if it is filling up because flushes are stalled. If they are limited by the core or by the
    /// disk's bandwidth instead, a full journal is the backpressure that producers need.
    pub fn absorb_stall(&self) {
        self.core_use.sample(&self.io);
        let Some(journal) = self.cached.get().filter(|journal| journal.is_nearly_full()) else { return };
        if !self.core_use.is_busy() && !self.write_behind.is_exhausted() {
            let share = self.limits.write_behind_bytes / JOURNAL_OVERFLOW_SHARE;
            journal.allow_overflow(share.min(self.limits.journal_bytes));
        }
    }

    /// Drops the cached descriptors of a file, or of all files below a directory, before or after a rename or removal.
    pub(crate) fn forget_files(&self, path: &Path) {
        self.files.forget(path);
        self.write_behind.forget(path);
    }

    /// Records that a checkpoint has captured its state. Returns its number.
    pub fn begin_checkpoint(&self) -> u64 {
        let (begun, durable) = self.checkpoints.get();
        self.checkpoints.set((begun + 1, durable));
        self.checkpoint_stale.set(false);
        self.has_synced_logs.set(false);
        begun + 1
    }

    /// Records the size of a checkpoint, and lets the journal grow so that a large one is rare under load too.
    pub fn note_checkpoint_size(&self, bytes: usize) {
        self.checkpoint_pace.note_checkpoint(bytes, self.io.cached_now());
        if let Some(journal) = self.durable.get() {
            journal.hold_between_checkpoints(self.checkpoint_pace.interval_bytes());
        }
    }

    /// Records that the checkpoint with this number is durable.
    pub fn end_checkpoint(&self, number: u64) {
        self.checkpoints.set((self.checkpoints.get().0, number));
        self.checkpoint_done.notify_all();
    }

    /// Number of the last durable checkpoint.
    pub fn durable_checkpoint(&self) -> u64 {
        self.checkpoints.get().1
    }

    /// Records that a checkpoint has failed. It will be retried.
    pub fn fail_checkpoint(&self, failure: IoFailure) {
        let mut failures = self.checkpoint_failures.borrow_mut();
        *failures = (failures.0 + 1, Some(failure));
        drop(failures);
        self.checkpoint_done.notify_all();
    }

    /// Requests a checkpoint of the current state, without waiting for it.
    pub fn request_checkpoint(&self) {
        self.checkpoint_stale.set(true);
        self.checkpoint_wanted.notify_one();
    }

    /// Waits until a checkpoint of the current state is durable. A log that cannot be written does not block
    /// that. The future may be dropped at any time, because the volume's own task writes the checkpoint.
    ///
    /// # Errors
    /// The error of the first checkpoint that fails.
    pub async fn try_checkpointed(&self) -> Result<(), IoFailure> {
        self.sync_wanted.set(true);
        self.next_checkpoint().await
    }

    /// Waits until the current log start offsets are durable. Unlike [`try_checkpointed`](Self::try_checkpointed), it does not
    /// make the checkpoint sync thousands of logs at once.
    ///
    /// # Errors
    /// The error of the first checkpoint that fails.
    pub async fn try_log_starts_stored(&self) -> Result<(), IoFailure> {
        self.next_checkpoint().await
    }

    async fn next_checkpoint(&self) -> Result<(), IoFailure> {
        let wanted = self.checkpoints.get().0 + 1;
        let failures = self.checkpoint_failures.borrow().0;
        self.request_checkpoint();
        loop {
            let done = self.checkpoint_done.notified();
            if self.checkpoints.get().1 >= wanted {
                return Ok(());
            }
            match &*self.checkpoint_failures.borrow() {
                (count, Some(failure)) if *count > failures => return Err(failure.clone()),
                _ => (),
            }
            done.await;
        }
    }

    /// Whether half of the durable journal is in use, so that its oldest records should be flushed to segments now.
    pub fn needs_flush(&self) -> bool {
        self.durable.get().is_some_and(|journal| journal.needs_flush())
    }

    /// Whether the durable journal calls for a checkpoint. During a sweep, one frees only what that has synced, so the sweep
    /// requests them until the journal is nearly full.
    pub fn needs_checkpoint(&self) -> bool {
        let needs = |journal: &Rc<Journal>| {
            if journal.is_swept() { journal.is_nearly_full() } else { journal.needs_flush() }
        };
        self.durable.get().is_some_and(needs)
    }

    /// Whether a journal is so full that appends would soon have to wait.
    pub fn is_journal_nearly_full(&self) -> bool {
        self.journals().any(|journal| journal.is_nearly_full())
    }

    /// Returns [`room`](Self::room), a field that keeps its released name.
    pub fn disk_space(&self) -> &Rc<DiskSpace> {
        &self.room
    }

    /// Returns [`unpacking`](Self::unpacking), a field that keeps its released name.
    pub fn decompressions(&self) -> &Semaphore {
        &self.unpacking
    }
}
