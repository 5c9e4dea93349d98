//! A TLS connection that is encrypted in user space, on its shard.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};

use bytes::{Buf, Bytes, BytesMut};
use rustls::Connection;
use thalweg_engine_core::reactor::Socket;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_security::records;

use super::handshake::Established;
use crate::bounds::{TLS_RECEIVE_BYTES, TLS_SEND_BUFFER_BYTES, TLS_SEND_BYTES};

/// A TLS connection. Receives and sends may be under way at the same time.
pub struct TlsStream {
    socket: Socket,
    session: RefCell<Connection>,
    plain: RefCell<Plain>,
    /// The receive buffer for encrypted bytes.
    raw: Cell<BytesMut>,
    /// The peer has sent `close_notify`.
    is_closed: Cell<bool>,
    /// Serializes sends, so that TLS records leave in the order in which they were encrypted.
    sending: Semaphore,
    client_name: Option<String>,
}

/// Buffers decrypted data for the caller of `recv`.
#[derive(Default)]
struct Plain {
    /// Decrypted bytes that did not fit into the caller's buffer.
    kept: BytesMut,
}

impl Plain {
    /// Moves buffered bytes to `buf`, until `buf` is `end` bytes long.
    fn drain_into(&mut self, buf: &mut BytesMut, end: usize) {
        let count = self.kept.len().min(end - buf.len());
        buf.extend_from_slice(&self.kept.split_to(count));
    }

