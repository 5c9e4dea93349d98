//! A cache of downloads, bounded in bytes.
//!
//! Invariants: space is reserved before a download starts. A download is a task of its own, so it outlives its readers,
//! who share it. A failure is never cached. An entry that somebody holds is not evicted; the callers bound how much they
//! hold. Unread read-ahead takes at most half of the space and never evicts other read-ahead, so readers cannot evict
//! each other's data before it is used.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_engine::reactor::Io;
use thalweg_engine::reactor::sync::Latch;
use uuid::Uuid;

use super::RemoteError;
use super::bounds::{AHEAD_DOWNLOADS_MAX, AHEAD_IDLE, ENTRY_OVERHEAD_BYTES};

/// A segment, and the number of one of its parts.
pub(super) type Key = (PartitionId, Uuid, u32);

/// Yields a value and its size in memory. It does nothing until it is polled.
pub(super) type Download<T> = LocalBoxFuture<'static, Result<(T, usize), RemoteError>>;

/// The classes of entries, in the order of their eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// Its reader has gone past it.
    Passed,
    Read,
    Ahead,
}

struct Slot<T> {
    result: OnceCell<Result<Rc<T>, RemoteError>>,
    done: Latch,
}

struct Entry<T> {
    slot: Rc<Slot<T>>,
    bytes: usize,
    rank: (Class, u64),
    used: Monotonic,
}

impl<T> Entry<T> {
    fn value(&self) -> Option<&Rc<T>> {
        self.slot.result.get()?.as_ref().ok()
    }

    fn is_held(&self) -> bool {
        Rc::strong_count(&self.slot) > 1 || self.value().is_some_and(|value| Rc::strong_count(value) > 1)
    }
}

struct Entries<T> {
    by_key: BTreeMap<Key, Entry<T>>,
    by_rank: BTreeMap<(Class, u64), Key>,
    last_rank: u64,
    bytes: usize,
    ahead_bytes: usize,
}

impl<T> Entries<T> {
    fn insert(&mut self, key: Key, slot: Rc<Slot<T>>, bytes: usize, class: Class, used: Monotonic) {
        self.last_rank += 1;
        let rank = (class, self.last_rank);
        self.bytes += bytes;
        self.ahead_bytes += if class == Class::Ahead { bytes } else { 0 };
        self.by_rank.insert(rank, key);
        self.by_key.insert(key, Entry { slot, bytes, rank, used });
    }

    fn remove(&mut self, key: &Key) -> Option<Entry<T>> {
        let entry = self.by_key.remove(key)?;
        self.by_rank.remove(&entry.rank);
        self.bytes -= entry.bytes;
        self.ahead_bytes -= if entry.rank.0 == Class::Ahead { entry.bytes } else { 0 };
        Some(entry)
    }

    fn touch(&mut self, key: Key, class: Class, now: Monotonic) -> Option<Rc<Slot<T>>> {
        let Entry { slot, bytes, .. } = self.remove(&key)?;
        self.insert(key, Rc::clone(&slot), bytes, class, now);
        Some(slot)
    }

    /// Evicts entries up to the class `last` until at most `bytes_max` remain. Returns whether that was possible.
    fn shrink_to(&mut self, bytes_max: usize, last: Class) -> bool {
        while self.bytes > bytes_max {
            let mut keys = self.by_rank.range(..=(last, u64::MAX)).map(|(_, key)| *key);
            let Some(key) = keys.find(|key| !self.by_key[key].is_held()) else { return false };
            self.remove(&key);
        }
        true
    }

    /// Evicts the oldest read-ahead if its reader has gone away.
    fn evict_abandoned(&mut self, now: Monotonic) -> bool {
        let oldest = self.by_rank.range((Class::Ahead, 0)..).next().map(|(_, key)| *key);
        let is_abandoned = |entry: &Entry<T>| !entry.is_held() && now.since(entry.used) >= AHEAD_IDLE;
        oldest.filter(|key| is_abandoned(&self.by_key[key])).and_then(|key| self.remove(&key)).is_some()
    }
}

pub(super) struct Cache<T> {
    io: Io,
    pub capacity: Cell<usize>,
    entries: RefCell<Entries<T>>,
    ahead_downloads: Cell<usize>,
}

