//! Wakes the threads that block for results. The appends of a group share one, so that a commit wakes all their threads with one
//! system call, and the first of them cannot preempt the shard before the last has its result.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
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
}

/// Holds back notifications until it is dropped.
pub(super) struct Deferral<'a>(&'a Wakeup);

impl Wakeup {
    /// Read it before checking for the result, and pass it to [`wait`](Self::wait).
    pub fn generation(&self) -> u64 {
        lock(&self.state).generation
    }

    /// Blocks until a notification after `generation`, which may be for another thread's result.
    pub fn wait(&self, generation: u64, timeout: Option<Duration>) {
        let (state, is_unchanged) = (lock(&self.state), |state: &mut State| state.generation == generation);
        match timeout {
            None => drop(self.notified.wait_while(state, is_unchanged)),
            Some(timeout) => drop(self.notified.wait_timeout_while(state, timeout, is_unchanged)),
        }
    }

    pub fn defer(&self) -> Deferral<'_> {
        lock(&self.state).is_deferred = true;
        Deferral(self)
    }

    fn notify_if_due(&self, mut state: MutexGuard<'_, State>) {
        if !state.is_deferred && std::mem::take(&mut state.is_due) {
            state.generation += 1;
            drop(state);
            self.notified.notify_all();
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
