//! A blocking connection that has completed its TLS handshake and SASL authentication, and is ready for any request.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};

use super::{AuthenticationFailure, Login, Security, Step};

/// SASL responses are short. A larger length prefix means that the peer is not a broker, or uses TLS.
const RESPONSE_BYTES_MAX: u32 = 1 << 20;

#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Performs the TLS handshake and SASL authentication, within the socket's timeouts. The broker's
    /// certificate must match `host`. Also returns the session lifetime, if it is limited.
    ///
    /// # Errors
    /// A socket error, or a [`AuthenticationFailure`].
    pub fn open(
        socket: TcpStream,
        host: &str,
        security: &Security,
        client_id: &str,
    ) -> io::Result<(Stream, Option<Duration>)> {
        let mut stream = match security.tls() {
            None => Stream::Plain(socket),
            Some(config) => {
                let name = ServerName::try_from(host.to_owned()).map_err(|error| {
                    AuthenticationFailure::tls(format!("{host} is not a valid TLS server name: {error}"))
                })?;
                let session = ClientConnection::new(config.clone(), name)
                    .map_err(|error| AuthenticationFailure::of_tls(&error))?;
                Stream::handshake(StreamOwned::new(session, socket))?
            }
        };
        let lifetime = match security.credentials() {
            None => None,
            Some(credentials) => stream.log_in(Login::begin(credentials, client_id))?,
        };
        Ok((stream, lifetime))
    }

    fn handshake(mut stream: StreamOwned<ClientConnection, TcpStream>) -> io::Result<Stream> {
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::new(
                    error.kind(),
                    "the broker closed the connection during the TLS handshake; if its listener does not \
                     use TLS, set security.protocol to match it",
                ),
                _ => AuthenticationFailure::explained(error),
            })?;
        }
        Ok(Stream::Tls(Box::new(stream)))
    }

    fn log_in(&mut self, (mut login, mut frame): (Login, Vec<u8>)) -> io::Result<Option<Duration>> {
        loop {
            self.write_all(&frame)?;
            self.flush()?;
            match login.handle_response(&self.read_response()?)? {
                Step::Send(next) => frame = next,
                Step::Done(lifetime) => return Ok(lifetime),
            }
        }
    }

    fn read_response(&mut self) -> io::Result<Vec<u8>> {
        let closed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::new(
                error.kind(),
                "the broker closed the connection during authentication; if its listener uses TLS or does \
                 not use SASL, set security.protocol to match it",
            ),
            _ => error,
        };
        let mut length = [0; 4];
        self.read_exact(&mut length).map_err(closed)?;
        let length = u32::from_be_bytes(length);
        if length > RESPONSE_BYTES_MAX {
            let advice = "the broker's listener appears to use TLS; set security.protocol to match it";
            return Err(AuthenticationFailure::sasl(advice).into());
        }
        let mut frame = vec![0; length as usize];
        self.read_exact(&mut frame).map_err(closed)?;
        Ok(frame)
    }

    /// The underlying socket, for setting timeouts.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            // The broker may reject the client's certificate after the handshake, so a read can fail with a TLS alert.
            Stream::Tls(stream) => stream.read(buffer).map_err(AuthenticationFailure::explained),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(buffer),
            Stream::Tls(stream) => stream.write(buffer).map_err(AuthenticationFailure::explained),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Tls(stream) => stream.flush().map_err(AuthenticationFailure::explained),
        }
    }
}
