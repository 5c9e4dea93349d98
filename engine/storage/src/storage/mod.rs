//! A shard's partitions, and the background work on them: flushes, checkpoints, retention and cache eviction.
//!
//! One shard owns a `Storage`; other shards reach it through cross-shard calls.

mod cached;
mod clean_stop;
mod compaction;
mod creation;
mod indexes;
mod prefetch;
mod relocate;
mod removal;
mod sidecars;
mod spread;
mod table;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::bounds::{
    CHECKPOINT_EVERY_MS, CHECKPOINT_FAILING_MAX, CHECKPOINT_SYNCS_MAX, CONCURRENT_REMOVALS_MAX,
    LARGE_CHECKPOINT_INTERVAL_MAX, OTHER_FILES_SHARE, REPLICA_CHECKPOINT_INTERVAL_MAX, SHUTDOWN_LOGS_MAX,
    SNAPSHOT_LOGS_PER_TURN, SNAPSHOT_PRODUCERS_PER_LOG,
};
use crate::checkpoint::{self, Checkpoint};
use crate::clean::CleanerOptions;
use crate::disk::purge_slowly;
use crate::error::{AppendError, IoFailure, StorageError};
use crate::id::{PartitionId, ShardId};
use crate::io::trim_recycled;
use crate::journal::{FirstFile, Lane};
use crate::log::{
    Checkpointed, ColdCache, ColdTotals, Log, LogOptions, LogPosition, LogSeed, ProducerBudget, TailCache,
    Written, unlink_all,
};
use crate::reactor::sync::Semaphore;
use crate::reactor::{Boxed, Io};
use crate::remote_part;
use crate::small_file::replace_file;
use crate::volume::{SharedSyncs, Volume, VolumeLimits, VolumeSeed, open_segments_max};
pub use clean_stop::{CleanPartition, CleanStop, write_clean_stop};

use compaction::CleanerRun;
use table::LogTable;

/// The recovered state and settings from which a shard's storage is opened.
#[derive(Clone, Debug)]
pub struct StorageSeed {
    pub shard: ShardId,
    pub shards: u16,
    pub leader_epoch: i32,
    pub volumes: Vec<VolumeSeed>,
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

/// The dirty logs that a checkpoint syncs first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those with `durability=disk`, unless they are so many that a sweep does it.
    UnlessMany,
    /// Those with `durability=disk`.
    All,
    /// All of them, for a clean shutdown.
    Clean,
}

/// The logs of one shard, with their volumes, caches and background tasks.
pub struct Storage {
    io: Io,
    shard: ShardId,
    shards: u16,
    leader_epoch: i32,
    in_cluster: bool,
    volumes: Vec<Rc<Volume>>,
    cold: Rc<ColdCache>,
    logs: RefCell<LogTable>,
    producer_budget: RefCell<Option<Arc<ProducerBudget>>>,
    tails: Rc<TailCache>,
    /// The partitions whose creation has begun, and their directories. A retry must use the same one, or
    /// recovery could find the partition twice.
    begun: RefCell<HashMap<PartitionId, (Rc<Volume>, PathBuf)>>,
    /// Log directories that get a new partition only if no other one works.
    cordoned: RefCell<Vec<PathBuf>>,
    removals: RefCell<removal::Removals>,
    sidecars: RefCell<sidecars::Sidecars>,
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
    /// Whether a move waits for [`Relocation::approve`](crate::log::relocation::Relocation::approve) before its cutover.
    moves_need_approval: Cell<bool>,
    /// See [`placement_version`](Self::placement_version).
    placement_version: Cell<u64>,
    broker_epoch: Cell<Option<i64>>,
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

