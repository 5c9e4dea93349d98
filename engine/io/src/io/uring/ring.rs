//! The submission and completion queues. Queueing an entry never fails, and a turn is one `io_uring_enter`.
//!
//! What does not fit into the submission queue waits in memory, in order, and is submitted in the same turn.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{CompletionQueue, EnterFlags, IoUring, SubmissionQueue, squeue};
use nix::libc;

use crate::bounds::{COMPLETION_ENTRIES, RING_SHORTAGE_PAUSE, SUBMISSION_ENTRIES};
use crate::io::Park;
use crate::io::kernel::backend::Sleeper;
use crate::io::kernel::blocking::monotonic;

pub(super) struct Ring {
    uring: Rc<IoUring>,
    backlog: VecDeque<squeue::Entry>,
}

/// One `io_uring_enter` that waits. Entries that another thread queues meanwhile stay for the next one.
pub struct RingSleeper {
    uring: Rc<IoUring>,
    entries: u32,
}

/// One finished entry: its user data and result.
pub(super) struct Finished {
    pub user_data: u64,
    pub result: i32,
    pub flags: u32,
}

/// How completions are delivered, best mode first. An older kernel refuses a mode with EINVAL.
///
/// No mode is for kernels before Linux 5.19: they reject a flag of every receive, which cannot be probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RingMode {
    /// Completion work runs only inside the owner's own enter (Linux 6.1).
    Deferred,
    /// Completion work does not interrupt the owner (Linux 5.19).
    Cooperative,
}

impl RingMode {
    const ALL: [RingMode; 2] = [RingMode::Deferred, RingMode::Cooperative];

    fn build(self, entries: u32, completions: u32) -> io::Result<IoUring> {
        let mut builder = IoUring::builder();
        builder.dontfork().setup_clamp().setup_cqsize(completions);
        match self {
            RingMode::Deferred => builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag(),
            RingMode::Cooperative => builder.setup_coop_taskrun().setup_taskrun_flag(),
        };
        builder.build(entries)
    }

    /// A ring in the best mode that this kernel has.
    pub fn best(entries: u32, completions: u32) -> io::Result<(IoUring, RingMode)> {
        let mut refused = io::Error::from_raw_os_error(libc::EINVAL);
        for mode in RingMode::ALL {
            match mode.build(entries, completions) {
                Ok(uring) => return Ok((uring, mode)),
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => refused = error,
                Err(error) => return Err(error),
            }
        }
        Err(refused)
    }
}

impl Ring {
    pub(super) fn new() -> io::Result<Ring> {
        let (uring, _) = RingMode::best(SUBMISSION_ENTRIES, COMPLETION_ENTRIES)?;
        Ok(Ring { uring: Rc::new(uring), backlog: VecDeque::new() })
    }

    /// Lets this many blocking calls run at a time (Linux 5.15). The kernel's default is four per CPU.
    pub(super) fn allow_workers(&self, workers: u32) -> io::Result<()> {
        self.uring.submitter().register_iowq_max_workers(&mut [workers, 0])
    }

    /// Queues an entry; the kernel sees it in the next turn.
    ///
    /// # Safety
    /// The memory that the entry points to stays valid and untouched until the entry has finished.
    pub(super) unsafe fn push(&mut self, entry: squeue::Entry) {
        #[cfg(test)]
        let entry = super::tests::inject_fault(&self.uring, entry);
        if self.backlog.is_empty() {
            // SAFETY: as promised by the caller.
            let pushed = unsafe { self.submission().push(&entry) };
            if pushed.is_ok() {
                return;
            }
        }
        self.backlog.push_back(entry);
    }

    /// Moves entries from the backlog into the submission queue, as far as they fit. Returns whether some are left.
    fn refill(&mut self) -> bool {
        while let Some(entry) = self.backlog.pop_front() {
            // SAFETY: the caller of `push` has promised that the entry's memory stays valid.
            if unsafe { self.submission().push(&entry) }.is_err() {
                self.backlog.push_front(entry);
                return true;
            }
        }
        false
    }

