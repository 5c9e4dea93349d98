//! A shard's buffer pool: slabs of 2 MiB, each divided into regions of one size while any of them is in use.
//!
//! Fresh memory is the largest cost on the request path: the kernel zeroes it page by page, and under a
//! hypervisor the first touch of a page may wait for the host. So slabs are reused for any region size, and a
//! busy shard's next slabs are mapped and touched in advance by the prefault thread (`prefault`), which runs
//! only when its core is idle. Slabs that stay unused for a while are returned to the kernel, a few at a
//! time.
//!
//! A slab is resident as a whole, and each region size needs its own. So a shard with little traffic gets none
//! and uses the heap, and only a shard with several slabs in use has a prefault thread.
//!
//! Regions return to the pool they came from, from whichever thread drops them last.

mod arena;
mod prefault;

use std::ptr::NonNull;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use arena::Mapping;
use prefault::PrefaultThread;
pub(super) use prefault::can_prefault;

use super::PAGE_BYTES;
use crate::bounds::{
    SLAB_IDLE_TRIMS, SLABS_AFTER_BYTES, SLABS_AHEAD, SLABS_AHEAD_FROM, SLABS_KEPT, SLABS_RELEASED_AT_ONCE,
};

/// Bytes of a slab, and its alignment: one huge page of x86-64 and aarch64.
pub(super) const SLAB_BYTES: usize = 2 << 20;
/// The largest region that is allocated from a slab.
pub(super) const REGION_BYTES_MAX: usize = SLAB_BYTES;
/// Region sizes: powers of two from a page up.
const CLASSES: usize = REGION_BYTES_MAX.ilog2() as usize - PAGE_BYTES.ilog2() as usize + 1;

/// The slabs of one shard's thread.
pub(super) struct Pool {
    state: Mutex<State>,
    /// Prefaults slabs before they are needed. Without it, slabs are mapped on demand: in simulations, where
    /// nothing may depend on another thread, and if the thread cannot be started.
    prefault_thread: OnceLock<Option<PrefaultThread>>,
}

#[derive(Default)]
struct State {
    slabs: Vec<Slab>,
    /// Slots of `slabs` that hold nothing.
    vacant: Vec<usize>,
    /// Per size class, the slabs in use that have a free region. Allocation uses the last one.
    partial: [Vec<usize>; CLASSES],
    /// Unused slabs whose pages are resident. The last one is reused first.
    idle: Vec<Mapping>,
    demand: Demand,
    /// Bytes that were allocated from the heap instead, since the pool was last empty.
    declined_bytes: usize,
    may_prefault: bool,
    /// A region was taken since the last trim.
    was_used: bool,
}

/// Tracks how many idle slabs were not needed recently.
#[derive(Default)]
struct Demand {
    trims: u32,
    /// The lowest number of idle slabs during the current window of trims.
    idle_min: usize,
    /// The number of slabs that the next trims return to the kernel.
    surplus: usize,
}

impl Demand {
    /// Records that a slab was taken, which leaves `idle` slabs.
    fn taken(&mut self, idle: usize) {
        self.idle_min = self.idle_min.min(idle);
        self.surplus = self.surplus.min(idle);
    }

    /// Counts one trim with `idle` idle slabs. Returns how many of them to release now.
    fn trim(&mut self, idle: usize, is_shard_idle: bool) -> usize {
        self.trims += 1;
        if is_shard_idle {
            self.surplus = idle;
        } else if self.trims >= SLAB_IDLE_TRIMS {
            self.surplus = self.idle_min.saturating_sub(SLABS_KEPT);
            (self.trims, self.idle_min) = (0, idle);
        }
        let now = self.surplus.min(SLABS_RELEASED_AT_ONCE).min(idle);
        self.surplus -= now;
        self.idle_min = self.idle_min.min(idle - now);
        now
    }
}

