//! Serves the records that are only in the store. Each shard has one [`RemoteReader`], for the partitions that it owns.
//!
//! ```text
//! poll -> job (a task) -> prepare -> scan (validates) -> download (caches) -> layout
//!  | changed                 |-> aborted, ahead, cursor
//! take <- prepared batches <-'
//! ```
//!
//! A Fetch never waits for the store while it holds response memory or a mesh credit: it [polls](RemoteReader::poll), waits
//! for a [change](RemoteReader::changed) as it waits for an append, and then [takes](RemoteReader::take) what is ready.
//!
//! Of a shard's memory for blocks, a quarter may be lent to unsent responses, and the rest is the cache. Half of the cache
//! may be unread read-ahead, and reads may hold the other half. Only a batch or chunk that is larger exceeds that.

mod aborted;
mod ahead;
mod block;
mod bounds;
mod cache;
mod cursor;
mod download;
mod error;
mod header;
mod job;
mod partition;
mod prepare;
mod scan;
#[cfg(test)]
mod tests;
mod timestamp;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_config::tiered::TieredConfig;
use thalweg_engine::format::transaction_index::AbortedTransaction;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_engine::log::{Isolation, Log, ReadRequest, TimestampedOffset};
use thalweg_engine::reactor::Io;
use thalweg_engine::reactor::sync::Semaphore;
use thalweg_runtime::LogLimiter;
use uuid::Uuid;

use self::block::Lender;
use self::bounds::BLOCK_MEMORY_MIN;
use self::cursor::Cursors;
use self::download::Downloads;
pub use self::error::{RemoteError, Unavailable};
use self::job::{Job, JobKey};
use self::partition::{Partition, TieredLog};
use crate::layout::Objects;
use crate::list::SegmentList;
use crate::quota::Quota;

/// Rate-limits the log messages of all shards, because failed reads are repeated.
static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// The state of a read at one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Ready,
    Waiting {
        /// When the read began, if it waits for nothing but its first attempt's downloads.
        prompt_since: Option<Monotonic>,
        /// Why the last attempt has failed. Another one follows.
        failure: Option<Unavailable>,
    },
}

/// Whole batches, starting with the first that ends at or after the requested offset.
#[derive(Clone, Debug, Default)]
pub struct RemoteRecords {
    pub bytes: Vec<Bytes>,
    pub total_bytes: usize,
    /// The offset after the last batch.
    pub next_offset: i64,
    /// For `read_committed`: the aborted transactions that have records in these batches.
    pub aborted: Vec<AbortedTransaction>,
}

/// One shard's counters for the remote reads of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadStatistics {
    /// Bytes that were served.
    pub bytes: u64,
    /// Reads of a partition, and searches of a segment for a timestamp.
    pub requests: u64,
    /// Failed attempts.
    pub errors: u64,
    /// How long reads have waited for the fetch quota.
    pub throttled_ms: u64,
}

/// Reads the offsets of a log that are [remote](Log::is_remote).
pub struct RemoteReader {
    shared: Rc<Shared>,
    list: Rc<SegmentList>,
}

impl RemoteReader {
    /// A reader that has its share of the configured memory. It runs no task until the first read.
    pub fn new(
        io: &Io,
        shards: usize,
        config: &Arc<TieredConfig>,
        objects: Arc<Objects>,
        list: Rc<SegmentList>,
        quota: Arc<Quota>,
    ) -> Rc<RemoteReader> {
        Rc::new(RemoteReader { shared: Shared::new(io, shards, config, objects, quota), list })
    }

    /// Applies the dynamic settings.
    pub fn configure(&self, config: &TieredConfig) {
        self.shared.configure(config);
    }

    /// The state of the read at the request's offset, which is started if necessary. It ends if nobody asks for it.
    pub fn poll(&self, log: &Rc<Log>, request: &ReadRequest, isolation: Isolation) -> Progress {
        self.shared.poll(self.partition(log), request, isolation)
    }

    /// Resolves when that read is no longer in the state `seen`.
    pub async fn changed(&self, id: PartitionId, offset: i64, isolation: Isolation, seen: Progress) {
        self.shared.changed(job::key(id, offset, isolation), seen).await;
    }

