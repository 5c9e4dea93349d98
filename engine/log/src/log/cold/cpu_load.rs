//! Tells whether a shard has CPU to spare, from the CPU time of its thread and of its kernel workers. Pure.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;

use crate::bounds::{BUSY_CPU_SHARE, CPU_SHARE_WINDOW, SPARE_CPU_SHARE};

/// The time for which a shard's thread has run or waited for its core, and the shard's share of the process's CPU time. Only the
/// second includes the kernel workers that write to the page cache while the shard sleeps.
pub(crate) type CpuTimes = [Duration; 2];

#[derive(Default)]
pub(super) struct CpuLoad {
    /// When the CPU time was last read, and its value.
    sample: Cell<Option<(Monotonic, CpuTimes)>>,
    is_busy: Cell<bool>,
}

impl CpuLoad {
    /// None if `cpu_time` is zero, which stands for unknown. That is called once in a window.
    pub fn has_spare(&self, now: Monotonic, cpu_time: impl FnOnce() -> CpuTimes) -> Option<bool> {
        if self.sample.get().is_none_or(|(at, _)| now.since(at) >= CPU_SHARE_WINDOW) {
            let total = cpu_time();
            if let Some((at, before)) = self.sample.replace(Some((now, total))) {
                let limit = if self.is_busy.get() { SPARE_CPU_SHARE } else { BUSY_CPU_SHARE };
                let used = total[0].saturating_sub(before[0]).max(total[1].saturating_sub(before[1]));
                self.is_busy.set(used > now.since(at).mul_f64(limit));
            }
        }
        self.sample.get().filter(|(_, total)| !total[0].is_zero()).map(|_| !self.is_busy.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_shard_has_cpu_to_spare_again_only_at_a_much_lower_load() {
        let (load, mut now, mut total) = (CpuLoad::default(), Monotonic(0), Duration::ZERO);
        let between = BUSY_CPU_SHARE.midpoint(SPARE_CPU_SHARE);
        let verdicts = [0.0, 0.1, between, 1.0, between, 0.1].map(|share| {
            (now, total) = (now.after(CPU_SHARE_WINDOW), total + CPU_SHARE_WINDOW.mul_f64(share));
            load.has_spare(now, || [total, Duration::ZERO])
        });
        assert_eq!(verdicts, [None, Some(true), Some(true), Some(false), Some(false), Some(true)]);
    }

    /// With 1 MB batches, the shard slept while a worker wrote its journal. Caching for future readers then cost a fifth of the throughput.
    #[test]
    fn a_shard_whose_workers_use_the_rest_of_its_core_has_no_cpu_to_spare() {
        let load = CpuLoad::default();
        load.has_spare(Monotonic(0), CpuTimes::default);
        let times = [0.6, 0.95].map(|share| CPU_SHARE_WINDOW.mul_f64(share));
        assert_eq!(load.has_spare(Monotonic(0).after(CPU_SHARE_WINDOW), || times), Some(false));
    }
}
