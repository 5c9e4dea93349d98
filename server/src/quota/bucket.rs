//! The token bucket for controller mutation quotas (KIP-599): a rate per second, and a burst of several seconds. Pure.

use std::time::Duration;

use thalweg_config::Windows;
use thalweg_net::rate::as_millis;

/// One client's token bucket. It starts full.
#[derive(Debug, Default)]
pub(super) struct Bucket(Option<Level>);

#[derive(Debug, Clone, Copy)]
struct Level {
    tokens: f64,
    at_ms: u64,
    /// When the bucket will be full if no tokens are taken.
    full_at_ms: u64,
}

impl Bucket {
    /// Takes `tokens` unless the bucket is empty. The balance may become negative.
    ///
    /// # Errors
    /// The time in ms until the bucket has tokens again.
    pub(super) fn take(&mut self, windows: Windows, limit: f64, tokens: f64, now_ms: u64) -> Result<(), u64> {
        let left = self.level(windows, limit, now_ms);
        if left < 0.0 {
            return Err(missing_ms(left, limit));
        }
        self.set(windows, limit, left - tokens, now_ms);
        Ok(())
    }

    /// Takes `tokens` unconditionally, and returns the time in ms until the bucket has tokens again.
    pub(super) fn force(&mut self, windows: Windows, limit: f64, tokens: f64, now_ms: u64) -> u64 {
        let left = self.level(windows, limit, now_ms) - tokens;
        self.set(windows, limit, left, now_ms);
        if left < 0.0 { missing_ms(left, limit) } else { 0 }
    }

    /// Whether the bucket is full again, and so equivalent to a new one.
    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.0.is_none_or(|level| now_ms >= level.full_at_ms)
    }

    fn level(&self, windows: Windows, limit: f64, now_ms: u64) -> f64 {
        let full = full(windows, limit);
        let now = |level: Level| {
            let more = limit * Duration::from_millis(now_ms.saturating_sub(level.at_ms)).as_secs_f64();
            (level.tokens + more).min(full)
        };
        self.0.map_or(full, now)
    }

    fn set(&mut self, windows: Windows, limit: f64, tokens: f64, now_ms: u64) {
        let full_at_ms = now_ms + missing_ms(tokens - full(windows, limit), limit);
        self.0 = Some(Level { tokens, at_ms: now_ms, full_at_ms });
    }
}

fn full(windows: Windows, limit: f64) -> f64 {
    limit * Duration::from_millis(windows.span_ms()).as_secs_f64()
}

/// The time in ms that it takes to refill a negative balance of `tokens`.
fn missing_ms(tokens: f64, limit: f64) -> u64 {
    as_millis(-tokens / limit * 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: Windows = Windows { samples: 11, size_ms: 1000 };

    #[test]
    fn usage_above_the_burst_is_throttled_until_the_bucket_refills() {
        let mut bucket = Bucket::default();
        assert_eq!(bucket.take(WINDOWS, 10.0, 110.0, 0), Ok(()));
        assert_eq!(bucket.take(WINDOWS, 10.0, 80.0, 0), Ok(()), "an empty one still gives");
        assert_eq!(bucket.take(WINDOWS, 10.0, 1.0, 0), Err(8000));
        assert_eq!(bucket.take(WINDOWS, 10.0, 1.0, 7000), Err(1000));
        assert_eq!(bucket.take(WINDOWS, 10.0, 1.0, 8000), Ok(()));
        assert_eq!(bucket.force(WINDOWS, 10.0, 9.0, 8000), 1000);
        assert!(!bucket.is_expired(19_999) && bucket.is_expired(20_000) && Bucket::default().is_expired(0));
    }
}
