//! One clock for a whole run: monotonic nanoseconds since its start, convertible to Unix time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The run's clock. Every worker has a copy, so that times from different threads are comparable.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Instant,
    start_unix_ns: i128,
}

impl Clock {
    pub fn start() -> Self {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Self { start: Instant::now(), start_unix_ns: unix.as_nanos() as i128 }
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    pub fn unix_us(&self, ns: u64) -> i64 {
        ((self.start_unix_ns + i128::from(ns)) / 1000) as i64
    }

    pub fn time_at(&self, ns: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_nanos((self.start_unix_ns + i128::from(ns)) as u64)
    }

    /// The inverse of [`Clock::time_at`]; 0 before the start.
    pub fn at_time(&self, time: SystemTime) -> u64 {
        time.duration_since(self.time_at(0)).map_or(0, |since| since.as_nanos() as u64)
    }

    /// The inverse of [`Clock::unix_us`], with microsecond precision; negative before the start.
    pub fn from_unix_us(&self, us: i64) -> i64 {
        (i128::from(us) * 1000 - self.start_unix_ns) as i64
    }
}
