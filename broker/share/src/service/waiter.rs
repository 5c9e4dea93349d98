//! Long polls: the fetches that wait for a share partition, in the order of their arrival.
//!
//! Only one fetch can acquire a record, so an event wakes only one. When that fetch acquires records, waits
//! again or ends, it wakes the next one if records are left.
//!
//! A fetch waits for many partitions, and few of them wake it. So when it ends, it calls only those few. The others drop it from
//! their queues when they next look at them.

use std::cell::RefMut;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_core::reactor::sync::Signal;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::first_of;

use super::SharePartitions;
use super::partition::SharePartition;
use crate::window::Rules;

/// The wait of one fetch, which any shard can interrupt. The fetch owns it, and the partitions have weak references.
pub(super) struct Wait {
    /// The partitions that have woken the fetch. None once it has ended.
    woken_by: Mutex<Option<BTreeSet<PartitionId>>>,
    signal: Signal,
}

impl Wait {
    pub(super) fn new() -> Arc<Wait> {
        Arc::new(Wait { woken_by: Mutex::new(Some(BTreeSet::new())), signal: Signal::default() })
    }

    pub(super) async fn woken(&self) {
        self.signal.wait().await;
    }

    /// Returns the partitions that have woken the fetch. They may count on it to acquire their records.
    pub(super) fn end(&self) -> BTreeSet<PartitionId> {
        self.woken_by().take().unwrap_or_default()
    }

    fn woken_by(&self) -> MutexGuard<'_, Option<BTreeSet<PartitionId>>> {
        self.woken_by.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The records that a fetch could acquire now: from `offset` up to `end`, the end of the log at the group's
/// isolation level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Offer {
    pub offset: i64,
    pub end: i64,
}

pub(super) struct Waiter {
    fetch: Weak<Wait>,
    /// The current offer, if this fetch has already declined it: it had too few bytes, or another fetch is
    /// acquiring it.
    declined: Option<Offer>,
    /// The fetch has been woken, and keeps its claim until it has acquired records, probed again or ended.
    is_woken: bool,
}

impl Waiter {
    /// Returns false if the fetch has ended.
    fn wake(&mut self, by: PartitionId) -> bool {
        self.is_woken = true;
        let Some(wait) = self.fetch.upgrade() else { return false };
        let is_waiting = wait.woken_by().as_mut().map(|woken_by| woken_by.insert(by)).is_some();
        wait.signal.raise();
        is_waiting
    }
}

impl SharePartition {
    /// The offset to read next. None while the share partition is loading or at its record lock limit.
    pub(super) fn next_offset(&self, rules: &Rules) -> Option<i64> {
        self.if_active(|window| window.next_offset(rules)).flatten().filter(|_| self.delivers())
    }

    pub(super) fn offer(&self, (rules, isolation): &(Rules, Isolation)) -> Option<Offer> {
        let end = self.log.visible_end(*isolation).get();
        self.next_offset(rules).filter(|offset| *offset < end).map(|offset| Offer { offset, end })
    }

    /// The queue, without the fetches that have ended.
    fn queue(&self) -> RefMut<'_, VecDeque<Waiter>> {
        let mut waiters = self.waiters.borrow_mut();
        waiters.retain(|waiter| waiter.fetch.strong_count() > 0);
        waiters
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.queue().is_empty()
    }

    pub(super) fn remove_waiter(&self, fetch: &Weak<Wait>) {
        self.waiters.borrow_mut().retain(|waiter| !waiter.fetch.ptr_eq(fetch));
    }

    pub(super) fn wake_all(&self) {
        for mut waiter in self.waiters.take() {
            waiter.wake(self.log.id());
        }
    }
}

/// Wakes the first waiter that is due. If an offer disappears and returns, because its records were released, no
/// waiter counts as having declined it.
fn wake_first(waiters: &mut VecDeque<Waiter>, by: PartitionId, offer: Option<Offer>) {
    waiters.iter_mut().filter(|one| one.declined != offer).for_each(|one| one.declined = None);
    if offer.is_some() {
        waiters.iter_mut().any(|one| !one.is_woken && one.declined.is_none() && one.wake(by));
    }
}

