//! A byte rate for one direction of a broker's traffic with the store (KIP-956). All shards share it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use thalweg_config::Windows;
use thalweg_net::rate::Rate;

/// Measures a rate as client quotas do, so an idle broker may transfer all but one window's bytes at once.
pub struct Quota {
    /// 0 for no limit. Then no lock is taken.
    bytes_per_second: AtomicU64,
    windows: Windows,
    rate: Mutex<Rate>,
}

impl Quota {
    pub fn new(bytes_per_second: u64, windows: Windows) -> Quota {
        Quota { bytes_per_second: bytes_per_second.into(), windows, rate: Mutex::default() }
    }

    pub fn set_limit(&self, bytes_per_second: u64) {
        self.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
    }

    pub fn record(&self, now_ms: i64, bytes: u64) {
        if let Some((mut rate, _)) = self.limited() {
            rate.record(self.windows, bytes.cast_signed(), now_ms.unsigned_abs());
        }
    }

    /// Zero if a transfer may start. Otherwise how long to wait before asking again: the rate also falls when a window expires.
    pub fn delay(&self, now_ms: i64) -> Duration {
        let Some((mut rate, limit)) = self.limited() else { return Duration::ZERO };
        let throttle_ms = rate.throttle_ms(self.windows, limit as f64, now_ms.unsigned_abs());
        Duration::from_millis(throttle_ms.min(self.windows.size_ms))
    }

    fn limited(&self) -> Option<(MutexGuard<'_, Rate>, u64)> {
        let limit = self.bytes_per_second.load(Ordering::Relaxed);
        (limit > 0).then(|| (self.rate.lock().unwrap_or_else(PoisonError::into_inner), limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Default for Quota {
        /// No limit, and Kafka's windows.
        fn default() -> Quota {
            quota(0)
        }
    }

    fn quota(bytes_per_second: u64) -> Quota {
        Quota::new(bytes_per_second, Windows { samples: 11, size_ms: 1000 })
    }

    #[test]
    fn a_burst_of_ten_windows_passes_and_more_waits_until_it_has_expired() {
        let quota = quota(1000);
        quota.record(5000, 10_000);
        assert_eq!(quota.delay(5000), Duration::ZERO);
        quota.record(5000, 50_000);
        assert_eq!([5000, 15_999, 16_000].map(|now_ms| quota.delay(now_ms).as_millis()), [1000, 1000, 0]);
    }

    #[test]
    fn a_sender_that_obeys_the_delay_stays_near_the_limit() {
        let (quota, mut now_ms, mut sent) = (quota(1000), 0, 0);
        while now_ms < 1_000_000 {
            match i64::try_from(quota.delay(now_ms).as_millis()).unwrap() {
                0 => {
                    quota.record(now_ms, 100);
                    sent += 100;
                }
                delay_ms => now_ms += delay_ms,
            }
        }
        assert!((900_000..1_100_000).contains(&sent), "{sent}");
    }

    #[test]
    fn a_changed_limit_applies_at_once_and_a_clock_that_is_set_back_does_not_block() {
        let quota = quota(1);
        quota.record(1_000_000, 1000);
        quota.set_limit(0);
        assert!(quota.delay(1_000_000).is_zero());
        quota.set_limit(1);
        assert_eq!([1_000_000, 0].map(|now_ms| quota.delay(now_ms).is_zero()), [false, true]);
    }
}
