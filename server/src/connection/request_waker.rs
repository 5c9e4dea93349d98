//! A waker per running request, so that a connection polls only the requests that can make progress.
//!
//! A producer has dozens of requests waiting for followers or the disk. Polling all of them whenever one
//! completes is quadratic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// The waker of one running request. A later request may reuse it: a stale wake only costs an extra poll.
pub(super) struct RequestWaker {
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal {
    is_woken: AtomicBool,
    connection: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.connection.wake_by_ref();
    }
}

impl RequestWaker {
    /// Creates a waker that also wakes the `connection`.
    pub(super) fn new(connection: &Waker) -> RequestWaker {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(false), connection: connection.clone() });
        RequestWaker { waker: Waker::from(Arc::clone(&signal)), signal }
    }

    /// Whether this waker wakes `connection`. It compares data pointers, because [`Waker::will_wake`] also
    /// compares vtables, which the compiler may duplicate.
    pub(super) fn wakes(&self, connection: &Waker) -> bool {
        self.signal.connection.data() == connection.data()
    }

    /// Whether the request was woken since the last call.
    pub(super) fn take_woken(&self) -> bool {
        let is_woken = &self.signal.is_woken;
        is_woken.load(Ordering::Relaxed) && is_woken.swap(false, Ordering::Acquire)
    }

    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }
}
