//! The TLS handshake, for both sides.
//!
//! Its computation runs outside the shard threads: one signature takes as long as hundreds of requests.

use std::io;

use bytes::BytesMut;
use rustls::Connection;
use thalweg_engine_core::reactor::Socket;
use thalweg_runtime::{BlockingWorker, run_blocking};
use thalweg_security::records::Progress;
use thalweg_security::trust::Untrusted;

use super::stream::{feed, pending};
use crate::bounds::{HANDSHAKE_BYTES_MAX, TLS_RECEIVE_BYTES};

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("the other side closed the connection during the TLS handshake")]
    Closed,
    #[error("the TLS handshake exceeds the limit of {HANDSHAKE_BYTES_MAX} bytes")]
    TooLong,
    #[error("{0}")]
    Io(#[from] io::Error),
    /// Wraps the error of the TLS library.
    #[error("TLS: {}", explained(.0))]
    Refused(io::Error),
}

/// Formats a handshake error readably. rustls would print a verifier's reason in its `Debug` form.
fn explained(error: &io::Error) -> String {
    let untrusted = error.get_ref().and_then(|inner| Untrusted::within(inner.downcast_ref()?));
    untrusted.map_or_else(|| error.to_string(), Untrusted::to_string)
}

/// A connection whose handshake has succeeded.
pub(super) struct Established {
    pub socket: Socket,
    pub session: Connection,
    /// Decrypted application data that arrived together with the end of the handshake.
    pub kept: BytesMut,
    /// The peer has sent `close_notify`.
    pub is_closed: bool,
    /// `session` has not buffered a partial TLS record.
    pub is_between_records: bool,
}

/// Completes a handshake of which `input` has already been received. Without `worker` it runs on a thread of normal priority.
pub(super) async fn complete(
    socket: Socket,
    mut session: Connection,
    mut input: BytesMut,
    worker: Option<&BlockingWorker>,
) -> Result<Established, HandshakeError> {
    session.set_buffer_limit(None);
    let (mut kept, mut received, mut is_closed) = (BytesMut::new(), input.len(), false);
    let mut progress = Progress::default();
    loop {
        progress.advance(&input);
        let compute = move || {
            let fed = feed(&mut session, &input, |some| kept.extend_from_slice(some));
            let output = pending(&mut session);
            (session, kept, fed, output)
        };
        let (fed, output);
        (session, kept, fed, output) = match worker {
            Some(worker) => worker.run(compute).await?,
            None => run_blocking("TLS handshake", compute).await?,
        };
        if !output.is_empty() {
            socket.send_all(vec![output], false).await?;
        }
        is_closed |= fed.map_err(HandshakeError::Refused)?;
        if !session.is_handshaking() {
            let is_between_records = progress.is_between_records();
            return Ok(Established { socket, session, kept, is_closed, is_between_records });
        }
        input = receive(&socket).await?;
        received += input.len();
        if received > HANDSHAKE_BYTES_MAX {
            return Err(HandshakeError::TooLong);
        }
    }
}

/// Receives the next bytes of a handshake.
pub(super) async fn receive(socket: &Socket) -> Result<BytesMut, HandshakeError> {
    let (result, input) = socket.recv(BytesMut::with_capacity(TLS_RECEIVE_BYTES), TLS_RECEIVE_BYTES).await;
    if result? == 0 { Err(HandshakeError::Closed) } else { Ok(input) }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};
    use std::thread;
    use std::time::Duration;

    use thalweg_engine_core::io::{DriverChoice, KernelTls, ListenOptions};
    use thalweg_engine_core::reactor::Io;
    use thalweg_security::records;

    use super::*;
    use crate::transport::Transport;
    use crate::transport::rig::{sides, suites};

    /// The three records that the client sends right after the handshake.
    const PAYLOADS: [&[u8]; 3] = [b"first", &[7; 9000], b"last"];

    /// Runs a client that sends the first `at_once` bytes of its records together with the end of the
    /// handshake, and the rest later. Returns whether the server responded.
    fn run_client(address: SocketAddr, mut client: rustls::ClientConnection, at_once: usize) -> bool {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_nodelay(true).unwrap();
        let read_plaintext = |client: &mut rustls::ClientConnection, socket: &mut TcpStream| {
            let (mut buffer, mut input) = ([0; 9000], Vec::new());
            let count = socket.read(&mut buffer).unwrap();
            records::decrypt(client, &buffer[..count], |some| input.extend_from_slice(some)).unwrap();
            input
        };
        while client.is_handshaking() {
            socket.write_all(&records::pending(&mut client)).unwrap();
            read_plaintext(&mut client, &mut socket);
        }
        let last = records::pending(&mut client);
        let mut trailing = Vec::new();
        for text in PAYLOADS {
            client.writer().write_all(text).unwrap();
            trailing.extend(records::pending(&mut client));
        }
        let (first, rest) = trailing.split_at(at_once.min(trailing.len()));
        socket.write_all(&[&last, first].concat()).unwrap();
        thread::sleep(Duration::from_millis(20));
        socket.write_all(rest).unwrap();
        let mut input = Vec::new();
        while input.len() < 6 {
            input.extend(read_plaintext(&mut client, &mut socket));
        }
        input == b"answer"
    }

    /// This must hold both with kernel TLS and with TLS in user space.
    #[test]
    fn data_sent_right_after_the_handshake_is_not_lost() {
        let io = Io::new(DriverChoice::Auto.open().unwrap());
        let options = ListenOptions { backlog: 8, ..ListenOptions::default() };
        let (listener, address) = io.driver().listen("127.0.0.1:0".parse().unwrap(), options).unwrap();
        let kernel = KernelTls::probe();
        for suite in suites() {
            for at_once in [0, 3, 5, 40, 500, usize::MAX] {
                let (client, server) = sides(suite);
                let client = thread::spawn(move || run_client(address, client, at_once));
                let received = io.block_on(async {
                    let (socket, _) = io.accept(listener).await.unwrap();
                    let established = complete(socket, server.into(), BytesMut::new(), None).await.unwrap();
                    let transport = Transport::encrypted(established, None, &kernel).unwrap();
                    let (mut received, mut count) = (BytesMut::with_capacity(20_000), Ok(1));
                    while received.len() < PAYLOADS.concat().len() && count.unwrap() > 0 {
                        // Receive in small steps, so that some data stays buffered between calls.
                        (count, received) = transport.recv(received, 4000).await;
                    }
                    transport.send_counting(vec!["ans".into(), "wer".into()], |_| ()).await.unwrap();
                    received
                });
                assert_eq!(received.unwrap(), PAYLOADS.concat(), "{suite:?}, {at_once} bytes at once");
                assert!(client.join().unwrap());
            }
        }
    }
}
