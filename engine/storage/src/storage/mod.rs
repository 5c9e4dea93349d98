//! A shard's partitions, and the background work on them: flushes, checkpoints, retention and cache eviction.
//!
//! One shard owns a `Storage`; other shards reach it through cross-shard calls.

mod aside;
mod cached;
mod checkpoint_file;
mod checkpoints;
mod clean_stop;
mod compaction;
mod creation;
mod indexes;
mod maintenance;
mod prefetch;
mod read_failures;
mod relocate;
mod removal;
mod shutdown;
mod sidecars;
mod spread;
mod standings;
mod table;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub use clean_stop::{CleanStop, write_clean_stop};
use compaction::CleanerRun;
use table::LogTable;
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_io::error::{AppendError, IoFailure};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::Semaphore;
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_journal::journal::{FirstFile, Seat};
use thalweg_engine_log::log::{ColdReader, ColdTotals, Log, ProducerBudget, TailCache};
use thalweg_engine_log::volume::{SharedSyncs, Volume, VolumeLimits, VolumeSeed, open_segments_max};

use crate::bounds::OTHER_FILES_SHARE;
use crate::clean::CleanerOptions;

/// The recovered state and settings from which a shard's storage is opened.
#[derive(Debug)]
pub struct StorageSeed {
    pub shard: ShardId,
    pub shards: u16,
    /// The number of commit streams in each log directory.
    pub journals: u16,
    pub leader_epoch: i32,
    pub volumes: Vec<(VolumeSeed, Seat)>,
    /// This shard's partitions.
    pub logs: Vec<LogSeed>,
    /// The interrupted moves: each partition and its target log directory.
    pub relocations: Vec<(PartitionId, PathBuf)>,
    /// Directories of removed partitions, for this shard to delete.
    pub removed: Vec<PathBuf>,
    pub journal_bytes_max: u64,
    /// The maximum bytes that are acknowledged with `os` or `memory` and exist only in the page cache.
    pub write_behind_bytes: u64,
    /// The bytes in flight from which a log with `durability=disk` bypasses the journal.
    pub direct_bytes_min: u64,
    pub shared_syncs: SharedSyncs,
    /// Whether the broker is a cluster member, so that its logs may be replicated.
    pub in_cluster: bool,
    pub cache_bytes: usize,
    /// A shard's limit on consumers' reads from segments while it receives appends, in bytes per second. None
    /// means no limit.
    pub cold_read_rate: Option<u64>,
    pub options: Arc<LogOptions>,
    pub retention_check_interval: Duration,
    pub cleaner: CleanerOptions,
}

/// The logs of one shard, with their volumes, caches and background tasks.
pub struct Storage {
    io: Io,
    shard: ShardId,
    shards: u16,
    journals: u16,
    leader_epoch: i32,
    in_cluster: bool,
    volumes: Vec<Rc<Volume>>,
    cold: Rc<ColdReader>,
    logs: RefCell<LogTable>,
    producer_budget: RefCell<Option<Arc<ProducerBudget>>>,
    tails: Rc<TailCache>,
    /// The partitions whose creation has begun, and their directories. A retry must use the same one, or
    /// recovery could find the partition twice.
    begun: RefCell<HashMap<PartitionId, (Rc<Volume>, PathBuf)>>,
    /// Log directories that get a new partition only if no other one works.
    cordoned: RefCell<Vec<PathBuf>>,
    removals: RefCell<removal::Removals>,
    held: RefCell<sidecars::HeldFiles>,
    standings: standings::Standings,
    asides: RefCell<HashMap<PartitionId, aside::Aside>>,
    /// See [`keep_tombstones`](Self::keep_tombstones).
    tombstones_kept: RefCell<HashMap<PartitionId, thalweg_engine_io::io::Monotonic>>,
    read_failures: RefCell<read_failures::ReadFailures>,
    /// Allows one compaction at a time.
    cleaning: Semaphore,
    /// Allows one move between log directories at a time.
    relocating: Semaphore,
    /// The moves that the last shutdown or crash interrupted. `start_maintenance` resumes them.
    interrupted: RefCell<Vec<(PartitionId, PathBuf)>>,
    /// The directories of removed partitions that were left at the last shutdown. `start_maintenance` deletes them.
    removed: RefCell<Vec<PathBuf>>,
    retention_check_interval: Duration,
    cleaner: RefCell<Rc<CleanerRun>>,
    /// Whether a move waits for [`Relocation::approve`](thalweg_engine_log::log::relocation::Relocation::approve) before its cutover.
    moves_need_approval: Cell<bool>,
    /// See [`placement_version`](Self::placement_version).
    placement_version: Cell<u64>,
    broker_epoch: Cell<Option<i64>>,
    /// See [`space_out_syncs`](Self::space_out_syncs).
    next_sync: Cell<Option<thalweg_engine_io::io::Monotonic>>,
    closing: Cell<bool>,
    /// Whether `shutdown` has succeeded.
    clean: Cell<bool>,
}