impl SharePartitions {
    /// Registers `fetch` to be woken by any offer other than `declined`. If it is already waiting, it keeps
    /// its place in the queue.
    pub(super) fn add_waiter(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        fetch: &Weak<Wait>,
        declined: Option<Offer>,
        isolation: Isolation,
    ) {
        let mut waiters = partition.queue();
        match waiters.iter_mut().find(|waiter| waiter.fetch.ptr_eq(fetch)) {
            Some(waiter) => (waiter.declined, waiter.is_woken) = (declined, false),
            None => waiters.push_back(Waiter { fetch: Weak::clone(fetch), declined, is_woken: false }),
        }
        if partition.watched.replace(Some(isolation)) != Some(isolation) {
            let seen = partition.log.visible_end(isolation).get();
            self.io
                .spawn("share log watch", Rc::clone(self).watch(Rc::clone(partition), isolation, seen))
                .detach();
        }
    }

    /// Wakes the first waiter that has not declined the current offer.
    pub(super) fn wake_next(&self, partition: &SharePartition) {
        let mut waiters = partition.queue();
        if !waiters.is_empty() {
            wake_first(&mut waiters, partition.log.id(), partition.offer(&self.rules(&partition.group)));
        }
    }

    /// Wakes a waiter whenever the log grows beyond `seen`, until no waiter is left.
    async fn watch(self: Rc<Self>, partition: Rc<SharePartition>, isolation: Isolation, mut seen: i64) {
        let log = &partition.log;
        while partition.watched.get() == Some(isolation) && self.check_leadership(&partition) {
            let role = log.role();
            first_of(log.wait_past_in(role, Offset::new(seen), isolation), partition.closed.wait()).await;
            let before = std::mem::replace(&mut seen, log.visible_end(isolation).get());
            if partition.closed.is_set() || seen <= before && role == log.role() {
                // The share partition or its log was closed. The sweep handles a closed log.
                return;
            }
            self.wake_next(&partition);
            if !partition.has_waiters() && partition.watched.get() == Some(isolation) {
                partition.watched.set(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFER: Option<Offer> = Some(Offer { offset: 0, end: 10 });

    fn partition() -> PartitionId {
        PartitionId { topic: Default::default(), index: 7 }
    }

    fn waiter(wait: &Arc<Wait>, declined: Option<Offer>) -> Waiter {
        Waiter { fetch: Arc::downgrade(wait), declined, is_woken: false }
    }

    fn is_woken(wait: &Wait) -> bool {
        wait.signal.poll_wait(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_ready()
    }

    #[test]
    fn a_fetch_that_lost_records_to_another_is_woken_when_they_are_released() {
        let wait = Wait::new();
        let mut waiters = VecDeque::from([waiter(&wait, OFFER)]);
        let woken = [OFFER, None, OFFER, OFFER].map(|offer| {
            wake_first(&mut waiters, partition(), offer);
            is_woken(&wait)
        });
        assert_eq!(woken, [false, false, true, false]);
    }

    /// A fetch can end on another shard at any time, and then calls only the partitions that `end` has returned.
    #[test]
    fn an_offer_passes_over_fetches_that_have_ended_and_the_woken_one_knows_its_partition() {
        let waits = [(); 4].map(|()| Wait::new());
        let mut waiters = VecDeque::from_iter(waits.iter().map(|wait| waiter(wait, None)));
        let [dropped, ended, first, second] = waits;
        drop(dropped);
        assert!(ended.end().is_empty());
        wake_first(&mut waiters, partition(), OFFER);
        assert_eq!((is_woken(&first), is_woken(&second)), (true, false));
        assert_eq!((first.end(), second.end()), (BTreeSet::from([partition()]), BTreeSet::new()));
    }
}
