//! A broker connection on the worker's runtime. It sends whole requests and receives whole response frames,
//! with TLS if the listener uses it.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use rustls::ClientConnection;
use thalweg_security::client::{AuthenticationFailure, Stream};
use thalweg_security::{Protocol, records};
use tokio::sync::oneshot;

use crate::access::{Access, CONNECT_TIMEOUT};
use crate::driver::{Driver, Socket};

const READ_BYTES_FIRST: usize = 64 * 1024;
/// The size of one read of encrypted bytes.
const RECORDS_BYTES: usize = 256 * 1024;
/// The size limit of a response. No valid response to this program's requests is larger.
const FRAME_BYTES_MAX: usize = 256 << 20;

/// Keys and state of a connection with TLS.
type Session = Rc<RefCell<ClientConnection>>;

/// The sending side; clones share the socket.
#[derive(Clone)]
pub struct Connection {
    stream: Rc<Socket>,
    session: Option<Session>,
    /// [`close`](Self::close) was called on this or a clone.
    is_closed: Rc<Cell<bool>>,
}

impl Connection {
    pub async fn open(driver: Driver, address: SocketAddr, access: &Arc<Access>) -> io::Result<Self> {
        if access.protocol() != Protocol::Plaintext {
            return Self::open_secured(driver, address, access.clone()).await;
        }
        let connect = tokio::time::timeout(CONNECT_TIMEOUT, Socket::connect(driver, address));
        let stream = connect.await.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(Self { stream: Rc::new(stream), session: None, is_closed: Rc::default() })
    }

    /// Connects on a separate thread, because a handshake would block the worker's other connections for milliseconds.
    async fn open_secured(driver: Driver, address: SocketAddr, access: Arc<Access>) -> io::Result<Self> {
        let (result_sender, result_receiver) = oneshot::channel();
        std::thread::Builder::new().name("handshake".into()).spawn(move || {
            // The receiver is gone if the run has ended in the meantime.
            let _ignored = result_sender.send(access.connect(address));
        })?;
        let opened =
            result_receiver.await.map_err(|_gone| io::Error::other("the handshake was aborted"))??;
        let (socket, session) = match opened {
            Stream::Plain(socket) => (socket, None),
            Stream::Tls(stream) => (stream.sock, Some(stream.conn)),
        };
        socket.set_read_timeout(None)?;
        let session = session.map(|mut session| {
            // A request is encrypted as a whole.
            session.set_buffer_limit(None);
            Rc::new(RefCell::new(session))
        });
        Ok(Self { stream: Rc::new(Socket::from_std(driver, socket)?), session, is_closed: Rc::default() })
    }

    /// Sends `range` of `buffer`, and returns the buffer even after an error.
    pub async fn send(&self, buffer: Vec<u8>, range: Range<usize>) -> (io::Result<()>, Vec<u8>) {
        let Some(session) = &self.session else {
            return self.stream.write_all(buffer, range).await;
        };
        let sealed = seal(&mut session.borrow_mut(), &buffer[range]);
        let result = match sealed {
            Ok(records) => {
                let all = 0..records.len();
                self.stream.write_all(records, all).await.0
            }
            Err(error) => Err(error),
        };
        (result, buffer)
    }

    /// Shuts down both directions, which also ends pending reads and writes.
    pub fn close(&self) {
        self.is_closed.set(true);
        // The peer may have closed first, so the error is ignored.
        let _already_closed = self.stream.shutdown();
    }

    pub fn frames(&self) -> Frames {
        let encrypted = self.session.clone().map(|session| Encrypted { session, raw: Vec::new() });
        Frames {
            stream: self.stream.clone(),
            is_closed: self.is_closed.clone(),
            encrypted,
            buffer: Vec::with_capacity(READ_BYTES_FIRST),
            start: 0,
        }
    }
}

fn seal(session: &mut ClientConnection, plain: &[u8]) -> io::Result<Vec<u8>> {
    session.writer().write_all(plain)?;
    Ok(records::pending(session))
}

