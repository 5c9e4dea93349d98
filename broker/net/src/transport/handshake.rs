//! The handshake of a TLS connection, whichever side began it.
//!
//! It is reckoned on threads of their own: one signature takes as long as hundreds of requests.

use std::io;

use bytes::BytesMut;
use rustls::Connection;
use thalweg_engine::reactor::Socket;
use thalweg_runtime::{BlockingWorker, run_blocking};
use thalweg_security::records::Progress;
use thalweg_security::trust::Untrusted;

use super::stream::{feed, pending};
use crate::bounds::{HANDSHAKE_BYTES_MAX, TLS_RECEIVE_BYTES};

/// Why two sides do not shake hands.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("the other side closed the connection during the TLS handshake")]
    Closed,
    #[error("a TLS handshake of more than {HANDSHAKE_BYTES_MAX} bytes")]
    TooLong,
    #[error("{0}")]
    Io(#[from] io::Error),
    /// What the TLS library says, inside.
    #[error("TLS: {}", explained(.0))]
    Refused(io::Error),
}

/// rustls would print the reason of a verifier in its debug form.
fn explained(error: &io::Error) -> String {
    let untrusted = error.get_ref().and_then(|inner| Untrusted::within(inner.downcast_ref()?));
    untrusted.map_or_else(|| error.to_string(), Untrusted::to_string)
}

/// A connection whose handshake has ended well.
pub(super) struct Agreed {
    pub socket: Socket,
    pub session: Connection,
    /// What the other side sent behind its handshake, decrypted.
    pub kept: BytesMut,
    /// It has said that nothing more comes.
    pub is_over: bool,
    /// Nothing of a record that is still to come has gone to `session`.
    pub is_between_records: bool,
}

/// Shakes hands, where the other side has said `heard` by now. Without `worker` nobody else's work goes first.
pub(super) async fn agree(
    socket: Socket,
    mut session: Connection,
    mut heard: BytesMut,
    worker: Option<&BlockingWorker>,
) -> Result<Agreed, HandshakeError> {
    session.set_buffer_limit(None);
    let (mut kept, mut received, mut is_over) = (BytesMut::new(), heard.len(), false);
    let mut progress = Progress::default();
    loop {
        progress.pass(&heard);
        let reckon = move || {
            let fed = feed(&mut session, &heard, |some| kept.extend_from_slice(some));
            let answer = pending(&mut session);
            (session, kept, fed, answer)
        };
        let (fed, answer);
        (session, kept, fed, answer) = match worker {
            Some(worker) => worker.run(reckon).await?,
            None => run_blocking("TLS handshake", reckon).await?,
        };
        if !answer.is_empty() {
            socket.send_all(vec![answer], false).await?;
        }
        is_over |= fed.map_err(HandshakeError::Refused)?;
        if !session.is_handshaking() {
            let is_between_records = progress.is_between_records();
            return Ok(Agreed { socket, session, kept, is_over, is_between_records });
        }
        heard = listen(&socket).await?;
        received += heard.len();
        if received > HANDSHAKE_BYTES_MAX {
            return Err(HandshakeError::TooLong);
        }
    }
}

/// What comes next.
pub(super) async fn listen(socket: &Socket) -> Result<BytesMut, HandshakeError> {
    let (result, heard) = socket.recv(BytesMut::with_capacity(TLS_RECEIVE_BYTES), TLS_RECEIVE_BYTES).await;
    if result? == 0 { Err(HandshakeError::Closed) } else { Ok(heard) }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};
    use std::rc::Rc;
    use std::thread;
    use std::time::Duration;

    use thalweg_engine::io::{KernelTls, ListenOptions, Probe, UringDriver};
    use thalweg_engine::reactor::Io;
    use thalweg_security::records;

    use super::*;
    use crate::transport::Transport;
    use crate::transport::rig::{sides, suites};

    /// Three records behind the handshake, and how much of them comes with it.
    const SAID: [&[u8]; 3] = [b"first", &[7; 9000], b"last"];

    /// Shakes hands, and holds back all but `at_once` bytes of what it says then. Whether the server has answered in the end.
    fn talk(address: SocketAddr, mut client: rustls::ClientConnection, at_once: usize) -> bool {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_nodelay(true).unwrap();
        let hear = |client: &mut rustls::ClientConnection, socket: &mut TcpStream| {
            let (mut came, mut heard) = ([0; 9000], Vec::new());
            let count = socket.read(&mut came).unwrap();
            records::decrypt(client, &came[..count], |some| heard.extend_from_slice(some)).unwrap();
            heard
        };
        while client.is_handshaking() {
            socket.write_all(&records::pending(&mut client)).unwrap();
            hear(&mut client, &mut socket);
        }
        let last = records::pending(&mut client);
        let mut behind = Vec::new();
        for text in SAID {
            client.writer().write_all(text).unwrap();
            behind.extend(records::pending(&mut client));
        }
        let (first, rest) = behind.split_at(at_once.min(behind.len()));
        socket.write_all(&[&last, first].concat()).unwrap();
        thread::sleep(Duration::from_millis(20));
        socket.write_all(rest).unwrap();
        let mut heard = Vec::new();
        while heard.len() < 6 {
            heard.extend(hear(&mut client, &mut socket));
        }
        heard == b"answer"
    }

    /// Whoever encrypts from then on, the kernel or this process.
    #[test]
    fn what_comes_right_behind_a_handshake_is_not_lost() {
        let dir = tempfile::tempdir().unwrap();
        let io = Io::new(Rc::new(UringDriver::new(&Probe::run(&[dir.path()]).unwrap()).unwrap()));
        let options = ListenOptions { backlog: 8, ..ListenOptions::default() };
        let (listener, address) = io.driver().listen("127.0.0.1:0".parse().unwrap(), options).unwrap();
        let kernel = KernelTls::ask();
        for suite in suites() {
            for at_once in [0, 3, 5, 40, 500, usize::MAX] {
                let (client, server) = sides(suite);
                let client = thread::spawn(move || talk(address, client, at_once));
                let received = io.block_on(async {
                    let (socket, _) = io.accept(listener).await.unwrap();
                    let agreed = agree(socket, server.into(), BytesMut::new(), None).await.unwrap();
                    let transport = Transport::encrypted(agreed, None, &kernel).unwrap();
                    let (mut received, mut count) = (BytesMut::with_capacity(20_000), Ok(1));
                    while received.len() < SAID.concat().len() && count.unwrap() > 0 {
                        // Small steps, so that some is kept in between.
                        (count, received) = transport.recv(received, 4000).await;
                    }
                    transport.send_counting(vec!["ans".into(), "wer".into()], |_| ()).await.unwrap();
                    received
                });
                assert_eq!(received.unwrap(), SAID.concat(), "{suite:?}, {at_once} bytes at once");
                assert!(client.join().unwrap());
            }
        }
    }
}
