//! Relays one connection between librdkafka and a broker, and re-authenticates between two requests when the
//! SASL session is about to expire (KIP-368).

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustls::ClientConnection;
use thalweg_security::client::{AuthenticationFailure, Credentials, Login, Step, Stream};
use thalweg_security::records;

use super::Route;
use crate::client::{Address, connect};

/// The size of one read, and the amount that may be buffered for the other side before reading pauses.
const READ_BYTES: usize = 256 << 10;
const WAITING_BYTES_MAX: usize = 1 << 20;

/// Like Kafka's clients, re-authenticate after 85 % of the session lifetime.
const fn due_after(lifetime: Duration) -> Duration {
    Duration::from_millis(lifetime.as_millis() as u64 / 100 * 85)
}

pub struct Carrier {
    local: UnixStream,
    broker: TcpStream,
    session: Option<ClientConnection>,
    client_id: String,
    credentials: Option<Credentials>,
    /// When to re-authenticate.
    due: Option<Instant>,
    login: Option<Login>,
    requests: Frames,
    responses: Frames,
    /// The bytes waiting to be written to the broker, in their wire form.
    to_broker: BytesMut,
    to_local: BytesMut,
}

/// A stream of length-prefixed frames.
#[derive(Default)]
struct Frames {
    held: BytesMut,
    /// The bytes of the current frame that have not been forwarded yet.
    left: usize,
}

impl Frames {
    /// The first bytes of the next frame, once the previous frame has been forwarded completely.
    fn head<const N: usize>(&self) -> Option<[u8; N]> {
        self.held.first_chunk().copied().filter(|_| self.left == 0)
    }

    /// Forwards as much of the current frame as has arrived.
    fn pass(&mut self, out: &mut BytesMut) {
        let count = self.left.min(self.held.len());
        out.extend_from_slice(&self.held.split_to(count));
        self.left -= count;
    }
}

/// The size of a frame, including its four-byte length prefix.
fn frame_bytes(length: [u8; 4]) -> usize {
    4 + u32::from_be_bytes(length) as usize
}

impl Carrier {
    /// Connects to the broker, and performs the TLS handshake and SASL authentication. Blocks.
    pub fn open(route: &Route, address: &Address, local: UnixStream) -> io::Result<Carrier> {
        let broker = connect(address, route.connect_timeout)?;
        broker.set_nodelay(true)?;
        broker.set_read_timeout(Some(route.connect_timeout))?;
        let (stream, lifetime) = Stream::open(broker, &address.host, &route.security, &route.client_id)?;
        let credentials = route.security.credentials().cloned();
        Carrier::over(stream, lifetime, local, credentials, &route.client_id)
    }

    fn over(
        stream: Stream,
        lifetime: Option<Duration>,
        local: UnixStream,
        credentials: Option<Credentials>,
        client_id: &str,
    ) -> io::Result<Carrier> {
        let (broker, session) = match stream {
            Stream::Plain(socket) => (socket, None),
            Stream::Tls(stream) => (stream.sock, Some(stream.conn)),
        };
        broker.set_nonblocking(true)?;
        local.set_nonblocking(true)?;
        let session = session.map(|mut session| {
            session.set_buffer_limit(None);
            session
        });
        Ok(Carrier {
            local,
            broker,
            session,
            client_id: client_id.to_owned(),
            credentials,
            due: lifetime.map(|lifetime| Instant::now() + due_after(lifetime)),
            login: None,
            requests: Frames::default(),
            responses: Frames::default(),
            to_broker: BytesMut::new(),
            to_local: BytesMut::new(),
        })
    }

