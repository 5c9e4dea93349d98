//! Messages between shards, delivered in one batch per turn of the event loop.
//!
//! The cost of communication between cores depends on the cache lines that both write to. So a message first
//! goes into a list that is private to its sender, and the whole list is handed over when the turn ends. That
//! takes one write to a queue, and one wake-up if the receiver may be parked.
//!
//! Invariant: messages from one shard to another arrive in order, and the last delivery reports the sender's
//! shutdown. The queues are unbounded; `mesh` bounds the messages with its credits.

use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use super::queue::Gate;
use crate::id::ShardId;
use crate::primitive::AtomicBool;
use crate::primitive::mpsc::{Receiver, Sender, channel};

/// What one shard sent to another in a turn.
pub(super) struct Delivery<M> {
    pub from: ShardId,
    pub messages: Vec<M>,
    /// The sender has ended.
    pub is_last: bool,
}

/// The handles by which other shards reach a shard. The alignment prevents false sharing, also within a pair
/// of prefetched cache lines.
#[repr(align(128))]
struct Address<M> {
    deliveries: Sender<Delivery<M>>,
    has_mail: AtomicBool,
    /// Set when the shard has started. It then receives the messages that were sent earlier.
    gate: OnceLock<Arc<Gate>>,
}

/// One shard's endpoint for messages to and from all other shards. Dropping it closes it.
pub(super) struct Mailbox<M> {
    me: ShardId,
    addresses: Arc<[Address<M>]>,
    incoming: Receiver<Delivery<M>>,
    /// The unsent messages, by target shard.
    pub(super) outgoing: Vec<RefCell<Vec<M>>>,
    /// The shards that have outgoing messages, so that a turn costs nothing for the others.
    recipients: RefCell<Vec<ShardId>>,
    is_closed: Cell<bool>,
}

impl<M> Mailbox<M> {
    /// Creates connected mailboxes for `shards` shards, in shard order.
    pub fn wire(shards: u16) -> Vec<Mailbox<M>> {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..shards).map(|_| channel()).unzip();
        let address =
            |deliveries| Address { deliveries, has_mail: AtomicBool::new(false), gate: OnceLock::new() };
        let addresses: Arc<[Address<M>]> = senders.into_iter().map(address).collect();
        let mailbox = |(me, incoming)| Mailbox {
            me: ShardId(me),
            addresses: Arc::clone(&addresses),
            incoming,
            outgoing: (0..shards).map(|_| RefCell::default()).collect(),
            recipients: RefCell::default(),
            is_closed: Cell::new(false),
        };
        (0..shards).zip(receivers).map(mailbox).collect()
    }

    pub fn me(&self) -> ShardId {
        self.me
    }

    pub fn shards(&self) -> u16 {
        self.addresses.len() as u16
    }

    fn own(&self) -> &Address<M> {
        &self.addresses[usize::from(self.me.0)]
    }

    /// From now on, incoming messages wake the reactor behind this gate.
    pub fn open(&self, gate: &Arc<Gate>) {
        assert!(self.own().gate.set(Arc::clone(gate)).is_ok(), "a mailbox is opened once");
        self.own().has_mail.swap(true, Ordering::AcqRel);
    }

    /// Queues a message for the next [`flush`](Self::flush).
    pub fn send(&self, to: ShardId, message: M) {
        let mut outgoing = self.outgoing[usize::from(to.0)].borrow_mut();
        if outgoing.is_empty() {
            self.recipients.borrow_mut().push(to);
        }
        outgoing.push(message);
    }

    pub fn flush(&self) {
        if self.recipients.borrow().is_empty() {
            return;
        }
        let mut recipients = self.recipients.take();
        recipients.drain(..).for_each(|to| self.deliver(to));
        // Dropping an undeliverable message may have sent another.
        recipients.append(&mut self.recipients.borrow_mut());
        self.recipients.replace(recipients);
    }

    fn deliver(&self, to: ShardId) {
        let (address, messages) =
            (&self.addresses[usize::from(to.0)], self.outgoing[usize::from(to.0)].take());
        // The send fails only if the receiver has stopped, which its last delivery has already reported.
        drop(address.deliveries.send(Delivery { from: self.me, messages, is_last: self.is_closed.get() }));
        // A swap, as in `open`: either this shard sees the gate, or the receiver sees the delivery.
        address.has_mail.swap(true, Ordering::AcqRel);
        if let Some(gate) = address.gate.get() {
            gate.wake_if_parked();
        }
    }

    /// Flushes the remaining messages, and notifies all other shards that no more will follow.
    pub fn close(&self) {
        if !self.is_closed.replace(true) {
            self.recipients.replace((0..self.shards()).map(ShardId).collect());
            self.flush();
        }
    }

    pub fn has_mail(&self) -> bool {
        self.own().has_mail.load(Ordering::Acquire)
    }

    /// Passes deliveries to `take` until their total reaches `messages_max` messages. Returns whether there were any.
    pub fn receive(&self, messages_max: usize, mut take: impl FnMut(&mut Delivery<M>)) -> bool {
        if !self.has_mail() {
            return false;
        }
        // The flag is cleared before the queue is read, so a delivery that arrives meanwhile sets it again.
        self.own().has_mail.swap(false, Ordering::AcqRel);
        let mut taken = 0;
        while taken < messages_max {
            let Ok(mut delivery) = self.incoming.try_recv() else { return taken > 0 };
            taken += delivery.messages.len().max(1);
            take(&mut delivery);
            self.reuse(delivery);
        }
        self.own().has_mail.swap(true, Ordering::AcqRel);
        true
    }

    /// Reuses a received list for the responses. A new list would have to grow, and the old one would be
    /// freed on a core that did not allocate it.
    fn reuse(&self, mut delivery: Delivery<M>) {
        delivery.messages.clear();
        let mut outgoing = self.outgoing[usize::from(delivery.from.0)].borrow_mut();
        if outgoing.capacity() == 0 {
            *outgoing = delivery.messages;
        }
    }
}

impl<M> Drop for Mailbox<M> {
    fn drop(&mut self) {
        self.close();
    }
}
