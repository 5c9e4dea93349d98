//! A shard's own supply of producer ids, so that InitProducerId rarely calls the controller shard.
//!
//! A lease is a part of the broker's block, which is durably reserved. Leases grow with use, so a broker with few producers numbers
//! them without gaps.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use thalweg_engine_core::reactor::sync::Semaphore;

use crate::bounds::{PRODUCER_ID_LEASE_MAX, PRODUCER_ID_LEASE_SHARE};

/// The producer ids that one shard may issue without calling the controller shard.
pub struct ProducerIdLease {
    ids: RefCell<Range<i64>>,
    issued: Cell<i64>,
    /// Serializes renewals of the lease.
    lock: Semaphore,
}

impl Default for ProducerIdLease {
    fn default() -> ProducerIdLease {
        ProducerIdLease { ids: RefCell::default(), issued: Cell::new(0), lock: Semaphore::new(1) }
    }
}

impl ProducerIdLease {
    /// Returns an unused id. If the lease is exhausted, it calls `renew` with a maximum count, and `renew`
    /// must return at least one id.
    ///
    /// # Errors
    /// If `renew` fails.
    pub async fn next_id<E>(&self, renew: impl AsyncFn(i64) -> Result<Range<i64>, E>) -> Result<i64, E> {
        let _lock = self.lock.acquire(1).await;
        loop {
            let next = self.ids.borrow_mut().next();
            if let Some(id) = next {
                self.issued.set(self.issued.get() + 1);
                return Ok(id);
            }
            let count = (self.issued.get() / PRODUCER_ID_LEASE_SHARE).clamp(1, PRODUCER_ID_LEASE_MAX);
            let renewed = renew(count).await?;
            self.ids.replace(renewed);
        }
    }
}

/// Takes up to `count` ids from the front of `block`, a pair of next id and end. Returns None if the block is
/// exhausted.
pub fn take_producer_ids(block: &Cell<(i64, i64)>, count: i64) -> Option<Range<i64>> {
    let (next, end) = block.get();
    let taken = next..end.min(next.saturating_add(count));
    block.set((taken.end, end));
    (!taken.is_empty()).then_some(taken)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[derive(Default)]
    struct Controller {
        block: Cell<(i64, i64)>,
        calls: Cell<usize>,
    }

    impl Controller {
        fn id_for(&self, lease: &ProducerIdLease) -> Option<i64> {
            let next = lease.next_id(async |count| {
                self.calls.set(self.calls.get() + 1);
                take_producer_ids(&self.block, count).ok_or(())
            });
            match std::pin::pin!(next).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(id) => id.ok(),
                Poll::Pending => panic!("the lock is still held"),
            }
        }
    }

    #[test]
    fn shards_get_distinct_ids_and_rarely_renew_their_leases() {
        let controller = Controller { block: Cell::new((0, 100_000)), ..Controller::default() };
        let shards: [ProducerIdLease; 2] = Default::default();
        let ids: Vec<i64> = (0..20_000).map(|n| controller.id_for(&shards[n % 2]).unwrap()).collect();
        assert_eq!(ids[..20], (0..20).collect::<Vec<_>>(), "the first ids have no gaps");
        assert_eq!(ids.iter().collect::<HashSet<_>>().len(), ids.len());
        assert!(controller.calls.get() < ids.len() / 50, "{} calls", controller.calls.get());
    }

    #[test]
    fn ids_stay_within_the_block_and_a_failed_renewal_is_retried() {
        let controller = Controller { block: Cell::new((0, 777)), ..Controller::default() };
        let lease = ProducerIdLease::default();
        assert!(std::iter::from_fn(|| controller.id_for(&lease)).eq(0..777));
        controller.block.set((5000, 6000));
        assert_eq!(controller.id_for(&lease), Some(5000));
    }
}
