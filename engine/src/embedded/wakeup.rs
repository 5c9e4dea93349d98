//! Wakes the threads that block for results. The appends of a group share one, so that the first of their threads cannot preempt the
//! shard before the last has its result. The shard wakes only one thread, and that wakes the others while the shard starts the next commit.
//!
//! Invariant: while `must_relay` is set, a thread is on its way out of [`Wakeup::wait`], where it wakes the others.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Wake;
use std::time::Duration;

use super::lock;

#[derive(Default)]
pub(super) struct Wakeup {
    state: Mutex<State>,
    notified: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of notifications so far.
    generation: u64,
    is_due: bool,
    is_deferred: bool,
    sleepers: usize,
    must_relay: bool,
}

/// Holds back notifications until it is dropped.
pub(super) struct Deferral<'a>(&'a Wakeup);

impl Wakeup {
    /// Read it before checking for the result, and pass it to [`wait`](Self::wait).
    pub fn generation(&self) -> u64 {
        lock(&self.state).generation
    }

    /// Blocks until a notification after `generation`, which may be for another thread's result. It may also return without one.
    pub fn wait(&self, generation: u64, timeout: Option<Duration>) {
        let mut state = lock(&self.state);
        if state.generation != generation {
            return;
        }
        state.sleepers += 1;
        state = match timeout {
            None => self.notified.wait(state).unwrap_or_else(PoisonError::into_inner),
            Some(timeout) => {
                self.notified.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0
            }
        };
        state.sleepers -= 1;
        if std::mem::take(&mut state.must_relay) && state.sleepers > 0 {
            drop(state);
            self.notified.notify_all();
        }
    }

    pub fn defer(&self) -> Deferral<'_> {
        lock(&self.state).is_deferred = true;
        Deferral(self)
    }

    fn notify_if_due(&self, mut state: MutexGuard<'_, State>) {
        if !state.is_deferred && std::mem::take(&mut state.is_due) {
            state.generation += 1;
            // Even with one sleeper: another may begin to wait before the notification, and get it.
            state.must_relay = state.sleepers > 0;
            drop(state);
            self.notified.notify_one();
        }
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let mut state = lock(&self.state);
        state.is_due = true;
        self.notify_if_due(state);
    }
}

impl Drop for Deferral<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.is_deferred = false;
        self.0.notify_if_due(state);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn one_notification_wakes_every_sleeping_thread() {
        let wakeup = Arc::<Wakeup>::default();
        let (generation, deadline) = (wakeup.generation(), Instant::now() + Duration::from_secs(60));
        let has_sleepers = |count| loop {
            if lock(&wakeup.state).sleepers == count {
                break true;
            } else if Instant::now() > deadline {
                break false;
            }
            std::thread::yield_now();
        };
        for _ in 0..8 {
            let wakeup = Arc::clone(&wakeup);
            std::thread::spawn(move || {
                while wakeup.generation() == generation {
                    wakeup.wait(generation, None);
                }
            });
        }
        assert!(has_sleepers(8));
        wakeup.wake_by_ref();
        assert!(has_sleepers(0));
    }
}
