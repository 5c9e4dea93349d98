//! A byte rate for one direction of a broker's traffic with the store (KIP-956). All shards share it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Kafka's default for "no limit".
const UNLIMITED: u64 = i64::MAX as u64;

/// Measures a rate over several windows, as Kafka does, so an idle broker may transfer all but one window's bytes at once.
#[derive(Debug)]
pub struct Quota {
    bytes_per_second: AtomicU64,
    window_ms: i64,
    windows: i64,
    /// The start and the bytes of each window, oldest first.
    samples: Mutex<VecDeque<(i64, u64)>>,
}

impl Default for Quota {
    /// No limit, and Kafka's windows.
    fn default() -> Quota {
        Quota::new(UNLIMITED, 11, Duration::from_secs(1))
    }
}

impl Quota {
    pub fn new(bytes_per_second: u64, windows: u32, window: Duration) -> Quota {
        Quota {
            bytes_per_second: AtomicU64::new(bytes_per_second.max(1)),
            window_ms: i64::from(u32::try_from(window.as_millis()).unwrap_or(u32::MAX).max(1)),
            windows: i64::from(windows.clamp(1, u32::from(u16::MAX))),
            samples: Mutex::default(),
        }
    }

    pub fn set_limit(&self, bytes_per_second: u64) {
        self.bytes_per_second.store(bytes_per_second.max(1), Ordering::Relaxed);
    }

    /// Counts a transfer. Without a limit, this takes no lock.
    pub fn record(&self, now_ms: i64, bytes: u64) {
        if self.limit().is_none() {
            return;
        }
        let mut samples = self.current(now_ms);
        match samples.back_mut().filter(|(start_ms, _)| now_ms - *start_ms < self.window_ms) {
            Some((_, sum)) => *sum = sum.saturating_add(bytes),
            None => samples.push_back((now_ms, bytes)),
        }
    }

    /// How long to wait before the next transfer. Zero while the rate is within the limit.
    pub fn delay(&self, now_ms: i64) -> Duration {
        let Some(limit) = self.limit() else { return Duration::ZERO };
        let samples = self.current(now_ms);
        let Some(age_ms) = samples.front().map(|(start_ms, _)| now_ms - start_ms) else {
            return Duration::ZERO;
        };
        let bytes: u128 = samples.iter().map(|(_, bytes)| u128::from(*bytes)).sum();
        let needed_ms = i64::try_from(bytes * 1000 / u128::from(limit)).unwrap_or(i64::MAX);
        if needed_ms <= age_ms.max((self.windows - 1) * self.window_ms) {
            return Duration::ZERO;
        }
        // The rate also falls when the oldest window expires.
        let wait_ms = needed_ms.min(self.windows * self.window_ms) - age_ms;
        Duration::from_millis(wait_ms.unsigned_abs())
    }

    fn limit(&self) -> Option<u64> {
        Some(self.bytes_per_second.load(Ordering::Relaxed)).filter(|limit| *limit < UNLIMITED)
    }

    /// The windows that have not expired. After the clock was set back, none begins in the future.
    fn current(&self, now_ms: i64) -> MutexGuard<'_, VecDeque<(i64, u64)>> {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.retain_mut(|(start_ms, _)| {
            *start_ms = now_ms.min(*start_ms);
            now_ms - *start_ms < self.windows * self.window_ms
        });
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(bytes_per_second: u64) -> Quota {
        Quota::new(bytes_per_second, 11, Duration::from_secs(1))
    }

    #[test]
    fn a_burst_of_ten_windows_passes_and_more_waits() {
        let quota = quota(1000);
        quota.record(5000, 10_000);
        assert_eq!(quota.delay(5000), Duration::ZERO);
        quota.record(5000, 500);
        assert_eq!(quota.delay(5000), Duration::from_millis(10_500));
        assert_eq!(quota.delay(15_500), Duration::ZERO);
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
        assert_eq!(quota.delay(0), Duration::from_secs(11));
        quota.set_limit(UNLIMITED);
        assert_eq!(quota.delay(0), Duration::ZERO);
    }
}