    /// Like [`open`](Self::open). An embedded engine does not wait until its first journal file is pre-written.
    pub async fn open_with(
        first_file: FirstFile,
        io: &Io,
        seed: StorageSeed,
    ) -> Result<Rc<Storage>, IoFailure> {
        let volumes = open_volumes(io, &seed, first_file).await?;
        let cold =
            ColdCache::new(io, seed.cache_bytes / 2, crate::bounds::COLD_READS_MAX, seed.cold_read_rate);
        let storage = Rc::new(Storage {
            io: io.clone(),
            shard: seed.shard,
            shards: seed.shards,
            leader_epoch: seed.leader_epoch,
            in_cluster: seed.in_cluster,
            cold,
            logs: RefCell::default(),
            producer_budget: RefCell::default(),
            tails: TailCache::new(seed.cache_bytes / 2, seed.write_behind_bytes, volumes.len()),
            volumes,
            begun: RefCell::default(),
            removals: RefCell::default(),
            sidecars: RefCell::default(),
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
            closing: Cell::new(false),
            clean: Cell::new(false),
        });
        storage.tails.spread_writes(storage.shards);
        for volume in &storage.volumes {
            if let Err(failure) = storage.find_sidecars(volume).await {
                volume.fence(failure);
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
        storage.start_writers();
        Ok(storage)
    }

    fn adopt(&self, mut seed: LogSeed, options: &Arc<LogOptions>) {
        // Start from the last known high watermark, until replication advances it.
        let high_watermark = seed.high_watermark().unwrap_or(seed.log_start);
        seed.told = self.in_cluster.then_some(high_watermark);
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

    /// The memory used by tails, the cold cache and indexes, in bytes.
    pub fn cache_bytes(&self) -> usize {
        self.tails.memory_bytes() + self.cold.memory_bytes()
    }

    /// The cold cache's hits and misses.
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

    /// Starts retention and compaction, and resumes interrupted moves and removals. A standalone broker calls
    /// it only once every partition has its topic's options (see [`set_options`](Self::set_options)), because
    /// the defaults might delete records that the topic keeps. In a cluster, each log is skipped until it has
    /// been given options.
    pub fn start_maintenance(self: &Rc<Self>) {
        for volume in &self.volumes {
            self.io.spawn("retention", Rc::clone(self).retain_periodically(Rc::clone(volume))).detach();
        }
        if self.cleaner.borrow().options.enabled {
            self.io.spawn("cleaner", Rc::clone(self).clean_periodically()).detach();
        }
        self.io.spawn("relocation", Rc::clone(self).resume_relocations()).detach();
        let (volumes, removed) = (self.volumes.clone(), self.removed.take());
        let removal = async move {
            for directory in removed {
                // If the log directory is offline, the next startup deletes the directory.
                if let Some(volume) = volumes.iter().find(|volume| directory.parent() == Some(volume.dir())) {
                    purge_slowly(&volume.discarder, &directory).await;
                }
            }
        };
        self.io.spawn("partition removal", removal).detach();
    }

    fn start_writers(self: &Rc<Self>) {
        for volume in &self.volumes {
            for _ in 0..crate::bounds::SEGMENT_WRITERS {
                self.io.spawn("segment writer", write_backlog(Rc::clone(volume))).detach();
            }
            self.io.spawn("checkpoint", Rc::clone(self).checkpoint_periodically(Rc::clone(volume))).detach();
            self.io
                .spawn("index spill", Rc::clone(self).spill_indexes_when_asked(Rc::clone(volume)))
                .detach();
            self.start_cached_writers(volume);
            self.start_spread_writers(volume);
        }
        self.io.spawn("cache trim", Rc::clone(self).trim_periodically()).detach();
    }

    /// Whether a checkpoint may wait that nothing has asked for. It also frees tails, and finds a removed directory.
    async fn may_postpone_checkpoint(&self, volume: &Volume) -> bool {
        let interval_max =
            if self.in_cluster { REPLICA_CHECKPOINT_INTERVAL_MAX } else { LARGE_CHECKPOINT_INTERVAL_MAX };
        volume.checkpoints.pace.may_postpone(self.io.cached_now(), interval_max)
            && !self.tails.is_over()
            && !volume.is_gone().await
    }

    async fn checkpoint_periodically(self: Rc<Self>, volume: Rc<Volume>) {
        let (mut failing_since, mut has_failed) = (None, false);
        // Keep running until a shutdown is complete, because it may have to wait for journal space too.
        while !volume.checkpoints.closed.get() {
            if !self.closing.get() {
                volume.allocate_reserve_file().await;
            }
            let wanted = volume.checkpoints.wanted.notified();
            let every = Duration::from_millis(CHECKPOINT_EVERY_MS);
            let is_early = self.io.timeout(every, wanted).await.is_ok();
            if volume.checkpoints.closed.get() {
                return;
            }
            let is_needed = volume.needs_checkpoint() || volume.checkpoints.stale.get();
            if is_early && !is_needed {
                // The request came from commits during the checkpoint that has just finished, so it is obsolete.
                continue;
            }
            if !is_needed && !has_failed && self.may_postpone_checkpoint(&volume).await {
                continue;
            }
            let durable = volume.checkpoints.durable();
            let scope = if has_failed { Scope::All } else { Scope::UnlessMany };
            let Err(failure) = self.write_checkpoint(&volume, scope).await else {
                (failing_since, has_failed) = (None, false);
                continue;
            };
            has_failed = true;
            if volume.failure().is_none() {
                tracing::error!(
                    event = "checkpoint_failed",
                    "Failed to write the checkpoint in {}: {failure}. Retrying",
                    volume.dir().display()
                );
            }
            // A checkpoint that became durable despite one failed log is a success for all others.
            let is_written = volume.checkpoints.durable() != durable;
            let is_failing = !is_written && !failure.is_shortage();
            let now = self.io.now();
            failing_since = is_failing.then(|| failing_since.unwrap_or(now));
            let is_lasting = failing_since.is_some_and(|since| now.since(since) >= CHECKPOINT_FAILING_MAX);
            if is_lasting || is_failing && failure.is_read_only() || volume.is_gone().await {
                volume.fence(failure.clone());
            }
            if !is_written {
                volume.checkpoints.fail(failure);
            }
            self.io.sleep(Duration::from_millis(500)).await;
        }
    }

    fn logs_of(&self, volume: &Rc<Volume>) -> Vec<Rc<Log>> {
        self.logs_on(volume, |_| true)
    }

    /// Flushes and syncs the committed data, writes a durable checkpoint, and frees the journal space before it.
    ///
    /// # Errors
    /// The first failed step; the journal keeps what was not checkpointed. A log that cannot be flushed does
    /// not block the checkpoint of the others, unless this is the checkpoint of a `clean` shutdown.
    pub async fn checkpoint(&self, volume: &Rc<Volume>, clean: bool) -> Result<(), IoFailure> {
        self.write_checkpoint(volume, if clean { Scope::Clean } else { Scope::All }).await
    }

    fn write_checkpoint<'a>(
        &'a self,
        volume: &'a Rc<Volume>,
        scope: Scope,
    ) -> Boxed<'a, Result<(), IoFailure>> {
        Box::pin(async move {
            let clean = scope == Scope::Clean;
            let _alone = volume.checkpoints.lock.acquire(CONCURRENT_REMOVALS_MAX).await;
            let is_due = |log: &Log| log.is_dirty() && (clean || log.waits_for_checkpoint());
            let mut dirty = self.find_logs(|log| is_due(log) && self.is_on(log, volume)).await;
            if scope == Scope::UnlessMany && self.leaves_to_sweep(volume, &dirty) {
                dirty.clear();
            }
            volume.checkpoints.sync_wanted.set(false);
            let is_stale = volume.checkpoints.stale.get() || volume.checkpoints.has_synced_logs.get();
            let has_news = !dirty.is_empty() || is_stale || volume.needs_flush();
            if !(has_news || clean) || volume.checkpoints.closed.get() {
                return Ok(());
            }
            volume.checkpoints.stale.set(true);
            let began = volume.journals().map(|journal| journal.committed_bytes()).collect::<Vec<_>>();
            let (reached, failed) = self.settle(dirty).await;
            self.in_turns(reached, |(log, position)| log.note_synced(position)).await;
            if let Some((_, failure)) = failed.first()
                && clean
            {
                return Err(failure.clone());
            }
            self.spill_failed_logs(volume, &failed).await;
            let number = volume.checkpoints.begin();
            // List the logs again: one that was created meanwhile has commits that must not be released.
            let (bytes, needed, synced) = self.snapshot(volume, &self.logs_of(volume), clean).await;
            volume.note_checkpoint_size(bytes.len());
            if let Some(failure) = volume.failure() {
                // After a failed sync the state of the segments is unknown, so the journal must keep its copy.
                return Err(failure);
            }
            if checkpoint::has_remote_parts(&bytes) {
                remote_part::mark(&self.io, volume.dir())
                    .await
                    .inspect_err(|_| volume.checkpoints.stale.set(true))?;
            }
            let path = volume.dir().join(checkpoint::running_name(self.shard.0));
            let bytes = Bytes::from(bytes);
            let mut written = replace_file(&self.io, &path, bytes.clone()).await;
            while written.as_ref().is_err_and(IoFailure::is_no_space) && volume.make_room(bytes.len()).await {
                written = replace_file(&self.io, &path, bytes.clone()).await;
            }
            written.inspect_err(|_| volume.checkpoints.stale.set(true))?;
            volume.checkpoints.closed.set(clean);
            self.in_turns(&synced, |(log, checkpointed)| log.note_checkpointed(*checkpointed)).await;
            self.removals.borrow_mut().checkpointed(volume, needed);
            volume.checkpoints.end(number);
            for (place, journal) in volume.journals().enumerate() {
                // A journal that was opened meanwhile started at 0 bytes.
                let began = began.get(place).copied().unwrap_or_default();
                journal.release(needed[journal.lane().index()], began);
            }
            for (done, (log, checkpointed)) in (1..).zip(synced) {
                log.resume_after_spill(checkpointed.synced.offset).await;
                if done % (8 * SNAPSHOT_LOGS_PER_TURN) == 0 {
                    self.io.yield_in_background().await;
                }
            }
            let (discarder, expired) = (volume.discarder.clone(), volume.take_expired_tombstones(needed));
            if expired.len() > 0 {
                let removal =
                    self.io.spawn("tombstone removal", async move { unlink_all(&discarder, expired).await });
                if clean { removal.await } else { removal.detach() }
            }
            failed.into_iter().next().map_or(Ok(()), |(_, failure)| Err(failure))
        })
    }

    /// Spills the logs that cannot be flushed if the journal is short of space, so that they do not block the
    /// others. It skips logs that failed because the journal's own disk is full: that rejects all appends,
    /// and has no room for a spill file either.
    async fn spill_failed_logs(&self, volume: &Volume, failed: &[(Rc<Log>, IoFailure)]) {
        if !volume.is_journal_nearly_full() || volume.failure().is_some() {
            return;
        }
        for (log, failure) in
            failed.iter().filter(|(log, failure)| !failure.is_no_space() || log.is_on_other_disk())
        {
            log.spill(failure).await;
        }
    }

    /// Flushes and syncs the committed data of these logs. Returns their synced positions, and the logs that failed.
    async fn settle(&self, logs: Vec<Rc<Log>>) -> (Vec<(Rc<Log>, LogPosition)>, Vec<(Rc<Log>, IoFailure)>) {
        let (mut reached, mut failed) = (Vec::with_capacity(logs.len()), Vec::new());
        let sound = logs.into_iter().filter(|log| log.corruption().is_none()).collect();
        for (log, settled) in
            self.each(sound, CHECKPOINT_SYNCS_MAX, |log| async move { log.flush_and_sync().await }).await
        {
            match settled {
                Ok(position) => reached.push((log, position)),
                Err(failure) => failed.push((log, failure)),
            }
        }
        (reached, failed)
    }

    /// Runs `work` for each log, at most `running_max` at a time. Every task runs to completion, even if
    /// another fails: a write that is abandoned while in the kernel could still overwrite a later write to
    /// its page.
    async fn each<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        logs: Vec<Rc<Log>>,
        running_max: usize,
        work: impl Fn(Rc<Log>) -> F,
    ) -> Vec<(Rc<Log>, T)> {
        let (mut running, mut done) = (VecDeque::new(), Vec::with_capacity(logs.len()));
        for log in logs {
            if running.len() >= running_max
                && let Some(oldest) = running.pop_front()
            {
                done.push(oldest.await);
            }
            let work = work(Rc::clone(&log));
            running.push_back(self.io.spawn("checkpoint of a log", async move { (log, work.await) }));
        }
        for task in running {
            done.push(task.await);
        }
        done
    }

