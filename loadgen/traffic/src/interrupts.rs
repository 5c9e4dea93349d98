//! The signals with which a user stops the load generator.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use crate::host;

/// SIGINT, SIGTERM and SIGHUP as readable events; blocked in every thread started after this.
#[derive(Debug)]
pub struct Interrupts {
    fd: SignalFd,
    has_fired: AtomicBool,
}

impl Interrupts {
    pub fn catch() -> io::Result<Self> {
        let mut set = SigSet::empty();
        set.add(Signal::SIGINT);
        set.add(Signal::SIGTERM);
        // A blocked signal is delivered even if it is ignored, which would defeat `nohup`.
        if !host::ignores(Signal::SIGHUP) {
            set.add(Signal::SIGHUP);
        }
        set.thread_block()?;
        let fd = SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        Ok(Self { fd, has_fired: AtomicBool::new(false) })
    }

    /// Whether the user has asked to stop at any time.
    pub fn has_fired(&self) -> bool {
        self.has_fired.load(Ordering::Relaxed)
    }

    /// Waits up to `timeout` for a signal or for input on `socket`; true if either has come. It leaves the signal to [`Self::wait`].
    pub fn wait_beside(&self, socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<bool> {
        let mut fds = [self.fd.as_fd(), socket].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let ready = poll(&mut fds, PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX));
        self.has_fired.fetch_or(fds[0].any() == Some(true), Ordering::Relaxed);
        Ok(ready == Err(nix::errno::Errno::EINTR) || ready? > 0)
    }

    /// Waits up to `timeout`; true if the user asked to stop.
    pub fn wait(&self, timeout: Duration) -> io::Result<bool> {
        let mut fds = [PollFd::new(self.fd.as_fd(), PollFlags::POLLIN)];
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        match poll(&mut fds, timeout) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => Ok(false),
            Ok(_) => {
                self.has_fired.store(true, Ordering::Relaxed);
                Ok(self.fd.read_signal()?.is_some())
            }
            Err(e) => Err(e.into()),
        }
    }
}
