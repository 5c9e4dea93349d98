//! Termination signals as events that a loop polls, so that they do not kill the tool at an arbitrary point.
//!
//! The signals are blocked for the whole process before librdkafka starts its threads, and read from a
//! signalfd. Like a JVM after its shutdown hooks, a tool that a signal ends exits with 128 plus the signal
//! number.

use std::os::fd::{AsFd, BorrowedFd};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use crate::failure::Failure;

/// The termination signals of a tool.
pub struct Signals {
    descriptor: SignalFd,
    seen: Option<u8>,
}

impl Signals {
    /// Takes over SIGINT, SIGTERM and SIGHUP; to be called before any thread is started.
    ///
    /// # Errors
    /// If the signalfd cannot be created.
    pub fn watch() -> Result<Signals, Failure> {
        let mut signals = SigSet::empty();
        for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
            signals.add(signal);
        }
        let descriptor = signals
            .thread_block()
            .and_then(|()| SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC))
            .map_err(|error| Failure::message(format!("thalweg: cannot install signal handlers: {error}")))?;
        Ok(Signals { descriptor, seen: None })
    }

    /// The exit code for the signal that was received, if any.
    pub fn exit_code(&mut self) -> Option<u8> {
        if self.seen.is_none()
            && let Ok(Some(signal)) = self.descriptor.read_signal()
        {
            self.seen = u8::try_from(128 + signal.ssi_signo).ok();
        }
        self.seen
    }

    /// Clears the received signal, which is being handled, so that a second one can be detected.
    pub fn forget(&mut self) {
        self.seen = None;
    }

    /// A descriptor that becomes readable when a signal arrives.
    pub fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}
