//! The time that an application takes for each record (`--processing-time`).
//!
//! A consumer processes one record at a time, although it has a lane for each broker, and those may run on different threads. The time
//! is booked on the run's clock, and no thread is kept busy for it.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::plan::{Traffic, Window};

/// When the records of one batch are done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Completion {
    start_ns: u64,
    step_ns: u64,
}

impl Completion {
    pub(super) fn of(self, index: u64) -> u64 {
        self.start_ns + self.step_ns * (index + 1)
    }

    /// How many of the first `count` records are done within the window.
    pub(super) fn count_in(self, window: &Window, count: u64) -> u64 {
        let before = |ns: u64| (ns.saturating_sub(self.start_ns + 1) / self.step_ns.max(1)).min(count);
        before(window.end_ns()).saturating_sub(before(window.start_ns))
    }

    pub(super) fn is_instant(self) -> bool {
        self.step_ns == 0
    }
}

#[derive(Debug, Default)]
struct Processor {
    busy_until_ns: AtomicU64,
    window_records: AtomicU64,
}

/// One for each consumer of each group; none if records take no time.
#[derive(Debug, Default)]
pub struct Processors {
    step_ns: u64,
    all: Vec<Processor>,
}

impl Processors {
    pub fn of(traffic: &Traffic) -> Self {
        let step_ns = traffic.processing_time.as_nanos() as u64;
        let count = if step_ns == 0 { 0 } else { traffic.consumers * traffic.groups };
        Self { step_ns, all: (0..count).map(|_| Processor::default()).collect() }
    }

    /// Queues `count` records that `consumer` has received at `now`.
    pub(super) fn queue(&self, consumer: usize, count: u64, now: u64, window: &Window) -> Completion {
        let Some(processor) = self.all.get(consumer) else { return Completion { start_ns: now, step_ns: 0 } };
        let later = |until: u64| until.max(now) + count * self.step_ns;
        let start_ns = processor.busy_until_ns.update(Ordering::Relaxed, Ordering::Relaxed, later).max(now);
        let completion = Completion { start_ns, step_ns: self.step_ns };
        processor.window_records.fetch_add(completion.count_in(window, count), Ordering::Relaxed);
        completion
    }

    /// When `consumer` will have processed all that it has received.
    pub(super) fn idle_at(&self, consumer: usize) -> u64 {
        self.all.get(consumer).map_or(0, |processor| processor.busy_until_ns.load(Ordering::Relaxed))
    }

    /// The seconds of the window in which the busiest consumer was processing.
    pub fn busiest_seconds(&self) -> Option<f64> {
        let records =
            self.all.iter().map(|processor| processor.window_records.load(Ordering::Relaxed)).max()?;
        Some((records * self.step_ns) as f64 / 1e9)
    }
}