impl<T: 'static> Cache<T> {
    pub(super) fn new(io: &Io, capacity: usize) -> Rc<Cache<T>> {
        let (by_key, by_rank) = Default::default();
        let entries = RefCell::new(Entries { by_key, by_rank, last_rank: 0, bytes: 0, ahead_bytes: 0 });
        Rc::new(Cache {
            io: io.clone(),
            capacity: Cell::new(capacity),
            entries,
            ahead_downloads: Cell::new(0),
        })
    }

    /// The cached value, or the result of a running or new download of about `bytes`.
    pub(super) async fn get(
        self: &Rc<Self>,
        key: Key,
        bytes: usize,
        download: impl FnOnce() -> Download<T>,
    ) -> Result<Rc<T>, RemoteError> {
        let known = self.entries.borrow_mut().touch(key, Class::Read, self.io.cached_now());
        let slot = known.unwrap_or_else(|| {
            let bytes = bytes + ENTRY_OVERHEAD_BYTES;
            self.entries.borrow_mut().shrink_to(self.capacity.get().saturating_sub(bytes), Class::Ahead);
            self.start(key, bytes, Class::Read, download())
        });
        loop {
            if let Some(result) = slot.result.get() {
                return result.clone();
            }
            slot.done.wait().await;
        }
    }

    /// Starts a download that will be needed soon. Returns false if there is no room for it.
    pub(super) fn prefetch(
        self: &Rc<Self>,
        key: Key,
        bytes: usize,
        download: impl FnOnce() -> Download<T>,
    ) -> bool {
        let (bytes, capacity) = (bytes + ENTRY_OVERHEAD_BYTES, self.capacity.get());
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.by_key.get(&key) {
            // It is still wanted. Otherwise a slow reader would evict its own next block for a later one.
            if entry.rank.0 == Class::Ahead {
                entries.touch(key, Class::Ahead, self.io.cached_now());
            }
            return true;
        }
        while entries.ahead_bytes + bytes > capacity / 2 {
            if !entries.evict_abandoned(self.io.cached_now()) {
                return false;
            }
        }
        if self.ahead_downloads.get() >= AHEAD_DOWNLOADS_MAX
            || !entries.shrink_to(capacity - bytes, Class::Read)
        {
            return false;
        }
        drop(entries);
        self.start(key, bytes, Class::Ahead, download());
        true
    }

    fn start(self: &Rc<Self>, key: Key, bytes: usize, class: Class, download: Download<T>) -> Rc<Slot<T>> {
        let slot = Rc::new(Slot { result: OnceCell::new(), done: Latch::new() });
        self.entries.borrow_mut().insert(key, Rc::clone(&slot), bytes, class, self.io.cached_now());
        let (cache, filled, ahead) = (Rc::clone(self), Rc::clone(&slot), usize::from(class == Class::Ahead));
        self.ahead_downloads.set(self.ahead_downloads.get() + ahead);
        let task = async move {
            let result = download.await;
            cache.ahead_downloads.set(cache.ahead_downloads.get() - ahead);
            cache.settle(key, &filled, result.as_ref().ok().map(|(_, bytes)| *bytes));
            filled.result.get_or_init(|| result.map(|(value, _)| Rc::new(value)));
            filled.done.set();
        };
        self.io.spawn("remote download", task).detach();
        slot
    }

    /// Replaces a reservation with the real size, or releases it after a failure.
    fn settle(&self, key: Key, slot: &Rc<Slot<T>>, bytes: Option<usize>) {
        let mut entries = self.entries.borrow_mut();
        if entries.by_key.get(&key).is_some_and(|entry| Rc::ptr_eq(&entry.slot, slot))
            && let Some(Entry { slot, rank: (class, _), .. }) = entries.remove(&key)
            && let Some(bytes) = bytes
        {
            entries.insert(key, slot, bytes + ENTRY_OVERHEAD_BYTES, class, self.io.cached_now());
            entries.shrink_to(self.capacity.get(), Class::Ahead);
        }
    }

    /// The value, if its download has finished. This does not count as a use.
    pub(super) fn peek(&self, key: &Key) -> Option<Rc<T>> {
        self.entries.borrow().by_key.get(key)?.value().cloned()
    }

    /// Makes an entry one of the first to be evicted.
    pub(super) fn pass(&self, key: Key) {
        self.entries.borrow_mut().touch(key, Class::Passed, self.io.cached_now());
    }

    /// Drops all parts of a segment, or of all segments of a partition.
    pub(super) fn discard(&self, id: PartitionId, segment: Option<Uuid>) {
        let range = (id, segment.unwrap_or_default(), 0)..=(id, segment.unwrap_or(Uuid::max()), u32::MAX);
        let mut entries = self.entries.borrow_mut();
        for key in entries.by_key.range(range).map(|(key, _)| *key).collect::<Vec<_>>() {
            entries.remove(&key);
        }
    }

    /// Evicts what was not used for `idle_max`, and what exceeds the capacity. Freeing a block takes a while, so it yields.
    pub(super) async fn expire(&self, idle_max: Option<Duration>) {
        let now = self.io.now();
        let is_idle =
            |entry: &Entry<T>| !entry.is_held() && idle_max.is_some_and(|max| now.since(entry.used) >= max);
        let idle: Vec<Key> = self
            .entries
            .borrow()
            .by_key
            .iter()
            .filter(|(_, entry)| is_idle(entry))
            .map(|(key, _)| *key)
            .collect();
        for key in idle {
            if self.entries.borrow().by_key.get(&key).is_some_and(is_idle) {
                self.entries.borrow_mut().remove(&key);
            }
            self.io.yield_now().await;
        }
        self.entries.borrow_mut().shrink_to(self.capacity.get(), Class::Ahead);
    }

    /// The size of the entries and reservations.
    pub(super) fn bytes(&self) -> usize {
        self.entries.borrow().bytes
    }
}
