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
use thalweg_metadata::MetadataImage;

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

    /// What has not been paid for at the old rate is paid for at the new one. So a rate that is adjusted every second allows no burst,
    /// and one that is raised takes effect at once.
    fn set_rate(&self, rate: u64, now: Monotonic) {
        let old = self.rate.swap(rate, Ordering::Relaxed);
        if old != rate {
            let converted = |paid_at: u64| {
                let left_ns = u128::from(paid_at.saturating_sub(now.0)) * u128::from(old.max(1))
                    / u128::from(rate.max(1));
                Some(now.0.saturating_add(left_ns.try_into().unwrap_or(u64::MAX)))
            };
            let _before = self.paid_at.try_update(Ordering::Relaxed, Ordering::Relaxed, converted);
        }
    }
}

/// The operator's throttle and the balancer's, for what a broker sends or for what it receives.
#[derive(Debug, Default)]
struct Direction {
    configured: Throttle,
    balancer: Throttle,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Leader,
    Follower,
}

/// A broker's throttles. The controller sets the balancer's, apart from the operator's settings.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    sending: Direction,
    receiving: Direction,
    /// 0 while the balancer adds no replica, so that fetches need not take the lock.
    balancer_rate: AtomicU64,
    /// Each partition that the balancer copies, with the broker that receives it.
    copies: RwLock<HashSet<(PartitionId, i32)>>,
}

impl Throttles {
    pub(crate) fn set_copies(&self, rate: u64, copies: HashSet<(PartitionId, i32)>) {
        if copies.is_empty() {
            // The next copy does not pay for one that was cancelled.
            [&self.sending, &self.receiving]
                .iter()
                .for_each(|one| one.balancer.paid_at.store(0, Ordering::Relaxed));
        }
        self.balancer_rate.store(if copies.is_empty() { 0 } else { rate }, Ordering::Relaxed);
        *self.copies.write().unwrap_or_else(PoisonError::into_inner) = copies;
    }

    /// The rate, if the balancer is adding this replica.
    #[inline]
    pub(crate) fn balancer_rate(&self, id: PartitionId, follower: i32) -> Option<u64> {
        let is_added =
            || self.copies.read().unwrap_or_else(PoisonError::into_inner).contains(&(id, follower));
        Some(self.balancer_rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0 && is_added())
    }

    /// The throttle for a replica on `follower`, with its rate. The balancer's comes first, because a reassignment may have left the other behind.
    #[inline]
    pub(crate) fn of(
        &self,
        side: Side,
        image: &MetadataImage,
        id: PartitionId,
        follower: i32,
    ) -> Option<(&Throttle, u64)> {
        let rates = image.config.replication_rates;
        let (direction, configured) = match side {
            Side::Leader => (&self.sending, rates.leader),
            Side::Follower => (&self.receiving, rates.follower),
        };
        let is_listed = || {
            image.topic_by_id(id.topic).is_some_and(|topic| match side {
                Side::Leader => topic.config.throttled_leaders.contains(id.index, image.broker.id),
                Side::Follower => topic.config.throttled_followers.contains(id.index, image.broker.id),
            })
        };
        let balancer = self.balancer_rate(id, follower).map(|rate| (&direction.balancer, rate));
        balancer.or_else(|| configured.filter(|_| is_listed()).map(|rate| (&direction.configured, rate)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(0).after(Duration::from_secs(seconds))
    }

    #[test]
    fn the_throttle_lifts_over_time() {
        let throttle = Throttle::default();
        throttle.record(1000, 1000, at(5));
        assert!(!throttle.is_exceeded(1000, at(5)), "a second's worth at once");
        throttle.record(9000, 1000, at(5));
        assert!(throttle.is_exceeded(1000, at(5)) && throttle.is_exceeded(1000, at(13)));
        assert!(!throttle.is_exceeded(1000, at(14)));
    }

    #[test]
    fn the_bytes_that_are_left_are_paid_for_at_a_new_rate() {
        let throttle = Throttle::default();
        throttle.record(1_000_000, 0, at(0));
        assert!(throttle.is_exceeded(0, at(900_000)), "nothing is allowed");
        assert!(throttle.is_exceeded(10_000, at(900_000)) && throttle.is_exceeded(10_000, at(900_008)));
        assert!(!throttle.is_exceeded(10_000, at(900_009)));
        assert!(throttle.is_exceeded(1000, at(900_009)) && !throttle.is_exceeded(1000, at(900_018)));
    }

    #[test]
    fn a_copy_does_not_pay_for_a_cancelled_one() {
        let throttles = Throttles::default();
        throttles.sending.balancer.record(1_000_000, 1000, at(5));
        throttles.sending.configured.record(1_000_000, 1000, at(5));
        throttles.set_copies(0, HashSet::new());
        assert!(!throttles.sending.balancer.is_exceeded(1000, at(6)));
        assert!(throttles.sending.configured.is_exceeded(1000, at(6)));
    }
}