    /// Relays data until either side closes the connection.
    pub fn run(&mut self) -> io::Result<()> {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            self.forward_requests()?;
            let (local, broker) = self.wait()?;
            if local.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
                match read(&mut self.local, &mut buffer)? {
                    Some(0) => return Ok(()),
                    Some(count) => self.requests.held.extend_from_slice(&buffer[..count]),
                    None => {}
                }
            }
            if broker.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
                let count = read(&mut self.broker, &mut buffer)?;
                let is_over = self.take(&buffer[..count.unwrap_or(0)])? || count == Some(0);
                self.forward_responses()?;
                if is_over {
                    return self.end();
                }
            }
            write(&mut self.broker, &mut self.to_broker)?;
            write(&mut self.local, &mut self.to_local)?;
        }
    }

    fn wait(&self) -> io::Result<(PollFlags, PollFlags)> {
        let flags = |reads: bool, writes: bool| {
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::POLLIN, reads);
            flags.set(PollFlags::POLLOUT, writes);
            flags
        };
        let waiting = self.to_broker.len() + self.requests.held.len();
        let local = flags(waiting < WAITING_BYTES_MAX, !self.to_local.is_empty());
        let broker = flags(self.to_local.len() < WAITING_BYTES_MAX, !self.to_broker.is_empty());
        let mut both = [PollFd::new(self.local.as_fd(), local), PollFd::new(self.broker.as_fd(), broker)];
        let left = self.due.map(|due| due.saturating_duration_since(Instant::now()));
        let left = left.map_or(PollTimeout::NONE, |left| {
            // Add a millisecond, so that the deadline has passed when `poll` returns.
            PollTimeout::try_from(left + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX)
        });
        match poll(&mut both, left) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        let seen = |one: &PollFd<'_>| one.revents().unwrap_or(PollFlags::empty());
        Ok((seen(&both[0]), seen(&both[1])))
    }

    /// Forwards requests to the broker, except during re-authentication.
    fn forward_requests(&mut self) -> io::Result<()> {
        let mut plain = BytesMut::new();
        self.requests.pass(&mut plain);
        while self.requests.left == 0 && self.login.is_none() {
            if self.due.is_some_and(|due| Instant::now() >= due)
                && let Some(credentials) = &self.credentials
            {
                let (login, frame) = Login::begin(credentials, &self.client_id);
                (self.login, self.due) = (Some(login), None);
                plain.extend_from_slice(&frame);
                break;
            }
            let Some(length) = self.requests.head() else { break };
            self.requests.left = frame_bytes(length);
            self.requests.pass(&mut plain);
        }
        self.send(&plain)
    }

    /// Forwards responses to librdkafka, except those of the re-authentication.
    fn forward_responses(&mut self) -> io::Result<()> {
        self.responses.pass(&mut self.to_local);
        while let Some(head) = self.responses.head::<8>() {
            let [a, b, c, d, correlation @ ..] = head;
            let length = frame_bytes([a, b, c, d]);
            let is_own = Login::CORRELATIONS.contains(&i32::from_be_bytes(correlation));
            match self.login.take() {
                Some(login) if is_own => {
                    if self.responses.held.len() < length {
                        self.login = Some(login);
                        return Ok(());
                    }
                    let frame = self.responses.held.split_to(length);
                    self.continue_login(login, &frame[4..])?;
                }
                other => {
                    self.login = other;
                    self.responses.left = length;
                    self.responses.pass(&mut self.to_local);
                }
            }
        }
        Ok(())
    }

    fn continue_login(&mut self, mut login: Login, answer: &[u8]) -> io::Result<()> {
        match login.handle_response(answer)? {
            Step::Send(frame) => {
                self.login = Some(login);
                self.send(&frame)
            }
            Step::Done(lifetime) => {
                self.due = lifetime.map(|lifetime| Instant::now() + due_after(lifetime));
                Ok(())
            }
        }
    }

    fn send(&mut self, plain: &[u8]) -> io::Result<()> {
        match &mut self.session {
            None => self.to_broker.extend_from_slice(plain),
            Some(session) => {
                session.writer().write_all(plain)?;
                self.to_broker.extend_from_slice(&records::pending(session));
            }
        }
        Ok(())
    }

    /// Processes bytes from the broker. Returns whether the broker has closed the session.
    fn take(&mut self, raw: &[u8]) -> io::Result<bool> {
        let Some(session) = &mut self.session else {
            self.responses.held.extend_from_slice(raw);
            return Ok(false);
        };
        let held = &mut self.responses.held;
        records::decrypt(session, raw, |some| held.extend_from_slice(some))
            .map_err(AuthenticationFailure::explained)
    }

    /// Handles a close by the broker. librdkafka still gets the data that arrived before it.
    fn end(&mut self) -> io::Result<()> {
        self.local.set_nonblocking(false)?;
        write(&mut self.local, &mut self.to_local)?;
        // Ignore errors: librdkafka may have closed its end too.
        let _already_closed = self.local.shutdown(Shutdown::Both);
        Ok(())
    }
}

