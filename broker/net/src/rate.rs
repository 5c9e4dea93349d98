//! A windowed rate and the throttle time that follows from it (Kafka's `Rate` over a `SampledStat`). Pure.

use thalweg_config::Windows;

#[derive(Debug, Clone, Copy)]
struct Sample {
    start_ms: u64,
    sum: i64,
}

/// The usage in the latest samples. A sample begins with the first use after the previous one has ended.
#[derive(Debug, Default)]
pub struct Rate {
    samples: Vec<Sample>,
    current: usize,
}

impl Rate {
    pub fn record(&mut self, windows: Windows, amount: i64, now_ms: u64) {
        let is_complete = |sample: &Sample| now_ms.saturating_sub(sample.start_ms) >= windows.size_ms;
        let fresh = Sample { start_ms: now_ms, sum: 0 };
        if self.samples.get(self.current).is_some_and(is_complete) {
            self.current = (self.current + 1) % usize::try_from(windows.samples).unwrap_or(usize::MAX);
            if let Some(sample) = self.samples.get_mut(self.current) {
                *sample = fresh;
            }
        }
        if self.current >= self.samples.len() {
            self.current = self.samples.len();
            self.samples.push(fresh);
        }
        self.samples[self.current].sum += amount;
    }

    /// The throttle time in ms after which the rate has fallen to `limit` per second; 0 if it is not above.
    /// As in Kafka, a limit of 0 or less means no limit.
    pub fn throttle_ms(&mut self, windows: Windows, limit: f64, now_ms: u64) -> u64 {
        if limit <= 0.0 {
            return 0;
        }
        self.forget(windows, now_ms);
        let sum: i64 = self.samples.iter().map(|sample| sample.sum).sum();
        let oldest = self.samples.iter().map(|sample| sample.start_ms).min().unwrap_or(now_ms);
        let mut elapsed_ms = now_ms.saturating_sub(oldest);
        let (full, full_min) = (elapsed_ms / windows.size_ms, u64::from(windows.samples - 1));
        // A burst at the beginning counts as if the time before had been quiet.
        elapsed_ms += full_min.saturating_sub(full) * windows.size_ms;
        let window_ms = millis(elapsed_ms);
        let rate = as_float(sum) / (window_ms / 1000.0);
        if rate <= limit { 0 } else { as_millis((rate - limit) / limit * window_ms) }
    }

    /// Whether all samples have expired, so that this rate is equivalent to a new one.
    pub fn is_expired(&self, windows: Windows, now_ms: u64) -> bool {
        self.samples.iter().all(|sample| now_ms.saturating_sub(sample.start_ms) >= windows.span_ms())
    }

    /// Whether nothing was used in the current samples.
    pub fn is_quiet(&mut self, windows: Windows, now_ms: u64) -> bool {
        self.forget(windows, now_ms);
        self.samples.iter().all(|sample| sample.sum == 0)
    }

    /// Drops the expired samples, and those that lie far in the future because the clock was set back.
    fn forget(&mut self, windows: Windows, now_ms: u64) {
        for sample in &mut self.samples {
            if now_ms.abs_diff(sample.start_ms) >= windows.span_ms() {
                *sample = Sample { start_ms: now_ms, sum: 0 };
            }
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "Kafka also computes rates as doubles")]
fn as_float(sum: i64) -> f64 {
    sum as f64
}

#[expect(clippy::cast_precision_loss, reason = "times stay far below 2^53 ms")]
fn millis(ms: u64) -> f64 {
    ms as f64
}

/// Rounds to whole milliseconds, within the range of `throttle_time_ms`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is clamped first")]
pub fn as_millis(ms: f64) -> u64 {
    (ms + 0.5).floor().clamp(0.0, f64::from(i32::MAX)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: Windows = Windows { samples: 11, size_ms: 1000 };

    /// The figures of `testQuotaViolation` in Kafka 3.2.0's `ClientQuotaManagerTest`.
    #[test]
    fn the_throttle_time_matches_kafka() {
        let (mut rate, mut now_ms) = (Rate::default(), 0);
        let mut used = |amount, now_ms| {
            rate.record(WINDOWS, amount, now_ms);
            rate.throttle_ms(WINDOWS, 500.0, now_ms)
        };
        for _ in 0..10 {
            assert_eq!(used(400, now_ms), 0);
            now_ms += 1000;
        }
        now_ms += 500;
        assert_eq!(used(2300, now_ms), 2100, "6300 in 10.5 s are 600 a second");
        now_ms += 2100;
        for _ in 0..10 {
            used(400, now_ms);
            now_ms += 1000;
        }
        assert_eq!(used(0, now_ms), 0);
    }

    /// A seeded pseudo-random number generator.
    struct Numbers(u64);

    impl Numbers {
        fn below(&mut self, bound: u64) -> u64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) % bound
        }
    }

    /// For any request pattern, a client that honours its throttle time barely exceeds its quota, and nearly reaches it
    /// if it always has more to send.
    #[test]
    fn a_client_that_honours_its_throttle_time_gets_its_quota() {
        for seed in 0..200 {
            let mut numbers = Numbers(seed);
            let samples = 2 + u32::try_from(numbers.below(20)).unwrap();
            let windows = Windows { samples, size_ms: 100 * (1 + numbers.below(30)) };
            let limit_a_ms = 1 + numbers.below(1000);
            let in_all = limit_a_ms * windows.span_ms();
            let amount_max = in_all / 10 + numbers.below(in_all);
            let is_greedy = numbers.below(2) == 0;
            let (mut rate, mut now_ms, mut used) = (Rate::default(), 0, 0);
            while now_ms < 100 * windows.span_ms() {
                let amount = 1 + numbers.below(amount_max);
                used += amount;
                rate.record(windows, i64::try_from(amount).unwrap(), now_ms);
                let throttle_ms = rate.throttle_ms(windows, millis(limit_a_ms * 1000), now_ms);
                let longest_ms = (amount_max + in_all) / limit_a_ms + 1;
                assert!(
                    throttle_ms <= longest_ms,
                    "seed {seed}: {throttle_ms} ms after {amount} at {now_ms}"
                );
                now_ms += throttle_ms + 1 + if is_greedy { 0 } else { numbers.below(2 * windows.size_ms) };
            }
            let due = limit_a_ms * (now_ms + windows.span_ms()) + amount_max;
            assert!(used <= due + due / 4, "seed {seed}: {used} of {due}");
            assert!(!is_greedy || used >= due - due / 5, "seed {seed}: {used} of {due}");
        }
    }
}