    /// The prepared batches that fit the request. They stay prepared if not even the first one does.
    ///
    /// # Errors
    /// What [`poll`](Self::poll) returns, if the read is not ready.
    pub fn take(
        &self,
        log: &Rc<Log>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, Progress> {
        self.shared.take(self.partition(log), request, isolation)
    }

    /// As [`take`](Self::take), but waits for the store.
    ///
    /// # Errors
    /// The first failed attempt.
    pub async fn read(
        &self,
        log: &Rc<Log>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, RemoteError> {
        self.shared.read(self.partition(log), request, isolation).await
    }

    /// The first visible record of both tiers with a timestamp at or after `timestamp_ms`. Its downloads outlive the call.
    ///
    /// # Errors
    /// If a segment that may have the record cannot be read.
    pub async fn offset_for_timestamp(
        &self,
        log: &Rc<Log>,
        timestamp_ms: i64,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, RemoteError> {
        self.shared.look_up(&*self.partition(log), timestamp_ms, isolation).await
    }

    pub fn statistics(&self, topic: Uuid) -> ReadStatistics {
        self.shared.statistics.borrow().get(&topic).map(|(counts, _)| *counts).unwrap_or_default()
    }

    /// Ends the reads of a partition that this broker no longer has, and drops what is cached of it.
    pub fn forget(&self, id: PartitionId) {
        self.shared.forget(id);
    }

    /// Expires idle cache entries, in the background.
    pub fn sweep(&self) {
        self.shared.sweep();
    }

    fn partition(&self, log: &Rc<Log>) -> Rc<dyn Partition> {
        Rc::new(TieredLog { log: Rc::clone(log), list: Rc::clone(&self.list) })
    }
}

/// What the reads of a shard share.
struct Shared {
    io: Io,
    shards: usize,
    quota: Arc<Quota>,
    downloads: Downloads,
    lender: Lender,
    cursors: Cursors,
    jobs: RefCell<BTreeMap<JobKey, Rc<Job>>>,
    /// The bytes of blocks that reads may still hold, out of `memory_max`.
    memory: Semaphore,
    memory_max: usize,
    prefetch_bytes: usize,
    index_idle_max: Option<Duration>,
    block_idle_max: Option<Duration>,
    /// Each topic's counters, and the partitions that have added to them.
    statistics: RefCell<BTreeMap<Uuid, (ReadStatistics, BTreeSet<i32>)>>,
}

impl Shared {
    fn new(
        io: &Io,
        shards: usize,
        config: &TieredConfig,
        objects: Arc<Objects>,
        quota: Arc<Quota>,
    ) -> Rc<Shared> {
        let shards = shards.max(1);
        let quarter = (size(config.chunk_cache_bytes) / shards).max(BLOCK_MEMORY_MIN) / 4;
        let memory_max = quarter / 2 * 3;
        let shared = Shared {
            io: io.clone(),
            shards,
            quota,
            downloads: Downloads::new(io, objects, 3 * quarter),
            lender: Lender::new(quarter),
            cursors: Cursors::default(),
            jobs: RefCell::default(),
            memory: Semaphore::new(memory_max),
            memory_max,
            prefetch_bytes: size(config.prefetch_bytes),
            index_idle_max: config.index_cache_ttl,
            block_idle_max: config.chunk_cache_ttl,
            statistics: RefCell::default(),
        };
        shared.configure(config);
        Rc::new(shared)
    }

    fn configure(&self, config: &TieredConfig) {
        let reads_max = config.reads_max.div_ceil(self.shards).max(1);
        self.downloads.set_limits(size(config.index_cache_bytes) / self.shards, reads_max);
    }

    fn forget(&self, id: PartitionId) {
        let range = (id, i64::MIN, false)..=(id, i64::MAX, true);
        let jobs: Vec<_> = self.jobs.borrow().range(range).map(|(_, job)| Rc::clone(job)).collect();
        jobs.iter().for_each(|job| self.end(job));
        self.cursors.forget(id);
        self.downloads.discard(id, None);
        let mut statistics = self.statistics.borrow_mut();
        if statistics
            .get_mut(&id.topic)
            .is_some_and(|(_, partitions)| partitions.remove(&id.index) && partitions.is_empty())
        {
            statistics.remove(&id.topic);
        }
    }

    fn sweep(self: &Rc<Self>) {
        let Downloads { manifests, indexes, transactions, blocks, .. } = &self.downloads;
        if manifests.bytes() + indexes.bytes() + transactions.bytes() + blocks.bytes() == 0 {
            return;
        }
        let shared = Rc::clone(self);
        let task = async move {
            shared.downloads.blocks.expire(shared.block_idle_max).await;
            shared.downloads.manifests.expire(shared.index_idle_max).await;
            shared.downloads.indexes.expire(shared.index_idle_max).await;
            shared.downloads.transactions.expire(shared.index_idle_max).await;
        };
        self.io.spawn("remote cache sweep", task).detach();
    }

    fn count(&self, id: PartitionId, change: impl FnOnce(&mut ReadStatistics)) {
        let mut statistics = self.statistics.borrow_mut();
        let (counts, partitions) = statistics.entry(id.topic).or_default();
        partitions.insert(id.index);
        change(counts);
    }

    /// Counts and logs a failed attempt, and drops what may have caused it. A wrong manifest makes right objects unreadable.
    fn report(&self, partition: &dyn Partition, offset: i64, error: &RemoteError) {
        let id = partition.id();
        self.count(id, |counts| counts.errors += 1);
        let event = match error {
            RemoteError::Damaged { uuid, .. } => {
                self.downloads.discard(id, Some(*uuid));
                self.cursors.forget(id);
                "remote_segment_corrupt"
            }
            RemoteError::NoSegment(_) => "remote_segment_missing",
            _ => {
                self.downloads.manifests.discard(id, None);
                "remote_read_failed"
            }
        };
        if let Some(suppressed) = LOG_LIMITER.due(event.to_owned(), self.io.now()) {
            let partition = partition.name();
            tracing::warn!(event, %partition, offset, suppressed, "Error occurred while reading the remote data: {error}");
        }
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
