//! Makes sure that a ring has a kernel worker before it is given a file operation.
//!
//! Workers are threads, and count against the process's limit. A ring that cannot start its first one cancels
//! the operation, or before Linux 6.11 retries forever. A ring that has one keeps it, and queues operations
//! for it (io_uring/io-wq.c). So a no-op entry starts the first worker, and until that succeeds, file
//! operations run on pool threads, as with epoll.
//!
//! The kernel has two classes of workers, and the rule holds for each. Linux 6.18 gives a read that is forced
//! to a worker to the unbounded class, even for a regular file, so a read of no file starts that one's first.

use io_uring::types::Fd;
use io_uring::{opcode, squeue};
use nix::libc;

use crate::bounds::RING_WORKER_RETRY;
use crate::io::Monotonic;

/// An entry for each class of workers that does nothing but run on one, and points to no memory.
pub(super) fn entries() -> [squeue::Entry; 2] {
    let read = opcode::Read::new(Fd(-1), std::ptr::null_mut(), 0);
    [opcode::Nop::new().build(), read.build()].map(|entry| entry.flags(squeue::Flags::ASYNC))
}

/// The state of one class's first worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FirstWorker {
    #[default]
    Unrequested,
    Requested,
    Refused(Monotonic),
    Running,
}

impl FirstWorker {
    /// Whether to submit the class's entry now.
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

    /// Records the result of the class's entry.
    pub fn finish(&mut self, result: i32, now: Monotonic) {
        let has_run = result >= 0 || result == -libc::EBADF;
        *self = if has_run { FirstWorker::Running } else { FirstWorker::Refused(now) };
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
        worker.finish(-libc::ECANCELED, start);
        assert!(!worker.request(start) && worker.request(later));
        worker.finish(0, later);
        assert_eq!(worker, FirstWorker::Running);
    }
}
