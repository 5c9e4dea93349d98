//! The backend for machines without io_uring: epoll for sockets, and threads for everything on files.
//!
//! The operations of a turn are tried in that turn, without blocking, on sockets that are not known to be drained or full. A socket is
//! registered once, edge-triggered, when an operation first has to wait for it. So a request costs no `epoll_ctl`.
//!
//! Invariant: `sockets` has an entry only for descriptors that this driver uses now. Closing or releasing a
//! socket removes its entry, because the kernel reuses the descriptor number for another socket.

mod poller;
mod socket;

use std::io;
use std::os::fd::{IntoRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;

use foldhash::HashMap;
use nix::errno::Errno;

use self::poller::Poller;
use self::socket::Socket;
use super::kernel::KernelDriver;
use super::kernel::backend::{Backend, Sleeper};
use super::kernel::blocking;
use super::kernel::doorbell::EventDoorbell;
use super::kernel::isolation::Ready;
use super::kernel::message::Message;
use super::{Buffer, Capabilities, Completion, ListenerId, Op, OpId, Outcome, Park, SocketId};

/// One thread's epoll instance, and its threads for files.
pub type EpollDriver = KernelDriver<Epoll>;

/// The epoll backend of one driver.
pub struct Epoll {
    poller: Rc<Poller>,
    sockets: HashMap<RawFd, Socket>,
    /// The descriptor of each operation, by the index of its id.
    descriptors: Vec<RawFd>,
    /// Sockets with a new operation or a new event.
    due: Vec<RawFd>,
    ended: Vec<Completion>,
    message: Box<Message>,
}

impl Epoll {
    /// Returns the descriptor that an operation works on, after preparing it for calls that must not block.
    fn descriptor_for(&self, op: &Op) -> io::Result<RawFd> {
        match op {
            Op::Recv { socket, .. } | Op::Send { socket, .. } => Ok(socket.0),
            Op::Accept { listener } if self.sockets.contains_key(&listener.0) => Ok(listener.0),
            Op::Accept { listener } => socket::set_nonblocking(listener.0).map(|()| listener.0),
            Op::Connect { address } => blocking::outgoing(*address, true).map(IntoRawFd::into_raw_fd),
            other => unreachable!("{other:?} does not wait for a socket"),
        }
    }

    fn enqueue(&mut self, descriptor: RawFd, id: OpId, op: Op) {
        if self.descriptors.len() <= id.index() {
            self.descriptors.resize(id.index() + 1, -1);
        }
        self.descriptors[id.index()] = descriptor;
        self.sockets.entry(descriptor).or_default().enqueue(id, op);
        self.due.push(descriptor);
    }

    /// Performs the operations that can proceed, and registers the sockets on which others have to wait.
    fn run_due(&mut self) {
        let mut due = std::mem::take(&mut self.due);
        for descriptor in due.drain(..) {
            let Some(socket) = self.sockets.get_mut(&descriptor) else { continue };
            socket.advance(descriptor, &mut self.message, &mut self.ended);
            if socket.has_operations() && !socket.is_registered {
                match self.poller.add(descriptor) {
                    Ok(()) => socket.is_registered = true,
                    Err(error) => socket.fail_all(error, &mut self.ended),
                }
            }
            self.close_if_not_connected(descriptor);
        }
        self.due = due;
    }

    /// Closes the socket of a failed `Connect`, because no caller owns it.
    fn close_if_not_connected(&mut self, descriptor: RawFd) {
        if self.sockets.get(&descriptor).is_some_and(Socket::has_failed_to_connect) {
            self.forget(descriptor);
            blocking::close(descriptor);
        }
    }

    /// Cancels the operations on a descriptor, and deregisters it.
    fn forget(&mut self, descriptor: RawFd) {
        let Some(mut socket) = self.sockets.remove(&descriptor) else { return };
        socket.fail_all(Errno::ECANCELED, &mut self.ended);
        if socket.is_registered {
            self.poller.remove(descriptor);
        }
    }

    fn end(&mut self, id: OpId, result: io::Result<Outcome>) {
        self.ended.push(Completion { id, result, buffer: Buffer::None });
    }
}

impl Backend for Epoll {
    type Sleeper = Rc<Poller>;

    /// Busy polling could take the core from the I/O thread that a commit waits for.
    const POLLS_BESIDE_THREADS: bool = false;

    fn new(_: &Capabilities, doorbell: &Arc<EventDoorbell>) -> io::Result<Epoll> {
        Ok(Epoll {
            poller: Rc::new(Poller::new(doorbell.descriptor())?),
            sockets: HashMap::default(),
            descriptors: Vec::new(),
            due: Vec::new(),
            ended: Vec::new(),
            message: Message::empty(),
        })
    }

    fn submit(&mut self, id: OpId, op: Op) {
        match op {
            Op::CloseSocket { socket } => {
                self.forget(socket.0);
                blocking::shut_down(socket.0);
                blocking::close(socket.0);
                self.end(id, Ok(Outcome::Done));
            }
            Op::Send { data, .. } if data.is_empty() => self.end(id, Ok(Outcome::Count(0))),
            op => match self.descriptor_for(&op) {
                Ok(descriptor) => self.enqueue(descriptor, id, op),
                Err(error) => self.end(id, Err(error)),
            },
        }
    }

    fn submit_writable(&mut self, id: OpId, socket: SocketId) {
        self.enqueue(socket.0, id, Op::Send { socket, data: Vec::new(), more: false, record: None });
    }

    fn offer(&mut self, ready: Ready) -> Option<Ready> {
        Some(ready)
    }

    fn cancel(&mut self, id: OpId) {
        let Some(&descriptor) = self.descriptors.get(id.index()) else { return };
        if let Some(socket) = self.sockets.get_mut(&descriptor) {
            self.ended.extend(socket.cancel(id));
            self.close_if_not_connected(descriptor);
        }
    }

    fn cancel_accepts(&mut self, listener: ListenerId) {
        self.forget(listener.0);
    }

    fn release_socket(&mut self, socket: SocketId) {
        self.forget(socket.0);
    }

    fn note_encrypted(&mut self, socket: SocketId) {
        self.sockets.entry(socket.0).or_default().distrust_short_reads();
    }

    fn prepare(&mut self) -> bool {
        self.run_due();
        !self.ended.is_empty()
    }

    fn poll(&mut self) -> io::Result<()> {
        self.poller.sleep(Park::Poll)?;
        self.wake_up();
        Ok(())
    }

    fn sleeper(&mut self) -> io::Result<Option<Rc<Poller>>> {
        if self.ended.is_empty() { Ok(Some(Rc::clone(&self.poller))) } else { self.poll().map(|()| None) }
    }

    /// An event may be that of a socket which a visit has closed meanwhile. It then costs its successor one attempt.
    fn wake_up(&mut self) {
        self.poller.take_events(|descriptor, events| {
            if let Some(socket) = self.sockets.get_mut(&descriptor) {
                socket.note(events);
                self.due.push(descriptor);
            }
        });
        self.run_due();
    }

    fn has_work(&mut self) -> bool {
        // `collect` reports the error.
        !self.ended.is_empty() || self.poll().is_err() || !self.ended.is_empty()
    }

    fn collect(&mut self) -> io::Result<()> {
        if self.ended.is_empty() { self.poll() } else { Ok(()) }
    }

    fn reap(&mut self, completions: &mut Vec<Completion>) {
        completions.append(&mut self.ended);
    }

    fn cancel_all(&mut self) {
        for (descriptor, mut socket) in self.sockets.drain() {
            socket.fail_all(Errno::ECANCELED, &mut self.ended);
            if socket.has_failed_to_connect() {
                blocking::close(descriptor);
            }
        }
    }

    fn is_busy(&self) -> bool {
        !self.ended.is_empty() || self.sockets.values().any(Socket::has_operations)
    }
}
