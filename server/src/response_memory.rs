//! Accounts for unsent response bytes, per connection and per shard.
//!
//! Responses pin memory of the log's tail and cache. The shard's total determines the size limit of the next Fetch
//! response. At twice the budget the next response waits, because even its first batch may be large. Clients that do
//! not read their responses while the budget is exhausted are disconnected, so that the others do not wait long.
//! Records that are sent from a file pin no memory, and small responses have a reserve, so slow readers of a backlog do not
//! delay the readers that keep up.

use std::cell::Cell;
use std::ops::Add;
use std::rc::Rc;

use thalweg_engine_core::bounds::CHUNK_BYTES_MAX;
use thalweg_engine_core::reactor::sync::Notify;

use crate::bounds::{
    COPIED_SLICE_UNSENT_SHARE, SHARD_UNSENT_BYTES, SHARD_UNSENT_BYTES_MAX, SHARD_UNSENT_BYTES_MAX_IF_SMALL,
};

/// The size of responses, or of a part of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResponseSize {
    pub wire_bytes: usize,
    /// What counts against the shard's budget.
    pub memory_bytes: usize,
}

impl ResponseSize {
    pub(crate) fn in_memory(bytes: usize) -> ResponseSize {
        ResponseSize { wire_bytes: bytes, memory_bytes: bytes }
    }
}

impl Add for ResponseSize {
    type Output = ResponseSize;

    fn add(self, other: ResponseSize) -> ResponseSize {
        ResponseSize {
            wire_bytes: self.wire_bytes + other.wire_bytes,
            memory_bytes: self.memory_bytes + other.memory_bytes,
        }
    }
}

/// The response memory account of one shard.
#[derive(Default)]
pub(crate) struct ResponseMemory {
    unsent_bytes: Cell<usize>,
    reserved_bytes: Cell<usize>,
    /// The unsent responses' size on the wire.
    wire_bytes: Cell<usize>,
    freed: Notify,
}

impl ResponseMemory {
    /// Bytes of unsent responses and of reservations.
    pub(crate) fn used_bytes(&self) -> usize {
        self.unsent_bytes.get() + self.reserved_bytes.get()
    }

    /// Bytes that are still to be sent, from memory or from files, and of reservations.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.wire_bytes.get() + self.reserved_bytes.get()
    }

    /// The bytes that may still be used before responses get smaller.
    pub(crate) fn room(&self) -> usize {
        SHARD_UNSENT_BYTES.saturating_sub(self.used_bytes())
    }

    /// Whether the budget is exhausted, so that slow clients block others.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.room() == 0
    }

    /// The size from which a new response may share a chunk of a log's tail; see [`COPIED_SLICE_UNSENT_SHARE`].
    pub(crate) fn shared_tail_bytes_min(&self) -> usize {
        // A nearly whole chunk is always shared.
        (self.unsent_bytes.get() / COPIED_SLICE_UNSENT_SHARE).min(CHUNK_BYTES_MAX / 8 * 7)
    }

    /// Waits until another response may be built.
    pub(crate) async fn available(&self) {
        self.below(SHARD_UNSENT_BYTES_MAX).await;
    }

    /// Waits until a response of the minimum size may be built.
    pub(crate) async fn available_if_small(&self) {
        self.below(SHARD_UNSENT_BYTES_MAX_IF_SMALL).await;
    }

    async fn below(&self, bytes_max: usize) {
        loop {
            let freed = self.freed.notified();
            if self.used_bytes() < bytes_max {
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
    size: ResponseSize,
}

impl Unsent {
    /// Creates an empty share of `memory`, the account of the connection's shard.
    pub(crate) fn new(memory: &Rc<ResponseMemory>) -> Unsent {
        Unsent { memory: Rc::clone(memory), size: ResponseSize::default() }
    }

    /// The bytes that are still to be sent, from memory or from files.
    pub(crate) fn bytes(&self) -> usize {
        self.size.wire_bytes
    }

    pub(crate) fn add(&mut self, size: ResponseSize) {
        self.reset_to(self.size + size);
    }

    /// Releases what has been sent to the client.
    pub(crate) fn subtract(&mut self, sent: ResponseSize) {
        let wire_bytes = self.size.wire_bytes.saturating_sub(sent.wire_bytes);
        let memory_bytes = self.size.memory_bytes.saturating_sub(sent.memory_bytes);
        self.reset_to(ResponseSize { wire_bytes, memory_bytes });
    }

    pub(crate) fn reset_to(&mut self, size: ResponseSize) {
        self.memory.change(&self.memory.unsent_bytes, self.size.memory_bytes, size.memory_bytes);
        self.memory.wire_bytes.update(|bytes| bytes - self.size.wire_bytes + size.wire_bytes);
        self.size = size;
    }

    pub(crate) fn clear(&mut self) {
        self.reset_to(ResponseSize::default());
    }

    /// Whether this connection's unsent responses block others.
    pub(crate) fn blocks_others(&self) -> bool {
        self.size.memory_bytes > 0 && self.memory.is_exhausted()
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.clear();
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
        deaf.add(ResponseSize::in_memory(SHARD_UNSENT_BYTES));
        assert!(memory.room() == 0 && deaf.blocks_others() && !other.blocks_others());
        let mut building = memory.reserve(1000);
        building.resize(SHARD_UNSENT_BYTES_MAX - SHARD_UNSENT_BYTES);
        let mut cx = Context::from_waker(Waker::noop());
        let mut available = pin!(memory.available());
        assert_eq!(available.as_mut().poll(&mut cx), Poll::Pending);
        assert_eq!(pin!(memory.available_if_small()).poll(&mut cx), Poll::Ready(()));
        other.add(ResponseSize::in_memory(building.bytes));
        drop(building);
        assert_eq!(available.as_mut().poll(&mut cx), Poll::Pending, "the same bytes under another name");
        deaf.subtract(ResponseSize::in_memory(10));
        assert_eq!(available.as_mut().poll(&mut cx), Poll::Ready(()));
        other.add(ResponseSize { wire_bytes: 5000, memory_bytes: 1000 });
        assert_eq!(
            memory.queued_bytes(),
            memory.used_bytes() + 4000,
            "a file range counts in full as queued"
        );
        drop((deaf, other));
        assert_eq!((memory.used_bytes(), memory.queued_bytes()), (0, 0));
    }
}
