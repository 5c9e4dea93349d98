//! Timers of a coordinator: one deadline per slot, and periodic tasks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Notify;

use super::{CoordinatorRuntime, StateMachine};

/// How long the timer task sleeps while no deadline is set.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);

/// The deadline of one slot.
pub struct Timer {
    /// A sequence number that breaks ties between equal deadlines.
    number: u64,
    due: Cell<Option<Monotonic>>,
}

/// The deadlines of one shard's slots.
pub(crate) struct Timers<T> {
    queue: RefCell<BTreeMap<(Monotonic, u64), Rc<T>>>,
    has_earlier: Notify,
    numbers: Cell<u64>,
}

impl<T: AsRef<Timer>> Timers<T> {
    pub(crate) fn new() -> Timers<T> {
        Timers { queue: RefCell::default(), has_earlier: Notify::new(), numbers: Cell::new(0) }
    }

    /// A timer without a deadline, for a new slot.
    pub(crate) fn create(&self) -> Timer {
        self.numbers.set(self.numbers.get() + 1);
        Timer { number: self.numbers.get(), due: Cell::new(None) }
    }

    /// Replaces the deadline of `slot`. None cancels it.
    pub(crate) fn set(&self, slot: &Rc<T>, due: Option<Monotonic>) {
        let timer = T::as_ref(slot);
        let previous = timer.due.replace(due);
        if due == previous {
            return;
        }
        let mut queue = self.queue.borrow_mut();
        if let Some(at) = previous {
            queue.remove(&(at, timer.number));
        }
        let Some(at) = due else { return };
        let is_first = queue.first_key_value().is_none_or(|((first, _), _)| at < *first);
        queue.insert((at, timer.number), Rc::clone(slot));
        if is_first {
            self.has_earlier.notify_one();
        }
    }

    /// Calls `fire` for each slot whose deadline has passed. Never returns.
    pub(crate) async fn run(&self, io: &Io, mut fire: impl FnMut(&Rc<T>)) {
        loop {
            let has_earlier = self.has_earlier.notified();
            while let Some(slot) = self.pop_due(io.now()) {
                fire(&slot);
                io.yield_now().await;
            }
            let next = self.queue.borrow().first_key_value().map(|((at, _), _)| *at);
            let wait = next.map_or(IDLE_SLEEP, |at| at.since(io.now()));
            let _due_or_changed = io.timeout(wait, has_earlier).await;
        }
    }

    fn pop_due(&self, now: Monotonic) -> Option<Rc<T>> {
        let mut queue = self.queue.borrow_mut();
        let slot = queue.first_entry().filter(|first| first.key().0 <= now)?.remove();
        T::as_ref(&slot).due.set(None);
        Some(slot)
    }
}

impl<S: StateMachine> CoordinatorRuntime<S> {
    /// Spawns a task that sleeps for `interval`, runs `work`, and repeats.
    pub(crate) fn spawn_periodic(
        self: &Rc<Self>,
        name: &'static str,
        interval: Duration,
        work: impl AsyncFn(&Rc<Self>) + 'static,
    ) {
        let runtime = Rc::clone(self);
        let task = async move {
            loop {
                runtime.io.sleep(interval).await;
                work(&runtime).await;
            }
        };
        self.io.spawn(name, task).detach();
    }
}
