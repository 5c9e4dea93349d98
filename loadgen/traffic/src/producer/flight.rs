//! The state that a producer's sender and receivers share: the batches in flight, and the number of the next
//! record. It outlives them when the run times out.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;

use tokio::sync::Notify;

use crate::ledger::Acked;
use crate::pace::Schedule;
use crate::route::{Cause, Route};

/// The parameters of a batch, from which it can be rebuilt byte for byte.
#[derive(Debug, Clone, Copy)]
pub struct BatchSpec {
    /// Index into the producer's own partitions.
    pub target: usize,
    pub first_record: u64,
    pub count: u32,
    /// The total size of its values.
    pub value_bytes: u64,
    pub base_sequence: i32,
    pub intended_ns: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct Sent {
    pub batch: BatchSpec,
    pub sent_ns: u64,
    pub correlation: i32,
    /// The connection that the batch was sent on, as an index into the route's links.
    pub link: usize,
    pub bytes: usize,
}

#[derive(Default)]
pub struct InFlight {
    /// The batches in flight, in send order, which on each connection is also the response order.
    pub queue: RefCell<VecDeque<Sent>>,
    /// Notified whenever an in-flight slot becomes free or the connection breaks.
    pub changed: Notify,
    /// When the producer last stopped waiting for the broker: for an in-flight slot, the socket or a coordinator.
    /// It separates the load generator's own send delay from the broker's.
    pub freed_ns: Cell<u64>,
    pub sender_done: Cell<bool>,
    /// The send schedule; `None` in a closed loop.
    pub schedule: Cell<Option<Schedule>>,
    pub next_record: Cell<u64>,
    /// Batches that were in flight on a broken route, and are resent first (idempotent producers only).
    pub resend: RefCell<VecDeque<Sent>>,
    /// The batches acknowledged in the open transaction.
    pub in_transaction: RefCell<Vec<Acked>>,
}

impl InFlight {
    /// Whether the sender is done, and every request on this connection has its response.
    pub fn is_over(&self, link: usize) -> bool {
        self.sender_done.get() && self.oldest(link).is_none()
    }

    /// The oldest batch in flight on `link`, and its position in the queue.
    pub fn oldest(&self, link: usize) -> Option<(usize, Sent)> {
        self.queue.borrow().iter().copied().enumerate().find(|(_, sent)| sent.link == link)
    }

    /// Ends the route because the connection of `link` failed at `now`.
    pub fn disconnect(&self, route: &Route, link: usize, error: io::Error, now: u64) {
        let since_ns = self.oldest(link).map_or(now, |(_, sent)| sent.sent_ns);
        route.fail(Cause::Disconnected(error), &route.links[link].partitions, since_ns);
        route.links[link].connection.close();
    }
}
