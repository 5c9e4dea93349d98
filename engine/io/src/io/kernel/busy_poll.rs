//! Adaptive busy polling: how long an idle driver polls for completions before its thread sleeps.
//!
//! A sleeping thread takes tens of microseconds to wake up, which is as long as the write that it waits for.
//! It is worst under a hypervisor, which deschedules an idle vCPU. So a driver polls for a while before it
//! sleeps. The polling window grows after a short sleep and shrinks after a long one, as in Linux's guest
//! halt polling (Documentation/virt/guest-halt-polling.rst). A mostly idle shard does not poll.
//!
//! The steps of a single request are short waits too, and would open the window just before the next idle
//! period. So after such a period the driver does not poll until enough short waits have shown that the load
//! is continuous.

use std::time::Duration;

use crate::io::Monotonic;

/// The smallest polling window other than zero.
const WINDOW_MIN: Duration = Duration::from_micros(20);

/// A gap of this length between two clock readings shows that the polling thread was preempted.
const PREEMPTED: Duration = Duration::from_micros(50);

/// The initial time for which polling stops after other threads have needed the core.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// The maximum of that backoff, which doubles while the core stays contended.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How often the thread's wait for a CPU is sampled.
const CPU_WAIT_EVERY: Duration = Duration::from_millis(10);

/// A sample of the CPU wait that is older than this is too stale to compare with.
const CPU_WAIT_STALE: Duration = Duration::from_millis(40);

/// The core counts as contended if the thread waits for it for more than the elapsed time divided by this.
const CPU_WAIT_PARTS: u32 = 32;

/// A wait of more than this many of the largest windows is an idle period.
const IDLE_PERIOD_WINDOWS: u32 = 4;

/// Waits without polling after an idle period. A request takes three to five.
const WAITS_AFTER_IDLE_PERIOD: u32 = 16;

/// Polls between two clock readings.
const POLLS_PER_CLOCK_READ: usize = 16;

pub(super) struct BusyPoll {
    window: Duration,
    window_max: Duration,
    /// Waits that are left before polling resumes after an idle period.
    unpolled_waits: u32,
    /// There is no polling until this time, because the core is contended or polling gains nothing.
    suspended_until: Monotonic,
    /// The length of the last backoff.
    backoff: Duration,
    /// The time of the last sample, and the thread's total wait for a CPU at that moment.
    cpu_wait: (Monotonic, Duration),
    /// The total time spent polling.
    pub polled: Duration,
}

impl BusyPoll {
    /// A `window_max` of zero disables busy polling.
    pub(super) fn new(window_max: Duration) -> BusyPoll {
        BusyPoll {
            window: Duration::ZERO,
            window_max,
            unpolled_waits: 0,
            suspended_until: Monotonic(0),
            backoff: Duration::ZERO,
            cpu_wait: (Monotonic(0), Duration::ZERO),
            polled: Duration::ZERO,
        }
    }

    /// Whether to poll before the next sleep. `cpu_wait` returns the thread's total wait for a CPU. The delay
    /// that polling causes other threads is not visible, but on a contended core this thread waits too.
    pub(super) fn should_poll(&mut self, now: Monotonic, cpu_wait: impl FnOnce() -> Duration) -> bool {
        if self.window.is_zero() || self.unpolled_waits > 0 || now < self.suspended_until {
            return false;
        }
        let (sampled_at, before) = self.cpu_wait;
        let passed = now.since(sampled_at);
        if passed < CPU_WAIT_EVERY {
            return true;
        }
        let waited = cpu_wait();
        self.cpu_wait = (now, waited);
        // A value below the previous one means that the statistics could not be read, and counts as no wait.
        let is_contended = passed < CPU_WAIT_STALE && waited.saturating_sub(before) * CPU_WAIT_PARTS > passed;
        if is_contended {
            self.back_off(now);
        }
        !is_contended
    }