    /// Appends newly decrypted bytes to `buf` until it is `end` bytes long, and buffers the rest.
    fn append_or_keep(&mut self, some: &[u8], buf: &mut BytesMut, end: usize) {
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

    /// Like [`Socket::recv`].
    pub async fn recv(&self, mut buf: BytesMut, max: usize) -> (io::Result<usize>, BytesMut) {
        let before = buf.len();
        let end = buf.capacity().min(before.saturating_add(max));
        loop {
            self.plain.borrow_mut().drain_into(&mut buf, end);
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
                feed(&mut self.session.borrow_mut(), &raw, |some| plain.append_or_keep(some, &mut buf, end))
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

    /// Like [`Socket::send_counting`]. It counts plaintext bytes.
    ///
    /// # Errors
    /// The same as for [`Socket::send_counting`].
    pub async fn send_counting(&self, data: Vec<Bytes>, mut sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        let mut data = VecDeque::from(data);
        while !data.is_empty() {
            let _lock = self.sending.acquire(1).await;
            let (records, mut unsent) = encrypt(&mut self.session.borrow_mut(), &mut data)?;
            let count = |bytes| sent_bytes(unsent.subtract(bytes));
            self.socket.send_counting(records, !data.is_empty(), count).await?;
        }
        Ok(())
    }

    /// Sends `close_notify`.
    pub async fn close(&self) {
        self.session.borrow_mut().send_close_notify();
        // Ignore errors: the peer may have disconnected already.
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

/// The unsent bytes of one send, counted as plaintext and as ciphertext.
#[derive(Default)]
struct Unsent {
    plain_bytes: usize,
    encrypted_bytes: usize,
}

impl Unsent {
    /// Returns the plaintext bytes that count as sent now, so that the progress of a slow client shows within a send.
    fn subtract(&mut self, encrypted_bytes: usize) -> usize {
        self.encrypted_bytes = self.encrypted_bytes.saturating_sub(encrypted_bytes);
        let sent = self.plain_bytes.saturating_sub(self.encrypted_bytes);
        self.plain_bytes -= sent;
        sent
    }
}

/// Encrypts up to [`TLS_SEND_BYTES`] from the front of `data`.
fn encrypt(session: &mut Connection, data: &mut VecDeque<Bytes>) -> io::Result<(Vec<Bytes>, Unsent)> {
    let (mut records, mut unsent) = (Vec::new(), Unsent::default());
    while unsent.plain_bytes < TLS_SEND_BYTES && !data.is_empty() {
        unsent.plain_bytes += write_front(session, data)?;
        let buffer = pending(session);
        unsent.encrypted_bytes += buffer.len();
        records.extend((!buffer.is_empty()).then_some(buffer));
    }
    Ok((records, unsent))
}

/// Encrypts up to [`TLS_SEND_BUFFER_BYTES`] from the front of `data`, and returns their number. It takes one vectored write, because each
/// write ends a TLS record, and a response for many partitions has many small pieces.
fn write_front(session: &mut Connection, data: &mut VecDeque<Bytes>) -> io::Result<usize> {
    let (mut parts, mut room) = (Vec::new(), TLS_SEND_BUFFER_BYTES);
    for piece in &*data {
        let some = &piece[..piece.len().min(room)];
        parts.push(IoSlice::new(some));
        room -= some.len();
        if room == 0 {
            break;
        }
    }
    let written = session.writer().write_vectored(&parts)?;
    if written == 0 && room < TLS_SEND_BUFFER_BYTES {
        return Err(io::ErrorKind::WriteZero.into());
    }
    let mut left = written;
    while let Some(piece) = data.pop_front_if(|piece| piece.len() <= left) {
        left -= piece.len();
    }
    if let Some(piece) = data.front_mut() {
        piece.advance(left);
    }
    Ok(written)
}

/// Decrypts `raw` and returns whether it ended with `close_notify`.
pub(super) fn feed(session: &mut Connection, raw: &[u8], take: impl FnMut(&[u8])) -> io::Result<bool> {
    match session {
        Connection::Client(session) => records::decrypt(session, raw, take),
        Connection::Server(session) => records::decrypt(session, raw, take),
    }
}

/// Takes the TLS records that are waiting to be sent.
pub(super) fn pending(session: &mut Connection) -> Bytes {
    match session {
        Connection::Client(session) => records::pending(session).into(),
        Connection::Server(session) => records::pending(session).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::rig;

    fn connected() -> (Connection, Connection) {
        let (client, server) = rig::sides(rig::suites()[0]);
        let (mut client, mut server) = (Connection::from(client), Connection::from(server));
        server.set_buffer_limit(None);
        while client.is_handshaking() || server.is_handshaking() || server.wants_write() {
            feed(&mut server, &pending(&mut client), |_| ()).unwrap();
            feed(&mut client, &pending(&mut server), |_| ()).unwrap();
        }
        (client, server)
    }

    #[test]
    fn a_large_response_is_encrypted_in_bounded_sends_and_arrives_unchanged() {
        let (mut client, mut server) = connected();
        let plain: Bytes = (0..TLS_SEND_BYTES + 100).map(|index| (index % 251) as u8).collect();
        let mut data = VecDeque::from([plain.slice(..7), Bytes::new(), plain.slice(7..), Bytes::new()]);
        let (mut received, mut sends) = (Vec::new(), Vec::new());
        while !data.is_empty() {
            let (records, unsent) = encrypt(&mut server, &mut data).unwrap();
            assert_eq!(unsent.encrypted_bytes, records.iter().map(Bytes::len).sum::<usize>());
            sends.push((unsent.plain_bytes, records.len()));
            feed(&mut client, &records.concat(), |some| received.extend_from_slice(some)).unwrap();
        }
        assert_eq!(sends, [(TLS_SEND_BYTES, TLS_SEND_BYTES / TLS_SEND_BUFFER_BYTES), (100, 1)]);
        assert!(received == plain);
    }

    #[test]
    fn records_are_decrypted_wherever_a_receive_ends() {
        let plain: Bytes = (0..100_000).map(|index| (index % 251) as u8).collect();
        for step in [3, 4096, 16_406, 18_437, 70_000] {
            let (mut client, mut server) = connected();
            let (records, _) = encrypt(&mut server, &mut VecDeque::from([plain.clone()])).unwrap();
            let mut received = Vec::new();
            for raw in records.concat().chunks(step) {
                feed(&mut client, raw, |some| received.extend_from_slice(some)).unwrap();
            }
            assert!(received == plain, "{step}");
        }
    }

    #[test]
    fn a_record_that_is_larger_than_tls_allows_is_an_error() {
        let (mut client, _server) = connected();
        let raw = [&[23, 3, 3, 0xff, 0xff][..], &[0; 0xffff]].concat();
        assert!(feed(&mut client, &raw, |_| ()).is_err());
    }

    #[test]
    fn a_partial_send_counts_as_progress_and_only_the_last_byte_completes_it() {
        let mut unsent = Unsent { plain_bytes: 1000, encrypted_bytes: 1022 };
        assert_eq!([10, 500, 511, 1].map(|bytes| unsent.subtract(bytes)), [0, 488, 511, 1]);
    }

    #[test]
    fn recv_returns_at_most_the_requested_bytes_and_buffers_the_rest() {
        let (mut plain, mut first, mut second) = (Plain::default(), BytesMut::new(), BytesMut::new());
        plain.append_or_keep(b"abc", &mut first, 4);
        plain.append_or_keep(b"def", &mut first, 4);
        plain.drain_into(&mut first, 4);
        assert_eq!(&first[..], b"abcd");
        plain.drain_into(&mut second, 9);
        assert_eq!(&second[..], b"ef");
    }

    #[test]
    fn small_pieces_share_their_records() {
        let (mut client, mut server) = connected();
        let pieces = Vec::from_iter((0..100).map(|index| Bytes::from(vec![index; 100])));
        let (records, unsent) = encrypt(&mut server, &mut VecDeque::from(pieces.clone())).unwrap();
        assert!(unsent.encrypted_bytes - unsent.plain_bytes < 32, "more than one record");
        let mut received = Vec::new();
        feed(&mut client, &records.concat(), |some| received.extend_from_slice(some)).unwrap();
        assert!(received == pieces.concat());
    }
}
