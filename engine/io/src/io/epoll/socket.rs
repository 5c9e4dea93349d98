//! One socket or listener under epoll: its pending operations, and which of its directions are blocked.
//!
//! Invariant: a direction counts as blocked only if the kernel is certain to send an event when that changes.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;

use bytes::BytesMut;
use nix::errno::Errno;
use nix::libc;
use nix::sys::epoll::EpollFlags;
use nix::sys::socket::SockaddrStorage;

use crate::bounds::TRANSFER_BYTES_MAX;
use crate::io::kernel::blocking::uninterrupted;
use crate::io::kernel::message::{Message, Peer};
use crate::io::{Buffer, Completion, Op, OpId, Outcome, SocketId};

const FAILED: EpollFlags = EpollFlags::EPOLLERR.union(EpollFlags::EPOLLHUP);

/// After these events, a short read may have stopped before the end of the stream, an error or urgent data,
/// and no further event comes.
const EXCEPTIONAL: EpollFlags = FAILED.union(EpollFlags::EPOLLRDHUP).union(EpollFlags::EPOLLPRI);

#[derive(Default)]
pub(super) struct Socket {
    pub is_registered: bool,
    /// The queue of receives and accepts.
    incoming: Direction,
    /// The queue of sends and of the connect.
    outgoing: Direction,
    /// If set, only EAGAIN shows that nothing is left to read. Otherwise a short read does too, which saves a
    /// system call per request.
    reads_until_blocked: bool,
    /// The socket was opened for a `Connect` that has not succeeded.
    is_connecting: bool,
}

#[derive(Default)]
struct Direction {
    is_blocked: bool,
    waiting: VecDeque<(OpId, Op)>,
}

impl Socket {
    pub fn enqueue(&mut self, id: OpId, op: Op) {
        self.is_connecting |= matches!(op, Op::Connect { .. });
        let is_incoming = matches!(op, Op::Recv { .. } | Op::Accept { .. });
        let direction = if is_incoming { &mut self.incoming } else { &mut self.outgoing };
        direction.waiting.push_back((id, op));
    }

    pub fn has_operations(&self) -> bool {
        !self.incoming.waiting.is_empty() || !self.outgoing.waiting.is_empty()
    }

    pub fn has_failed_to_connect(&self) -> bool {
        self.is_connecting && self.outgoing.waiting.is_empty()
    }

    /// Makes the socket read until EAGAIN. With kernel TLS, for example, a read is also short before a record
    /// that is not application data.
    pub fn distrust_short_reads(&mut self) {
        (self.reads_until_blocked, self.incoming.is_blocked) = (true, false);
    }

    /// Updates the socket's readiness from an epoll event.
    pub fn note(&mut self, events: EpollFlags) {
        if events.intersects(EXCEPTIONAL) {
            self.distrust_short_reads();
        }
        self.incoming.is_blocked &= !events.contains(EpollFlags::EPOLLIN);
        self.outgoing.is_blocked &= !events.intersects(FAILED | EpollFlags::EPOLLOUT);
    }

    /// Performs operations in order until each direction is blocked or has none left.
    pub fn advance(&mut self, descriptor: RawFd, message: &mut Message, ended: &mut Vec<Completion>) {
        while let Some(completion) = self.outgoing.perform_next(descriptor, message) {
            self.is_connecting &= completion.result.is_err();
            ended.push(completion);
        }
        while let Some(room) = self.incoming.waiting.front().map(|(_, op)| room_of(op))
            && let Some(completion) = self.incoming.perform_next(descriptor, message)
        {
            let is_short =
                matches!(completion.result, Ok(Outcome::Count(count)) if 0 < count && count < room);
            self.incoming.is_blocked = is_short && !self.reads_until_blocked;
            ended.push(completion);
        }
    }

    /// Cancels an operation, and returns its completion. None if it has already ended.
    pub fn cancel(&mut self, id: OpId) -> Option<Completion> {
        [&mut self.incoming, &mut self.outgoing].into_iter().find_map(|direction| {
            let place = direction.waiting.iter().position(|(waiting, _)| *waiting == id)?;
            let (_, op) = direction.waiting.remove(place)?;
            Some(complete(id, op, Err(Errno::ECANCELED.into())))
        })
    }

    pub fn fail_all(&mut self, error: Errno, ended: &mut Vec<Completion>) {
        let waiting = self.incoming.waiting.drain(..).chain(self.outgoing.waiting.drain(..));
        ended.extend(waiting.map(|(id, op)| complete(id, op, Err(error.into()))));
    }
}

