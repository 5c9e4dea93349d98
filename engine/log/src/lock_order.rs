//! The order in which a task takes the locks of a log and of its volume. Debug builds assert it, and release builds contain nothing of that.
//!
//! A task waits only for a [`Lock`] that comes after all those that it holds. An attempt that does not wait, or that gives up after a
//! timeout, cannot deadlock and may go against the order.
//!
//! One task may poll several futures, which the assertion cannot tell apart. So it compares only the locks of one log, and only while
//! the wanted lock is free: otherwise its holder may be another of those futures.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::{OwnedPermit, Semaphore};

/// The locks, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lock {
    /// The log end; see `Appender`.
    Append,
    /// The pin that keeps segments from being deleted or replaced; see `Files`.
    Pin,
    /// The volume's checkpoints; see `Checkpoints`.
    Checkpoint,
    /// One of the volume's permits to open segment files; see `FileUsers`.
    FileUser,
    /// The renaming of deleted segments; see `Files`.
    Deletion,
    /// A sync of all segments; see `Flusher`.
    Sync,
    /// The segment files; see `Flusher`.
    Flush,
    /// The rebuild of an index; see `Indexer`.
    Rebuild,
    /// The index files; see `Indexer`.
    Index,
}

/// The length of the arrays that only the assertion needs.
const ASSERTED: usize = cfg!(debug_assertions) as usize;

/// A lock, and the log that it is taken for. None stands for all logs.
type Place = (Lock, Option<PartitionId>);

thread_local! {
    /// The permits that were taken on this thread. Another thread may return them, if it runs the shard at that time.
    static HELD: Arc<Holdings> = Arc::default();
}

/// How many permits each task holds in each place. The address of its waker identifies a task.
#[derive(Default)]
struct Holdings(Mutex<BTreeMap<(usize, Place), usize>>);

impl Holdings {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(usize, Place), usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A semaphore with a place in the order.
pub(crate) struct OrderedLock {
    semaphore: Semaphore,
    place: [Place; ASSERTED],
}

/// Permits of a lock. Dropping it returns them.
pub struct Held {
    _permit: OwnedPermit,
    _holder: [Option<Holder>; ASSERTED],
}

const _: () = assert!(ASSERTED > 0 || size_of::<Held>() == size_of::<OwnedPermit>());

impl OrderedLock {
    pub fn new(lock: Lock, log: Option<PartitionId>, permits: usize) -> OrderedLock {
        OrderedLock { semaphore: Semaphore::new(permits), place: [(lock, log); ASSERTED] }
    }

    /// Waits for `permits`, in the order of the first polls.
    pub fn acquire(&self, permits: usize) -> impl Future<Output = Held> + Unpin {
        self.acquire_as(self.place, permits)
    }

    /// Waits for one permit of a volume's lock, on behalf of one log.
    pub fn acquire_for(&self, log: PartitionId) -> impl Future<Output = Held> {
        self.acquire_as(self.place.map(|(lock, _)| (lock, Some(log))), 1)
    }

    fn acquire_as(&self, place: [Place; ASSERTED], permits: usize) -> impl Future<Output = Held> + Unpin {
        let (mut acquire, semaphore) = (self.semaphore.acquire(permits), [&self.semaphore; ASSERTED]);
        poll_fn(move |context| {
            if semaphore.iter().any(|semaphore| semaphore.available() >= permits) {
                place.iter().for_each(|place| assert_order(context.waker(), *place));
            }
            Pin::new(&mut acquire).poll(context).map(|_permit| Held {
                _permit,
                _holder: place.map(|place| Some(Holder::new(context.waker(), place))),
            })
        })
    }

    /// Waits for one permit in any order. The caller must give up after a timeout.
    pub async fn acquire_out_of_order(&self) -> Held {
        Held::untracked(self.semaphore.acquire(1).await)
    }

    pub fn try_acquire(&self) -> Option<Held> {
        self.semaphore.try_acquire(1).map(Held::untracked)
    }

    pub fn is_exhausted(&self) -> bool {
        self.semaphore.available() == 0
    }

    pub fn has_waiters(&self) -> bool {
        self.semaphore.has_waiters()
    }

    /// Loads the lock into the CPU cache.
    pub fn prefetch(&self) {
        self.semaphore.prefetch();
    }
}

impl Held {
    fn untracked(_permit: OwnedPermit) -> Held {
        Held { _permit, _holder: [const { None }; ASSERTED] }
    }
}

fn assert_order(task: &Waker, (wanted, log): Place) {
    let task = task.data().addr();
    let later = HELD.with(|held| {
        let held = held.lock();
        let places = held.range((task, (Lock::Append, None))..(task + 1, (Lock::Append, None))).rev();
        let mut later = places.map(|((_, place), _)| *place).take_while(|(lock, _)| *lock > wanted);
        later.find(|(_, other)| log.zip(*other).is_none_or(|(log, other)| log == other))
    });
    if let Some((held, _)) = later {
        panic!("wrong lock order: a task takes the {wanted:?} lock while it holds the {held:?} lock");
    }
}

/// An entry of [`HELD`]. It keeps the waker, so that no other task gets its address.
struct Holder {
    task: Waker,
    place: Place,
    holdings: Arc<Holdings>,
}

impl Holder {
    fn new(task: &Waker, place: Place) -> Holder {
        let task = task.clone();
        let holdings = HELD.with(Arc::clone);
        *holdings.lock().entry((task.data().addr(), place)).or_default() += 1;
        Holder { task, place, holdings }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let key = (self.task.data().addr(), self.place);
        let mut held = self.holdings.lock();
        if let Some(count @ 2..) = held.remove(&key) {
            held.insert(key, count - 1);
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use std::task::{Context, Poll};

    use super::*;

    fn take(lock: Lock, index: Option<i32>) -> Held {
        let log = index.map(|index| PartitionId { topic: uuid::Uuid::nil(), index });
        let lock = OrderedLock::new(lock, log, 1);
        match Pin::new(&mut lock.acquire(1)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(held) => held,
            Poll::Pending => panic!("a free lock is not granted"),
        }
    }

    #[test]
    #[should_panic(expected = "takes the Flush lock while it holds the Index lock")]
    fn a_wrong_order_panics() {
        let _held = [take(Lock::Index, Some(0)), take(Lock::Flush, Some(0))];
    }

    #[test]
    #[should_panic(expected = "takes the Checkpoint lock while it holds the Flush lock")]
    fn a_lock_of_the_volume_is_ordered_against_every_log() {
        let _held = [take(Lock::Flush, Some(0)), take(Lock::Checkpoint, None)];
    }

    #[test]
    fn released_locks_and_those_of_other_logs_do_not_count() {
        drop([take(Lock::Flush, Some(0)), take(Lock::Index, Some(0))]);
        let held = [take(Lock::Index, Some(1)), take(Lock::Append, Some(0))];
        assert_eq!(HELD.with(|held| held.lock().len()), held.len());
    }
}