    /// Stops polling for a while. A reader of uncached data has several reads in flight, and gains nothing
    /// from a completion that arrives microseconds earlier.
    pub(super) fn suspend(&mut self, now: Monotonic) {
        self.suspended_until = now.after(BACKOFF_MIN);
    }

    /// Stops polling because the core is contended. The backoff doubles if the previous one has only just ended.
    fn back_off(&mut self, now: Monotonic) {
        let again = now.since(self.suspended_until) < self.backoff;
        self.backoff = if again { (self.backoff * 2).min(BACKOFF_MAX) } else { BACKOFF_MIN };
        self.suspended_until = now.after(self.backoff);
    }

    /// Polls until `has_work` returns true, or the window or `deadline` has passed. Returns whether there is work.
    pub(super) fn poll_for_work(
        &mut self,
        deadline: Option<Monotonic>,
        now: impl Fn() -> Monotonic,
        mut has_work: impl FnMut() -> bool,
    ) -> bool {
        let begun = now();
        let until = begun.after(self.window);
        let until = deadline.map_or(until, |deadline| deadline.min(until));
        let mut seen = begun;
        while seen < until {
            for _ in 0..POLLS_PER_CLOCK_READ {
                if has_work() {
                    return true;
                }
                std::hint::spin_loop();
            }
            let before = std::mem::replace(&mut seen, now());
            if seen.since(before) >= PREEMPTED {
                self.back_off(seen);
                break;
            }
            self.polled += seen.since(before);
        }
        has_work()
    }

