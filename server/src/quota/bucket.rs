//! The token bucket for controller mutation quotas (KIP-599): a rate per second, and a burst of several seconds. Pure.

use std::time::Duration;

use thalweg_config::Windows;

use super::rate::as_millis;

/// What is left for one client. It begins full.
#[derive(Debug, Default)]
pub(super) struct Bucket(Option<Level>);

#[derive(Debug, Clone, Copy)]
struct Level {
    tokens: f64,
    at_ms: u64,
    /// When it will be full if nothing is taken.
    full_at_ms: u64,
}

impl Bucket {
    /// Takes `tokens` if there are any at all, and goes below 0 then.
    ///
    /// # Errors
    /// How long it takes until there are some, ms.
    pub(super) fn take(&mut self, windows: Windows, limit: f64, tokens: f64, now_ms: u64) -> Result<(), u64> {
        let left = self.level(windows, limit, now_ms);
        if left < 0.0 {
            return Err(missing_ms(left, limit));
        }
        self.set(windows, limit, left - tokens, now_ms);
        Ok(())
    }

    /// Takes `tokens` whether there are any or not; how long it takes then until there are some, ms.
    pub(super) fn force(&mut self, windows: Windows, limit: f64, tokens: f64, now_ms: u64) -> u64 {
        let left = self.level(windows, limit, now_ms) - tokens;
        self.set(windows, limit, left, now_ms);
        if left < 0.0 { missing_ms(left, limit) } else { 0 }
    }

    /// Whether it is full again, so that a new one would say the same.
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

/// How long it takes until `tokens` below 0 are there.
fn missing_ms(tokens: f64, limit: f64) -> u64 {
    as_millis(-tokens / limit * 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: Windows = Windows { samples: 11, size_ms: 1000 };

    #[test]
    fn what_is_above_the_burst_rests_until_it_is_paid_back() {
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
