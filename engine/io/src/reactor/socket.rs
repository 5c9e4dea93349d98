//! Connected sockets: accept, connect, receive, send everything, hand over to another shard.

use std::cell::OnceCell;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};

use super::file::count;
use super::op::unexpected;
use super::turn::Io;
use crate::bounds::{VISIT_SEND_BYTES_MAX, ZERO_COPY_BYTES_MIN, ZERO_COPY_RESPONSE_BYTES_MAX};
use crate::io::{
    Buffer, ListenerId, Op, Outcome, RecordType, SharedFile, SocketId, TlsKey, ZeroCopyConnection,
};

/// A connection of this shard; dropping it closes it.
pub struct Socket {
    io: Io,
    id: Option<SocketId>,
    /// The TLS record type of sends, if kernel TLS is on.
    record: Option<RecordType>,
    /// The zero-copy state, created at the first send that is large enough.
    zero_copy: OnceCell<Rc<ZeroCopyConnection>>,
}

impl Io {
    /// Waits for a connection.
    ///
    /// # Errors
    /// As accept(2).
    pub async fn accept(&self, listener: ListenerId) -> io::Result<(Socket, SocketAddr)> {
        match self.submit(Op::Accept { listener }).await.result? {
            Outcome::Accepted(id, peer) => Ok((self.adopt(id), peer)),
            other => Err(unexpected(other)),
        }
    }

    /// Opens a connection. The caller should set a timeout ([`Io::timeout`]), because the kernel retries for minutes.
    ///
    /// # Errors
    /// As connect(2).
    pub async fn connect(&self, address: SocketAddr) -> io::Result<Socket> {
        match self.submit(Op::Connect { address }).await.result? {
            Outcome::Connected(id) => Ok(self.adopt(id)),
            other => Err(unexpected(other)),
        }
    }

    /// Takes over a connection that another shard gave up with [`Socket::into_id`].
    pub fn adopt(&self, id: SocketId) -> Socket {
        Socket { io: self.clone(), id: Some(id), record: None, zero_copy: OnceCell::new() }
    }
}

impl Socket {
    fn id(&self) -> SocketId {
        match self.id {
            Some(id) => id,
            None => unreachable!("given up only by functions that take self"),
        }
    }

    /// Appends up to `max` (at least 1) bytes to `buf`, within the spare capacity that the caller has
    /// reserved. `Ok(0)` means that the peer has closed. If the future is dropped, the buffer and any bytes
    /// received into it are lost, so drop it only to abandon the connection.
    pub async fn recv(&self, buf: BytesMut, max: usize) -> (io::Result<usize>, BytesMut) {
        assert!(max > 0 && buf.capacity() > buf.len(), "receive into no space");
        let completion = self.io.submit(Op::Recv { socket: self.id(), buf, max }).await;
        let Buffer::Stream(buf) = completion.buffer else {
            panic!("the driver kept the buffer of a receive")
        };
        (count(completion.result), buf)
    }

    /// Sends all of `data`, in order. Set `more` if further data follows at once, so that the kernel may hold
    /// back a short packet (MSG_MORE).
    ///
    /// # Errors
    /// As send(2); the connection is of no use afterwards.
    pub async fn send_all(&self, data: Vec<Bytes>, more: bool) -> io::Result<()> {
        self.send_counting(data, more, |_| ()).await
    }

    /// Like [`send_all`](Self::send_all), but calls `sent_bytes` with the size of each partial send. Buffers
    /// are released as they are sent.
    ///
    /// # Errors
    /// As send(2); the connection is of no use afterwards.
    pub async fn send_counting(
        &self,
        data: Vec<Bytes>,
        more: bool,
        sent_bytes: impl FnMut(usize),
    ) -> io::Result<()> {
        self.send(data, more, self.record, sent_bytes).await
    }

