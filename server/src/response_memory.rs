//! Accounts for unsent response bytes, per connection and per shard.
//!
//! Responses pin memory of the log's tail and cache. The shard's total determines the size limit of the next Fetch
//! response. At twice the budget the next response waits, because even its first batch may be large. Clients that do
//! not read their responses while the budget is exhausted are disconnected, so that the others do not wait long.

use std::cell::Cell;
use std::rc::Rc;

use thalweg_engine::reactor::sync::Notify;

use crate::bounds::{SHARD_UNSENT_BYTES, SHARD_UNSENT_BYTES_MAX};

/// The response memory account of one shard.
#[derive(Default)]
pub(crate) struct ResponseMemory {
    unsent_bytes: Cell<usize>,
    reserved_bytes: Cell<usize>,
    freed: Notify,
}

impl ResponseMemory {
    /// Bytes of unsent responses and of reservations.
    pub(crate) fn used_bytes(&self) -> usize {
        self.unsent_bytes.get() + self.reserved_bytes.get()
    }

    /// The bytes that may still be used before responses get smaller.
    pub(crate) fn room(&self) -> usize {
        SHARD_UNSENT_BYTES.saturating_sub(self.used_bytes())
    }

    /// Whether the budget is exhausted, so that slow clients block others.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.room() == 0
    }

    /// Waits until another response may be built.
    pub(crate) async fn available(&self) {
        loop {
            let freed = self.freed.notified();
            if self.used_bytes() < SHARD_UNSENT_BYTES_MAX {
                return;
            }
            freed.await;
        }
    }

    /// Reserves memory for a response that is being built.
    pub(crate) fn reserve(self: &Rc<Self>, bytes: usize) -> Reservation {
        let mut reservation = Reservation { memory: Rc::clone(self), bytes: 0 };
        reservation.resize(bytes);
        reservation
    }

    fn change(&self, account: &Cell<usize>, from: usize, to: usize) {
        let was_full = self.used_bytes() >= SHARD_UNSENT_BYTES_MAX;
        account.set(account.get() - from + to);
        if was_full && to < from {
            self.freed.notify_all();
        }
    }
}

/// The memory reserved for a response that is being built. It is released on drop.
pub(crate) struct Reservation {
    memory: Rc<ResponseMemory>,
    bytes: usize,
}

impl Reservation {
    /// Adjusts the reservation to the response's actual size.
    pub(crate) fn resize(&mut self, bytes: usize) {
        self.memory.change(&self.memory.reserved_bytes, self.bytes, bytes);
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// One connection's unsent response bytes, which are released on drop.
pub(crate) struct Unsent {
    memory: Rc<ResponseMemory>,
    bytes: usize,
}

impl Unsent {
    /// Creates an empty share of `memory`, the account of the connection's shard.
    pub(crate) fn new(memory: &Rc<ResponseMemory>) -> Unsent {
        Unsent { memory: Rc::clone(memory), bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.reset_to(self.bytes + bytes);
    }

    /// Releases `bytes` that have been sent to the client.
    pub(crate) fn subtract(&mut self, bytes: usize) {
        self.reset_to(self.bytes.saturating_sub(bytes));
    }

    pub(crate) fn reset_to(&mut self, bytes: usize) {
        self.memory.change(&self.memory.unsent_bytes, self.bytes, bytes);
        self.bytes = bytes;
    }

    /// Whether this connection's unsent responses block others.
    pub(crate) fn blocks_others(&self) -> bool {
        self.bytes > 0 && self.memory.is_exhausted()
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.reset_to(0);
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn responses_shrink_then_wait_until_clients_read_theirs() {
        let memory = Rc::<ResponseMemory>::default();
        let (mut deaf, mut other) = (Unsent::new(&memory), Unsent::new(&memory));
        assert_eq!(memory.room(), SHARD_UNSENT_BYTES);
        deaf.add(SHARD_UNSENT_BYTES);
        assert!(memory.room() == 0 && deaf.blocks_others() && !other.blocks_others());
        let mut building = memory.reserve(1000);
        building.resize(SHARD_UNSENT_BYTES_MAX - SHARD_UNSENT_BYTES);
        let mut cx = Context::from_waker(Waker::noop());
        let mut available = pin!(memory.available());
        assert_eq!(available.as_mut().poll(&mut cx), Poll::Pending);
        other.add(building.bytes);
        drop(building);
        assert_eq!(available.as_mut().poll(&mut cx), Poll::Pending, "the same bytes under another name");
        deaf.subtract(10);
        assert_eq!(available.as_mut().poll(&mut cx), Poll::Ready(()));
        drop((deaf, other));
        assert_eq!(memory.used_bytes(), 0);
    }
}
