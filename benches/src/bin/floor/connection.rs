//! Client connections. Each reads the requests that have arrived, waits for their commit, sends the
//! responses, and only then reads more.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd};

use nix::libc;
use slab::Slab;
use thalweg_benches::inbox::Inbox;

use crate::ring::{Finished, Ring};

/// A multishot receive cannot apply backpressure, so a connection with more unread bytes than this is closed.
const UNREAD_BYTES_MAX: usize = 64 << 20;

pub struct Connection {
    stream: TcpStream,
    /// The local address that the client connected to.
    pub address: SocketAddr,
    pub inbox: Inbox,
    /// Pending responses. Each is appended when its batch joins a group, and all are sent once every batch is
    /// committed.
    pub replies: Vec<u8>,
    sent: usize,
    is_sending: bool,
    is_receiving: bool,
    /// Requests of this connection that are not committed yet.
    pub uncommitted: usize,
    /// Whether the first frame in the inbox waits for buffer space, and will be retried.
    pub is_parked: bool,
    /// Whether the client has disconnected or sent an unsupported request. The connection is closed once none
    /// of its batches is in a group.
    pub is_broken: bool,
}

impl Connection {
    /// Whether the connection waits for a commit, for buffer space or for a send.
    pub fn is_busy(&self) -> bool {
        self.uncommitted > 0 || self.is_parked || self.is_sending
    }
}

#[derive(Default)]
pub struct Connections {
    pub all: Slab<Connection>,
}

impl Connections {
    /// Takes over a socket that the kernel accepted, and returns its index.
    ///
    /// # Errors
    /// The same as for setsockopt(2) and [`Ring::register_file`].
    pub fn open(&mut self, ring: &mut Ring, socket: i32) -> io::Result<usize> {
        // SAFETY: accept has just returned this descriptor, so nothing else owns it.
        let stream = unsafe { TcpStream::from_raw_fd(socket) };
        stream.set_nodelay(true)?;
        let address = stream.local_addr()?;
        ring.register_file(socket)?;
        Ok(self.all.insert(Connection {
            stream,
            address,
            inbox: Inbox::default(),
            replies: Vec::new(),
            sent: 0,
            is_sending: false,
            is_receiving: false,
            uncommitted: 0,
            is_parked: false,
            is_broken: false,
        }))
    }

    /// Submits a receive for the rest of the current frame or for the next one, unless a receive is in flight.
    ///
    /// # Errors
    /// A frame that is too large; the connection must close.
    pub fn receive(&mut self, ring: &mut Ring, index: usize) -> io::Result<()> {
        let connection = &mut self.all[index];
        if connection.is_receiving {
            return Ok(());
        }
        let lacks = connection.inbox.make_room()?;
        let filled = connection.inbox.filled;
        let room = &mut connection.inbox.bytes[filled..];
        // SAFETY: the inbox is on the heap. The connection does nothing until this receive completes, and is
        // not closed before its last completion.
        unsafe { ring.receive(connection.stream.as_raw_fd(), index, room, lacks) }
        connection.is_receiving = true;
        Ok(())
    }

    /// Handles the completion of a receive.
    pub fn received(&mut self, ring: &mut Ring, finished: Finished) {
        let connection = &mut self.all[finished.index];
        connection.is_receiving = finished.has_more();
        if ring.skips_send_completions() && std::mem::take(&mut connection.is_sending) {
            connection.replies.clear();
        }
        match finished.result() {
            Ok(1..) => ring.deliver(finished, &mut connection.inbox),
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {}
            _ => connection.is_broken = true,
        }
        if connection.inbox.filled > UNREAD_BYTES_MAX {
            connection.is_broken = true;
            // An error means that the peer has gone, which ends the receive as well.
            let _ = connection.stream.shutdown(Shutdown::Both);
        }
    }

    /// Sends the replies from where the last send ended.
    ///
    /// # Errors
    /// The same as for [`receive`](Self::receive), before anything is submitted.
    pub fn send(&mut self, ring: &mut Ring, index: usize) -> io::Result<()> {
        let connection = &mut self.all[index];
        let (socket, unsent) = (connection.stream.as_raw_fd(), &connection.replies[connection.sent..]);
        if ring.skips_send_completions() {
            let lacks = connection.inbox.make_room()?;
            let room = &mut connection.inbox.bytes[connection.inbox.filled..];
            // SAFETY: both buffers are on the heap, and untouched while the connection is sending.
            unsafe { ring.send_then_receive(socket, index, unsent, room, lacks) }
        } else {
            // SAFETY: the replies are on the heap, and untouched while the connection is sending.
            unsafe { ring.send(socket, index, unsent) }
        }
        connection.is_sending = true;
        Ok(())
    }

    /// Handles the completion of a send.
    pub fn sent(&mut self, ring: &Ring, finished: Finished) {
        let connection = &mut self.all[finished.index];
        connection.is_sending = false;
        match finished.result() {
            Ok(bytes @ 1..) if !ring.skips_send_completions() => connection.sent += bytes as usize,
            _ => connection.is_broken = true,
        }
        if connection.sent >= connection.replies.len() {
            connection.replies.clear();
            connection.sent = 0;
        }
    }

    /// Closes a connection that is not busy. If a multishot receive is in flight, this only ends that receive.
    pub fn close(&mut self, ring: &mut Ring, index: usize) {
        let connection = &self.all[index];
        if connection.is_receiving {
            // An error means that the peer has gone, which ends the receive as well.
            let _ = connection.stream.shutdown(Shutdown::Both);
            return;
        }
        ring.unregister_file(connection.stream.as_raw_fd());
        drop(self.all.remove(index));
    }
}
