//! Limits the message rate like Kafka's `ThroughputThrottler`: a sender that is ahead accumulates a delay,
//! and sleeps once that is long enough.

use std::time::{Duration, Instant};

/// The shortest sleep.
const SLEEP_MIN: Duration = Duration::from_millis(2);
/// The longest single sleep. Delivery reports and signals are handled between sleeps.
const STEP_MAX: Duration = Duration::from_millis(50);

/// A rate limit in messages per second. A negative rate is unlimited, and zero sends one message and then
/// waits for a signal.
#[derive(Debug)]
pub struct Throttle {
    target: f64,
    started: Instant,
    deficit: Duration,
}

impl Throttle {
    pub fn new(target: f64) -> Throttle {
        Throttle { target, started: Instant::now(), deficit: Duration::ZERO }
    }

    /// The pause after `sent` messages, in steps to sleep one after the other; none
    /// if the rate is not exceeded.
    pub fn pause(&mut self, sent: u64) -> impl Iterator<Item = Duration> + use<> {
        self.due(sent).into_iter().flat_map(steps)
    }

    fn due(&mut self, sent: u64) -> Option<Duration> {
        let elapsed = self.started.elapsed();
        if self.target < 0.0 || elapsed.is_zero() || sent as f64 / elapsed.as_secs_f64() <= self.target {
            return None;
        }
        let interval = Duration::try_from_secs_f64(1.0 / self.target).unwrap_or(Duration::MAX);
        self.deficit = self.deficit.saturating_add(interval);
        (self.deficit >= SLEEP_MIN).then(|| std::mem::take(&mut self.deficit))
    }
}

/// Splits a pause into steps. It follows the clock, so a step may take more or less time than requested.
fn steps(pause: Duration) -> impl Iterator<Item = Duration> {
    // None (overflow) means that the pause never ends.
    let end = Instant::now().checked_add(pause);
    std::iter::from_fn(move || {
        let left = end.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()));
        (!left.is_zero()).then(|| left.min(STEP_MAX))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_add_up_to_the_rate() {
        let mut throttle = Throttle::new(1000.0);
        std::thread::sleep(Duration::from_millis(1));
        let pauses: Duration = (1000..1100).filter_map(|sent| throttle.due(sent)).sum();
        assert_eq!(pauses, Duration::from_millis(100));
        assert_eq!(Throttle::new(-1.0).due(1_000_000), None);
    }

    #[test]
    fn a_rate_may_be_a_fraction_or_zero() {
        let (mut slow, mut stopped) = (Throttle::new(0.5), Throttle::new(0.0));
        std::thread::sleep(Duration::from_millis(1));
        assert_eq!(slow.due(1000), Some(Duration::from_secs(2)));
        assert_eq!(stopped.due(1), Some(Duration::MAX));
    }

    #[test]
    fn a_long_pause_is_split_so_that_signals_are_handled() {
        let begun = Instant::now();
        for step in steps(Duration::from_millis(120)) {
            assert!(step <= STEP_MAX);
            std::thread::sleep(step);
        }
        assert!(begun.elapsed() >= Duration::from_millis(120));
        assert_eq!(steps(Duration::MAX).next(), Some(STEP_MAX));
    }
}