    /// Like [`send_counting`](Self::send_counting), but zero-copy if that is cheaper and the kernel allows
    /// it. It does not wait for the peer's acknowledgement: the driver holds the memory until then.
    ///
    /// # Errors
    /// As send(2); the connection is of no use afterwards.
    pub async fn send_zero_copy(
        &self,
        mut data: Vec<Bytes>,
        mut sent_bytes: impl FnMut(usize),
    ) -> io::Result<()> {
        let connection = self.zero_copy_for(&data);
        while let Some(connection) = connection
            && let Some(buffers) = connection.pin(&data)
        {
            match count(self.io.submit_zero_copy(self.id(), buffers).await.result) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => {
                    sent_bytes(sent);
                    data = skip(data, sent);
                }
                Err(error) => connection.fall_back_after(error)?,
            }
        }
        self.send(data, false, self.record, sent_bytes).await
    }

    /// See [`Driver::send_file`](crate::io::Driver::send_file). Returns 0 if the socket is full.
    pub fn send_file(&self, file: &SharedFile, range: Range<u64>) -> io::Result<usize> {
        match self.io.driver().send_file(self.id(), file, range) {
            // Another program has truncated the file.
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            sent => sent,
        }
    }

    /// Waits until the socket is writable.
    pub async fn writable(&self) -> io::Result<()> {
        self.io.submit_writable(self.id()).await.result.map(drop)
    }

    /// None if all of `data` is to be copied. Kernel TLS always copies, as it encrypts.
    fn zero_copy_for(&self, data: &[Bytes]) -> Option<&Rc<ZeroCopyConnection>> {
        let bytes = data.iter().map(Bytes::len).sum();
        let qualifies = (ZERO_COPY_BYTES_MIN..=ZERO_COPY_RESPONSE_BYTES_MAX).contains(&bytes)
            && self.record.is_none()
            && self.io.driver().has_zero_copy();
        qualifies.then(|| self.zero_copy.get_or_init(|| ZeroCopyConnection::new(self.io.zero_copy())))
    }

    async fn send(
        &self,
        mut data: Vec<Bytes>,
        more: bool,
        record: Option<RecordType>,
        mut sent_bytes: impl FnMut(usize),
    ) -> io::Result<()> {
        let mut rest: usize = data.iter().map(Bytes::len).sum();
        while rest > 0 {
            let on_visit = || self.io.driver().send_while_asleep(self.id(), &data, more, record);
            let sent = match (rest <= VISIT_SEND_BYTES_MAX).then(on_visit).flatten() {
                Some(sent) => sent?,
                None => {
                    let op = Op::Send { socket: self.id(), data: data.clone(), more, record };
                    count(self.io.submit(op).await.result)?
                }
            };
            if sent == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            sent_bytes(sent);
            rest = rest.saturating_sub(sent);
            data = skip(data, sent);
        }
        Ok(())
    }

    /// Prepares the connection for kernel TLS; see [`Driver::offer_tls`](crate::io::Driver::offer_tls).
    ///
    /// # Errors
    /// As the driver's method. The connection stays usable in any case.
    pub fn prepare_kernel_tls(&self) -> io::Result<()> {
        self.io.driver().offer_tls(self.id())
    }

    /// Turns on kernel TLS in both directions; see [`Driver::encrypt`](crate::io::Driver::encrypt). No
    /// operation may be in flight.
    ///
    /// # Errors
    /// As the driver's method. The connection is unusable afterwards.
    pub fn enable_kernel_tls(&mut self, sends: &TlsKey, receives: &TlsKey) -> io::Result<()> {
        self.io.driver().encrypt(self.id(), sends, receives)?;
        self.record = Some(RecordType::DATA);
        Ok(())
    }

    /// Under kernel TLS, reads the control record that made a receive fail with EIO, or several records of that type.
    ///
    /// # Errors
    /// As recvmsg(2).
    pub fn read_tls_control_record(&self) -> io::Result<(RecordType, Vec<u8>)> {
        self.io.driver().take_record(self.id())
    }

    /// Under kernel TLS, sends a control record, such as an alert.
    ///
    /// # Errors
    /// As send(2).
    pub async fn send_record(&self, record: RecordType, body: Bytes) -> io::Result<()> {
        self.send(vec![body], false, Some(record), |_| ()).await
    }

    /// Closes the connection; receives and sends in flight end.
    pub fn close(self) {
        drop(self);
    }

    /// Releases the connection without closing it, for another shard to [`Io::adopt`]. No operation may be in
    /// flight, and kernel TLS must be off.
    pub fn into_id(mut self) -> SocketId {
        let id = self.id();
        self.id = None;
        self.io.driver().release_socket(id);
        id
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Some(socket) = self.id {
            self.io.submit_detached(Op::CloseSocket { socket });
        }
    }
}

/// What is left of `data` after its first `bytes`.
fn skip(mut data: Vec<Bytes>, mut bytes: usize) -> Vec<Bytes> {
    let whole = data.iter().take_while(|part| {
        let passed = part.len() <= bytes;
        if passed {
            bytes -= part.len();
        }
        passed
    });
    let whole = whole.count();
    data.drain(..whole);
    if let Some(first) = data.first_mut() {
        first.advance(bytes);
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sent_bytes_are_skipped_across_buffer_boundaries() {
        let parts = || vec![Bytes::from("ab"), Bytes::new(), Bytes::from("cde"), Bytes::from("f")];
        for sent in 0..=6 {
            let left: Vec<u8> = skip(parts(), sent).concat();
            assert_eq!(left, b"abcdef"[sent..]);
        }
    }
}