    /// Encodes a checkpoint. Also returns the first journal sequences that it needs, and each log's entry.
    /// It may yield between logs, because a batch that is appended meanwhile belongs to a commit after those
    /// that were complete at the start.
    async fn snapshot(
        &self,
        volume: &Rc<Volume>,
        logs: &[Rc<Log>],
        clean: bool,
    ) -> (Vec<u8>, [u64; 2], Vec<(Rc<Log>, Checkpointed)>) {
        let mut needed = [0, 0];
        for journal in volume.journals() {
            needed[journal.lane().index()] = journal.committed_sequence() + 1;
        }
        let head = Checkpoint {
            journal: volume.journal_id(),
            generation: volume.generation(),
            shards: self.shards,
            leader_epoch: self.leader_epoch,
            clean,
            needed,
            partitions: Vec::new(),
        };
        let mut encoder = checkpoint::Encoder::new(&head);
        self.removals.borrow().declared_on(volume).iter().for_each(|empty| encoder.push(empty));
        let mut synced = Vec::with_capacity(logs.len());
        let mut logs = logs.iter().peekable();
        while logs.peek().is_some() {
            let mut work = 0;
            while let Some(log) = logs.next_if(|_| work < SNAPSHOT_LOGS_PER_TURN) {
                work += 1 + log.with_state(|state| state.producers().count()) / SNAPSHOT_PRODUCERS_PER_LOG;
                for lane in [Lane::Durable, Lane::Cached] {
                    let first = log.first_needed_sequence(lane).unwrap_or(u64::MAX);
                    needed[lane.index()] = needed[lane.index()].min(first);
                }
                // A corrupt or offline log is skipped, because its entry in the base checkpoint is still current.
                if log.corruption().is_none() && log.unflushed_cause().is_none() {
                    let partition = log.checkpoint_entry();
                    if !partition.may_exceed_journal() {
                        log.clear_may_exceed_journal();
                    }
                    encoder.push_with(&partition, &log.identity(partition.synced));
                    let log_start = partition.remote_start().unwrap_or(partition.log_start);
                    let may_exceed_journal = partition.may_exceed_journal();
                    synced.push((
                        Rc::clone(log),
                        Checkpointed { log_start, synced: partition.synced, may_exceed_journal },
                    ));
                }
            }
            self.io.yield_in_background().await;
        }
        (encoder.finish(needed), needed, synced)
    }

