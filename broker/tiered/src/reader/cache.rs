//! The entries of a cache of downloads, bounded in bytes.
//!
//! Invariants: an entry that somebody holds is not evicted; the callers bound how much they hold. Unread read-ahead takes
//! at most half of the space, plus what is free of a reserve that all shards share. It is evicted only once its reader has
//! gone away, so readers cannot evict each other's data before it is used.

use std::any::Any;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::Latch;
use uuid::Uuid;

use super::RemoteError;
use super::bounds::{AHEAD_IDLE, ENTRY_OVERHEAD_BYTES};
use crate::layout::{Counted, IndexKind, Tally};

/// A segment, and one of its parts.
pub(super) type Key = (PartitionId, Uuid, Part);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Manifest,
    Index(IndexKind),
    Aborted,
    /// With the block's number.
    Block(usize),
}

/// The classes of entries, in the order of their eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// Its reader has gone past it.
    Passed,
    Read,
    Ahead,
}

/// A download that is running or has ended. The key's [`Part`] decides the type of its value.
#[derive(Default)]
pub(super) struct Slot {
    pub result: OnceCell<Result<Rc<dyn Any>, RemoteError>>,
    pub done: Latch,
}

struct Entry {
    slot: Rc<Slot>,
    /// The size of the content.
    bytes: usize,
    rank: (Class, u64),
    used: Monotonic,
}

impl Entry {
    fn value(&self) -> Option<&Rc<dyn Any>> {
        self.slot.result.get()?.as_ref().ok()
    }

    fn is_held(&self) -> bool {
        Rc::strong_count(&self.slot) > 1 || self.value().is_some_and(|value| Rc::strong_count(value) > 1)
    }
}

#[derive(Default)]
pub(super) struct Cache {
    pub capacity: usize,
    /// How long an unused entry stays.
    pub idle_max: Option<Duration>,
    /// What all shards have borrowed for read-ahead, out of `reserve_bytes`.
    pub reserve: Tally,
    pub reserve_bytes: usize,
    loan: Option<Counted>,
    by_key: BTreeMap<Key, Entry>,
    by_rank: BTreeMap<(Class, u64), Key>,
    last_rank: u64,
    bytes: usize,
    ahead_bytes: usize,
}

impl Cache {
    /// The size of the entries and reservations.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How much unread read-ahead this cache may have at the moment.
    pub(super) fn ahead_bytes_max(&self) -> usize {
        self.capacity / 2 + (self.reserve_bytes + self.borrowed_bytes()).saturating_sub(self.reserve.bytes())
    }

    fn borrowed_bytes(&self) -> usize {
        self.ahead_bytes.saturating_sub(self.capacity / 2)
    }

    pub(super) fn class(&self, key: &Key) -> Option<Class> {
        self.by_key.get(key).map(|entry| entry.rank.0)
    }

    /// The value, if its download has finished. This does not count as a use.
    pub(super) fn peek(&self, key: &Key) -> Option<Rc<dyn Any>> {
        self.by_key.get(key)?.value().cloned()
    }

    /// Adds an entry, and evicts others for it.
    pub(super) fn insert(&mut self, key: Key, slot: &Rc<Slot>, bytes: usize, class: Class, used: Monotonic) {
        self.last_rank += 1;
        let rank = (class, self.last_rank);
        self.by_rank.insert(rank, key);
        self.by_key.insert(key, Entry { slot: Rc::clone(slot), bytes, rank, used });
        self.account(class, |sum| sum + bytes + ENTRY_OVERHEAD_BYTES);
        self.shrink(used);
    }

    /// Counts as a use of the entry, and moves it to `class`.
    pub(super) fn touch(&mut self, key: Key, class: Class, now: Monotonic) -> Option<Rc<Slot>> {
        let Entry { slot, bytes, .. } = self.remove(&key)?;
        self.insert(key, &slot, bytes, class, now);
        Some(slot)
    }

    /// Whether there is room for `bytes` more of read-ahead, if necessary in place of some whose reader has gone away.
    pub(super) fn make_room_ahead(&mut self, bytes: usize, now: Monotonic) -> bool {
        while self.ahead_bytes + bytes + ENTRY_OVERHEAD_BYTES > self.ahead_bytes_max() {
            if !self.evict(Class::Ahead, AHEAD_IDLE, now) {
                return false;
            }
        }
        true
    }

    /// Replaces a reservation with the real size, or releases it after a failure.
    pub(super) fn settle(&mut self, key: Key, slot: &Rc<Slot>, bytes: Option<usize>, now: Monotonic) {
        if self.by_key.get(&key).is_some_and(|entry| Rc::ptr_eq(&entry.slot, slot))
            && let Some(reserved) = self.remove(&key)
            && let Some(bytes) = bytes
        {
            let fits = reserved.rank.0 == Class::Ahead && self.make_room_ahead(bytes, now);
            self.insert(key, slot, bytes, if fits { Class::Ahead } else { Class::Read }, now);
        }
    }

    /// Drops the chosen parts of a partition's segments.
    pub(super) fn discard(&mut self, id: PartitionId, is_chosen: &dyn Fn(&Key) -> bool) {
        let range = (id, Uuid::nil(), Part::Manifest)..=(id, Uuid::max(), Part::Block(usize::MAX));
        for key in self.by_key.range(range).map(|(key, _)| *key).filter(is_chosen).collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    /// Evicts what exceeds the capacity, and one entry that is idle or needlessly borrowed. False if there is none.
    pub(super) fn expire_one(&mut self, now: Monotonic) -> bool {
        self.shrink(now);
        let idle_max = self.idle_max.unwrap_or(Duration::MAX);
        [Class::Passed, Class::Read, Class::Ahead].into_iter().any(|class| self.evict(class, idle_max, now))
            || (self.borrowed_bytes() > 0 && self.evict(Class::Ahead, AHEAD_IDLE, now))
    }

    fn shrink(&mut self, now: Monotonic) {
        for class in [Class::Passed, Class::Read] {
            while self.bytes > self.capacity + self.borrowed_bytes() && self.evict(class, Duration::ZERO, now)
            {
            }
        }
    }

    /// Evicts the oldest entry of a class that nobody holds, if it has not been used for `idle`.
    fn evict(&mut self, class: Class, idle: Duration, now: Monotonic) -> bool {
        let mut keys = self.by_rank.range((class, 0)..=(class, u64::MAX)).map(|(_, key)| *key);
        let oldest = keys.find(|key| !self.by_key[key].is_held());
        oldest
            .filter(|key| now.since(self.by_key[key].used) >= idle)
            .and_then(|key| self.remove(&key))
            .is_some()
    }

    fn remove(&mut self, key: &Key) -> Option<Entry> {
        let entry = self.by_key.remove(key)?;
        self.by_rank.remove(&entry.rank);
        self.account(entry.rank.0, |sum| sum - entry.bytes - ENTRY_OVERHEAD_BYTES);
        Some(entry)
    }

    fn account(&mut self, class: Class, change: impl Fn(usize) -> usize) {
        self.bytes = change(self.bytes);
        if class == Class::Ahead {
            self.ahead_bytes = change(self.ahead_bytes);
            self.loan = None;
            self.loan = Some(self.reserve.add(self.borrowed_bytes()));
        }
    }
}
