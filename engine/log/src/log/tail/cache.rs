//! The memory budget and eviction for the tails of a shard's logs.
//!
//! Chunks are evicted in the order in which they were sealed, once they are flushed. The memory goes straight
//! to the next chunk that is opened (see `io::buf`), so that a busy shard reuses the same pages. If flushing
//! falls behind, backpressure applies to appends, but only in the log directories that use more than their
//! share of the memory.
//!
//! A log's last chunk is at least as large as a batch, so those of many logs can exceed the budget by themselves. The large
//! ones are then evicted too, from halfway between the budget and backpressure.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::reactor::sync::{Notified, Notify};

use super::eviction::{drop_idle_chunks, evict_tail, has_large_last_chunk, holds_chunk};
use crate::bounds::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, CHUNK_SHARE_MIN, MANY_LOGS, ROLL_ROUND_IDLE, SCANNED_LOGS_PER_TURN,
    SEGMENT_BACKLOG_BYTES, SEGMENT_WRITERS, SLOW_CHUNKS_SHARE, SPREAD_ROLL_INTERVAL,
};
use crate::log::Log;
use crate::log::segment::state::RollNeed;
use crate::log::tail::eviction::drop_oldest_chunk;
use crate::volume::{QueuedLog, TailShare};

impl TailShare {
    /// Moves the accounting of `bytes` to another directory, after a log was moved there.
    pub(crate) fn hand_over(&self, bytes: usize, other: &TailShare) {
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
        other.bytes.set(other.bytes.get() + bytes);
    }

    /// The logs of the oldest sealed chunks. A log may be listed more than once.
    pub fn next_to_evict(&self) -> Vec<Rc<Log>> {
        self.sealed
            .borrow()
            .iter()
            .take(SEGMENT_WRITERS)
            .filter_map(|(log, _)| log.upgrade::<Log>())
            .collect()
    }

    /// Some of this directory's logs that have a large last chunk. It forgets those that no longer have one.
    fn with_large_last_chunks(&self) -> Vec<Rc<Log>> {
        let is_current = |log: &Rc<Log>| has_large_last_chunk(log) && std::ptr::eq(self, &log.volume().tails);
        let (mut large, mut logs, mut stale) = (self.large.borrow_mut(), Vec::new(), Vec::new());
        for (id, log) in large.iter() {
            match log.upgrade::<Log>().filter(is_current) {
                Some(_) if logs.len() == SEGMENT_WRITERS => break,
                Some(log) => logs.push(log),
                None => stale.push(*id),
            }
        }
        for id in stale {
            large.remove(&id);
        }
        logs
    }
}

/// The memory budget for the tails of one shard.
pub struct TailCache {
    bytes_max: usize,
    /// The usage above which appends wait for the disk.
    full_bytes: usize,
    /// A directory's fair share. Appends to a directory that uses no more never wait.
    share_bytes: usize,
    freed: Notify,
    /// A fixed size for all chunks. With None, each log adapts it to its append rate.
    chunk_bytes: Option<usize>,
    bytes: Cell<usize>,
    /// The number of logs that hold chunks.
    holders: Cell<usize>,
    /// See [`many_logs`](Self::many_logs).
    many_logs: Cell<usize>,
    /// The number of shards that use the same disks.
    shards: Cell<u16>,
    /// Among many logs, the earliest time of the next roll that is not urgent.
    next_roll: Cell<Monotonic>,
    /// Each log has one such roll in a round, so that none waits for good behind those whose appends come first.
    roll_round: Cell<u64>,
    /// The ids of the logs that hold chunks, or have dropped their last one since the last [`trim`](Self::trim).
    tracked: RefCell<BTreeSet<PartitionId>>,
    /// The log with which the next `trim` begins; None for the first.
    trim_from: Cell<Option<PartitionId>>,
}

impl TailCache {
    /// Creates the cache for the logs of `directories` log directories. While the disk lags, usage may exceed
    /// `bytes_max` by `behind_bytes`, or by a fixed minimum if that is more.
    pub fn new(bytes_max: usize, behind_bytes: u64, directories: usize) -> Rc<TailCache> {
        let behind = usize::try_from(behind_bytes.max(SEGMENT_BACKLOG_BYTES)).unwrap_or(usize::MAX);
        TailCache::with_chunks_of(None, bytes_max, bytes_max.saturating_add(behind), directories)
    }

