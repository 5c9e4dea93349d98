//! Tells whether a volume's direct appends have time to spare, from the share of time for which any of them is being written. Pure.
//!
//! A write through the page cache takes about twice as long. That would lower the rate of producers that wait for the disk, but
//! costs producers with their own pace only some latency. One log's share would not tell the two apart: the logs of a saturated
//! shard also wait for each other.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_journal::bounds::LOAD_WINDOW;

use crate::bounds::{DIRECT_BUSY_SHARE, DIRECT_SPARE_SHARE};

#[derive(Default)]
pub(crate) struct Duty {
    window_began: Cell<Monotonic>,
    last_write_ended: Cell<Monotonic>,
    writing: Cell<Duration>,
    has_time_to_spare: Cell<bool>,
}

impl Duty {
    /// Whether direct writes could be slower without limiting the producers.
    pub(crate) fn has_time_to_spare(&self) -> bool {
        self.has_time_to_spare.get()
    }

    pub(crate) fn note_write(&self, began: Monotonic, now: Monotonic) {
        // A pause says nothing about the burst that ends it.
        if began.since(self.last_write_ended.get()) >= LOAD_WINDOW {
            self.window_began.set(began);
            self.writing.take();
            self.has_time_to_spare.set(false);
        }
        let uncounted = now.since(began.max(self.last_write_ended.replace(now)));
        self.writing.update(|writing| writing + uncounted);
        let passed = now.since(self.window_began.get());
        if passed >= LOAD_WINDOW {
            let limit = if self.has_time_to_spare() { DIRECT_BUSY_SHARE } else { DIRECT_SPARE_SHARE };
            self.has_time_to_spare.set(self.writing.take() < passed.mul_f64(limit));
            self.window_began.set(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(windows: f64) -> Monotonic {
        Monotonic(0).after(LOAD_WINDOW.mul_f64(windows))
    }

    #[test]
    fn slower_writes_alone_do_not_end_the_caching_but_saturation_does() {
        let (duty, between) = (Duty::default(), DIRECT_SPARE_SHARE.midpoint(DIRECT_BUSY_SHARE));
        let verdicts =
            [(1.0, between), (2.0, 0.2), (3.0, between), (4.0, 1.0), (5.0, between)].map(|(end, share)| {
                duty.note_write(at(end - share), at(end));
                duty.has_time_to_spare()
            });
        assert_eq!(verdicts, [false, true, true, false, false]);
    }

    #[test]
    fn a_burst_after_a_pause_is_not_cached() {
        let duty = Duty::default();
        [1.0, 5.0].into_iter().for_each(|end| duty.note_write(at(end - 0.1), at(end)));
        assert!(!duty.has_time_to_spare());
    }

    /// Four logs at full load were each written for three quarters of the time. They went on caching, at 0.85 of their rate.
    #[test]
    fn the_writes_of_all_logs_count_and_concurrent_ones_count_once() {
        let verdict = |writes: &[(f64, f64)]| {
            let duty = Duty::default();
            duty.note_write(at(0.9), at(1.0));
            writes.iter().for_each(|(began, ended)| duty.note_write(at(*began), at(*ended)));
            duty.has_time_to_spare()
        };
        assert!(!verdict(&[(1.0, 1.7), (1.3, 2.0)]));
        assert!(verdict(&[(1.3, 1.9), (1.3, 2.0)]));
    }
}
