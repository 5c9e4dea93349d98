//! Timeouts that measure the lack of progress, so that a slow link is not taken for a dead one.

use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// When something last moved.
pub(super) struct Progress(Mutex<Instant>);

impl Progress {
    pub(super) fn new() -> Progress {
        Progress(Mutex::new(Instant::now()))
    }

    pub(super) fn mark(&self) {
        self.assume_for(Duration::ZERO);
    }

    /// Counts the next `period` as progress, unless a mark ends it sooner.
    pub(super) fn assume_for(&self, period: Duration) {
        *self.last() = Instant::now() + period;
    }

    pub(super) fn idle(&self) -> Duration {
        self.last().elapsed()
    }

    /// Runs `work`, or returns None once it has waited for `limit` without any progress.
    pub(super) async fn watch<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut wait) = (pin!(work), limit);
        while !wait.is_zero() {
            if let Ok(value) = tokio::time::timeout(wait, &mut work).await {
                return Some(value);
            }
            wait = limit.saturating_sub(self.idle());
        }
        None
    }

    fn last(&self) -> MutexGuard<'_, Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
