//! The run queue, which wakers of any thread push to, and the gate that decides whether a push has to wake
//! the reactor's thread.
//!
//! No wake-up is lost: the owner first sets its parked flag and then checks the queue, while a waker first
//! pushes and then checks the flag. At least one of them sees the other's write.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::Wake;

use async_task::Runnable;

use super::task::TaskName;
use crate::io::Doorbell;
use crate::primitive::{AtomicBool, Mutex, MutexGuard, fence};

thread_local! {
    static THREAD_MARK: u8 = const { 0 };
}

/// A number that differs between the threads alive at one time.
pub(super) fn thread_mark() -> usize {
    THREAD_MARK.with(|mark| std::ptr::from_ref(mark).addr())
}

/// Wakes one reactor from other threads, and only when it may be parked.
pub(super) struct Gate {
    parked: AtomicBool,
    doorbell: Arc<dyn Doorbell>,
}

impl Gate {
    pub(super) fn new(doorbell: Arc<dyn Doorbell>) -> Gate {
        Gate { parked: AtomicBool::new(false), doorbell }
    }

    /// Wakes the reactor if it may be parked. Call it after the message is visible in its queue.
    pub(super) fn wake_if_parked(&self) {
        fence(Ordering::SeqCst);
        if self.parked.load(Ordering::Relaxed) && self.parked.swap(false, Ordering::AcqRel) {
            self.doorbell.ring();
        }
    }

    /// Sets the parked flag. The owner calls this before its last check of the queues.
    pub(super) fn announce_park(&self) {
        self.parked.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub(super) fn awake(&self) {
        self.parked.store(false, Ordering::Relaxed);
    }
}

/// Tasks that are ready to run, oldest first.
pub(super) struct RunQueue {
    ready: Mutex<VecDeque<Runnable<TaskName>>>,
    /// The future of `block_on` was woken.
    root_woken: AtomicBool,
    owner: usize,
    gate: Arc<Gate>,
}

impl RunQueue {
    pub(super) fn new(gate: Arc<Gate>) -> RunQueue {
        RunQueue {
            ready: Mutex::new(VecDeque::with_capacity(64)),
            root_woken: AtomicBool::new(false),
            owner: thread_mark(),
            gate,
        }
    }

    fn ready(&self) -> MutexGuard<'_, VecDeque<Runnable<TaskName>>> {
        // A panic while the lock is held is impossible: only pushes and swaps happen under it.
        self.ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, task: Runnable<TaskName>) {
        self.ready().push_back(task);
        self.wake_if_remote();
    }

    fn wake_if_remote(&self) {
        if thread_mark() != self.owner {
            self.gate.wake_if_parked();
        }
    }

    /// Appends all ready tasks to `batch`.
    pub(super) fn take(&self, batch: &mut VecDeque<Runnable<TaskName>>) {
        let mut ready = self.ready();
        if batch.is_empty() {
            std::mem::swap(&mut *ready, batch);
        } else {
            batch.append(&mut ready);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready().is_empty() && !self.is_root_woken()
    }

    pub(super) fn is_root_woken(&self) -> bool {
        self.root_woken.load(Ordering::Acquire)
    }

    pub(super) fn take_root_woken(&self) -> bool {
        self.root_woken.swap(false, Ordering::AcqRel)
    }
}

/// The waker of the future that `block_on` drives.
pub(super) struct Root(pub(super) Arc<RunQueue>);

impl Wake for Root {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.root_woken.store(true, Ordering::Release);
        self.0.wake_if_remote();
    }
}
