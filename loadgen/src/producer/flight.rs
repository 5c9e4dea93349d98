//! What the sending and the receiving half of a producer share, and what outlives both when time runs out:
//! the batches that have no answer yet, and how far the sequence of records has come.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;

use tokio::sync::Notify;

use crate::ledger::Acked;
use crate::pace::Schedule;
use crate::route::{Cause, Route};

/// A batch as decided, so that it can be built again byte for byte.
#[derive(Debug, Clone, Copy)]
pub struct Decided {
    /// Index into the producer's own partitions.
    pub target: usize,
    pub first_record: u64,
    pub count: u32,
    pub base_sequence: i32,
    pub intended_ns: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct Sent {
    pub batch: Decided,
    pub sent_ns: u64,
    pub correlation: i32,
    /// Index into the route's links.
    pub link: usize,
    pub bytes: usize,
}

#[derive(Default)]
pub struct Flight {
    /// In the order of their sending, which on each link is that of their answers.
    pub queue: RefCell<VecDeque<Sent>>,
    /// Told whenever a slot became free or the connection broke.
    pub changed: Notify,
    /// When the newest slot became free, for telling our own slip from the broker's.
    pub freed_ns: Cell<u64>,
    pub sender_done: Cell<bool>,
    /// None in a closed loop.
    pub schedule: Cell<Option<Schedule>>,
    pub next_record: Cell<u64>,
    /// Taken back from a broken route, to go again first (idempotent only).
    pub resend: RefCell<VecDeque<Sent>>,
    /// Acknowledged in the transaction that is open.
    pub in_transaction: RefCell<Vec<Acked>>,
}

impl Flight {
    /// Whether nothing more is sent on this link, and everything is answered.
    pub fn is_over(&self, link: usize) -> bool {
        self.sender_done.get() && self.oldest(link).is_none()
    }

    /// The batch that the next response on `link` answers, and its position in the queue.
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
