//! A waker for one running request, by which its connection polls only the requests that can go on.
//!
//! A producer has dozens of requests waiting for followers or the disk. Polling all of them for each one that ends is quadratic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// See the module. A later request may reuse it: a stale wake costs that one a poll.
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
    /// One that also wakes the `connection`.
    pub(super) fn new(connection: &Waker) -> RequestWaker {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(false), connection: connection.clone() });
        RequestWaker { waker: Waker::from(Arc::clone(&signal)), signal }
    }

    /// The data pointer identifies a task. [`Waker::will_wake`] also compares vtables, which the compiler may duplicate.
    pub(super) fn wakes(&self, connection: &Waker) -> bool {
        self.signal.connection.data() == connection.data()
    }

    /// Whether it was woken since the last call.
    pub(super) fn take_woken(&self) -> bool {
        let is_woken = &self.signal.is_woken;
        is_woken.load(Ordering::Relaxed) && is_woken.swap(false, Ordering::Acquire)
    }

    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }
}