    async fn trim_periodically(self: Rc<Self>) {
        while !self.clean.get() {
            self.io.sleep(Duration::from_millis(100)).await;
            self.trim();
        }
    }

    /// Evicts idle chunks, samples the free disk space, and requests a checkpoint where a journal is filling up.
    fn trim(&self) {
        self.tails.trim(|id| self.log(id));
        trim_recycled(self.tails.memory_bytes() == 0);
        self.cold.trim();
        let is_idle = self.tails.memory_bytes() == 0;
        for volume in &self.volumes {
            if self.cold.indexes.is_over() || is_idle && !self.cold.indexes.is_half_free() {
                volume.index_spill_wanted.notify_one();
            }
            volume.refresh_disk_space();
            if volume.needs_checkpoint() {
                volume.checkpoints.wanted.notify_one();
            }
            if volume.cached_journal().is_some_and(|journal| journal.needs_flush()) {
                volume.lanes.cached_filled.notify_one();
            }
        }
    }

    /// Applies retention periodically. Each log directory has its own task, because retention reads files and
    /// a hung disk must not let the others fill up.
    async fn retain_periodically(self: Rc<Self>, volume: Rc<Volume>) {
        while !self.closing.get() {
            self.io.sleep(self.retention_check_interval).await;
            for log in self.logs_of(&volume) {
                log.apply_retention().await;
                self.io.yield_in_background().await;
            }
        }
    }

