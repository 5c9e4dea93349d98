//! The request to shut the broker down, as a future.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

/// Resolves once the shutdown has been requested. Cheap to clone, and may cross threads.
#[derive(Clone, Default)]
pub struct StopRequest(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The cause of the shutdown.
    reason: Option<&'static str>,
    waiting: Option<Waker>,
}

impl StopRequest {
    /// Requests the shutdown. Only the first reason is kept.
    pub fn request(&self, reason: &'static str) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.reason.get_or_insert(reason);
        let waiting = state.waiting.take();
        drop(state);
        if let Some(waiting) = waiting {
            waiting.wake();
        }
    }

    pub fn is_requested(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).reason.is_some()
    }

    /// Returns the output of `work`, or None if the shutdown is requested first.
    pub async fn unless_requested<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut stop) = (std::pin::pin!(work), std::pin::pin!(self.requested()));
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => stop.as_mut().poll(cx).map(|_| None),
        })
        .await
    }

    /// Waits for the shutdown request and returns its reason. Only one task may wait at a time.
    pub async fn requested(&self) -> &'static str {
        poll_fn(|cx| {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            match state.reason {
                Some(reason) => Poll::Ready(reason),
                None => {
                    state.waiting = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Wake};

    struct Flag(AtomicBool);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_request_from_another_thread_wakes_the_waiter() {
        let stop = StopRequest::default();
        let flag = Arc::new(Flag(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&flag));
        let mut waiting = pin!(stop.requested());
        assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let other = stop.clone();
        std::thread::spawn(move || other.request("SIGTERM")).join().unwrap();
        assert!(flag.0.load(Ordering::SeqCst));
        assert_eq!(waiting.poll(&mut Context::from_waker(&waker)), Poll::Ready("SIGTERM"));
    }
}
