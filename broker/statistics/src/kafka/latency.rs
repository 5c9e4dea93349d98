//! Quantiles of recent durations. Pure.
//!
//! Kafka takes its quantiles from a sample in which a request's weight falls exponentially with its age. This is a histogram with the
//! same weights, so that those of several shards can be added. A quantile is off by at most 1/32 of its value, or 1 µs.

use std::ops::AddAssign;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

/// The decay rate of Yammer's `ExponentiallyDecayingSample`, as Kafka uses it. A weight halves in 46 s.
const DECAY_PER_SECOND: f64 = 0.015;
const DECAY_INTERVAL: Duration = Duration::from_secs(1);

/// Each doubling of the duration has 16 buckets.
const PRECISION_BITS: u32 = 4;

/// A latency histogram whose weights decay exponentially.
#[derive(Clone, Debug, Default)]
pub struct RecentLatency {
    /// The weight of each bucket, up to the highest that was used.
    weights: Vec<f64>,
    decayed_at: Monotonic,
}

impl RecentLatency {
    pub(super) fn observe(&mut self, took: Duration, now: Monotonic) {
        if now.since(self.decayed_at) >= DECAY_INTERVAL {
            self.decay(now);
        }
        let bucket = bucket_of(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        if bucket >= self.weights.len() {
            self.weights.resize(bucket + 1, 0.0);
        }
        self.weights[bucket] += 1.0;
    }

    pub(super) fn decay(&mut self, now: Monotonic) {
        let factor = (-DECAY_PER_SECOND * now.since(self.decayed_at).as_secs_f64()).exp();
        self.weights.iter_mut().for_each(|weight| *weight *= factor);
        self.decayed_at = now;
    }

    /// The quantile for a `fraction` above 0 and below 1. It is zero before the first request, as in Kafka.
    pub fn quantile(&self, fraction: f64) -> Duration {
        let mut missing = fraction * self.weights.iter().sum::<f64>();
        let bucket = self.weights.iter().position(|weight| {
            missing -= weight;
            missing <= 0.0
        });
        Duration::from_micros(bucket.map_or(0, middle_of))
    }
}

/// Both sides must have been decayed at about the same time.
impl AddAssign<&RecentLatency> for RecentLatency {
    fn add_assign(&mut self, other: &RecentLatency) {
        self.weights.resize(self.weights.len().max(other.weights.len()), 0.0);
        self.weights.iter_mut().zip(&other.weights).for_each(|(weight, more)| *weight += more);
    }
}

fn bucket_of(micros: u64) -> usize {
    let shift = (micros | 1).ilog2().saturating_sub(PRECISION_BITS);
    ((shift as usize) << PRECISION_BITS) + (micros >> shift) as usize
}

/// The midpoint of a bucket, in microseconds.
fn middle_of(bucket: usize) -> u64 {
    let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
    let leading = (bucket - (shift << PRECISION_BITS)) as u64;
    (leading << shift) + (1 << shift) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::default().after(Duration::from_secs(seconds))
    }

    fn observed(latency: &mut RecentLatency, count: usize, millis: u64, now: Monotonic) {
        (0..count).for_each(|_| latency.observe(Duration::from_millis(millis), now));
    }

    fn assert_near(found: Duration, millis: u32) {
        let expected = Duration::from_millis(millis.into());
        assert!(found.abs_diff(expected) <= expected / 32, "{found:?} is not {expected:?}");
    }

    #[test]
    fn every_duration_is_near_the_middle_of_its_bucket() {
        let around_powers = (0..64).flat_map(|power| [(1 << power) - 1, 1 << power, (1 << power) + 1]);
        for micros in (0..5_000).chain(around_powers).chain([u64::MAX]) {
            assert!(middle_of(bucket_of(micros)).abs_diff(micros) <= micros / 32, "{micros}");
        }
    }

    #[test]
    fn quantiles_cover_all_shards() {
        let (mut one, mut other) = (RecentLatency::default(), RecentLatency::default());
        assert_eq!(one.quantile(0.99), Duration::ZERO);
        observed(&mut one, 900, 2, at(0));
        observed(&mut other, 95, 500, at(0));
        observed(&mut other, 5, 30_000, at(0));
        one += &other;
        for (fraction, millis) in [(0.5, 2), (0.95, 500), (0.99, 500), (0.999, 30_000)] {
            assert_near(one.quantile(fraction), millis);
        }
    }

    #[test]
    fn a_slow_period_stays_visible_while_nothing_happens_and_fades_under_new_requests() {
        let mut latency = RecentLatency::default();
        observed(&mut latency, 100, 800, at(0));
        latency.decay(at(60));
        assert_near(latency.quantile(0.5), 800);
        observed(&mut latency, 100, 3, at(60));
        assert_near(latency.quantile(0.5), 3);
        assert_near(latency.quantile(0.99), 800);
        observed(&mut latency, 100, 3, at(360));
        assert_near(latency.quantile(0.99), 3);
    }
}