    /// Shuts down cleanly: rejects appends, flushes and trims all segments, writes Kafka's index and snapshot
    /// files, and writes a clean checkpoint. The next startup then has nothing to recover.
    ///
    /// # Errors
    /// If data could not be written. The journal keeps it, and the next startup recovers it.
    pub fn shutdown(&self) -> Boxed<'_, Result<(), StorageError>> {
        Box::pin(async move {
            self.closing.set(true);
            self.cleaner.borrow().over.set();
            let logs = self.logs();
            for log in &logs {
                log.close_to_appends();
            }
            self.stop_relocations().await;
            let _cleaned = self.cleaning.acquire(1).await;
            let mut failed = None;
            for volume in &self.volumes {
                // Close the other log directories cleanly even if this one fails.
                failed = self.close(volume).await.err().or(failed);
            }
            match failed {
                Some(failure) => Err(failure.into()),
                None => {
                    self.clean.set(true);
                    Ok(())
                }
            }
        })
    }

    async fn close(&self, volume: &Rc<Volume>) -> Result<(), IoFailure> {
        volume.release_reserve_file().await;
        for journal in volume.journals() {
            journal.close().await;
        }
        if let Some(failure) = volume.failure() {
            return Err(failure);
        }
        let sound = self.logs_on(volume, |log| log.corruption().is_none());
        let finished = self.each(sound, SHUTDOWN_LOGS_MAX, |log| async move { log.finish().await }).await;
        finished.into_iter().try_for_each(|(_, outcome)| outcome)?;
        self.checkpoint(volume, true).await?;
        for journal in volume.journals() {
            journal.mark_unneeded().await;
        }
        Ok(())
    }

    /// The final state of the partitions. None unless `shutdown` has succeeded.
    pub fn clean_partitions(&self) -> Option<Vec<CleanPartition>> {
        self.clean.get().then(|| self.logs().iter().map(|log| CleanPartition::of(log)).collect())
    }

    /// The shard's part of the files of a clean shutdown, for
    /// [`write_clean_stop`](crate::runtime::write_clean_stop). None unless `shutdown` has succeeded.
    pub fn clean_shutdown_state(&self) -> Option<CleanStop> {
        self.clean.get().then(|| CleanStop::of(&self.logs(), &self.volumes, self.broker_epoch.get()))
    }
}

