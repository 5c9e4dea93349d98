//! How an HTTP thread gets a sample from a shard: it posts a request, wakes the shard's task, and waits with a timeout.
//!
//! Invariant: each side holds the lock for a few instructions, and only during a scrape.

use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Instant;

use crate::bounds::SAMPLE_AGE_MAX;
use crate::sample::Sample;

/// The handoff of samples from one shard to the HTTP threads.
#[derive(Default)]
pub(crate) struct SampleRequest {
    state: Mutex<State>,
    delivered: Condvar,
}

#[derive(Default)]
struct State {
    is_requested: bool,
    waiting: Option<Waker>,
    latest: Option<(Instant, Arc<Sample>)>,
}

/// A shard's latest sample, and whether it is overdue.
#[derive(Clone, Default)]
pub(crate) struct SampleResponse {
    pub sample: Option<Arc<Sample>>,
    /// The shard has not responded in time.
    pub is_overdue: bool,
}

impl SampleRequest {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Requests a sample, unless the last one is still fresh.
    pub(crate) fn request(&self, now: Instant) {
        let mut state = self.state();
        if state.latest.as_ref().is_some_and(|(at, _)| now.duration_since(*at) < SAMPLE_AGE_MAX) {
            return;
        }
        state.is_requested = true;
        let waiting = state.waiting.take();
        drop(state);
        if let Some(waiting) = waiting {
            waiting.wake();
        }
    }

    /// Waits until `deadline` for the requested sample, if one was requested.
    pub(crate) fn wait(&self, deadline: Instant) -> SampleResponse {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let waited = self.delivered.wait_timeout_while(self.state(), timeout, |state| state.is_requested);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        SampleResponse {
            sample: state.latest.as_ref().map(|(_, sample)| Arc::clone(sample)),
            is_overdue: state.is_requested,
        }
    }

    /// On the shard: resolves once a sample is requested. Only one task may wait.
    pub(crate) async fn requested(&self) {
        poll_fn(|cx| {
            let mut state = self.state();
            if state.is_requested {
                return Poll::Ready(());
            }
            state.waiting = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// On the shard: delivers the sample.
    pub(crate) fn respond(&self, sample: Sample) {
        let mut state = self.state();
        state.latest = Some((Instant::now(), Arc::new(sample)));
        state.is_requested = false;
        self.delivered.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    #[test]
    fn a_sample_is_requested_once_and_reused_while_it_is_fresh() {
        let (sample_request, now) = (SampleRequest::default(), Instant::now());
        let mut pending = pin!(sample_request.requested());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(pending.as_mut().poll(&mut cx).is_pending());
        sample_request.request(now);
        assert!(pending.as_mut().poll(&mut cx).is_ready());
        let unanswered = sample_request.wait(Instant::now());
        assert!(unanswered.is_overdue && unanswered.sample.is_none());
        sample_request.respond(Sample { connections: 7, ..Sample::default() });
        sample_request.request(now);
        let response = sample_request.wait(Instant::now());
        assert!(!response.is_overdue);
        assert_eq!(response.sample.map(|sample| sample.connections), Some(7));
    }
}
