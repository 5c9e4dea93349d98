//! Scheduling policy for a CPU-contended shard: one that competes for its core with local clients or kernel workers.
//!
//! Shards wait for each other's responses. A shard pinned to an occupied core keeps the others idle, and one
//! that preempts its neighbour for each message spends its time on context switches. So a contended shard
//! runs on any CPU and lets its neighbours finish first, which also yields larger batches. That is wrong
//! beside a neighbour that never finishes, which is detected by long waits.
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

/// Hysteresis: a shard that is already yielding stays contended down to this lower share of waiting.
const STILL_WAITED_PARTS: u32 = 32;

/// After this long without contention, the shard is pinned to its own core again.
const CALM: Duration = Duration::from_millis(500);

/// A mean wait of this length shows that the other threads on the core run until they are preempted.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// After such long waits, the shard stops yielding for a backoff between these bounds, which quadruples after
/// each failed attempt.
const WARY_MIN: Duration = Duration::from_millis(100);
const WARY_MAX: Duration = Duration::from_secs(60);

/// How a shard's thread is scheduled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Manner {
    /// Pinned to its own core.
    #[default]
    Bound,
    /// Allowed on any of the shards' cores.
    Unbound,
    /// Allowed on any of the shards' cores, and without preempting the thread that runs there (SCHED_BATCH).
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
pub(super) struct Crowding {
    manner: Manner,
    /// The time and the statistics at the start of the current window.
    began: (Monotonic, CpuTimes),
    unbound_until: Monotonic,
    wary_until: Monotonic,
    wary_for: Duration,
}

impl Crowding {
    pub fn manner(&self) -> Manner {
        self.manner
    }

    pub fn is_due(&self, now: Monotonic) -> bool {
        now.since(self.began.0) >= WINDOW
    }

    /// Ends a window, and chooses the scheduling mode for the next.
    pub fn decide(&mut self, now: Monotonic, times: CpuTimes) -> Manner {
        let (began, before) = std::mem::replace(&mut self.began, (now, times));
        let passed = now.since(began);
        let (ran, waited) =
            (times.ran.saturating_sub(before.ran), times.waited.saturating_sub(before.waited));
        let timeslices =
            u32::try_from(times.timeslices.saturating_sub(before.timeslices)).unwrap_or(u32::MAX);
        if self.manner == Manner::Yielding {
            self.judge_neighbours(now, waited / timeslices.max(1));
        }
        let parts = if self.manner == Manner::Yielding { STILL_WAITED_PARTS } else { WAITED_PARTS };
        let is_crowded = ran * RAN_PARTS > passed && waited * parts > passed;
        if is_crowded {
            self.unbound_until = now.after(CALM);
        }
        self.manner = if is_crowded && now >= self.wary_until {
            Manner::Yielding
        } else if now < self.unbound_until {
            Manner::Unbound
        } else {
            Manner::Bound
        };
        self.manner
    }

    fn judge_neighbours(&mut self, now: Monotonic, mean_wait: Duration) {
        if mean_wait < WAIT_MAX {
            self.wary_for = self.wary_for * 7 / 8;
            return;
        }
        self.wary_for = (self.wary_for * 4).clamp(WARY_MIN, WARY_MAX);
        self.wary_until = now.after(self.wary_for);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Shard {
        crowding: Crowding,
        now: Monotonic,
        times: CpuTimes,
    }

    impl Shard {
        /// Simulates a window in which the shard ran and waited for these percentages of the time.
        fn window(&mut self, ran: u32, waited: u32, timeslices: u64) -> Manner {
            self.now = self.now.after(WINDOW);
            self.times.ran += WINDOW * ran / 100;
            self.times.waited += WINDOW * waited / 100;
            self.times.timeslices += timeslices;
            assert!(self.crowding.is_due(self.now));
            self.crowding.decide(self.now, self.times)
        }

        /// Simulates `windows` windows with 50 % waiting, and counts those in which the shard yields.
        fn yielding(&mut self, windows: usize, timeslices: u64) -> usize {
            (0..windows).filter(|_| self.window(40, 50, timeslices) == Manner::Yielding).count()
        }
    }

    #[test]
    fn a_shard_stays_pinned_unless_it_is_both_busy_and_contended() {
        let mut shard = Shard::default();
        assert_eq!(shard.window(95, 5, 50), Manner::Bound);
        assert_eq!(shard.window(10, 50, 50), Manner::Bound);
        assert_eq!(shard.window(40, 30, 50), Manner::Yielding);
        assert_eq!(shard.window(95, 5, 50), Manner::Yielding);
    }

    #[test]
    fn without_contention_a_shard_stops_yielding_at_once_and_is_pinned_again_later() {
        let mut shard = Shard::default();
        assert_eq!(shard.yielding(100, 50), 100);
        let manners: Vec<_> = (0..30).map(|_| shard.window(90, 0, 50)).collect();
        assert_eq!((manners[0], manners[20], manners[29]), (Manner::Unbound, Manner::Unbound, Manner::Bound));
    }

    #[test]
    fn a_shard_rarely_yields_to_a_cpu_bound_thread() {
        let mut shard = Shard::default();
        assert!(shard.yielding(10_000, 3) < 10);
        assert_eq!(shard.crowding.manner(), Manner::Unbound);
        assert!(shard.yielding(4_000, 50) >= 1_000, "it has gone");
        shard.window(40, 50, 3);
        assert!(shard.yielding(100, 50) > 90, "one long wait is soon forgotten");
    }

    #[test]
    fn missing_scheduler_statistics_do_not_count_as_contention() {
        let mut shard = Shard::default();
        shard.window(95, 5, 50);
        assert_eq!(shard.crowding.decide(shard.now.after(WINDOW), CpuTimes::default()), Manner::Bound);
    }
}
