//! Runs background work on a shard only while its results are being read.
//!
//! Invariants: without readers there is no timer and no request; a reader never waits for the work, and cannot make it run more
//! often than every [`SURVEY_INTERVAL`].

use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use thalweg_engine_core::reactor::Io;

use crate::bounds::{SURVEY_IDLE_AFTER, SURVEY_INTERVAL};

/// A signal from the HTTP threads to one task of a shard.
#[derive(Default)]
pub(crate) struct Demand(Mutex<State>);

#[derive(Default)]
struct State {
    is_signalled: bool,
    waiting: Option<Waker>,
}

impl Demand {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the results have been read.
    pub(crate) fn signal(&self) {
        let mut state = self.state();
        state.is_signalled = true;
        let waiting = state.waiting.take();
        drop(state);
        if let Some(waiting) = waiting {
            waiting.wake();
        }
    }

    /// On the shard: waits for a signal.
    pub(crate) async fn signalled(&self) {
        poll_fn(|cx| {
            let mut state = self.state();
            if state.is_signalled {
                return Poll::Ready(());
            }
            state.waiting = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Whether there has been a signal since the last call.
    pub(crate) fn take(&self) -> bool {
        std::mem::take(&mut self.state().is_signalled)
    }

    /// On the shard: repeats `round` until there has been no signal for [`SURVEY_IDLE_AFTER`].
    pub(crate) async fn repeat(&self, io: &Io, round: impl AsyncFn()) {
        let mut signalled_at = io.now();
        loop {
            let started = io.now();
            if self.take() {
                signalled_at = started;
            } else if started.since(signalled_at) >= SURVEY_IDLE_AFTER {
                return;
            }
            round().await;
            io.sleep_until(started.after(SURVEY_INTERVAL)).await;
        }
    }
}
