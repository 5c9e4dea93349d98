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
//! may be unread read-ahead, and reads may hold the other half. Only a batch or chunk that is larger exceeds that,
//! and one read of a cached block.
//! With many shards that is too little for a fast replay, so they also share a reserve for read-ahead.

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

use bytes::Bytes;
use thalweg_config::tiered::TieredConfig;
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
#[cfg(not(test))]
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_runtime::LogLimiter;
use uuid::Uuid;

use self::block::Lender;
use self::bounds::{BLOCK_MEMORY_MIN, INDEX_MEMORY_MIN};
use self::cache::Part;
use self::cursor::Cursors;
use self::download::Downloads;
pub use self::error::{RemoteError, Unavailable};
use self::job::{Job, JobKey};
use self::partition::List;
// The unit tests move a log's offsets at moments that the engine's log does not let them choose.
#[cfg(test)]
use self::tests::FakeLog as Log;
use crate::layout::Objects;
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
    io: Io,
    shards: usize,
    list: Rc<dyn List>,
    quota: Arc<Quota>,
    downloads: Downloads,
    lender: Lender,
    cursors: Cursors,
    jobs: RefCell<BTreeMap<JobKey, Rc<Job>>>,
    /// The bytes of blocks that reads may still hold, out of `memory_max`.
    memory: Semaphore,
    memory_max: usize,
    /// Admits one more read, if its first block is cached.
    cached_reads: Semaphore,
    prefetch_bytes: usize,
    /// Each topic's counters, and the partitions that have added to them.
    statistics: RefCell<BTreeMap<Uuid, (ReadStatistics, BTreeSet<i32>)>>,
}

impl RemoteReader {
    /// A reader that has its share of the configured memory. It runs no task until the first read.
    pub(crate) fn new(
        io: &Io,
        shards: usize,
        config: &TieredConfig,
        objects: Arc<Objects>,
        list: Rc<impl List + 'static>,
        quota: Arc<Quota>,
    ) -> Rc<RemoteReader> {
        let (shards, prefetch_bytes) = (shards.max(1), size(config.prefetch_bytes));
        // The reserve is what one shard lacks of the read-ahead that it would have if it were the only one.
        let (total, ahead_total) = (size(config.chunk_cache_bytes), size(config.chunk_cache_bytes) / 8 * 3);
        let reserve_bytes = prefetch_bytes.min(ahead_total).saturating_sub(ahead_total / shards);
        let quarter = ((total - reserve_bytes) / shards).max(BLOCK_MEMORY_MIN) / 4;
        let (reserve, memory_max) = (objects.borrowed_ahead.clone(), quarter / 2 * 3);
        let downloads = Downloads::new(io, objects);
        downloads.indexes.borrow_mut().idle_max = config.index_cache_ttl;
        let mut blocks = downloads.blocks.borrow_mut();
        (blocks.capacity, blocks.idle_max) = (3 * quarter, config.chunk_cache_ttl);
        (blocks.reserve, blocks.reserve_bytes) = (reserve, reserve_bytes);
        drop(blocks);
        let reader = RemoteReader {
            io: io.clone(),
            shards,
            list,
            quota,
            downloads,
            lender: Lender { lent: Default::default(), bytes_max: quarter },
            cursors: Cursors::default(),
            jobs: RefCell::default(),
            memory: Semaphore::new(memory_max),
            memory_max,
            cached_reads: Semaphore::new(1),
            prefetch_bytes,
            statistics: RefCell::default(),
        };
        reader.configure(config);
        Rc::new(reader)
    }

    /// Applies the dynamic settings.
    pub fn configure(&self, config: &TieredConfig) {
        let index_bytes = size(config.index_cache_bytes) / self.shards;
        self.downloads.indexes.borrow_mut().capacity = index_bytes.max(INDEX_MEMORY_MIN);
        self.downloads.limit_demand(config.reads_max.div_ceil(self.shards).max(1));
    }

    pub fn statistics(&self, topic: Uuid) -> ReadStatistics {
        self.statistics.borrow().get(&topic).map(|(counts, _)| *counts).unwrap_or_default()
    }

    /// Ends the reads of a partition that this broker no longer has, and drops what is cached of it.
    pub fn forget(&self, id: PartitionId) {
        let range = (id, i64::MIN, false)..=(id, i64::MAX, true);
        let jobs: Vec<_> = self.jobs.borrow().range(range).map(|(_, job)| Rc::clone(job)).collect();
        jobs.iter().for_each(|job| self.end(job));
        self.cursors.forget(id);
        self.downloads.discard(id, &|_| true);
        let mut statistics = self.statistics.borrow_mut();
        if statistics
            .get_mut(&id.topic)
            .is_some_and(|(_, partitions)| partitions.remove(&id.index) && partitions.is_empty())
        {
            statistics.remove(&id.topic);
        }
    }

    /// Expires idle cache entries. Freeing a block takes a while, so that happens in the background.
    pub fn sweep(&self) {
        let caches = [&self.downloads.blocks, &self.downloads.indexes];
        for cache in caches.into_iter().filter(|cache| cache.borrow().bytes() > 0) {
            let (io, cache) = (self.io.clone(), Rc::clone(cache));
            let task = async move {
                while cache.borrow_mut().expire_one(io.cached_now()) {
                    io.yield_now().await;
                }
            };
            self.io.spawn("remote cache sweep", task).detach();
        }
    }

    fn count(&self, id: PartitionId, change: impl FnOnce(&mut ReadStatistics)) {
        let mut statistics = self.statistics.borrow_mut();
        let (counts, partitions) = statistics.entry(id.topic).or_default();
        partitions.insert(id.index);
        change(counts);
    }

    /// Counts and logs a failed attempt, and drops what may have caused it. A wrong manifest makes right objects unreadable.
    fn report(&self, log: &Log, offset: i64, error: &RemoteError) {
        let id = log.id();
        self.count(id, |counts| counts.errors += 1);
        let event = match error {
            RemoteError::Damaged { uuid, .. } => {
                self.downloads.discard(id, &|(_, segment, _)| segment == uuid);
                self.cursors.forget(id);
                "remote_segment_corrupt"
            }
            RemoteError::NoSegment(_) => "remote_segment_missing",
            _ => {
                self.downloads.discard(id, &|(_, _, part)| *part == Part::Manifest);
                "remote_read_failed"
            }
        };
        if let Some(suppressed) = LOG_LIMITER.due(event.to_owned(), self.io.now()) {
            let partition = log.name();
            tracing::warn!(event, %partition, offset, suppressed, "Error occurred while reading the remote data: {error}");
        }
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
