//! How many reads of segments a shard has in flight in one log directory.
//!
//! Reads share the device with journal commits, so there are few while any shard appends to the directory
//! (offset commits do not count). Otherwise the number grows for as long as reads complete quickly, which
//! also bounds how long the next append can queue behind them.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::reactor::sync::{OwnedPermit, Semaphore};

use crate::bounds::{COLD_READ_SLOW, COLD_READS_IDLE_FACTOR, READ_AHEADS_MAX};

/// The adaptive limit on a shard's cold reads in one log directory.
pub(crate) struct ColdReads {
    permits: Semaphore,
    permits_max: usize,
    /// The permits that a read takes in an idle directory. While producers are active, it takes
    /// [`COLD_READS_IDLE_FACTOR`].
    idle_cost: Cell<usize>,
    read_aheads: Semaphore,
}

impl ColdReads {
    /// `reads_max` is the limit while producers are active.
    pub fn new(reads_max: usize) -> ColdReads {
        let permits_max = reads_max * COLD_READS_IDLE_FACTOR;
        ColdReads {
            permits: Semaphore::new(permits_max),
            permits_max,
            idle_cost: Cell::new(COLD_READS_IDLE_FACTOR),
            read_aheads: Semaphore::new(READ_AHEADS_MAX),
        }
    }

    /// Waits until another read may start. If producers return meanwhile, it queues again at the higher cost.
    pub async fn acquire(&self, has_producers: impl Fn() -> bool) -> OwnedPermit {
        if !has_producers() {
            let permit = self.permits.acquire(self.idle_cost.get()).await;
            if permit.permits() == COLD_READS_IDLE_FACTOR || !has_producers() {
                return permit;
            }
        }
        self.permits.acquire(COLD_READS_IDLE_FACTOR).await
    }

    /// A permit for a task that reads ahead, unless half of the reads are in use.
    pub fn try_read_ahead(&self) -> Option<OwnedPermit> {
        self.read_aheads.try_acquire(1).filter(|_| self.permits.available() > self.permits_max / 2)
    }

    pub fn note_latency(&self, latency: Duration) {
        let cost = self.idle_cost.get();
        let cost = if latency > COLD_READ_SLOW { cost + 1 } else { cost - 1 };
        self.idle_cost.set(cost.clamp(1, COLD_READS_IDLE_FACTOR));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_queued_read_pays_the_full_cost_once_producers_have_returned() {
        let (reads, has_producers) = (ColdReads::new(1), Cell::new(false));
        reads.note_latency(Duration::ZERO);
        let in_flight = reads.permits.try_acquire(COLD_READS_IDLE_FACTOR).unwrap();
        let mut queued = pin!(reads.acquire(|| has_producers.get()));
        let mut context = Context::from_waker(Waker::noop());
        assert!(queued.as_mut().poll(&mut context).is_pending());
        has_producers.set(true);
        drop(in_flight);
        let permits = queued.as_mut().poll(&mut context).map(|permit| permit.permits());
        assert_eq!(permits, Poll::Ready(COLD_READS_IDLE_FACTOR));
    }
}
