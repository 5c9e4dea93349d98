//! What carries a connection's bytes: the socket itself, or TLS on it, by the kernel or here.

use std::io;

use bytes::{Bytes, BytesMut};
use thalweg_engine::io::KernelTls;
use thalweg_engine::reactor::Socket;

use super::handshake::Agreed;
use super::{KernelStream, TlsStream, User, kernel};
use crate::bounds::HANDSHAKE_MAX;
use crate::listener::ActiveListener;
use crate::shard::ServerShard;

/// See the module.
pub enum Transport {
    Plain(Socket),
    Tls(Box<TlsStream>),
    Kernel(Box<KernelStream>),
}

/// Who encrypts a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    Kernel,
    Server,
}

impl Encryption {
    pub const ALL: [Encryption; 2] = [Encryption::Kernel, Encryption::Server];

    /// As operators read it.
    pub fn name(self) -> &'static str {
        match self {
            Encryption::Kernel => "kernel",
            Encryption::Server => "server",
        }
    }
}

impl Transport {
    /// To a client, as the listener has it.
    ///
    /// # Errors
    /// Why the client cannot speak TLS with it, as a sentence.
    pub async fn open(
        shard: &ServerShard,
        socket: Socket,
        listener: &ActiveListener,
    ) -> Result<Transport, String> {
        let security = listener.security();
        let Some(acceptor) = &security.tls else {
            return Ok(Transport::Plain(socket));
        };
        // What a handshake needs is several times what a connection does, and goes with it.
        let shaking = Box::pin(acceptor.accept(socket, &shard.handshakes));
        let shaken = shard.io.timeout(HANDSHAKE_MAX, shaking).await;
        shaken.map_err(|_elapsed| format!("no TLS handshake within {} s", HANDSHAKE_MAX.as_secs()))?
    }

    /// With a client that has shaken hands, and that its certificate names so. The kernel encrypts where it can.
    ///
    /// # Errors
    /// If the kernel lost the connection.
    pub(super) fn encrypted(
        agreed: Agreed,
        client_name: Option<User>,
        kernel: &KernelTls,
    ) -> io::Result<Transport> {
        Ok(match kernel::suite(&agreed, kernel) {
            Some(suite) => Transport::Kernel(Box::new(KernelStream::new(agreed, suite, client_name)?)),
            None => Transport::Tls(Box::new(TlsStream::new(agreed, client_name))),
        })
    }

    /// Who encrypts; nobody without TLS.
    pub fn encryption(&self) -> Option<Encryption> {
        match self {
            Transport::Plain(_) => None,
            Transport::Tls(_) => Some(Encryption::Server),
            Transport::Kernel(_) => Some(Encryption::Kernel),
        }
    }

    /// Whom the client's certificate names, if it has shown one.
    pub fn client_name(&self) -> Option<&User> {
        match self {
            Transport::Plain(_) => None,
            Transport::Tls(stream) => stream.client_name(),
            Transport::Kernel(stream) => stream.client_name(),
        }
    }

    /// Whether another shard can go on with the connection.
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

    /// As [`Socket::recv`].
    pub async fn recv(&self, buf: BytesMut, max: usize) -> (io::Result<usize>, BytesMut) {
        match self {
            Transport::Plain(socket) => socket.recv(buf, max).await,
            Transport::Tls(stream) => stream.recv(buf, max).await,
            Transport::Kernel(stream) => stream.recv(buf, max).await,
        }
    }

    /// As [`Socket::send_counting`].
    ///
    /// # Errors
    /// As there.
    pub async fn send_counting(&self, data: Vec<Bytes>, sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        match self {
            Transport::Plain(socket) => socket.send_counting(data, false, sent_bytes).await,
            Transport::Tls(stream) => stream.send_counting(data, sent_bytes).await,
            Transport::Kernel(stream) => stream.send_counting(data, sent_bytes).await,
        }
    }

    /// Tells the other side that nothing more comes, where that is customary.
    pub async fn close(&self) {
        match self {
            Transport::Plain(_) => {}
            Transport::Tls(stream) => stream.close().await,
            Transport::Kernel(stream) => stream.close().await,
        }
    }
}
