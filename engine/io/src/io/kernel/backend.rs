//! The trait for the parts that differ between the io_uring and epoll drivers.

use std::io;
use std::sync::Arc;

use super::doorbell::EventDoorbell;
use super::isolation::Ready;
use crate::io::{Capabilities, Completion, ListenerId, Op, OpId, Park, PinnedBuffers, SocketId};

/// The sleep of a turn. It uses nothing that the methods of its backend change.
pub trait Sleeper {
    /// Waits as `park` allows for an operation to end, or for the doorbell.
    fn sleep(&self, park: Park) -> io::Result<()>;
}

/// A kernel interface that starts operations and waits for them. A turn is `prepare`, then `poll` or a sleep, and `reap`.
pub trait Backend: Sized + 'static {
    type Sleeper: Sleeper;

    /// Whether the shard may busy-poll while other threads perform its file operations.
    const POLLS_BESIDE_THREADS: bool;

    /// See [`Driver::has_zero_copy`](crate::io::Driver::has_zero_copy).
    const HAS_ZERO_COPY: bool = false;

    /// Creates the backend. A write to the doorbell's descriptor must end any sleep.
    fn new(capabilities: &Capabilities, doorbell: &Arc<EventDoorbell>) -> io::Result<Self>;

    /// Submits an operation on a socket or listener.
    fn submit(&mut self, id: OpId, op: Op);

    /// See [`Driver::submit_zero_copy`](crate::io::Driver::submit_zero_copy).
    fn submit_zero_copy(&mut self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        self.submit(id, buffers.into_plain_send(socket));
    }

    /// See [`Driver::submit_writable`](crate::io::Driver::submit_writable).
    fn submit_writable(&mut self, id: OpId, socket: SocketId);

    /// Submits an operation on a file or path, or returns it if a pool thread has to perform it.
    fn offer(&mut self, ready: Ready) -> Option<Ready>;

    /// After `reap`, a file operation that `offer` has accepted, but that a pool thread has to retry.
    fn take_returned(&mut self) -> Option<Ready> {
        None
    }

    /// See [`Driver::cancel`](crate::io::Driver::cancel).
    fn cancel(&mut self, id: OpId);

    /// Cancels the operations on a listener that is about to be closed.
    fn cancel_accepts(&mut self, listener: ListenerId);

    /// See [`Driver::release_socket`](crate::io::Driver::release_socket).
    fn release_socket(&mut self, _socket: SocketId) {}

    /// Records that kernel TLS is now on for this socket.
    fn note_encrypted(&mut self, _socket: SocketId) {}

    /// See [`KernelDriver::allow_workers`](super::KernelDriver::allow_workers).
    fn allow_workers(&self, _workers: u32) {}

    /// Begins a turn. Returns whether an operation has ended already, so that the turn must not wait.
    fn prepare(&mut self) -> bool;

    /// Starts what is queued, and does not wait.
    fn poll(&mut self) -> io::Result<()>;

    /// What starts the queued operations and sleeps. None if there is something to reap already; it has polled then.
    fn sleeper(&mut self) -> io::Result<Option<Self::Sleeper>>;

    /// Takes note of what has ended the sleep.
    fn wake_up(&mut self) {}

    /// Whether there is something to reap after `collect`. Never waits.
    fn has_work(&mut self) -> bool;

    /// Makes the completions that `has_work` has detected available to `reap`.
    fn collect(&mut self) -> io::Result<()> {
        self.poll()
    }

    /// Appends the operations that have ended.
    fn reap(&mut self, completions: &mut Vec<Completion>);

    /// Cancels all operations in flight, because the driver is being dropped.
    fn cancel_all(&mut self);

    /// Whether anything is in flight or not reaped yet.
    fn is_busy(&self) -> bool;

    /// Leaks the memory that the kernel may still access.
    fn leak(&mut self) {}
}
