//! Counters and latency histograms that one thread updates and any thread may read.
//!
//! Invariants: only its owner writes a value, so counting needs neither a lock nor an atomic addition. A
//! reader never sees a torn value, but several values may be from different moments.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets, ascending. One more bucket counts all longer durations.
pub const BUCKET_BOUNDS: [Duration; 17] = [
    Duration::from_micros(50),
    Duration::from_micros(100),
    Duration::from_micros(250),
    Duration::from_micros(500),
    Duration::from_micros(1000),
    Duration::from_micros(2500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_millis(1000),
    Duration::from_millis(2500),
    Duration::from_secs(5),
    Duration::from_secs(10),
];

const BUCKETS: usize = BUCKET_BOUNDS.len() + 1;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    #[inline]
    pub fn add(&self, more: u64) {
        self.0.store(self.get().wrapping_add(more), Ordering::Relaxed);
    }

    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A histogram of durations with fixed buckets.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [Counter; BUCKETS],
    nanos: Counter,
}

impl Histogram {
    #[inline]
    pub fn observe(&self, took: Duration) {
        self.buckets[BUCKET_BOUNDS.partition_point(|bound| *bound < took)].add(1);
        self.nanos.add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }

    pub fn read(&self) -> HistogramSnapshot {
        let buckets = std::array::from_fn(|at| self.buckets[at].get());
        HistogramSnapshot { buckets, sum: Duration::from_nanos(self.nanos.get()) }
    }
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    /// The count of each bucket, not cumulative.
    pub buckets: [u64; BUCKETS],
    pub sum: Duration,
}

impl HistogramSnapshot {
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

impl AddAssign for HistogramSnapshot {
    fn add_assign(&mut self, other: HistogramSnapshot) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(here, there)| *here += there);
        self.sum += other.sum;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        assert!(BUCKET_BOUNDS.is_sorted());
        let histogram = Histogram::default();
        let (first, last) = (BUCKET_BOUNDS[0], BUCKET_BOUNDS[BUCKETS - 2]);
        let took = [Duration::ZERO, first, first + Duration::from_nanos(1), last, 2 * last];
        took.iter().for_each(|took| histogram.observe(*took));
        let read = histogram.read();
        assert_eq!((read.buckets[0], read.buckets[1], read.buckets[BUCKETS - 2]), (2, 1, 1));
        assert_eq!((read.buckets[BUCKETS - 1], read.count(), read.sum), (1, 5, took.iter().sum()));
        let mut twice = read;
        twice += read;
        assert_eq!((twice.count(), twice.sum), (10, 2 * read.sum));
    }
}