    /// Adapts the window after a wait that lasted `idle`, with or without polling.
    pub(super) fn waited(&mut self, idle: Duration) {
        let was_idle = idle > self.window_max.saturating_mul(IDLE_PERIOD_WINDOWS);
        self.unpolled_waits =
            if was_idle { WAITS_AFTER_IDLE_PERIOD } else { self.unpolled_waits.saturating_sub(1) };
        self.window = if idle > self.window_max {
            Some(self.window / 2).filter(|window| *window >= WINDOW_MIN).unwrap_or_default()
        } else if idle > self.window {
            (self.window * 2).max(WINDOW_MIN).min(self.window_max)
        } else {
            self.window
        };
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const MAX: Duration = Duration::from_micros(100);

    /// A clock that advances by `step` nanoseconds with each reading.
    fn clock(step: u64) -> impl Fn() -> Monotonic {
        let time = Cell::new(0);
        move || {
            time.set(time.get() + step);
            Monotonic(time.get())
        }
    }

    /// The CPU wait of a thread that never had to wait for its core.
    fn no_cpu_wait() -> Duration {
        Duration::ZERO
    }

    #[test]
    fn short_sleeps_grow_the_polling_window_and_long_ones_shrink_it() {
        let now = Monotonic(0);
        let mut busy_poll = BusyPoll::new(MAX);
        assert!(!busy_poll.should_poll(now, no_cpu_wait));
        (0..4).for_each(|_| busy_poll.waited(Duration::from_micros(90)));
        assert_eq!(busy_poll.window, MAX);
        busy_poll.waited(Duration::from_micros(60));
        assert_eq!(busy_poll.window, MAX, "what the window covers changes nothing");
        (0..4).for_each(|_| busy_poll.waited(2 * MAX));
        assert!(!busy_poll.should_poll(now, no_cpu_wait));
        let mut off = BusyPoll::new(Duration::ZERO);
        off.waited(Duration::from_nanos(1));
        assert!(!off.should_poll(now, no_cpu_wait));
    }

    /// How many of these waits, in microseconds, begin with polling.
    fn polls(busy_poll: &mut BusyPoll, waits: &[u64]) -> usize {
        let is_polled = |micros: &&u64| {
            let is_polled = busy_poll.should_poll(Monotonic(0), no_cpu_wait);
            busy_poll.waited(Duration::from_micros(**micros));
            is_polled
        };
        waits.iter().filter(is_polled).count()
    }

    #[test]
    fn isolated_requests_do_not_start_busy_polling() {
        // The idle period, the rest of the request, its commit and its send.
        let request = [2_000, 5, 90, 30];
        assert_eq!(polls(&mut BusyPoll::new(MAX), &request.repeat(100)), 0);
    }

    #[test]
    fn polling_resumes_under_continuous_load() {
        let mut busy_poll = BusyPoll::new(MAX);
        assert_eq!(polls(&mut busy_poll, &[2_000]), 0);
        assert_eq!(polls(&mut busy_poll, &[50; 100]), 100 - WAITS_AFTER_IDLE_PERIOD as usize);
    }

    #[test]
    fn a_write_longer_than_the_polling_window_is_not_an_idle_period() {
        let mut busy_poll = BusyPoll { window: MAX, ..BusyPoll::new(MAX) };
        assert_eq!(polls(&mut busy_poll, &[300, 30, 60].repeat(100)), 300);
    }

    #[test]
    fn polling_stops_at_work_or_the_end_of_the_window_or_the_deadline() {
        let mut busy_poll = BusyPoll { window: MAX, ..BusyPoll::new(MAX) };
        let mut attempts = 0;
        assert!(busy_poll.poll_for_work(None, clock(1_000), || {
            attempts += 1;
            attempts == 40
        }));
        let counted = |busy_poll: &mut BusyPoll, deadline| {
            let mut attempts = 0;
            assert!(!busy_poll.poll_for_work(deadline, clock(1_000), || {
                attempts += 1;
                false
            }));
            attempts / POLLS_PER_CLOCK_READ
        };
        assert_eq!(counted(&mut busy_poll, None), 100);
        assert_eq!(counted(&mut busy_poll, Some(Monotonic(11_000))), 10);
    }

    #[test]
    fn polling_backs_off_after_a_preemption() {
        let mut busy_poll = BusyPoll { window: MAX, ..BusyPoll::new(MAX) };
        assert!(!busy_poll.poll_for_work(None, clock(60_000), || false));
        assert!(!busy_poll.should_poll(Monotonic(200_000), no_cpu_wait));
        assert!(busy_poll.should_poll(Monotonic(200_000).after(BACKOFF_MIN), no_cpu_wait));
        busy_poll.suspend(Monotonic(0));
        assert!(!busy_poll.should_poll(Monotonic(200_000), no_cpu_wait));
    }

    #[test]
    fn missing_scheduler_statistics_do_not_stop_polling() {
        let mut busy_poll = BusyPoll { window: MAX, ..BusyPoll::new(MAX) };
        let at = |ms| Monotonic(0).after(Duration::from_millis(ms));
        assert!(busy_poll.should_poll(at(1_000), || Duration::from_secs(5)));
        assert!(busy_poll.should_poll(at(1_010), || Duration::ZERO));
    }

    #[test]
    fn polling_backs_off_exponentially_on_a_contended_core() {
        let mut busy_poll = BusyPoll { window: MAX, ..BusyPoll::new(MAX) };
        let (mut now, mut waited, mut attempts) = (Monotonic(1), Duration::ZERO, Vec::new());
        for _ in 0..2_000 {
            now = now.after(Duration::from_millis(1));
            waited += Duration::from_micros(100);
            attempts.push(busy_poll.should_poll(now, || waited));
        }
        let polled = |part: &[bool]| part.iter().filter(|polled| **polled).count();
        assert_eq!(polled(&attempts[..5]), 5, "contention is not detected yet");
        assert!(polled(&attempts[1_000..]) <= 20, "{} polls in a second", polled(&attempts[1_000..]));
        for _ in 0..2_000 {
            now = now.after(Duration::from_millis(1));
            attempts.push(busy_poll.should_poll(now, || waited));
        }
        assert_eq!(polled(&attempts[3_100..]), 900, "the contention has ended");
    }
}
