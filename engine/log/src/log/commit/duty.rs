//! Tells whether a log's direct appends have time to spare, from the share of time for which one of them is being written. Pure.
//!
//! A write through the page cache takes about twice as long. That would halve the rate of producers that wait for the disk, but
//! costs producers with their own pace only some latency.

use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_journal::bounds::LOAD_WINDOW;

use crate::bounds::{DIRECT_BUSY_SHARE, DIRECT_SPARE_SHARE};

pub(super) struct Duty {
    window_began: Monotonic,
    writing: Duration,
    has_time_to_spare: bool,
}

impl Duty {
    pub(super) fn new(now: Monotonic) -> Duty {
        Duty { window_began: now, writing: Duration::ZERO, has_time_to_spare: false }
    }

    pub(super) fn has_time_to_spare(&self) -> bool {
        self.has_time_to_spare
    }

    pub(super) fn note_write(&mut self, began: Monotonic, now: Monotonic) {
        self.writing += now.since(began);
        let passed = now.since(self.window_began);
        if passed >= LOAD_WINDOW {
            let limit = if self.has_time_to_spare { DIRECT_BUSY_SHARE } else { DIRECT_SPARE_SHARE };
            *self = Duty { has_time_to_spare: self.writing < passed.mul_f64(limit), ..Duty::new(now) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slower_writes_alone_do_not_end_the_caching_but_a_saturated_log_does() {
        let (mut duty, mut now) = (Duty::new(Monotonic(0)), Monotonic(0));
        let between = DIRECT_SPARE_SHARE.midpoint(DIRECT_BUSY_SHARE);
        let verdicts = [between, 0.2, between, 1.0, between].map(|share| {
            let began = now.after(LOAD_WINDOW.mul_f64(1.0 - share));
            now = now.after(LOAD_WINDOW);
            duty.note_write(began, now);
            duty.has_time_to_spare()
        });
        assert_eq!(verdicts, [false, true, true, false, false]);
    }
}
