//! Replication throttling (KIP-73): a byte rate for replicas that are catching up, shared by all shards.
//!
//! Only replicas that their topic lists as throttled, or that the balancer is adding, are throttled, and only while they are not in sync:
//! `acks=all` waits for the in-sync ones.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use thalweg_engine_core::id::PartitionId;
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

    /// Sets the rate. A large rise discards the bytes recorded so far. Any other change keeps them, or a rate that is adjusted every
    /// second would allow a burst each time.
    fn set_rate(&self, rate: u64, now: Monotonic) {
        if self.rate.swap(rate, Ordering::Relaxed) < rate / 4 {
            self.paid_at.store(now.0, Ordering::Relaxed);
        }
    }
}

/// The throttle of the replicas that the balancer is adding. The controller sets it, apart from the operator's settings.
#[derive(Debug, Default)]
pub(crate) struct BalancerThrottle {
    /// 0 while there are no such replicas, so that fetches need not take the lock.
    rate: AtomicU64,
    /// Each partition with the broker that receives it.
    copies: RwLock<HashSet<(PartitionId, i32)>>,
    pub sending: Throttle,
    pub receiving: Throttle,
}

impl BalancerThrottle {
    pub(crate) fn set(&self, rate: u64, copies: HashSet<(PartitionId, i32)>) {
        self.rate.store(if copies.is_empty() { 0 } else { rate }, Ordering::Relaxed);
        *self.copies.write().unwrap_or_else(PoisonError::into_inner) = copies;
    }

    /// The rate, if the balancer is adding this replica.
    #[inline]
    pub(crate) fn rate_of(&self, id: PartitionId, follower: i32) -> Option<u64> {
        let is_added =
            || self.copies.read().unwrap_or_else(PoisonError::into_inner).contains(&(id, follower));
        Some(self.rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0 && is_added())
    }
}

/// The lower of the operator's throttle and the balancer's, each with its rate.
#[inline]
pub(crate) fn stricter<'a>(
    one: Option<(&'a Throttle, u64)>,
    other: Option<(&'a Throttle, u64)>,
) -> Option<(&'a Throttle, u64)> {
    one.into_iter().chain(other).min_by_key(|(_, rate)| *rate)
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
        throttle.record(3000, 1000, at(14));
        assert!(throttle.is_exceeded(1100, at(14)), "a small change allows no burst");
        throttle.record(usize::MAX, 0, at(15));
        assert!(throttle.is_exceeded(0, at(1_000_000)), "nothing is allowed");
        assert!(!throttle.is_exceeded(1000, at(16)));
    }
}
