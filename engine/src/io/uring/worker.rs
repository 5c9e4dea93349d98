//! Makes sure that a ring has a kernel worker before it is given a file operation.
//!
//! Workers are threads, and count against the process's limit. A ring that cannot start its first one cancels
//! the operation, or before Linux 6.11 retries forever. A ring that has one keeps it, and queues operations
//! for it (io_uring/io-wq.c). So a no-op entry starts the first worker, and until that succeeds, file
//! operations run on pool threads, as with epoll.

use crate::bounds::RING_WORKER_RETRY;
use crate::io::Monotonic;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FirstWorker {
    #[default]
    Unrequested,
    Requested,
    Refused(Monotonic),
    Running,
}

impl FirstWorker {
    /// Whether to submit the no-op entry now.
    pub fn request(&mut self, now: Monotonic) -> bool {
        let is_due = match *self {
            FirstWorker::Unrequested => true,
            FirstWorker::Refused(at) => now.since(at) >= RING_WORKER_RETRY,
            FirstWorker::Requested | FirstWorker::Running => false,
        };
        if is_due {
            *self = FirstWorker::Requested;
        }
        is_due
    }

    /// Records the result of the no-op entry.
    pub fn finish(&mut self, result: i32, now: Monotonic) {
        *self = if result < 0 { FirstWorker::Refused(now) } else { FirstWorker::Running };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_worker_is_requested_again_after_a_pause() {
        let (mut worker, start) = (FirstWorker::default(), Monotonic(0));
        let later = start.after(RING_WORKER_RETRY);
        assert!(worker.request(start) && !worker.request(later));
        worker.finish(-nix::libc::ECANCELED, start);
        assert!(!worker.request(start) && worker.request(later));
        worker.finish(0, later);
        assert_eq!(worker, FirstWorker::Running);
    }
}
