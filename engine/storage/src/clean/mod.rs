//! Log compaction, which retains only the last record of each key (`cleanup.policy=compact`).
//!
//! ```text
//! Range::of (cleanable range, if due) -> OffsetMap of its keys (offset_map, pass)
//!   -> segment by segment: SegmentReader -> RecordFilter (filter) -> CleanedWriter -> log::replace_segments
//! ```
//!
//! It follows Kafka's rules and file names; docs/internals/decisions.md says why. A shard compacts one log at a time,
//! yields to its other tasks between slices of work, and slows down while it receives appends.
//!
//! Invariants: the active segment, and data that no durable checkpoint covers, is never touched; offsets
//! never change; memory is bounded by the offset map, a read window and a batch.

mod filter;
mod offset_map;
mod pass;
mod range;
mod segment;
mod transactions;

use std::time::Duration;

pub use offset_map::OffsetMap;
pub(crate) use pass::{CleanError, Purging, clean};
pub use range::Range;

/// The log cleaner's settings (`log.cleaner.*`).
#[derive(Clone, Debug, PartialEq)]
pub struct CleanerOptions {
    /// `log.cleaner.enable`
    pub enabled: bool,
    /// The memory for the offset maps of all shards together, in bytes (`log.cleaner.dedupe.buffer.size`).
    pub dedupe_buffer_bytes: u64,
    /// The maximum load factor of an offset map, 0 to 1 (`log.cleaner.io.buffer.load.factor`).
    pub load_factor: f64,
    /// The limit on the bytes that a shard reads and writes per second
    /// (`log.cleaner.io.max.bytes.per.second`). With None, the cleaner slows down only for appends.
    pub io_bytes_per_second: Option<f64>,
    /// How long to wait when there was nothing to clean (`log.cleaner.backoff.ms`).
    pub backoff: Duration,
}

impl Default for CleanerOptions {
    fn default() -> CleanerOptions {
        CleanerOptions {
            enabled: true,
            dedupe_buffer_bytes: 128 << 20,
            load_factor: 0.9,
            io_bytes_per_second: None,
            backoff: Duration::from_secs(15),
        }
    }
}

/// The result of a future that has no shard to yield to.
#[cfg(test)]
fn at_once<T>(future: impl Future<Output = T>) -> T {
    use std::task::{Context, Poll, Waker};
    let polled = std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(output) = polled else { panic!("it has yielded") };
    output
}
