//! Keeping a rate of messages as Kafka's `ThroughputThrottler` does: whoever is ahead
//! sleeps, in steps worth sleeping.

use std::time::{Duration, Instant};

/// The least that is worth a sleep.
const SLEEP_MIN: Duration = Duration::from_millis(2);
/// The most to sleep at once: deliveries and signals are looked after in between.
const STEP_MAX: Duration = Duration::from_millis(50);

/// A rate in messages a second: below zero is unbounded, zero sends one and then waits for a signal.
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

/// Goes by the clock, so that a step may take longer or shorter than it should.
fn steps(pause: Duration) -> impl Iterator<Item = Duration> {
    // None is for ever.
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
    fn a_long_pause_leaves_room_for_signals() {
        let begun = Instant::now();
        for step in steps(Duration::from_millis(120)) {
            assert!(step <= STEP_MAX);
            std::thread::sleep(step);
        }
        assert!(begun.elapsed() >= Duration::from_millis(120));
        assert_eq!(steps(Duration::MAX).next(), Some(STEP_MAX));
    }
}
