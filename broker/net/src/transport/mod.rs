//! The byte stream of a connection: a plain socket, TLS in user space, or kernel TLS (kTLS).

mod acceptor;
mod client;
mod fitness;
mod handshake;
mod kernel;
mod renewal;
#[cfg(test)]
mod rig;
mod stream;
mod subject;
mod traffic_key;
mod trial;

use std::io;

use bytes::{Bytes, BytesMut};
use thalweg_engine_core::io::KernelTls;
use thalweg_engine_core::reactor::Socket;

pub use acceptor::{Acceptor, TlsError};
pub use client::connect_tls;
pub(crate) use client::{client_config, client_options};
pub(crate) use fitness::Requirements;
use handshake::Established;
use kernel::KernelStream;
pub(crate) use renewal::Reloadable;
use stream::TlsStream;
pub use subject::of as certificate_subject;
pub use trial::TrialClient;

/// A connected byte stream.
pub enum Transport {
    Plain(Socket),
    Tls(Box<TlsStream>),
    Kernel(Box<KernelStream>),
}

/// Where a connection is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    Kernel,
    Server,
}

impl Encryption {
    pub const ALL: [Encryption; 2] = [Encryption::Kernel, Encryption::Server];

    /// The name that is shown to operators.
    pub fn name(self) -> &'static str {
        match self {
            Encryption::Kernel => "kernel",
            Encryption::Server => "server",
        }
    }
}

impl Transport {
    /// The transport of a client after its handshake. It uses kTLS where possible.
    ///
    /// # Errors
    /// If the kernel lost the connection.
    fn encrypted(
        established: Established,
        client_name: Option<String>,
        kernel: &KernelTls,
    ) -> io::Result<Transport> {
        Ok(match kernel::suite(&established, kernel) {
            Some(suite) => Transport::Kernel(Box::new(KernelStream::new(established, suite, client_name)?)),
            None => Transport::Tls(Box::new(TlsStream::new(established, client_name))),
        })
    }

    /// Where the connection is encrypted; None without TLS.
    pub fn encryption(&self) -> Option<Encryption> {
        match self {
            Transport::Plain(_) => None,
            Transport::Tls(_) => Some(Encryption::Server),
            Transport::Kernel(_) => Some(Encryption::Kernel),
        }
    }

    /// The principal from the client's certificate, if it has presented one.
    pub fn client_name(&self) -> Option<&String> {
        match self {
            Transport::Plain(_) => None,
            Transport::Tls(stream) => stream.client_name(),
            Transport::Kernel(stream) => stream.client_name(),
        }
    }

    /// Whether the connection can move to another shard.
    #[inline]
    pub fn may_move(&self) -> bool {
        matches!(self, Transport::Plain(_))
    }

    /// The socket, if it [may move](Self::may_move).
    pub fn into_plain(self) -> Option<Socket> {
        match self {
            Transport::Plain(socket) => Some(socket),
            Transport::Tls(_) | Transport::Kernel(_) => None,
        }
    }

    /// Like [`Socket::recv`].
    pub async fn recv(&self, buf: BytesMut, max: usize) -> (io::Result<usize>, BytesMut) {
        match self {
            Transport::Plain(socket) => socket.recv(buf, max).await,
            Transport::Tls(stream) => stream.recv(buf, max).await,
            Transport::Kernel(stream) => stream.recv(buf, max).await,
        }
    }

    /// Like [`Socket::send_counting`].
    ///
    /// # Errors
    /// The same as for [`Socket::send_counting`].
    pub async fn send_counting(&self, data: Vec<Bytes>, sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        match self {
            Transport::Plain(socket) => socket.send_counting(data, false, sent_bytes).await,
            Transport::Tls(stream) => stream.send_counting(data, sent_bytes).await,
            Transport::Kernel(stream) => stream.send_counting(data, sent_bytes).await,
        }
    }

    /// Like [`Socket::send_zero_copy`] without TLS, and like [`send_counting`](Self::send_counting) with it.
    ///
    /// # Errors
    /// The same as for those methods.
    pub async fn send_zero_copy(&self, data: Vec<Bytes>, sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        match self {
            Transport::Plain(socket) => socket.send_zero_copy(data, sent_bytes).await,
            Transport::Tls(_) | Transport::Kernel(_) => self.send_counting(data, sent_bytes).await,
        }
    }

    /// Sends `close_notify` on a TLS connection.
    pub async fn close(&self) {
        match self {
            Transport::Plain(_) => {}
            Transport::Tls(stream) => stream.close().await,
            Transport::Kernel(stream) => stream.close().await,
        }
    }
}