struct Slab {
    mapping: Option<Mapping>,
    class: usize,
    /// Regions that are free, by index.
    free: Vec<u16>,
}

/// The slot of a region in its pool. Dropping it returns the region.
pub(super) struct PoolSlot {
    pool: Arc<Pool>,
    slab: usize,
    index: u16,
}

impl Pool {
    pub(super) fn new() -> Arc<Pool> {
        Arc::new(Pool { state: Mutex::default(), prefault_thread: OnceLock::new() })
    }

    /// From now on, while several slabs are in use, a thread with this thread's CPU affinity prefaults further ones.
    pub(super) fn enable_prefault(&self) {
        self.state().may_prefault = true;
    }

    pub(super) fn disable_prefault(&self) {
        self.state().may_prefault = false;
    }

    fn prefault_thread(&self) -> Option<&PrefaultThread> {
        self.prefault_thread.get()?.as_ref()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic while the lock is held leaves the lists as they are: at worst a slab is not used again.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`take`](Self::take), but None for the first [`SLABS_AFTER_BYTES`].
    pub(super) fn take_if_busy(self: &Arc<Pool>, bytes: usize) -> Option<(NonNull<u8>, PoolSlot)> {
        let mut state = self.state();
        if state.declined_bytes < SLABS_AFTER_BYTES {
            state.declined_bytes += bytes;
            return None;
        }
        self.take(state, bytes)
    }

    /// A region of `bytes`, a power of two from [`PAGE_BYTES`] to [`REGION_BYTES_MAX`], with unspecified
    /// contents. None when the kernel gives no more memory.
    fn take(
        self: &Arc<Pool>,
        mut state: MutexGuard<'_, State>,
        bytes: usize,
    ) -> Option<(NonNull<u8>, PoolSlot)> {
        state.was_used = true;
        let class = class_of(bytes);
        let slab = match state.partial[class].last() {
            Some(slab) => *slab,
            None => {
                let memory =
                    state.take_idle().or_else(|| self.prefault_thread()?.take()).or_else(Mapping::new)?;
                state.open(class, memory)
            }
        };
        let (start, index) = state.allocate(slab);
        if state.may_prefault
            && state.slabs_in_use() >= SLABS_AHEAD_FROM
            && let Some(prefault_thread) = self.prefault_thread.get_or_init(PrefaultThread::start)
        {
            prefault_thread.request(SLABS_AHEAD.saturating_sub(state.idle.len()));
        }
        Some((start, PoolSlot { pool: Arc::clone(self), slab, index }))
    }

    /// Returns a few idle slabs that have been unused for a while to the kernel. With `is_shard_idle`, recently
    /// used ones qualify too. Call it periodically.
    pub(super) fn trim(&self, is_shard_idle: bool) {
        let mut state = self.state();
        // The thread of a shard without records may be appending for the shards that it visits.
        let is_shard_idle = !std::mem::take(&mut state.was_used) && is_shard_idle;
        let idle = state.idle.len();
        let surplus = state.demand.trim(idle, is_shard_idle);
        // The oldest slabs are released, because the others are more likely to be in the CPU's caches.
        let given_back: Vec<_> = state.idle.drain(..surplus).collect();
        if !given_back.is_empty() && state.idle.is_empty() && state.slabs_in_use() == 0 {
            state.declined_bytes = 0;
        }
        drop(state);
        // The pages are released outside the lock.
        drop(given_back);
        if is_shard_idle {
            drop(self.prefault_thread().map(PrefaultThread::withdraw));
        }
    }

    fn put(&self, slab: usize, index: u16) {
        self.state().put(slab, index);
    }
}

impl State {
    fn slabs_in_use(&self) -> usize {
        self.slabs.len() - self.vacant.len()
    }

    fn take_idle(&mut self) -> Option<Mapping> {
        let mapping = self.idle.pop()?;
        self.demand.taken(self.idle.len());
        Some(mapping)
    }