    /// Creates the cache for recovery. The chunk size is fixed so that one open chunk for each of `logs`
    /// takes half of the memory. The other half is for chunks that are being flushed.
    pub fn for_recovery(logs: usize, bytes_max: usize) -> Rc<TailCache> {
        let share = (bytes_max / 2 / logs.max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        TailCache::with_chunks_of(Some(1 << share.ilog2()), bytes_max, usize::MAX, 1)
    }

    fn with_chunks_of(
        chunk_bytes: Option<usize>,
        bytes_max: usize,
        full_bytes: usize,
        directories: usize,
    ) -> Rc<TailCache> {
        let (bytes, holders, freed, tracked, trim_from) = Default::default();
        let share_bytes = full_bytes / directories.max(1);
        Rc::new(TailCache {
            bytes_max,
            full_bytes,
            share_bytes,
            freed,
            chunk_bytes,
            bytes,
            holders,
            many_logs: Cell::new(usize::MAX),
            shards: Cell::new(1),
            next_roll: Cell::default(),
            roll_round: Cell::new(1),
            tracked,
            trim_from,
        })
    }

    pub(crate) fn chunk_bytes(&self) -> Option<usize> {
        self.chunk_bytes
    }

    /// Turns on the spreading of writes, for one of `shards` shards that use the same disks.
    pub fn spread_writes(&self, shards: u16) {
        self.many_logs.set(MANY_LOGS.div_ceil(usize::from(shards)));
        self.shards.set(shards);
    }

    pub(crate) fn shards(&self) -> u16 {
        self.shards.get()
    }

    /// The number of logs with recent appends on all shards, if the others have as many as this one.
    pub(crate) fn busy_logs(&self) -> u64 {
        self.holders.get() as u64 * u64::from(self.shards.get())
    }

    /// The number of busy logs above which their writes and syncs are spread over time; see `storage::spread`.
    pub fn many_logs(&self) -> usize {
        self.many_logs.get()
    }

    pub(crate) fn has_many_logs(&self) -> bool {
        self.holders.get() > self.many_logs.get()
    }

    /// Whether a log rolls its segment now. Many logs that began together reach `segment.ms` or `segment.bytes` together, and each roll
    /// creates, writes and syncs several files. So they take turns, a little after that age or before that size. `last_round` is
    /// the round of the log's last turn.
    #[inline]
    pub(crate) fn admits_roll(&self, need: RollNeed, last_round: &mut u64, now: Monotonic) -> bool {
        match need {
            RollNeed::None => false,
            RollNeed::Now => true,
            _ if !self.has_many_logs() => need == RollNeed::Due,
            _ if now < self.next_roll.get() => false,
            _ => self.takes_turn(last_round, now),
        }
    }

    fn takes_turn(&self, last_round: &mut u64, now: Monotonic) -> bool {
        if *last_round == self.roll_round.get() {
            if now.since(self.next_roll.get()) < ROLL_ROUND_IDLE {
                return false;
            }
            self.roll_round.set(*last_round + 1);
        }
        *last_round = self.roll_round.get();
        self.next_roll.set(now.after(SPREAD_ROLL_INTERVAL * u32::from(self.shards.get())));
        true
    }

    /// Whether the usage exceeds the budget.
    pub fn is_over(&self) -> bool {
        self.bytes.get() > self.bytes_max
    }

    /// How much of the slack above the budget is used, from 0 to 1. The slack absorbs the chunks that many logs open at the same
    /// moment. It ends well before backpressure begins.
    pub fn pressure(&self) -> f64 {
        let slack = self.bytes_max.min(self.full_bytes - self.bytes_max) / 2;
        (self.bytes.get().saturating_sub(self.bytes_max) as f64 / slack.max(1) as f64).min(1.0)
    }

    /// Whether the usage is so high that backpressure applies.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.get() > self.full_bytes
    }

    /// Whether backpressure applies to the directory with this share.
    pub(crate) fn is_full_for(&self, share: &TailShare) -> bool {
        self.is_full() && share.bytes.get() > self.share_bytes
    }

    /// Resolves when an eviction ends the backpressure.
    pub(crate) fn freed(&self) -> Notified {
        self.freed.notified()
    }

