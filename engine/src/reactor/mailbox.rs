//! Messages between shards, carried a turn's worth at a time.
//!
//! What crosses between cores costs by the cache lines that both write to. So a message first goes into a list that its sender
//! alone knows, and the whole list changes hands when the turn ends: one write to a queue, and one ring of the doorbell of a shard
//! that may be parked.
//!
//! Invariant: what one shard sends to another arrives in order, and the last to arrive is the news of its end. Nothing is bounded
//! here: that is for `mesh`, by its credits.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};

use super::queue::Gate;
use crate::id::ShardId;

/// What one shard sent to another in a turn.
pub(super) struct Delivery<M> {
    pub from: ShardId,
    pub messages: Vec<M>,
    /// The sender has ended.
    pub is_last: bool,
}

/// What others need to reach a shard. No two share a cache line, nor the pair of them that is fetched together.
#[repr(align(128))]
struct Address<M> {
    deliveries: Sender<Delivery<M>>,
    has_mail: AtomicBool,
    /// Set when the shard has started; mail sent before is found then.
    gate: OnceLock<Arc<Gate>>,
}

/// One shard's way to all others, and theirs to it. Dropped, it is closed.
pub(super) struct Mailbox<M> {
    me: ShardId,
    addresses: Arc<[Address<M>]>,
    incoming: Receiver<Delivery<M>>,
    /// By shard.
    outgoing: Vec<RefCell<Vec<M>>>,
    /// The shards that have outgoing messages, so that a turn costs nothing for the others.
    recipients: RefCell<Vec<ShardId>>,
    is_closed: Cell<bool>,
}

impl<M> Mailbox<M> {
    /// Those of so many shards, in their order.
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

    /// From now on mail wakes the reactor behind this gate.
    pub fn open(&self, gate: &Arc<Gate>) {
        assert!(self.own().gate.set(Arc::clone(gate)).is_ok(), "a mailbox is opened once");
        self.own().has_mail.swap(true, Ordering::AcqRel);
    }

    /// It leaves with the next [`flush`](Self::flush).
    pub fn send(&self, to: ShardId, message: M) {
        let mut outgoing = self.outgoing[usize::from(to.0)].borrow_mut();
        if outgoing.is_empty() {
            self.recipients.borrow_mut().push(to);
        }
        outgoing.push(message);
    }

    pub fn flush(&self) {
        let mut recipients = self.recipients.take();
        recipients.drain(..).for_each(|to| self.deliver(to));
        // Dropping an undeliverable message may have sent another.
        recipients.append(&mut self.recipients.borrow_mut());
        self.recipients.replace(recipients);
    }

    fn deliver(&self, to: ShardId) {
        let (address, messages) =
            (&self.addresses[usize::from(to.0)], self.outgoing[usize::from(to.0)].take());
        // Whoever is not there to take it has said so.
        drop(address.deliveries.send(Delivery { from: self.me, messages, is_last: self.is_closed.get() }));
        // A swap, as in `open`: either the gate is seen here, or the delivery there.
        address.has_mail.swap(true, Ordering::AcqRel);
        if let Some(gate) = address.gate.get() {
            gate.knock();
        }
    }

    /// Sends what is left, and tells all others that nothing follows.
    pub fn close(&self) {
        if !self.is_closed.replace(true) {
            self.recipients.replace((0..self.shards()).map(ShardId).collect());
            self.flush();
        }
    }

    pub fn has_mail(&self) -> bool {
        self.own().has_mail.load(Ordering::Acquire)
    }

    /// Hands over deliveries until they had `messages_max`. Returns whether there were any.
    pub fn receive(&self, messages_max: usize, mut take: impl FnMut(&mut Delivery<M>)) -> bool {
        if !self.has_mail() {
            return false;
        }
        // Cleared before looking: what is queued while we look sets it again.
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

    /// A list goes back with the answers to it: a new one would have to grow, and the old one be freed on another core.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn received(mailbox: &Mailbox<u8>, messages_max: usize) -> Vec<(Vec<u8>, bool)> {
        let mut deliveries = Vec::new();
        mailbox
            .receive(messages_max, |delivery| deliveries.push((delivery.messages.clone(), delivery.is_last)));
        deliveries
    }

    #[test]
    fn a_turns_messages_arrive_together_and_the_end_comes_last() {
        let mut both = Mailbox::wire(2);
        let (to, from) = (both.remove(1), both.remove(0));
        from.send(to.me(), 1);
        from.send(to.me(), 2);
        assert!(!to.has_mail());
        from.flush();
        from.flush();
        from.send(to.me(), 3);
        drop(from);
        assert_eq!(received(&to, 2), [(vec![1, 2], false)]);
        assert_eq!(received(&to, 2), [(vec![3], true)], "what one turn leaves, the next one finds");
        assert!(!to.has_mail());
    }

    /// Every turn of every shard looked at the lists of all shards.
    #[test]
    fn a_flush_touches_only_the_lists_of_its_recipients() {
        let all = Mailbox::wire(64);
        let (from, to) = (&all[0], &all[40]);
        from.send(to.me(), 1);
        from.send(to.me(), 2);
        let others = from.outgoing.iter().enumerate().filter(|(shard, _)| *shard != 40);
        let locked: Vec<_> = others.map(|(_, list)| list.borrow_mut()).collect();
        from.flush();
        drop(locked);
        assert_eq!(received(to, 9), [(vec![1, 2], false)]);
        assert!(all.iter().all(|mailbox| !mailbox.has_mail()));
    }
}