/// Opens the shard's volume in each log directory. A directory whose journal cannot be opened is skipped.
async fn open_volumes(
    io: &Io,
    seed: &StorageSeed,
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
    for volume in &seed.volumes {
        // Shard 0 always creates its journal file at startup, to test that the directory is writable.
        let is_here = |log: &LogSeed| log.directory.parent() == Some(&volume.dir);
        let is_used = seed.shard.0 == 0 || seed.logs.iter().any(is_here);
        let first_file = if is_used { first_file } else { FirstFile::Deferred };
        let opened = Volume::open_with(io, volume.clone(), seed.shard, limits, first_file).await;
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

async fn write_backlog(volume: Rc<Volume>) {
    loop {
        let log = volume.next_backlog().await;
        match log.write_backlog().await {
            Ok(Written::Complete) => (),
            Ok(Written::Yielded) => log.enqueue(),
            Err(failure) => {
                // The volume reports a full disk once for all its logs.
                if !failure.is_no_space() {
                    tracing::error!(
                        event = "segment_flush_failed",
                        "Failed to flush {} to its segments: {failure}. The records stay in the journal. Retrying",
                        log.name()
                    );
                }
                volume.io().sleep(Duration::from_millis(500)).await;
                log.enqueue();
            }
        }
    }
}