/// Splits the received bytes into frames. Memory grows with the bytes received, never with a declared length.
pub struct Frames {
    stream: Rc<Socket>,
    is_closed: Rc<Cell<bool>>,
    encrypted: Option<Encrypted>,
    buffer: Vec<u8>,
    start: usize,
}

/// The bytes received on a TLS connection, before decryption.
struct Encrypted {
    session: Session,
    raw: Vec<u8>,
}

impl Frames {
    /// The next frame without its length prefix; `None` when the peer closed between frames.
    pub async fn next(&mut self) -> io::Result<Option<&[u8]>> {
        loop {
            if let Some(range) = self.buffered()? {
                self.start = range.end;
                return Ok(Some(&self.buffer[range]));
            }
            let is_more = match self.read_more().await {
                // If the broker writes after our shutdown (as TLS does when closing), the kernel resets the
                // connection, and our read fails too.
                Err(_) if self.is_closed.get() => return Ok(None),
                read => read?,
            };
            if !is_more {
                return match self.buffer.len() - self.start {
                    0 => Ok(None),
                    _ => Err(io::ErrorKind::UnexpectedEof.into()),
                };
            }
        }
    }

    /// Whether a whole frame is buffered, so that [`Frames::next`] will not wait.
    pub fn has_buffered(&self) -> bool {
        matches!(self.buffered(), Ok(Some(_)))
    }

    fn buffered(&self) -> io::Result<Option<Range<usize>>> {
        let Some(head) = self.buffer[self.start..].first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_be_bytes(*head) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("invalid response size of {length} bytes")));
        }
        let range = self.start + 4..self.start + 4 + length;
        Ok((range.end <= self.buffer.len()).then_some(range))
    }

    async fn read_more(&mut self) -> io::Result<bool> {
        if self.start > 0 {
            let length = self.buffer.len() - self.start;
            self.buffer.copy_within(self.start.., 0);
            self.buffer.truncate(length);
            self.start = 0;
        }
        if let Some(encrypted) = &mut self.encrypted {
            return encrypted.read(&self.stream, &mut self.buffer).await;
        }
        let filled = self.buffer.len();
        if filled == self.buffer.capacity() {
            self.buffer.reserve(filled.max(READ_BYTES_FIRST));
        }
        let (result, buffer) = self.stream.read(std::mem::take(&mut self.buffer)).await;
        self.buffer = buffer;
        Ok(result? > 0)
    }
}

impl Encrypted {
    /// Appends the next decrypted bytes to `plain`. Returns false at the end of the stream.
    async fn read(&mut self, stream: &Socket, plain: &mut Vec<u8>) -> io::Result<bool> {
        let before = plain.len();
        let mut is_over = false;
        while plain.len() == before && !is_over {
            let mut raw = std::mem::take(&mut self.raw);
            raw.clear();
            raw.reserve(RECORDS_BYTES);
            let (result, raw) = stream.read(raw).await;
            self.raw = raw;
            let count = result?;
            let mut session = self.session.borrow_mut();
            let fed =
                records::decrypt(&mut session, &self.raw[..count], |some| plain.extend_from_slice(some));
            is_over = fed.map_err(AuthenticationFailure::explained)? || count == 0;
        }
        Ok(plain.len() > before)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;
    use crate::driver::DriverChoice;

    #[test]
    fn data_from_the_broker_after_a_local_close_is_not_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let speak_late = async |driver| {
            let connection = Connection::open(driver, address, &Arc::default()).await.unwrap();
            let (mut broker, _) = listener.accept().unwrap();
            connection.close();
            // Write until the connection is reset.
            while broker.write(b"goodbye").is_ok() {
                std::thread::sleep(Duration::from_millis(1));
            }
            assert!(connection.frames().next().await.unwrap().is_none());
        };
        for driver in [DriverChoice::Auto.resolve(), Driver::Epoll] {
            driver.block_on(speak_late(driver)).unwrap();
        }
    }
}
