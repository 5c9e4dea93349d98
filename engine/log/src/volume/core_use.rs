//! Measures a shard's CPU use, to distinguish a CPU-bound shard from a disk-bound one.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Io;

use crate::bounds::{CORE_BUSY_SHARE, CPU_AVERAGE_WINDOW, CPU_SAMPLE_INTERVAL};

/// The fraction of the last milliseconds in which the shard's thread was running or runnable.
#[derive(Default)]
pub(super) struct CoreUse {
    /// The time of the last sample, and the thread's total runnable time at that moment.
    last_sample: Cell<(Monotonic, Duration)>,
    share: Cell<f64>,
}

impl CoreUse {
    /// Takes a sample if one is due. Call it often.
    pub fn sample(&self, io: &Io) {
        let (before, had_wanted) = self.last_sample.get();
        let now = io.cached_now();
        let passed = now.since(before);
        if passed < CPU_SAMPLE_INTERVAL {
            return;
        }
        let wanted = io.driver().cpu_wanted();
        self.last_sample.set((now, wanted));
        let share = wanted.saturating_sub(had_wanted).as_secs_f64() / passed.as_secs_f64();
        let weight = (passed.as_secs_f64() / CPU_AVERAGE_WINDOW.as_secs_f64()).min(1.0);
        self.share.set(self.share.get() + (share - self.share.get()) * weight);
    }

    pub fn is_busy(&self) -> bool {
        self.share.get() > CORE_BUSY_SHARE
    }
}
