//! SIGTERM and SIGINT end the server in good order, and SIGHUP, which a terminal sends when it is closed,
//! unless nohup(1) had it ignored. SIGQUIT changes nothing: sent to a JVM it asks for a thread dump, and
//! whoever is used to that must not end the server by it.
//!
//! The signals are blocked in every thread, and one thread waits for them: so none interrupts a shard. They
//! reach the first shard as a future that becomes ready.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

use nix::sys::signal::{SigSet, Signal};

/// Ready once the server has been told to stop. Cheap to clone, and may cross threads.
#[derive(Clone, Default)]
pub struct StopRequest(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// What asked for it.
    reason: Option<&'static str>,
    waiting: Option<Waker>,
}

impl StopRequest {
    /// Asks for the stop. The first reason counts.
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

    /// What `work` returns, or None if the stop is requested before it has ended.
    pub async fn unless_requested<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut stop) = (std::pin::pin!(work), std::pin::pin!(self.requested()));
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => stop.as_mut().poll(cx).map(|_| None),
        })
        .await
    }

    /// Waits for it; one task at a time. Returns what asked for it.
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

/// Blocks the signals in the calling thread and those that it starts from now on, and starts the one that
/// waits for them. To be called first thing.
///
/// # Errors
/// As pthread_sigmask(3) and pthread_create(3).
pub fn listen() -> std::io::Result<StopRequest> {
    let mut signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT]);
    if !ignored(&std::fs::read_to_string("/proc/self/status")?, Signal::SIGHUP) {
        signals.add(Signal::SIGHUP);
    }
    signals.thread_block()?;
    let stop = StopRequest::default();
    let requested = stop.clone();
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        // Those after the first change nothing: the stop is bounded in time.
        while let Ok(signal) = signals.wait() {
            if signal == Signal::SIGQUIT {
                tracing::warn!(
                    event = "sigquit_ignored",
                    "SIGQUIT: there is no thread dump, since there is no JVM. The server goes on"
                );
            } else {
                requested.request(signal.as_str());
            }
        }
    })?;
    Ok(stop)
}

/// Whether the process was started with this signal ignored, by the mask `SigIgn` of proc_pid_status(5). One
/// that is blocked and ignored would still be waited for.
fn ignored(status: &str, signal: Signal) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask & (1 << (signal as u32 - 1)) != 0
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
    fn an_ignored_signal_is_found_in_the_mask() {
        let status = "Name:\tx\nSigBlk:\t0000000000000001\nSigIgn:\t0000000000001001\n";
        assert!(ignored(status, Signal::SIGHUP) && ignored(status, Signal::SIGPIPE));
        assert!(!ignored(status, Signal::SIGQUIT) && !ignored("", Signal::SIGHUP));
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
