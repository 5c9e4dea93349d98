//! Decides whether a segment write goes through the page cache, where later readers find it, or uses direct I/O.
//!
//! The page cache costs a copy. A log uses it while one of its readers lags. It also uses it for future
//! readers while the shard has spare CPU, unless producers wait for the write or the log's append rate is
//! negligible.

use std::cell::Cell;

use super::Log;
use super::span::Span;
use super::tail::Chunk;
use crate::bounds::{CACHED_LOG_RATE_MIN, READER_FORGOTTEN_AFTER, READER_LAGGING_FOR, READER_SILENT_AFTER};
use crate::io::Monotonic;

/// The recent fetch activity of a log's consumers and followers.
#[derive(Default)]
pub(super) struct Readers {
    /// The time and offset of the latest fetch.
    last_fetch: Cell<Option<(Monotonic, i64)>>,
    /// The last time that a fetch requested an offset below the tail.
    last_behind: Cell<Option<Monotonic>>,
}

impl Readers {
    /// Whether a reader lags, or all readers have stopped fetching before the log end.
    fn lag(&self, log_end: i64, now: Monotonic) -> bool {
        let is_away = |(at, offset): (Monotonic, i64)| {
            offset < log_end && (READER_SILENT_AFTER..READER_FORGOTTEN_AFTER).contains(&now.since(at))
        };
        self.last_behind.get().is_some_and(|at| now.since(at) < READER_LAGGING_FOR)
            || self.last_fetch.get().is_some_and(is_away)
    }
}

impl Log {
    /// Records that a consumer or follower fetches from `offset`, whether or not there are records.
    pub fn note_fetch(&self, offset: i64) {
        let now = self.io.cached_now();
        self.readers.last_fetch.set(Some((now, offset)));
        if offset < self.end() && !self.is_in_tail(offset) {
            self.readers.last_behind.set(Some(now));
        }
    }

    pub(super) fn is_in_tail(&self, offset: i64) -> bool {
        self.state.borrow().tail.reaches(offset)
    }

    /// Whether a write should go through the page cache. `is_commit` means that producers wait for it.
    pub(super) fn should_cache_write(&self, is_commit: bool) -> bool {
        let now = self.io.cached_now();
        let cpu_time = || self.io.driver().cpu_wanted().saturating_sub(self.io.driver().busy_polled());
        self.readers.lag(self.end(), now)
            || !is_commit
                && self.cold.pace.is_load_moderate(now, cpu_time)
                && self.state.borrow().tail.growth_rate(now) >= CACHED_LOG_RATE_MIN
    }

    /// Updates the trusted spans after bytes `from..to` of the chunk were written. A batch is added as soon
    /// as its first byte is cached: a fetch never reads unwritten data, and a direct write of the remainder
    /// removes the batch again.
    pub(super) fn note_caching(&self, chunk: &Chunk, from: usize, to: usize, is_cached: bool) {
        let (key, now) = ((self.content.get(), chunk.segment), self.io.cached_now());
        if is_cached {
            // The next chunk writes the last page but has no record of the batches that start in it, so add them now.
            let to = if chunk.sealed && to >= chunk.flush_end() { chunk.filled() } else { to };
            let batches = chunk.batches_starting_in(from..to);
            self.cold.trusted.add(
                key,
                batches.map(|(position, header)| Span::of_batch(position, &header, now)),
                now,
            );
        } else {
            self.cold.trusted.forget_from(key, chunk.file_start + from as u64);
        }
    }
}