    /// Submits everything that is queued, and does not wait.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        if self.submit_backlog()? { self.submit() } else { Ok(()) }
    }

    /// What submits everything that is queued, and waits for one entry to finish. None if the caller has to reap first.
    pub(super) fn sleeper(&mut self) -> io::Result<Option<RingSleeper>> {
        if !self.submit_backlog()? {
            return Ok(None);
        }
        if !self.completion().is_empty() {
            return self.submit().map(|()| None);
        }
        let entries = self.submission().len() as u32;
        Ok(Some(RingSleeper { uring: Rc::clone(&self.uring), entries }))
    }

    /// Submits until the rest fits into the submission queue. Returns false if the kernel accepts no more for now, so that the caller
    /// reaps completions and enters again.
    fn submit_backlog(&mut self) -> io::Result<bool> {
        while self.refill() {
            self.submit()?;
            if !self.completion().is_empty() || self.submission().is_full() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn submit(&mut self) -> io::Result<()> {
        if self.is_quiet() {
            return Ok(());
        }
        let is_ready = !self.completion().is_empty();
        tolerate(self.uring.submit(), is_ready)
    }

    fn submission(&mut self) -> SubmissionQueue<'_> {
        // SAFETY: the result borrows the ring mutably, and a sleeper uses neither queue. So no other one exists.
        unsafe { self.uring.submission_shared() }
    }

    fn completion(&mut self) -> CompletionQueue<'_> {
        // SAFETY: as for the submission queue.
        unsafe { self.uring.completion_shared() }
    }

    /// Whether `io_uring_enter` can be skipped: there is nothing to submit, and no completion work is pending.
    fn is_quiet(&mut self) -> bool {
        let deferred = self.uring.params().is_setup_single_issuer();
        let queue = self.submission();
        queue.is_empty() && deferred && !queue.taskrun() && !queue.cq_overflow()
    }

    /// Whether the next [`poll`](Self::poll) would find a completion.
    pub(super) fn has_work(&mut self) -> bool {
        !self.completion().is_empty() || self.submission().taskrun()
    }

    pub(super) fn next_finished(&mut self) -> Option<Finished> {
        let entry = self.completion().next()?;
        Some(Finished { user_data: entry.user_data(), result: entry.result(), flags: entry.flags() })
    }
}

impl Sleeper for RingSleeper {
    fn sleep(&self, park: Park) -> io::Result<()> {
        let timeout = match park {
            Park::Until(deadline) => Some(Timespec::from(deadline.since(monotonic()))),
            Park::Poll => Some(Timespec::new()),
            Park::Forever => None,
        };
        let arguments =
            timeout.as_ref().map_or(SubmitArgs::new(), |timeout| SubmitArgs::new().timespec(timeout));
        let flags = (EnterFlags::GETEVENTS | EnterFlags::EXT_ARG).bits();
        // SAFETY: with EXT_ARG the argument is a `struct io_uring_getevents_arg`, which `SubmitArgs` wraps. Unlike the safe calls,
        // this one does not read the submission queue's tail, which another thread may be writing.
        tolerate(unsafe { self.uring.submitter().enter(self.entries, 1, flags, Some(&arguments)) }, false)
    }
}

/// Ignores the errors of `io_uring_enter` after which the next turn tries again. `is_ready`: there is a completion to reap.
fn tolerate(entered: io::Result<usize>, is_ready: bool) -> io::Result<()> {
    let Err(error) = entered else { return Ok(()) };
    match error.raw_os_error() {
        // The kernel lacks memory for requests, and nothing reports when it has some again.
        Some(libc::EAGAIN) if !is_ready => {
            std::thread::sleep(RING_SHORTAGE_PAUSE);
            Ok(())
        }
        // A signal arrived, the wait timed out, or completions have to be reaped first.
        Some(libc::EINTR | libc::ETIME | libc::EBUSY | libc::EAGAIN) => Ok(()),
        _ => Err(error),
    }
}
