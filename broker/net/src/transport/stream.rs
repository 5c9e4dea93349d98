//! A TLS connection that is encrypted in user space, on its shard.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};

use bytes::{Bytes, BytesMut};
use rustls::Connection;
use thalweg_engine::reactor::Socket;
use thalweg_engine::reactor::sync::Semaphore;
use thalweg_security::records;

use super::handshake::Established;
use crate::bounds::{TLS_RECEIVE_BYTES, TLS_SEND_BYTES};

/// A TLS connection. Receives and sends may be under way at the same time.
pub struct TlsStream {
    socket: Socket,
    session: RefCell<Connection>,
    plain: RefCell<Plain>,
    /// Room for what the socket brings.
    raw: Cell<BytesMut>,
    /// The other side has sent `close_notify`.
    is_closed: Cell<bool>,
    /// Records leave in the order in which they were made.
    sending: Semaphore,
    client_name: Option<String>,
}

/// What was decrypted, on its way to who receives it.
#[derive(Default)]
struct Plain {
    /// For which there was no room.
    kept: BytesMut,
}

impl Plain {
    /// Gives what was kept to `buf`, until that is `end` bytes long.
    fn give(&mut self, buf: &mut BytesMut, end: usize) {
        let count = self.kept.len().min(end - buf.len());
        buf.extend_from_slice(&self.kept.split_to(count));
    }

    /// The same with what has just come behind it.
    fn pass(&mut self, some: &[u8], buf: &mut BytesMut, end: usize) {
        let (fits, rest) = some.split_at(some.len().min(end - buf.len()));
        buf.extend_from_slice(fits);
        self.kept.extend_from_slice(rest);
    }
}

impl TlsStream {
    /// Continues a connection after its handshake.
    pub(super) fn new(established: Established, client_name: Option<String>) -> TlsStream {
        let Established { socket, session, kept, is_closed, .. } = established;
        TlsStream {
            socket,
            session: RefCell::new(session),
            plain: RefCell::new(Plain { kept }),
            raw: Cell::default(),
            is_closed: Cell::new(is_closed),
            sending: Semaphore::new(1),
            client_name,
        }
    }

    /// The principal from the client's certificate, if it has presented one.
    pub fn client_name(&self) -> Option<&String> {
        self.client_name.as_ref()
    }

    /// As [`Socket::recv`].
    pub async fn recv(&self, mut buf: BytesMut, max: usize) -> (io::Result<usize>, BytesMut) {
        let before = buf.len();
        let end = buf.capacity().min(before.saturating_add(max));
        loop {
            self.plain.borrow_mut().give(&mut buf, end);
            if buf.len() > before || self.is_closed.get() {
                return (Ok(buf.len() - before), buf);
            }
            let mut raw = self.raw.take();
            raw.clear();
            raw.reserve(TLS_RECEIVE_BYTES);
            let (result, raw) = self.socket.recv(raw, TLS_RECEIVE_BYTES).await;
            match result {
                Ok(0) | Err(_) => return (result, buf),
                Ok(_) => {}
            }
            let fed = {
                let mut plain = self.plain.borrow_mut();
                feed(&mut self.session.borrow_mut(), &raw, |some| plain.pass(some, &mut buf, end))
            };
            self.raw.set(raw);
            // Sends the reply to a key update, or the alert for a protocol error.
            let flushed = self.flush().await;
            match fed.and_then(|is_closed| flushed.map(|()| is_closed)) {
                Ok(is_closed) => self.is_closed.set(is_closed),
                Err(error) => return (Err(error), buf),
            }
        }
    }

    /// As [`Socket::send_counting`]; it counts plaintext bytes.
    ///
    /// # Errors
    /// As there.
    pub async fn send_counting(&self, data: Vec<Bytes>, mut sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        let mut data = data.into_iter().peekable();
        while data.peek().is_some() {
            let lock = self.sending.acquire(1).await;
            let mut count = 0;
            let records = {
                let mut session = self.session.borrow_mut();
                while let Some(piece) = data.peek_mut().filter(|_| count < TLS_SEND_BYTES) {
                    let some = piece.split_to(piece.len().min(TLS_SEND_BYTES - count));
                    session.writer().write_all(&some)?;
                    count += some.len();
                    if piece.is_empty() {
                        data.next();
                    }
                }
                pending(&mut session)
            };
            self.socket.send_all(vec![records], data.peek().is_some()).await?;
            drop(lock);
            sent_bytes(count);
        }
        Ok(())
    }

    /// Sends `close_notify`.
    pub async fn close(&self) {
        self.session.borrow_mut().send_close_notify();
        // It may be gone already.
        let _sent = self.flush().await;
    }

    async fn flush(&self) -> io::Result<()> {
        if !self.session.borrow().wants_write() {
            return Ok(());
        }
        let _lock = self.sending.acquire(1).await;
        let records = pending(&mut self.session.borrow_mut());
        if records.is_empty() { Ok(()) } else { self.socket.send_all(vec![records], false).await }
    }
}

/// Decrypts `raw` and returns whether it ended with `close_notify`.
pub(super) fn feed(session: &mut Connection, raw: &[u8], take: impl FnMut(&[u8])) -> io::Result<bool> {
    match session {
        Connection::Client(session) => records::decrypt(session, raw, take),
        Connection::Server(session) => records::decrypt(session, raw, take),
    }
}

/// Records that are to be sent.
pub(super) fn pending(session: &mut Connection) -> Bytes {
    match session {
        Connection::Client(session) => records::pending(session).into(),
        Connection::Server(session) => records::pending(session).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_receives_gets_no_more_than_was_asked_for_and_nothing_is_lost() {
        let (mut plain, mut first, mut second) = (Plain::default(), BytesMut::new(), BytesMut::new());
        plain.pass(b"abc", &mut first, 4);
        plain.pass(b"def", &mut first, 4);
        plain.give(&mut first, 4);
        assert_eq!(&first[..], b"abcd");
        plain.give(&mut second, 9);
        assert_eq!(&second[..], b"ef");
    }
}