    /// Bytes held by tail chunks.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.get()
    }

    /// The chunk size of a log that is written slowly. It shrinks to one page if there are thousands of them.
    pub(crate) fn chunk_bytes_min(&self) -> usize {
        let share = self.bytes_max / SLOW_CHUNKS_SHARE / self.holders.get().max(1);
        1 << share.clamp(PAGE_BYTES, CHUNK_BYTES_MIN).ilog2()
    }

    /// The maximum size of a log's next chunk, chosen so that the open chunks of all logs fit the budget.
    pub(crate) fn chunk_bytes_max(&self) -> usize {
        let least = if self.is_full() { CHUNK_BYTES_MIN } else { CHUNK_SHARE_MIN };
        let share = (self.bytes_max / self.holders.get().max(1)).clamp(least, CHUNK_BYTES_MAX);
        1 << share.ilog2()
    }

    /// Accounts for a new chunk. `is_first` means that its log had none.
    pub(crate) fn opened(&self, share: &TailShare, bytes: usize, is_first: bool) {
        self.grown(share, bytes);
        self.holders.set(self.holders.get() + usize::from(is_first));
    }

    /// Accounts for further memory of a chunk. The marks of tiny batches take up to two thirds as much as the batches.
    pub(crate) fn grown(&self, share: &TailShare, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes);
        share.bytes.set(share.bytes.get() + bytes);
    }

    /// Registers a log that has opened its first chunk, so that `trim` visits it.
    pub(crate) fn track(&self, id: PartitionId) {
        self.tracked.borrow_mut().insert(id);
    }

    /// Makes a log's last chunk a candidate for eviction, if it is large and the cache is over budget.
    pub(crate) fn note_last_chunk(&self, log: &Rc<Log>) {
        if self.is_over() && has_large_last_chunk(log) {
            log.volume().tails.large.borrow_mut().insert(log.id(), QueuedLog::new(log));
        }
    }

    /// Drops the chunks that have been idle for long. It visits only logs that hold some, so idle partitions cost nothing.
    /// If there are many, each call continues where the last one has stopped.
    pub fn trim(&self, log: impl Fn(PartitionId) -> Option<Rc<Log>>) {
        let keeps_chunks = |log: Rc<Log>| {
            drop_idle_chunks(&log);
            self.note_last_chunk(&log);
            log.state().has_tail()
        };
        let mut tracked = self.tracked.borrow_mut();
        let from = self.trim_from.get().map_or(Bound::Unbounded, Bound::Included);
        let next = tracked.range((from, Bound::Unbounded)).nth(SCANNED_LOGS_PER_TURN).copied();
        let visited = (from, next.map_or(Bound::Unbounded, Bound::Excluded));
        tracked.extract_if(visited, |id| !log(*id).is_some_and(keeps_chunks)).for_each(drop);
        self.trim_from.set(next);
    }

    /// Accounts for an evicted chunk. `was_last` means that its log has none left.
    pub(crate) fn dropped(&self, share: &TailShare, bytes: usize, was_last: bool) {
        let before = (self.is_full(), self.is_full_for(share));
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
        share.bytes.set(share.bytes.get().saturating_sub(bytes));
        if before != (self.is_full(), self.is_full_for(share)) {
            self.freed.notify_all();
        }
        self.holders.set(self.holders.get().saturating_sub(usize::from(was_last)));
    }

    /// Adds a sealed chunk to the eviction queue.
    pub(crate) fn sealed(&self, share: &TailShare, log: &Rc<Log>, first_offset: Offset) {
        share.sealed.borrow_mut().push_back((QueuedLog::new(log), first_offset));
    }

    /// Under backpressure, queues a flush of the directory's logs with the oldest sealed chunks, or else of those with
    /// large last chunks.
    pub(crate) fn write_oldest(&self, share: &TailShare) {
        if self.is_full() {
            let oldest = share.next_to_evict();
            oldest.iter().for_each(Log::enqueue);
            if oldest.iter().all(|log| log.is_failing()) {
                share.with_large_last_chunks().iter().for_each(Log::enqueue);
            }
        }
    }

    /// Evicts a directory's oldest flushed chunks while the cache is over budget. It skips logs whose writes
    /// fail, so that they do not block others. Returns whether the cache is still over budget and the oldest
    /// chunk is waiting for its flush.
    pub fn reclaim(&self, share: &TailShare) -> bool {
        let sealed = share.sealed.borrow().len();
        for _ in 0..sealed {
            let Some((log, first_offset)) = share.sealed.borrow().front().cloned() else { return false };
            // The chunk may be gone already, because it was idle, or its segment or log was deleted.
            if let Some(log) = log.upgrade::<Log>().filter(|log| holds_chunk(log, first_offset)) {
                if self.bytes.get() <= self.bytes_max {
                    return false;
                }
                if !drop_oldest_chunk(&log) {
                    if !log.is_failing() {
                        return true;
                    }
                    share.sealed.borrow_mut().rotate_left(1);
                    continue;
                }
                self.note_last_chunk(&log);
            }
            share.sealed.borrow_mut().pop_front();
        }
        self.reclaim_last_chunks(share)
    }

    /// Evicts large last chunks that are flushed. Returns whether appends have to wait for the flush of others.
    fn reclaim_last_chunks(&self, share: &TailShare) -> bool {
        let kept_bytes = self.bytes_max.midpoint(self.full_bytes);
        let has_excess = || self.bytes.get() > kept_bytes && share.bytes.get() > self.share_bytes / 2;
        while has_excess() {
            let logs = share.with_large_last_chunks();
            if logs.iter().filter(|log| has_excess() && evict_tail(log)).count() == 0 {
                return !logs.is_empty() && self.is_full_for(share);
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_chunks_of_20_000_logs_fit_the_default_budget() {
        let (tails, share) = (TailCache::new(128 << 20, 0, 1), &TailShare::default());
        assert_eq!(tails.chunk_bytes_min(), CHUNK_BYTES_MIN);
        (0..20_000).for_each(|_| tails.opened(share, tails.chunk_bytes_min(), true));
        assert!(!tails.is_over(), "{}", tails.memory_bytes());
    }

    /// The log whose append came first after the interval used to roll, so some rolled five times and others never.
    #[test]
    fn every_log_that_is_due_rolls_before_another_rolls_a_third_time() {
        let (tails, share) = (TailCache::new(128 << 20, 0, 1), &TailShare::default());
        tails.spread_writes(1);
        let mut logs = [(0, 0_u32); 1_000];
        logs.iter().for_each(|_| tails.opened(share, PAGE_BYTES, true));
        let mut now = Monotonic::default();
        for _round in 0..600 {
            for (last_round, rolls) in &mut logs {
                now = now.after(std::time::Duration::from_micros(100));
                *rolls += u32::from(tails.admits_roll(RollNeed::Due, last_round, now));
            }
        }
        assert!(logs.iter().all(|(_, rolls)| (1..=2).contains(rolls)));
        let in_60_s: u32 = logs.iter().map(|(_, rolls)| rolls).sum();
        assert!((1_200..=1_501).contains(&in_60_s), "{in_60_s}");
    }

    #[test]
    fn many_logs_get_smaller_chunks() {
        const BYTES_MAX: usize = 128 << 20;
        let tails = TailCache::new(BYTES_MAX, u64::MAX, 1);
        let share = &TailShare::default();
        assert_eq!(tails.chunk_bytes_max(), CHUNK_BYTES_MAX);
        (0..256).for_each(|_| tails.opened(share, CHUNK_BYTES_MIN, true));
        // A log counts as one holder, however many chunks it has.
        tails.opened(share, CHUNK_BYTES_MIN, false);
        tails.dropped(share, CHUNK_BYTES_MIN, false);
        assert_eq!(tails.chunk_bytes_max(), BYTES_MAX / 256);
        tails.opened(share, CHUNK_BYTES_MIN, true);
        assert_eq!(tails.chunk_bytes_max(), BYTES_MAX / 512, "a power of two");
        (0..100_000).for_each(|_| tails.opened(share, CHUNK_BYTES_MIN, true));
        assert_eq!(tails.chunk_bytes_max(), CHUNK_SHARE_MIN);
        (0..100_257).for_each(|_| tails.dropped(share, CHUNK_BYTES_MIN, true));
        assert_eq!((tails.chunk_bytes_max(), tails.memory_bytes()), (CHUNK_BYTES_MAX, 0));
    }
}