impl Storage {
    /// Opens this shard's recovered logs, and starts the tasks that write segments and checkpoints.
    /// Nothing is removed before [`start_maintenance`](Self::start_maintenance).
    ///
    /// # Errors
    /// If no log directory's journal can be opened. A directory that fails, now or later, takes only its own
    /// partitions offline.
    pub async fn open(io: &Io, seed: StorageSeed) -> Result<Rc<Storage>, IoFailure> {
        Storage::open_with(FirstFile::Now, io, seed).await
    }

    /// Like [`open`](Self::open). The first journal file need not be pre-written.
    pub async fn open_with(
        first_file: FirstFile,
        io: &Io,
        mut seed: StorageSeed,
    ) -> Result<Rc<Storage>, IoFailure> {
        let volumes = open_volumes(io, &mut seed, first_file).await?;
        let cold =
            ColdReader::new(io, seed.cache_bytes / 2, crate::bounds::COLD_READS_MAX, seed.cold_read_rate);
        let storage = Rc::new(Storage {
            io: io.clone(),
            shard: seed.shard,
            shards: seed.shards,
            journals: seed.journals,
            leader_epoch: seed.leader_epoch,
            in_cluster: seed.in_cluster,
            cold,
            logs: RefCell::default(),
            producer_budget: RefCell::default(),
            tails: TailCache::new(seed.cache_bytes / 2, seed.write_behind_bytes, volumes.len()),
            volumes,
            begun: RefCell::default(),
            removals: RefCell::default(),
            held: RefCell::default(),
            standings: standings::Standings::default(),
            asides: RefCell::default(),
            tombstones_kept: RefCell::default(),
            read_failures: RefCell::default(),
            cleaning: Semaphore::new(1),
            relocating: Semaphore::new(1),
            interrupted: RefCell::new(seed.relocations),
            removed: RefCell::new(seed.removed),
            retention_check_interval: seed.retention_check_interval,
            cordoned: RefCell::default(),
            cleaner: RefCell::new(CleanerRun::new(seed.cleaner)),
            moves_need_approval: Cell::new(false),
            placement_version: Cell::new(0),
            broker_epoch: Cell::new(None),
            next_sync: Cell::new(None),
            closing: Cell::new(false),
            clean: Cell::new(false),
        });
        storage.tails.spread_writes(storage.shards);
        for volume in &storage.volumes {
            if let Err(failure) = storage.find_sidecars(volume).await {
                volume.fence(failure);
            }
        }
        if !storage.in_cluster {
            // No other broker has what the log lacks.
            for id in storage.partitions_with(|standing| standing.is_incomplete) {
                storage.raise_standing(id, |standing| Standing { is_incomplete: false, ..standing }).await;
            }
        }
        for log in seed.logs {
            storage.adopt(log, &seed.options);
        }
        storage.removals.borrow_mut().at_start = storage.logs.borrow().values().map(|log| log.id()).collect();
        if storage.in_cluster {
            for log in storage.logs.borrow().values() {
                log.await_options();
                log.await_role();
            }
        }
        storage.hand_in_first_parts().await;
        storage.start_writers();
        Ok(storage)
    }

    fn adopt(&self, mut seed: LogSeed, options: &Arc<LogOptions>) {
        // Start from the last known high watermark, until replication advances it.
        let high_watermark = seed.high_watermark.unwrap_or(seed.log_start);
        seed.high_watermark = self.in_cluster.then_some(high_watermark);
        let volume = self.volumes.iter().find(|volume| seed.directory.parent() == Some(volume.dir()));
        let Some(volume) = volume else {
            tracing::error!(
                event = "partition_offline",
                "Partition {} is offline because its log directory is offline",
                seed.directory.display()
            );
            return;
        };
        let (cold, tails) = (Rc::clone(&self.cold), Rc::clone(&self.tails));
        let log = Log::open(seed, Rc::clone(volume), cold, tails, Arc::clone(options), self.leader_epoch);
        let sealed_below = self.standing(log.id()).sealed_below.unwrap_or_default();
        if self.in_cluster && log.with_state(|state| state.cleaned()) <= sealed_below {
            log.note_sealed();
        }
        self.producer_budget.borrow().iter().for_each(|budget| log.charge_producers_to(budget));
        self.logs.borrow_mut().insert(log);
        self.placement_changed();
    }

