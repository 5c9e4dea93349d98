//! Limits how much work runs at a time, and how soon failed work is repeated.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use thalweg_config::tiered::TieredConfig;
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};

/// How many slots of one of Kafka's thread pools are in use, on all shards.
#[derive(Default)]
pub(super) struct Pool(AtomicUsize);

/// One shard's access to a [`Pool`]. A shard may borrow the slots that others do not use, and always gets its own share, so it
/// never waits for another shard. Until borrowed slots are returned, the broker may exceed the limit by the others' shares.
pub(super) struct Slots {
    pool: Arc<Pool>,
    shards: usize,
    used: Cell<usize>,
    /// Serves the waiters in order.
    queue: Semaphore,
    freed: Notify,
}

pub(super) struct Slot(Rc<Slots>);

impl Slots {
    pub(super) fn new(pool: &Arc<Pool>, shards: u16) -> Rc<Slots> {
        let (pool, queue, freed) = (Arc::clone(pool), Semaphore::new(1), Notify::new());
        Rc::new(Slots { pool, shards: shards.into(), used: Cell::new(0), queue, freed })
    }

    /// Waits for a slot in a pool whose size is `limit`.
    pub(super) async fn acquire(self: &Rc<Self>, limit: usize) -> Slot {
        let _first = self.queue.acquire(1).await;
        while self.used.get() >= limit.div_ceil(self.shards) && self.pool.0.load(Ordering::Relaxed) >= limit {
            self.freed.notified().await;
        }
        self.used.set(self.used.get() + 1);
        self.pool.0.fetch_add(1, Ordering::Relaxed);
        Slot(Rc::clone(self))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.used.set(self.0.used.get() - 1);
        self.0.pool.0.fetch_sub(1, Ordering::Relaxed);
        self.0.freed.notify_all();
    }
}

/// Counts consecutive failures.
#[derive(Default)]
pub(super) struct Backoff(Cell<u32>);

impl Backoff {
    pub(super) fn failures(&self) -> u32 {
        self.0.get()
    }

    pub(super) fn reset(&self) {
        self.0.set(0);
    }

    /// Counts a failure, and returns the delay before the next attempt. `random` is uniformly distributed.
    pub(super) fn fail(&self, config: &TieredConfig, random: u64) -> Duration {
        let before = self.0.replace(self.0.get().saturating_add(1));
        let delay = config.retry_backoff.saturating_mul(2_u32.saturating_pow(before));
        let deviation = (f64::from(random as u16) / f64::from(u16::MAX) * 2.0 - 1.0) * config.retry_jitter;
        // Without a minimum, a setting of 0 would let a failure that needs no I/O block the shard.
        delay.min(config.retry_backoff_max).mul_f64(1.0 + deviation).max(Duration::from_millis(1))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_shard_borrows_idle_slots_and_the_others_still_get_their_share() {
        let pool = Arc::default();
        let (one, other) = (Slots::new(&pool, 2), Slots::new(&pool, 2));
        let take = |slots: &Rc<Slots>| {
            std::iter::from_fn(|| slots.acquire(4).now_or_never()).take(9).collect::<Vec<_>>()
        };
        let (borrowed, own) = (take(&one), take(&other));
        assert_eq!((borrowed.len(), own.len()), (4, 2));
        drop(borrowed);
        assert_eq!(take(&one).len(), 2);
    }

    #[test]
    fn the_backoff_doubles_up_to_its_maximum_and_varies_by_the_jitter() {
        let (retry_backoff, retry_backoff_max) = (Duration::from_secs(2), Duration::from_secs(6));
        let defaults = TieredConfig::for_directory("/store".into());
        let config = TieredConfig { retry_backoff, retry_backoff_max, retry_jitter: 0.5, ..defaults };
        let backoff = Backoff::default();
        assert_eq!([0, 0, 0, u64::MAX].map(|random| backoff.fail(&config, random).as_secs()), [1, 2, 3, 9]);
        backoff.reset();
        assert_eq!(backoff.fail(&config, u64::MAX).as_secs(), 3);
    }
}
