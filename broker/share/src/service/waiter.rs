//! Long polls: the fetches that wait for a share partition, in the order of their arrival.
//!
//! Only one fetch can acquire a record, so an event wakes only one. When that fetch acquires records, waits
//! again or ends, it wakes the next one if records are left.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{call_on, first_of};

use super::SharePartitions;
use super::partition::SharePartition;
use crate::window::Rules;

/// Identifies a fetch across shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchId {
    origin: ShardId,
    number: u64,
}

/// The records that a fetch could acquire now: from `offset` up to `end`, the end of the log at the group's
/// isolation level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Offer {
    pub offset: i64,
    pub end: i64,
}

pub(super) struct Waiter {
    fetch: FetchId,
    /// The current offer, if this fetch has already declined it: it had too few bytes, or another fetch is
    /// acquiring it.
    declined: Option<Offer>,
    /// The fetch has been woken, and keeps its claim until it has acquired records, probed again or ended.
    is_woken: bool,
}

/// The waiting fetches that began on this shard.
#[derive(Default)]
pub(super) struct WakeUps {
    last_number: Cell<u64>,
    waiting: RefCell<HashMap<u64, Rc<Notify>>>,
}

impl WakeUps {
    pub(super) fn add(&self, origin: ShardId) -> (FetchId, Rc<Notify>) {
        let (number, wake_up) = (self.last_number.get() + 1, Rc::new(Notify::new()));
        self.last_number.set(number);
        self.waiting.borrow_mut().insert(number, Rc::clone(&wake_up));
        (FetchId { origin, number }, wake_up)
    }

    pub(super) fn remove(&self, fetch: FetchId) {
        self.waiting.borrow_mut().remove(&fetch.number);
    }

    fn notify_fetch(&self, fetch: FetchId) {
        if let Some(wake_up) = self.waiting.borrow().get(&fetch.number) {
            wake_up.notify_one();
        }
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

    pub(super) fn remove_waiter(&self, fetch: FetchId) {
        self.waiters.borrow_mut().retain(|waiter| waiter.fetch != fetch);
    }
}

/// Chooses the waiter to wake. If an offer disappears and returns, because its records were released, no
/// waiter counts as having declined it.
fn claim(waiters: &mut VecDeque<Waiter>, offer: Option<Offer>) -> Option<FetchId> {
    waiters.iter_mut().filter(|one| one.declined != offer).for_each(|one| one.declined = None);
    let waiter = offer.and(waiters.iter_mut().find(|one| !one.is_woken && one.declined.is_none()))?;
    waiter.is_woken = true;
    Some(waiter.fetch)
}

impl SharePartitions {
    /// Registers `fetch` to be woken by any offer other than `declined`. If it is already waiting, it keeps
    /// its place in the queue.
    pub(super) fn add_waiter(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        fetch: FetchId,
        declined: Option<Offer>,
        isolation: Isolation,
    ) {
        let mut waiters = partition.waiters.borrow_mut();
        match waiters.iter_mut().find(|waiter| waiter.fetch == fetch) {
            Some(waiter) => (waiter.declined, waiter.is_woken) = (declined, false),
            None => waiters.push_back(Waiter { fetch, declined, is_woken: false }),
        }
        if partition.watched.replace(Some(isolation)) != Some(isolation) {
            let seen = partition.log.visible_end(isolation).get();
            self.io
                .spawn("share log watch", Rc::clone(self).watch(Rc::clone(partition), isolation, seen))
                .detach();
        }
    }

    /// Wakes the first waiter that has not declined the current offer.
    pub(super) fn wake_next(self: &Rc<Self>, partition: &SharePartition) {
        let mut waiters = partition.waiters.borrow_mut();
        if waiters.is_empty() {
            return;
        }
        if let Some(fetch) = claim(&mut waiters, partition.offer(&self.rules(&partition.group))) {
            self.wake(fetch);
        }
    }

    pub(super) fn wake_all(self: &Rc<Self>, partition: &SharePartition) {
        partition.waiters.take().into_iter().for_each(|waiter| self.wake(waiter.fetch));
    }

    fn wake(self: &Rc<Self>, fetch: FetchId) {
        if fetch.origin == self.id {
            return self.wake_ups.notify_fetch(fetch);
        }
        let service = Rc::clone(self);
        let call =
            async move {
                // A shard that has stopped has no fetch to wake.
                let _gone = call_on(&service, fetch.origin, move |there| async move {
                    there.wake_ups.notify_fetch(fetch)
                })
                .await;
            };
        self.io.spawn("share fetch wake", call).detach();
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
            if partition.waiters.borrow().is_empty() && partition.watched.get() == Some(isolation) {
                partition.watched.set(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_that_lost_records_to_another_is_woken_when_they_are_released() {
        let (fetch, offer) = (FetchId { origin: ShardId(0), number: 1 }, Some(Offer { offset: 0, end: 10 }));
        let mut waiters = VecDeque::from([Waiter { fetch, declined: offer, is_woken: false }]);
        let woken = [offer, None, offer, offer].map(|offer| claim(&mut waiters, offer));
        assert_eq!(woken, [None, None, Some(fetch), None]);
    }
}