    /// Grows whenever a log is created, and whenever a move begins, requests its approval or ends.
    pub fn placement_version(&self) -> u64 {
        self.placement_version.get()
    }

    fn placement_changed(&self) {
        self.placement_version.set(self.placement_version.get() + 1);
    }

    /// Sets the epoch of the broker's KRaft registration, for the marker of a clean shutdown. One shard is enough.
    pub fn set_broker_epoch(&self, broker_epoch: i64) {
        self.broker_epoch.set(Some(broker_epoch));
    }

    /// Limits the memory for the producer state of present and future logs. Without a budget it is unlimited.
    pub fn set_producer_budget(&self, budget: &Arc<ProducerBudget>) {
        self.logs.borrow().values().for_each(|log| log.charge_producers_to(budget));
        self.producer_budget.replace(Some(Arc::clone(budget)));
    }

    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// How many connections fit the open file limit, after the files that all shards need.
    pub fn connections_max(&self) -> usize {
        let open_files_max = self.io.driver().open_files_max();
        let sharers = usize::from(self.shards) * self.volumes.len();
        let files = sharers * open_segments_max(&self.io, sharers) + open_files_max / OTHER_FILES_SHARE;
        open_files_max.saturating_sub(files).max(open_files_max / OTHER_FILES_SHARE)
    }

    /// This shard's part of the open files that are reserved for checkpoints and similar work.
    fn other_files_max(&self) -> usize {
        (self.io.driver().open_files_max() / OTHER_FILES_SHARE / usize::from(self.shards)).max(1)
    }

    /// The memory used by tails, spans and indexes, in bytes.
    pub fn cache_bytes(&self) -> usize {
        self.tails.memory_bytes() + self.cold.memory_bytes()
    }

    /// The reads of segments that the page cache has served, and those that went to the disk.
    pub fn cache_hits_and_misses(&self) -> (u64, u64) {
        self.cold.hits_and_misses()
    }

    /// The totals of this shard's reads from segments.
    pub fn cold_totals(&self) -> ColdTotals {
        self.cold.totals()
    }

    /// The shard's part of each log directory.
    pub fn volumes(&self) -> &[Rc<Volume>] {
        &self.volumes
    }

    /// Changes a partition's options at run time. When it returns they are applied: every later
    /// acknowledgement has the guarantee of `durability`. It does nothing if this shard does not have the
    /// partition.
    ///
    /// # Errors
    /// If earlier appends cannot be made as durable as the options require. The options are set anyway, and
    /// appends fail with the same error until they can.
    pub async fn set_options(&self, id: PartitionId, options: Arc<LogOptions>) -> Result<(), AppendError> {
        let Some(log) = self.log(id) else { return Ok(()) };
        log.set_options(options);
        log.apply_durability().await
    }

    fn logs_of(&self, volume: &Rc<Volume>) -> Vec<Rc<Log>> {
        self.logs_on(volume, |_| true)
    }
}

/// Opens the shard's volume in each log directory. A directory whose journal cannot be opened is skipped.
async fn open_volumes(
    io: &Io,
    seed: &mut StorageSeed,
    first_file: FirstFile,
) -> Result<Vec<Rc<Volume>>, IoFailure> {
    let (mut volumes, mut last) = (Vec::new(), None);
    let limits = VolumeLimits {
        journal_bytes: seed.journal_bytes_max,
        write_behind_bytes: seed.write_behind_bytes / seed.volumes.len().max(1) as u64,
        direct_bytes_min: seed.direct_bytes_min,
        shared_syncs: seed.shared_syncs,
        open_segments: open_segments_max(io, usize::from(seed.shards) * seed.volumes.len()),
    };
    for (volume, seat) in std::mem::take(&mut seed.volumes) {
        // Shard 0 always creates its journal file at startup, to test that the directory is writable.
        let is_here = |log: &LogSeed| log.directory.parent() == Some(&volume.dir);
        let is_used = seed.shard.0 == 0 || seat.sharers() > 1 || seed.logs.iter().any(is_here);
        let first_file = if is_used { first_file } else { FirstFile::Deferred };
        let opened = Volume::open(io, volume.clone(), seat, limits, first_file).await;
        match opened {
            Ok(volume) => volumes.push(volume),
            Err(failure) => {
                volume.has_failed.set();
                let (dir, shard) = (volume.dir.display(), seed.shard.0);
                tracing::error!(
                    event = "log_dir_offline",
                    "Log directory {dir} is offline on shard {shard}, and so are that shard's partitions in \
                     it: {failure}"
                );
                last = Some(failure);
            }
        }
    }
    match last {
        Some(failure) if volumes.is_empty() => Err(failure),
        _ => Ok(volumes),
    }
}
