//! A client connection. It goes on reading while its requests are committed and its responses are sent,
//! except with `--lockstep`.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd};

use nix::libc;
use thalweg_benches::inbox::Inbox;
use thalweg_benches::report;
use thalweg_benches::wire::{self, Request};

use crate::log::Log;
use crate::outbox::Outbox;
use crate::ring::{Finished, Ring};
use crate::session::Session;

/// A multishot receive cannot apply backpressure, so a connection with more unread bytes than this is closed.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// A connection takes no requests while more response bytes than this are queued behind a send.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// What keeps a connection from taking its next request, besides its own socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    BufferSpace,
    Records,
}

pub struct Connection {
    index: usize,
    stream: TcpStream,
    /// The local address that the client connected to.
    address: SocketAddr,
    inbox: Inbox,
    pub outbox: Outbox,
    session: Session,
    is_sending: bool,
    is_receiving: bool,
    /// Whether the client has disconnected or sent an unsupported request.
    is_broken: bool,
}

impl Connection {
    /// Takes over a socket that the kernel accepted.
    ///
    /// # Errors
    /// The same as for setsockopt(2) and [`Ring::register_file`].
    pub fn open(ring: &mut Ring, socket: i32, index: usize) -> io::Result<Connection> {
        // SAFETY: accept has just returned this descriptor, so nothing else owns it.
        let stream = unsafe { TcpStream::from_raw_fd(socket) };
        stream.set_nodelay(true)?;
        let address = stream.local_addr()?;
        ring.register_file(socket)?;
        Ok(Connection {
            index,
            stream,
            address,
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            session: Session::default(),
            is_sending: false,
            is_receiving: false,
            is_broken: false,
        })
    }

    /// Takes the requests that have arrived, and starts a send and a receive if it can. It may be called at any time.
    pub fn advance(&mut self, ring: &mut Ring, log: &mut Log) -> Option<Wait> {
        self.try_advance(ring, log).unwrap_or_else(|error| {
            eprintln!("connection: {error}");
            self.disconnect();
            None
        })
    }

    fn try_advance(&mut self, ring: &mut Ring, log: &mut Log) -> io::Result<Option<Wait>> {
        let is_lockstep = ring.techniques().is_lockstep();
        let is_backlogged = is_lockstep || self.outbox.queued.len() > QUEUED_BYTES_MAX;
        if self.is_broken || (self.is_sending && is_backlogged) {
            return Ok(None);
        }
        let wait = self.take_requests(log)?;
        if is_lockstep && (wait.is_some() || self.outbox.is_held()) {
            return Ok(wait);
        }
        self.send(ring)?;
        if !(is_lockstep && self.is_sending) {
            self.receive(ring)?;
        }
        Ok(wait)
    }

    fn take_requests(&mut self, log: &mut Log) -> io::Result<Option<Wait>> {
        let mut taken = 0;
        let wait = loop {
            let out = &mut self.outbox.queued;
            self.session.poll(log, out)?;
            if self.session.is_waiting() {
                break Some(Wait::Records);
            }
            let unread = &self.inbox.bytes[taken..self.inbox.filled];
            let Some(frame) = wire::frame_end(unread)?.and_then(|end| unread.get(..end)) else { break None };
            match wire::read(frame)? {
                Request::Produce(produce) if !log.has_room(&produce) => {
                    report::APPEND_STALLS.add(1);
                    break Some(Wait::BufferSpace);
                }
                Request::Produce(produce) => {
                    let start = out.len();
                    produce.acknowledge(log.append(&produce, self.index)?, out);
                    self.outbox.hold(start);
                }
                Request::Fetch(fetch) => self.session.begin(&fetch, &mut log.tail)?,
                Request::Other(other) => {
                    other.respond(
                        self.address,
                        |topic, index| log.tail.readable_offsets(topic, index),
                        out,
                    )?;
                }
            }
            taken += frame.len();
        };
        if taken > 0 {
            self.inbox.consume(taken);
        }
        Ok(wait)
    }

    /// Submits a receive for the rest of the current frame or for the next one, unless a whole frame waits.
    fn receive(&mut self, ring: &mut Ring) -> io::Result<()> {
        if self.is_receiving || self.inbox.whole_frame()?.is_some() {
            return Ok(());
        }
        let lacks = self.inbox.make_room()?;
        let room = &mut self.inbox.bytes[self.inbox.filled..];
        // SAFETY: the inbox is on the heap. It has no whole frame, so nothing changes it until this receive
        // completes, and the connection is not closed before its last completion.
        unsafe { ring.receive(self.stream.as_raw_fd(), self.index, room, lacks) }
        self.is_receiving = true;
        Ok(())
    }

    /// Handles the completion of a receive.
    pub fn received(&mut self, ring: &mut Ring, finished: Finished) {
        self.is_receiving = finished.has_more();
        if ring.techniques().skip_send_completions {
            self.is_sending = false;
        }
        match finished.result() {
            Ok(1..) => ring.deliver(finished, &mut self.inbox),
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {}
            _ => self.disconnect(),
        }
        if self.inbox.filled > UNREAD_BYTES_MAX {
            self.disconnect();
        }
    }

    /// Sends the responses that are not held, from where the last send ended.
    fn send(&mut self, ring: &mut Ring) -> io::Result<()> {
        let unsent = if self.is_sending { &[] } else { self.outbox.unsent() };
        let (socket, bytes @ 1..) = (self.stream.as_raw_fd(), unsent.len()) else { return Ok(()) };
        if ring.techniques().skip_send_completions {
            let lacks = self.inbox.make_room()?;
            let room = &mut self.inbox.bytes[self.inbox.filled..];
            // SAFETY: both buffers are on the heap. In lockstep, no other receive is in flight, and the
            // connection does nothing while it is sending.
            unsafe { ring.send_then_receive(socket, self.index, unsent, room, lacks) }
            self.outbox.mark_sent(bytes);
        } else {
            // SAFETY: the bytes are on the heap, and untouched while the connection is sending.
            unsafe { ring.send(socket, self.index, unsent) }
        }
        self.is_sending = true;
        Ok(())
    }

    /// Handles the completion of a send.
    pub fn sent(&mut self, ring: &Ring, finished: Finished) {
        self.is_sending = false;
        match finished.result() {
            Ok(bytes @ 1..) if !ring.techniques().skip_send_completions => {
                self.outbox.mark_sent(bytes as usize)
            }
            _ => self.disconnect(),
        }
    }

    /// Makes the send and the receive in flight complete.
    fn disconnect(&mut self) {
        self.is_broken = true;
        // An error means that the peer has gone, which ends them as well.
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// Whether it is disconnected, and neither the kernel nor a commit group refers to it.
    pub fn has_ended(&self) -> bool {
        self.is_broken && !self.is_sending && !self.is_receiving && !self.outbox.is_held()
    }

    pub fn close(self, ring: &mut Ring) {
        ring.unregister_file(self.stream.as_raw_fd());
    }
}