/// Reads without blocking. None if no data is available.
fn read(from: &mut impl Read, buffer: &mut [u8]) -> io::Result<Option<usize>> {
    match from.read(buffer) {
        Ok(count) => Ok(Some(count)),
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
            Ok(None)
        }
        // Treat a reset as end of stream.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(Some(0)),
        Err(error) => Err(error),
    }
}

/// Writes as much as possible without blocking.
fn write(to: &mut impl Write, waiting: &mut BytesMut) -> io::Result<()> {
    while !waiting.is_empty() {
        match to.write(waiting) {
            Ok(count) => waiting.advance(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Drop the data. The next reads report the close, after any data that arrived before it.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
            {
                waiting.clear();
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use thalweg_security::{Mechanism, Secret};

    use super::*;

    fn frame(body: &[u8]) -> Vec<u8> {
        [&(body.len() as u32).to_be_bytes(), body].concat()
    }

    fn receive(from: &mut impl Read) -> Vec<u8> {
        let mut length = [0; 4];
        from.read_exact(&mut length).unwrap();
        let mut body = vec![0; u32::from_be_bytes(length) as usize];
        from.read_exact(&mut body).unwrap();
        body
    }

    /// A fake broker that responds to logins and other requests, and returns the latter. `logins` is the
    /// expected number of logins.
    fn broker(mut socket: TcpStream, logins: usize, requests: usize) -> Vec<Vec<u8>> {
        let (mut seen, mut done) = (Vec::new(), 0);
        while seen.len() < requests || done < logins {
            let request = receive(&mut socket);
            let correlation = &request[4..8];
            let answer = match request[..2] {
                // A SaslHandshake response: no error, no mechanisms.
                [0, 17] => [correlation, &[0; 6]].concat(),
                // A SaslAuthenticate response: no error, no message, no token, and a session lifetime of 100 ms.
                [0, 36] => {
                    done += 1;
                    [correlation, &[0, 0, 0xff, 0xff, 0, 0, 0, 0], &100_u64.to_be_bytes()].concat()
                }
                _ => {
                    seen.push(request.clone());
                    [correlation, b"answer"].concat()
                }
            };
            socket.write_all(&frame(&answer)).unwrap();
        }
        seen
    }

    #[test]
    fn reauthentication_between_two_requests_is_transparent() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let accepted = listener.accept().unwrap().0;
        let served = std::thread::spawn(move || broker(accepted, 2, 3));
        let (mut local, theirs) = UnixStream::pair().unwrap();
        let credentials = Credentials {
            mechanism: Mechanism::Plain,
            user: "al".to_owned(),
            password: Secret("x".to_owned()),
            is_delegated: false,
            tokens: None,
        };
        let lifetime = Some(Duration::from_millis(100));
        let mut carrier =
            Carrier::over(Stream::Plain(socket), lifetime, theirs, Some(credentials), "me").unwrap();
        let carried = std::thread::spawn(move || carrier.run());
        let request = |number: u8| [&[0, 3, 0, 1, 0, 0, 0, number], &b"request"[..]].concat();
        local.write_all(&frame(&request(1))).unwrap();
        assert_eq!(receive(&mut local), b"\0\0\0\x01answer");
        // A partly sent request delays a re-authentication that is due.
        let second = frame(&request(2));
        local.write_all(&second[..9]).unwrap();
        std::thread::sleep(Duration::from_millis(150));
        local.write_all(&second[9..]).unwrap();
        assert_eq!(receive(&mut local), b"\0\0\0\x02answer");
        std::thread::sleep(Duration::from_millis(150));
        local.write_all(&frame(&request(3))).unwrap();
        assert_eq!(receive(&mut local), b"\0\0\0\x03answer");
        assert_eq!(served.join().unwrap(), [request(1), request(2), request(3)]);
        drop(local);
        carried.join().unwrap().unwrap();
    }
}