    /// Divides a slab into regions of size class `class`.
    fn open(&mut self, class: usize, mapping: Mapping) -> usize {
        // The list is reversed, so that the first region is used first.
        let free = (0..(SLAB_BYTES / bytes_of(class)) as u16).rev().collect();
        let slab = Slab { mapping: Some(mapping), class, free };
        let at = match self.vacant.pop() {
            Some(at) => {
                self.slabs[at] = slab;
                at
            }
            None => {
                self.slabs.push(slab);
                self.slabs.len() - 1
            }
        };
        self.partial[class].push(at);
        at
    }

    fn allocate(&mut self, at: usize) -> (NonNull<u8>, u16) {
        let slab = &mut self.slabs[at];
        let (Some(index), Some(mapping)) = (slab.free.pop(), &slab.mapping) else {
            unreachable!("a partial slab has a free region")
        };
        // SAFETY: the index is below the number of regions, so this lies within the mapping.
        let start = unsafe { mapping.start().add(usize::from(index) * bytes_of(slab.class)) };
        if slab.free.is_empty() {
            let partial = &mut self.partial[slab.class];
            partial.retain(|partial| *partial != at);
        }
        (start, index)
    }

    /// Takes a region back.
    fn put(&mut self, at: usize, index: u16) {
        let slab = &mut self.slabs[at];
        if slab.free.is_empty() {
            self.partial[slab.class].push(at);
        }
        slab.free.push(index);
        if slab.free.len() < SLAB_BYTES / bytes_of(slab.class) {
            return;
        }
        let partial = &mut self.partial[slab.class];
        partial.retain(|partial| *partial != at);
        self.vacant.push(at);
        slab.free = Vec::new();
        self.idle.extend(slab.mapping.take());
    }
}

impl Drop for PoolSlot {
    fn drop(&mut self) {
        self.pool.put(self.slab, self.index);
    }
}

fn class_of(bytes: usize) -> usize {
    assert!(
        bytes.is_power_of_two() && (PAGE_BYTES..=REGION_BYTES_MAX).contains(&bytes),
        "no region has {bytes} bytes"
    );
    (bytes.ilog2() - PAGE_BYTES.ilog2()) as usize
}

