//! The doorbell that wakes a real driver: an eventfd that its backend always waits for, written only when the
//! driver may be parked.
//!
//! The owner first sets `parked` and then checks `rung`; a waker first sets `rung` and then checks `parked`.
//! At least one of them sees the other's write, so no wake-up is lost, and waking a running driver costs no
//! system call. Both set their flag with a swap, which is correct without sequential consistency, so `loom` can check it.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::Ordering;

use nix::errno::Errno;
use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::io::Doorbell;
use crate::primitive::AtomicBool;

pub struct EventDoorbell {
    rung: AtomicBool,
    parked: AtomicBool,
    event: EventFd,
}

impl EventDoorbell {
    pub(super) fn new() -> io::Result<EventDoorbell> {
        // The eventfd is blocking: with O_NONBLOCK, io_uring would fail the read at once instead of waiting.
        let event = EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?;
        Ok(EventDoorbell { rung: AtomicBool::new(false), parked: AtomicBool::new(false), event })
    }

    /// The eventfd that the backend waits for.
    pub(in crate::io) fn descriptor(&self) -> RawFd {
        self.event.as_raw_fd()
    }

    /// Announces that the owner parks. Returns false if it must not, because it was rung.
    pub(super) fn park(&self) -> bool {
        self.parked.swap(true, Ordering::SeqCst);
        let rung = self.rung.swap(false, Ordering::SeqCst);
        if rung {
            self.parked.store(false, Ordering::SeqCst);
        }
        !rung
    }

    /// Whether the doorbell was rung while the owner was awake. It clears the flag.
    pub(super) fn take_rung(&self) -> bool {
        self.rung.load(Ordering::Relaxed) && self.rung.swap(false, Ordering::SeqCst)
    }

    /// Records that the owner is awake again, whatever woke it.
    pub(super) fn unpark(&self) {
        self.parked.store(false, Ordering::SeqCst);
        self.rung.store(false, Ordering::SeqCst);
    }
}

impl Doorbell for EventDoorbell {
    fn ring(&self) {
        self.rung.swap(true, Ordering::SeqCst);
        if !self.parked.swap(false, Ordering::SeqCst) {
            return;
        }
        // One write per park: the counter cannot come near its limit, where the write would block.
        while self.event.write(1) == Err(Errno::EINTR) {}
    }
}
