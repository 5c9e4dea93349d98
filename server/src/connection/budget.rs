//! The per-shard memory budget for requests.
//!
//! There are two thresholds. Above the first, connections stop receiving large requests; above twice that, they stop
//! receiving altogether. A client that leaves large requests half-sent therefore cannot block small ones. A connection
//! that holds all of the used memory may always continue, so one request of `socket.request.max.bytes` passes
//! regardless of the budget. Charges follow the memory actually reserved, never a length field.
//!
//! Half-sent large requests can fill the budget so that none of them completes. The budget tracks when each last made
//! progress. The largest stalled one is closed first, and the others continue with the memory that it frees.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use slab::Slab;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::{Notified, Notify};

use crate::bounds::{LARGE_REQUEST_BYTES, STALLED_REQUEST_TIMEOUT};

/// The request memory account of one shard.
pub(super) struct RequestBudget {
    used_bytes: Cell<usize>,
    limit_bytes: usize,
    freed: Notify,
    holders: RefCell<Slab<Hold>>,
}

/// The request memory that one connection holds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Hold {
    pub bytes: usize,
    /// While a large request is being received: when its last bytes arrived.
    pub receiving_since: Option<Monotonic>,
}

/// One connection's entry in the account. Its memory is released on drop.
pub(super) struct Charge {
    budget: Rc<RequestBudget>,
    key: usize,
    bytes: usize,
}

impl RequestBudget {
    pub(super) fn new(limit_bytes: usize) -> Rc<RequestBudget> {
        Rc::new(RequestBudget {
            used_bytes: Cell::new(0),
            limit_bytes,
            freed: Notify::new(),
            holders: RefCell::default(),
        })
    }

    /// Bytes held by all connections of the shard.
    #[cfg(test)]
    fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    /// Whether large requests have to wait.
    pub(super) fn is_exhausted(&self) -> bool {
        self.used_bytes.get() >= self.limit_bytes
    }

    /// Resolves when any connection releases memory after this call. The caller should then check again.
    pub(super) fn freed(&self) -> Notified {
        self.freed.notified()
    }
}

impl Charge {
    pub(super) fn new(budget: &Rc<RequestBudget>) -> Charge {
        let key = budget.holders.borrow_mut().insert(Hold::default());
        Charge { budget: Rc::clone(budget), key, bytes: 0 }
    }

    /// Sets the memory that the connection holds now.
    pub(super) fn set(&mut self, hold: Hold) {
        if let Some(holder) = self.budget.holders.borrow_mut().get_mut(self.key) {
            *holder = hold;
        }
        self.set_bytes(hold.bytes);
    }

    fn set_bytes(&mut self, bytes: usize) {
        let used = self.budget.used_bytes.get() - self.bytes + bytes;
        let frees = bytes < self.bytes && self.budget.used_bytes.get() >= self.budget.limit_bytes;
        self.budget.used_bytes.set(used);
        self.bytes = bytes;
        if frees {
            self.budget.freed.notify_all();
        }
    }

    /// Bytes that the connection may take on top of what it holds; 0 when it must wait.
    pub(super) fn room(&self) -> usize {
        let (used, limit) = (self.budget.used_bytes.get(), self.budget.limit_bytes);
        if used == self.bytes {
            return usize::MAX;
        }
        let until_large = LARGE_REQUEST_BYTES.saturating_sub(self.bytes);
        let small = limit.saturating_mul(2).saturating_sub(used).min(until_large);
        limit.saturating_sub(used).max(small)
    }

    /// Whether the connection must be closed: large requests are waiting for memory, its own has made no progress for
    /// [`STALLED_REQUEST_TIMEOUT`], and no larger one has stalled for that long.
    pub(super) fn must_close(&self, now: Monotonic) -> bool {
        let holders = self.budget.holders.borrow();
        let is_stalled = |hold: &Hold| {
            hold.receiving_since.is_some_and(|since| now.since(since) >= STALLED_REQUEST_TIMEOUT)
        };
        self.budget.is_exhausted()
            && holders.get(self.key).is_some_and(is_stalled)
            && !holders.iter().any(|(_, hold)| is_stalled(hold) && hold.bytes > self.bytes)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set_bytes(0);
        self.budget.holders.borrow_mut().try_remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(bytes: usize) -> Hold {
        Hold { bytes, receiving_since: None }
    }

    #[test]
    fn half_sent_large_requests_do_not_block_small_ones() {
        let budget = RequestBudget::new(1 << 20);
        let mut parked = Charge::new(&budget);
        parked.set(hold(1 << 20));
        assert_eq!(parked.room(), usize::MAX, "the only holder always goes on");
        let mut small = Charge::new(&budget);
        small.set(hold(100));
        assert_eq!((small.room(), parked.room()), (LARGE_REQUEST_BYTES - 100, 0));
        small.set(hold(1 << 20));
        assert_eq!(small.room(), 0);
        drop(parked);
        assert!(small.room() > 0);
        drop(small);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[test]
    fn a_large_request_grows_only_by_the_remaining_budget() {
        let budget = RequestBudget::new(1 << 20);
        let (mut one, mut other) = (Charge::new(&budget), Charge::new(&budget));
        one.set(hold(700 << 10));
        other.set(hold(200 << 10));
        assert_eq!((one.room(), other.room()), (124 << 10, 124 << 10));
    }

    #[test]
    fn the_largest_stalled_request_is_closed_first() {
        let budget = RequestBudget::new(1 << 20);
        let receiving = |bytes, since| Hold { bytes, receiving_since: Some(Monotonic(since)) };
        let (mut large, mut larger) = (Charge::new(&budget), Charge::new(&budget));
        let (mut running, mut moving) = (Charge::new(&budget), Charge::new(&budget));
        large.set(receiving(300 << 10, 5));
        larger.set(receiving(400 << 10, 6));
        let now = Monotonic(10).after(STALLED_REQUEST_TIMEOUT);
        assert!(!larger.must_close(now), "there is memory");
        running.set(hold(1 << 20));
        moving.set(receiving(2 << 20, 11));
        let must = |charge: &Charge| charge.must_close(now);
        assert_eq!([&large, &larger, &running, &moving].map(must), [false, true, false, false]);
        drop(larger);
        assert!(must(&large));
        drop((running, moving));
        assert!(!must(&large));
    }
}
