//! The stall detector: records which tasks blocked the shard's thread for too long, and how often.
//!
//! Owned by one reactor. Time in which the driver waits for I/O does not count, nor does time in which the
//! thread was runnable but had no CPU. Everything else counts, including page faults and waits for kernel
//! locks.

use std::cell::Cell;
use std::time::Duration;

use crate::bounds::{CPU_WAIT_EVERY, STALL_LOG_EVERY, STALL_WARN};
use crate::io::{Driver, Monotonic};

/// What the detector has seen since the reactor started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// The longest task poll or loop turn.
    pub longest: Duration,
    /// The name of the task with the longest poll, or `turn` for a whole loop turn.
    pub longest_name: &'static str,
    /// Polls and turns over [`STALL_WARN`].
    pub over_warn: u64,
    /// Total time spent in tasks.
    pub busy: Duration,
}

#[derive(Default)]
pub(super) struct StallDetector {
    /// Whether the thread may block, so that nothing counts as a stall.
    may_block: bool,
    seen: Cell<Stalls>,
    busy: Cell<Duration>,
    /// Total time in which the thread ran the tasks of other shards.
    visits: Cell<Duration>,
    /// The time of the last sample, and the thread's total wait for a CPU at that moment.
    last_sample: Cell<(Monotonic, Duration)>,
    /// When a stall was last logged, and [`Stalls::over_warn`] at that moment.
    last_logged: Cell<(Monotonic, u64)>,
}

impl StallDetector {
    /// A detector that only sums up the busy time.
    pub(super) fn disabled() -> StallDetector {
        StallDetector { may_block: true, ..StallDetector::default() }
    }

    /// Starts a loop turn, and periodically samples the thread's wait for a CPU.
    #[inline]
    pub(super) fn begin_turn(&self, now: Monotonic, driver: &dyn Driver) {
        if now.since(self.last_sample.get().0) >= CPU_WAIT_EVERY {
            self.last_sample.set((now, driver.cpu_wait()));
        }
    }

    /// Ends a loop turn whose task polls lasted `took`.
    #[inline]
    pub(super) fn end_turn(&self, took: Duration, driver: &dyn Driver) {
        self.add_busy(took);
        self.observe("turn", took, driver);
    }

    #[inline]
    pub(super) fn add_busy(&self, took: Duration) {
        self.busy.set(self.busy.get() + took);
    }

    pub(super) fn add_visits(&self, took: Duration) {
        self.visits.set(self.visits.get() + took);
    }

    /// Checks one task poll or loop turn for a stall.
    #[inline]
    pub(super) fn observe(&self, name: &'static str, took: Duration, driver: &dyn Driver) {
        if took > STALL_WARN && !self.may_block {
            self.record(name, took, driver.cpu_wait());
        }
    }

    #[cold]
    fn record(&self, name: &'static str, took: Duration, cpu_wait: Duration) {
        let (now, earlier_cpu_wait) = self.last_sample.get();
        let waited = cpu_wait.saturating_sub(earlier_cpu_wait);
        let held = took.saturating_sub(waited);
        if held <= STALL_WARN {
            return;
        }
        let mut seen = self.seen.get();
        seen.over_warn += 1;
        let is_longest = held > seen.longest;
        if is_longest {
            seen.longest = held;
            seen.longest_name = name;
        }
        self.seen.set(seen);
        let (logged_at, logged_count) = self.last_logged.get();
        if !is_longest && now.since(logged_at) < STALL_LOG_EVERY {
            return;
        }
        self.last_logged.set((now, seen.over_warn));
        let (millis, waited_millis) = (held.as_millis(), waited.as_millis());
        tracing::warn!(
            event = "shard_stalled",
            name,
            millis,
            waited_millis,
            suppressed = seen.over_warn - logged_count - 1,
            "Shard stalled: its thread was blocked for too long"
        );
    }

    /// See [`Activity::occupied`](super::Activity::occupied). A task that waits for a CPU counts twice.
    pub(super) fn occupied(&self) -> Duration {
        self.busy.get() + self.visits.get() + self.last_sample.get().1
    }

    pub(super) fn seen(&self) -> Stalls {
        Stalls { busy: self.busy.get(), ..self.seen.get() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_polls_count_and_the_longest_is_named() {
        let detector = StallDetector::default();
        detector.record("short", STALL_WARN, Duration::ZERO);
        assert_eq!(detector.seen(), Stalls::default());
        detector.record("long", 2 * STALL_WARN, Duration::ZERO);
        detector.record("middle", STALL_WARN + Duration::from_millis(1), Duration::ZERO);
        let seen = detector.seen();
        assert_eq!((seen.over_warn, seen.longest_name), (2, "long"));
    }

    #[test]
    fn stalls_are_logged_at_intervals_but_a_new_longest_one_at_once() {
        let detector = StallDetector::default();
        let is_logged = |at: Duration, took: Duration| {
            detector.last_sample.set((Monotonic(at.as_nanos().try_into().unwrap()), Duration::ZERO));
            detector.record("task", took, Duration::ZERO);
            detector.last_logged.get().1 == detector.seen().over_warn
        };
        assert!(is_logged(Duration::ZERO, 3 * STALL_WARN));
        assert!(!is_logged(STALL_LOG_EVERY / 2, 3 * STALL_WARN));
        assert!(is_logged(STALL_LOG_EVERY / 2, 4 * STALL_WARN));
        assert!(!is_logged(STALL_LOG_EVERY, 2 * STALL_WARN));
        assert!(is_logged(2 * STALL_LOG_EVERY, 2 * STALL_WARN));
        assert_eq!(detector.seen().over_warn, 5, "the metric counts them all");
    }

    #[test]
    fn waiting_for_a_cpu_does_not_count_as_a_stall() {
        let detector = StallDetector::default();
        detector.last_sample.set((Monotonic(0), Duration::from_secs(7)));
        let waited = Duration::from_secs(7) + 10 * STALL_WARN;
        detector.record("preempted", 11 * STALL_WARN, waited);
        assert_eq!(detector.seen(), Stalls::default());
        detector.record("both", 12 * STALL_WARN, waited);
        assert_eq!((detector.seen().over_warn, detector.seen().longest), (1, 2 * STALL_WARN));
    }
}
