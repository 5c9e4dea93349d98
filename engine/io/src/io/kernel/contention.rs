//! Scheduling policy for a CPU-contended shard: one that competes for its core with local clients or kernel workers.
//!
//! Shards wait for each other's responses. A shard that is pinned to a busy core keeps the others idle, and
//! one that preempts another thread for each message spends its time on context switches. So a contended
//! shard runs on any CPU of the process and lets the running thread finish first, which also yields larger
//! batches. That does not work next to a CPU-bound thread, which is detected by long waits.
//!
//! This module is pure: `scheduling` makes the system calls.

use std::time::Duration;

use crate::io::Monotonic;

/// The interval at which the scheduling mode is chosen.
const WINDOW: Duration = Duration::from_millis(20);

/// A shard is contended if it has run for more than 1/`RAN_PARTS` of a window, and waited for a core for more
/// than 1/`WAITED_PARTS`.
const RAN_PARTS: u32 = 4;
const WAITED_PARTS: u32 = 8;

/// A shard that shares its core with several busy threads never gets to run that long. It is unpinned if it
/// has waited for all but 1/`STARVED_PARTS` of a window.
const STARVED_PARTS: u32 = 3;

/// Hysteresis: a shard that is already yielding stays contended down to this lower share of waiting.
const STILL_WAITED_PARTS: u32 = 32;

/// After this long without contention, the shard is pinned to its own core again.
const REPIN_AFTER: Duration = Duration::from_millis(500);

/// A mean wait of this length shows that the other threads on the core run until they are preempted.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// After such long waits, the shard stops yielding for a backoff between these bounds, which quadruples after
/// each failed attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// How a shard's thread is scheduled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SchedulingMode {
    /// Pinned to its own core.
    #[default]
    Pinned,
    /// Allowed on any core of the process.
    Unpinned,
    /// Allowed on any core of the process, and without preempting the thread that runs there (SCHED_BATCH).
    Yielding,
}

/// The scheduler's statistics of a thread since it started.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuTimes {
    pub ran: Duration,
    /// The time that the thread was runnable without a core.
    pub waited: Duration,
    /// How often the thread was scheduled on a core.
    pub timeslices: u64,
}

#[derive(Default)]
pub(super) struct Contention {
    scheduling_mode: SchedulingMode,
    /// The time and the statistics at the start of the current window.
    began: (Monotonic, CpuTimes),
    unpinned_until: Monotonic,
    backoff_until: Monotonic,
    backoff: Duration,
}

impl Contention {
    pub fn scheduling_mode(&self) -> SchedulingMode {
        self.scheduling_mode
    }

    pub fn is_due(&self, now: Monotonic) -> bool {
        now.since(self.began.0) >= WINDOW
    }

    /// Ends a window, and chooses the scheduling mode for the next.
    pub fn decide(&mut self, now: Monotonic, times: CpuTimes) -> SchedulingMode {
        let (began, before) = std::mem::replace(&mut self.began, (now, times));
        let passed = now.since(began);
        let (ran, waited) =
            (times.ran.saturating_sub(before.ran), times.waited.saturating_sub(before.waited));
        let timeslices =
            u32::try_from(times.timeslices.saturating_sub(before.timeslices)).unwrap_or(u32::MAX);
        if self.scheduling_mode == SchedulingMode::Yielding {
            self.update_backoff(now, waited / timeslices.max(1));
        }
        let parts =
            if self.scheduling_mode == SchedulingMode::Yielding { STILL_WAITED_PARTS } else { WAITED_PARTS };
        let is_contended = ran * RAN_PARTS > passed && waited * parts > passed;
        let is_starved = passed.saturating_sub(waited) * STARVED_PARTS < passed;
        if is_contended || is_starved {
            self.unpinned_until = now.after(REPIN_AFTER);
        }
        self.scheduling_mode = if is_contended && now >= self.backoff_until {
            SchedulingMode::Yielding
        } else if now < self.unpinned_until {
            SchedulingMode::Unpinned
        } else {
            SchedulingMode::Pinned
        };
        self.scheduling_mode
    }

    fn update_backoff(&mut self, now: Monotonic, mean_wait: Duration) {
        if mean_wait < WAIT_MAX {
            self.backoff = self.backoff * 7 / 8;
            return;
        }
        self.backoff = (self.backoff * 4).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.backoff_until = now.after(self.backoff);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Shard {
        contention: Contention,
        now: Monotonic,
        times: CpuTimes,
    }

    impl Shard {
        /// Simulates a window in which the shard ran and waited for these percentages of the time.
        fn window(&mut self, ran: u32, waited: u32, timeslices: u64) -> SchedulingMode {
            self.now = self.now.after(WINDOW);
            self.times.ran += WINDOW * ran / 100;
            self.times.waited += WINDOW * waited / 100;
            self.times.timeslices += timeslices;
            assert!(self.contention.is_due(self.now));
            self.contention.decide(self.now, self.times)
        }

        /// Simulates `windows` windows with 50 % waiting, and counts those in which the shard yields.
        fn yielding(&mut self, windows: usize, timeslices: u64) -> usize {
            (0..windows).filter(|_| self.window(40, 50, timeslices) == SchedulingMode::Yielding).count()
        }
    }

    #[test]
    fn a_shard_stays_pinned_unless_it_is_both_busy_and_contended() {
        let mut shard = Shard::default();
        assert_eq!(shard.window(95, 5, 50), SchedulingMode::Pinned);
        assert_eq!(shard.window(10, 50, 50), SchedulingMode::Pinned);
        assert_eq!(shard.window(40, 30, 50), SchedulingMode::Yielding);
        assert_eq!(shard.window(95, 5, 50), SchedulingMode::Yielding);
    }

    #[test]
    fn a_shard_that_hardly_gets_its_core_is_unpinned() {
        assert_eq!(Shard::default().window(15, 85, 1), SchedulingMode::Unpinned);
    }

    #[test]
    fn without_contention_a_shard_stops_yielding_at_once_and_is_pinned_again_later() {
        let mut shard = Shard::default();
        assert_eq!(shard.yielding(100, 50), 100);
        let modes: Vec<_> = (0..30).map(|_| shard.window(90, 0, 50)).collect();
        assert_eq!(
            (modes[0], modes[20], modes[29]),
            (SchedulingMode::Unpinned, SchedulingMode::Unpinned, SchedulingMode::Pinned)
        );
    }

    #[test]
    fn a_shard_rarely_yields_to_a_cpu_bound_thread() {
        let mut shard = Shard::default();
        assert!(shard.yielding(10_000, 3) < 10);
        assert_eq!(shard.contention.scheduling_mode(), SchedulingMode::Unpinned);
        assert!(shard.yielding(4_000, 50) >= 1_000, "the CPU-bound thread has gone");
        shard.window(40, 50, 3);
        assert!(shard.yielding(100, 50) > 90, "one long wait is soon forgotten");
    }

    #[test]
    fn missing_scheduler_statistics_do_not_count_as_contention() {
        let mut shard = Shard::default();
        shard.window(95, 5, 50);
        assert_eq!(
            shard.contention.decide(shard.now.after(WINDOW), CpuTimes::default()),
            SchedulingMode::Pinned
        );
    }
}
