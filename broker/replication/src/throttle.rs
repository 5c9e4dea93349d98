//! Replication throttling (KIP-73): a byte rate for replicas that are catching up, shared by all shards.
//!
//! Only replicas that their topic lists as throttled, and that are not in sync, are throttled: `acks=all` waits for the in-sync ones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

/// The burst allowance: up to this duration's worth of bytes may be transferred at once.
const BURST: Duration = Duration::from_secs(1);

/// One rate limit, for the leader side or the follower side of a broker.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// The rate in bytes per second with which `paid_at` was computed.
    rate: AtomicU64,
    /// When the recorded bytes would have been transferred at that rate, in nanoseconds.
    paid_at: AtomicU64,
}

impl Throttle {
    /// Records a transfer of `bytes`.
    pub(crate) fn record(&self, bytes: usize, rate: u64, now: Monotonic) {
        let cost_ns =
            (bytes as u128 * 1_000_000_000 / u128::from(rate.max(1))).try_into().unwrap_or(u64::MAX);
        self.set_rate(rate, now);
        let paid = |paid_at: u64| Some(paid_at.max(now.0).saturating_add(cost_ns));
        // The closure always returns a value, so the update cannot fail.
        let _before = self.paid_at.try_update(Ordering::Relaxed, Ordering::Relaxed, paid);
    }

    pub(crate) fn is_exceeded(&self, rate: u64, now: Monotonic) -> bool {
        self.set_rate(rate, now);
        Monotonic(self.paid_at.load(Ordering::Relaxed)).since(now) > BURST
    }

    /// Sets the rate. A change discards the bytes recorded so far.
    fn set_rate(&self, rate: u64, now: Monotonic) {
        if self.rate.swap(rate, Ordering::Relaxed) != rate {
            self.paid_at.store(now.0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throttle_lifts_over_time_and_a_new_rate_resets_it() {
        let (throttle, at) =
            (Throttle::default(), |seconds| Monotonic(0).after(Duration::from_secs(seconds)));
        throttle.record(1000, 1000, at(5));
        assert!(!throttle.is_exceeded(1000, at(5)), "a second's worth at once");
        throttle.record(9000, 1000, at(5));
        assert!(throttle.is_exceeded(1000, at(5)) && throttle.is_exceeded(1000, at(13)));
        assert!(!throttle.is_exceeded(1000, at(14)));
        throttle.record(usize::MAX, 0, at(15));
        assert!(throttle.is_exceeded(0, at(1_000_000)), "nothing is allowed");
        assert!(!throttle.is_exceeded(1000, at(16)));
    }
}