fn bytes_of(class: usize) -> usize {
    PAGE_BYTES << class
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    fn slabs(pool: &Pool) -> usize {
        pool.state().slabs_in_use()
    }

    fn take(pool: &Arc<Pool>, bytes: usize) -> Option<(NonNull<u8>, PoolSlot)> {
        pool.take(pool.state(), bytes)
    }

    /// Otherwise 10 MB of records over 64 shards take 530 MB: a slab for each buffer size on each shard, and
    /// two prefaulted ones.
    #[test]
    fn light_traffic_allocates_no_slab_even_after_an_idle_period() {
        const BYTES: usize = 64 << 10;
        let pool = Pool::new();
        for _burst in 0..2 {
            assert!((0..SLABS_AFTER_BYTES / BYTES).all(|_| pool.take_if_busy(BYTES).is_none()));
            assert_eq!(slabs(&pool), 0);
            let region = pool.take_if_busy(BYTES);
            pool.trim(true);
            assert!(region.is_some() && pool.take_if_busy(BYTES).is_some());
            drop(region);
            pool.trim(true);
            pool.trim(true);
        }
    }

    #[test]
    fn regions_of_a_size_share_slabs_and_do_not_overlap() {
        let pool = Pool::new();
        const BYTES: usize = SLAB_BYTES / 2;
        let mut taken: Vec<_> = (0..3).map(|_| take(&pool, BYTES).unwrap()).collect();
        assert_eq!(slabs(&pool), 2);
        for (n, (start, _)) in (0..).zip(&taken) {
            assert!(start.as_ptr().addr().is_multiple_of(PAGE_BYTES));
            // SAFETY: the region is ours and has that many bytes.
            unsafe { start.as_ptr().write_bytes(n, BYTES) };
        }
        for (n, (start, _)) in (0..).zip(&taken) {
            // SAFETY: as above, and initialised.
            let bytes = unsafe { std::slice::from_raw_parts(start.as_ptr(), BYTES) };
            assert!(bytes.iter().all(|byte| *byte == n));
        }
        taken.remove(1);
        taken.push(take(&pool, BYTES).unwrap());
        assert_eq!(slabs(&pool), 2);
    }

    #[test]
    fn an_idle_slab_serves_another_size() {
        let pool = Pool::new();
        let pages: Vec<_> = (0..SLAB_BYTES / PAGE_BYTES).map(|_| take(&pool, PAGE_BYTES).unwrap()).collect();
        let before = pages[0].0;
        assert_eq!((slabs(&pool), pool.state().idle.len()), (1, 0));
        drop(pages);
        assert_eq!((slabs(&pool), pool.state().idle.len()), (0, 1));
        let (again, _slot) = take(&pool, 64 << 10).unwrap();
        assert_eq!(again, before);
        assert_eq!((slabs(&pool), pool.state().idle.len()), (1, 0));
    }

    #[test]
    fn a_region_dropped_by_another_thread_returns_to_its_pool() {
        let pool = Pool::new();
        let (_, slot) = take(&pool, PAGE_BYTES).unwrap();
        std::thread::scope(|scope| scope.spawn(move || drop(slot)).join()).unwrap();
        assert_eq!((slabs(&pool), pool.state().idle.len()), (0, 1));
    }

    #[test]
    fn the_pool_of_an_idle_shard_keeps_its_slabs_while_its_thread_uses_them_for_other_shards() {
        let pool = Pool::new();
        drop(take(&pool, PAGE_BYTES));
        pool.trim(true);
        assert_eq!(pool.state().idle.len(), 1);
        pool.trim(true);
        assert!(pool.state().idle.is_empty());
    }

    #[test]
    fn idle_slabs_are_kept_while_they_are_reused_and_then_released_gradually() {
        const WAVE: usize = SLABS_KEPT + 3 * SLABS_RELEASED_AT_ONCE;
        let pool = Pool::new();
        let wave =
            |pool: &Arc<Pool>| -> Vec<_> { (0..WAVE).map(|_| take(pool, SLAB_BYTES).unwrap()).collect() };
        let idle = |pool: &Pool| pool.state().idle.len();
        for _ in 0..5 {
            drop(wave(&pool));
            (1..SLAB_IDLE_TRIMS).for_each(|_| pool.trim(false));
            assert_eq!(idle(&pool), WAVE, "each is taken again before it is given up");
        }
        // The loop covers two windows, because the last burst may fall into the first.
        for _ in 0..2 * SLAB_IDLE_TRIMS + 3 {
            let before = idle(&pool);
            pool.trim(false);
            assert!(before - idle(&pool) <= SLABS_RELEASED_AT_ONCE);
        }
        assert_eq!(idle(&pool), SLABS_KEPT);
        (0..SLABS_KEPT).for_each(|_| pool.trim(true));
        assert_eq!(idle(&pool), 0);
    }

    #[test]
    fn slabs_come_from_a_prefault_thread_once_several_are_in_use() {
        let pool = Pool::new();
        pool.enable_prefault();
        let _few: Vec<_> = (1..SLABS_AHEAD_FROM).map(|_| take(&pool, REGION_BYTES_MAX).unwrap()).collect();
        assert!(pool.prefault_thread().is_none());
        let first = take(&pool, REGION_BYTES_MAX).unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        let prefaulted = loop {
            if let Some(mapping) = pool.prefault_thread().unwrap().take() {
                break mapping;
            }
            assert!(Instant::now() < deadline, "no slab within 30 s");
            std::thread::sleep(Duration::from_millis(1));
        };
        assert_ne!(prefaulted.start(), first.0);
    }
}