impl Direction {
    /// Attempts the first pending operation. None if there is none, or it would block.
    fn perform_next(&mut self, descriptor: RawFd, message: &mut Message) -> Option<Completion> {
        let (_, op) = self.waiting.front_mut().filter(|_| !self.is_blocked)?;
        let result = attempt(descriptor, op, message);
        if result.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::EAGAIN)) {
            self.is_blocked = true;
            return None;
        }
        let (id, op) = self.waiting.pop_front()?;
        Some(complete(id, op, result))
    }
}

fn complete(id: OpId, op: Op, result: io::Result<Outcome>) -> Completion {
    let buffer = if let Op::Recv { buf, .. } = op { Buffer::Stream(buf) } else { Buffer::None };
    Completion { id, result, buffer }
}

/// The maximum number of bytes that a receive operation can take.
fn room_of(op: &Op) -> usize {
    match op {
        Op::Recv { buf, max, .. } => (buf.capacity() - buf.len()).min(*max).min(TRANSFER_BYTES_MAX),
        _ => 0,
    }
}

/// Attempts an operation without blocking. EAGAIN means that it has to wait.
fn attempt(descriptor: RawFd, op: &mut Op, message: &mut Message) -> io::Result<Outcome> {
    let room = room_of(op);
    match op {
        Op::Recv { buf, .. } => receive(descriptor, buf, room).map(Outcome::Count),
        Op::Send { data, .. } if data.is_empty() => check_writable(descriptor).map(|()| Outcome::Done),
        Op::Send { data, more, record, .. } => {
            message.try_send(descriptor, data, *more, *record).map(Outcome::Count)
        }
        Op::Accept { .. } => accept(descriptor),
        Op::Connect { address } => connect(descriptor, *address),
        other => unreachable!("{other:?} does not wait for a socket"),
    }
}

fn receive(socket: RawFd, buf: &mut BytesMut, room: usize) -> io::Result<usize> {
    let target = buf.spare_capacity_mut()[..room].as_mut_ptr().cast();
    // SAFETY: the target has room for that many bytes.
    let received = uninterrupted(|| unsafe { libc::recv(socket, target, room, libc::MSG_DONTWAIT) })?;
    // SAFETY: the kernel wrote that many bytes into the spare capacity behind the length.
    unsafe { buf.set_len(buf.len() + received) };
    Ok(received)
}

/// Returns EAGAIN if the send buffer is full. After such a poll, the kernel sends an event when it has room.
fn check_writable(socket: RawFd) -> io::Result<()> {
    let mut watched = libc::pollfd { fd: socket, events: libc::POLLOUT, revents: 0 };
    // SAFETY: the entry outlives the call.
    let ready = uninterrupted(|| unsafe { libc::poll(&raw mut watched, 1, 0) } as isize)?;
    if ready > 0 { Ok(()) } else { Err(Errno::EAGAIN.into()) }
}

fn accept(listener: RawFd) -> io::Result<Outcome> {
    let mut peer = Peer::unknown();
    let (address, len) = peer.as_target();
    // SAFETY: both point into the peer, which outlives the call.
    let socket =
        uninterrupted(|| unsafe { libc::accept4(listener, address, len, libc::SOCK_CLOEXEC) } as isize)?;
    Ok(Outcome::Accepted(SocketId(socket as RawFd), peer.address()))
}

/// The first call starts the TCP handshake, and each later one reports its state.
fn connect(socket: RawFd, address: SocketAddr) -> io::Result<Outcome> {
    match nix::sys::socket::connect(socket, &SockaddrStorage::from(address)) {
        Ok(()) | Err(Errno::EISCONN) => Ok(Outcome::Connected(SocketId(socket))),
        Err(Errno::EINPROGRESS | Errno::EALREADY | Errno::EINTR) => Err(Errno::EAGAIN.into()),
        // The kernel lacks a resource, and sends no event.
        Err(Errno::EAGAIN) => Err(Errno::ENOBUFS.into()),
        Err(error) => Err(error.into()),
    }
}

/// Makes a listener nonblocking, because accept(2) has no flag for a single nonblocking call.
pub(super) fn set_nonblocking(listener: RawFd) -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    uninterrupted(|| unsafe { libc::fcntl(listener, libc::F_SETFL, libc::O_NONBLOCK) } as isize).map(drop)
}
