//! A TLS connection that the kernel encrypts and decrypts (kTLS), from the end of its handshake on.
//!
//! Application data goes through the socket as it does without TLS. The kernel passes other records up: alerts and KeyUpdate messages.
//! Key updates are not supported: the pending requests get their responses, and then the connection is closed.

use std::cell::{Cell, RefCell};
use std::io;

use bytes::{Bytes, BytesMut};
use nix::errno::Errno;
use rustls::{AlertDescription, Error, HandshakeType};
use thalweg_engine_core::bounds::TLS_RECORD_BYTES_MAX;
use thalweg_engine_core::io::{KernelTls, RecordType};
use thalweg_engine_core::reactor::Socket;

use super::handshake::Established;
use super::traffic_key::Suite;

/// A kTLS connection. Receives and sends may be under way at the same time.
pub struct KernelStream {
    socket: Socket,
    /// Decrypted application data that arrived together with the end of the handshake.
    kept: RefCell<BytesMut>,
    /// No more data will be received.
    is_closed: Cell<bool>,
    /// The number of bytes that the current key may still encrypt.
    key_bytes_left: Cell<u64>,
    client_name: Option<String>,
}

/// The cipher suite, if the kernel can take over the connection. This attaches the TLS upper layer protocol but sets no keys.
pub(super) fn suite(established: &Established, kernel: &KernelTls) -> Option<Suite> {
    let suite = Suite::of(&established.session).filter(|suite| kernel.has(suite.version, suite.cipher))?;
    let is_fit = established.is_between_records
        && !established.is_closed
        && established.socket.prepare_kernel_tls().is_ok();
    is_fit.then_some(suite)
}

impl KernelStream {
    /// Hands the connection's keys to the kernel.
    ///
    /// # Errors
    /// If the kernel rejects them or the TLS library does not export them. The connection is lost.
    pub(super) fn new(
        established: Established,
        suite: Suite,
        client_name: Option<String>,
    ) -> io::Result<KernelStream> {
        let Established { mut socket, session, kept, .. } = established;
        let (sends, receives) = suite.keys(session).map_err(io::Error::other)?;
        socket.enable_kernel_tls(&sends, &receives)?;
        Ok(KernelStream {
            socket,
            kept: RefCell::new(kept),
            is_closed: Cell::new(false),
            key_bytes_left: Cell::new(suite.bytes_max),
            client_name,
        })
    }

    /// The principal from the client's certificate, if it has presented one.
    pub fn client_name(&self) -> Option<&String> {
        self.client_name.as_ref()
    }

    /// Like [`Socket::recv`].
    pub async fn recv(&self, mut buf: BytesMut, max: usize) -> (io::Result<usize>, BytesMut) {
        let room = max.min(buf.capacity() - buf.len());
        let kept = {
            let mut kept = self.kept.borrow_mut();
            if kept.len() <= room { std::mem::take(&mut *kept) } else { kept.split_to(room) }
        };
        if !kept.is_empty() {
            buf.extend_from_slice(&kept);
            return (Ok(kept.len()), buf);
        }
        while !self.is_closed.get() && self.key_bytes_left.get() > 0 {
            let received;
            (received, buf) = self.socket.recv(buf, max).await;
            match received {
                Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                    let handled = self
                        .socket
                        .read_tls_control_record()
                        .and_then(|(kind, body)| handle_control_record(kind, &body));
                    match handled {
                        Ok(continues) => self.is_closed.set(!continues),
                        Err(error) => return (Err(error), buf),
                    }
                }
                other => return (other, buf),
            }
        }
        (Ok(0), buf)
    }

    /// Like [`Socket::send_counting`].
    ///
    /// # Errors
    /// The same as for [`Socket::send_counting`].
    pub async fn send_counting(&self, data: Vec<Bytes>, mut sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        let count = |bytes: usize| {
            let used = bytes + bytes.div_ceil(TLS_RECORD_BYTES_MAX) * RECORD_OVERHEAD_BYTES;
            self.key_bytes_left.set(self.key_bytes_left.get().saturating_sub(used as u64));
            sent_bytes(bytes);
        };
        self.socket.send_counting(data, false, count).await
    }

    /// Sends `close_notify`.
    pub async fn close(&self) {
        let alert = Bytes::from_static(&[WARNING, CLOSE_NOTIFY]);
        // Ignore errors: the peer may have disconnected already.
        let _sent = self.socket.send_record(RecordType::ALERT, alert).await;
    }
}

/// The bytes that a TLS record encrypts in addition to its payload, rounded up.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// Alerts are pairs of a level and a description (RFC 8446, section 6).
const WARNING: u8 = 1;
const CLOSE_NOTIFY: u8 = 0;

/// Whether the connection continues after one or more control records of one type.
fn handle_control_record(record: RecordType, body: &[u8]) -> io::Result<bool> {
    let refused = |error: Error| Err(io::Error::new(io::ErrorKind::InvalidData, error));
    match (record, body) {
        (RecordType::ALERT, alerts) => {
            for alert in alerts.chunks(2) {
                match alert.last().copied().map(AlertDescription::from) {
                    Some(AlertDescription::CloseNotify) => return Ok(false),
                    // Some clients send this alert before `close_notify`.
                    Some(AlertDescription::UserCanceled) => {}
                    Some(other) => return refused(Error::AlertReceived(other)),
                    None => {}
                }
            }
            Ok(true)
        }
        (RecordType::HANDSHAKE, [kind, ..]) if HandshakeType::from(*kind) == HandshakeType::KeyUpdate => {
            tracing::debug!(
                "Closing a kernel TLS connection: the client sent a KeyUpdate, which is not supported"
            );
            Ok(false)
        }
        (RecordType(other), _) => refused(Error::General(format!("unexpected TLS record of type {other}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_record_closes_the_connection_or_is_skipped() {
        let handled =
            |record, body: &[u8]| handle_control_record(record, body).map_err(|error| error.to_string());
        assert_eq!(handled(RecordType::ALERT, &[1, 0]), Ok(false), "a farewell");
        assert_eq!(handled(RecordType::ALERT, &[1, 90, 1, 0]), Ok(false), "as Java says it");
        assert_eq!(handled(RecordType::ALERT, &[1, 90]), Ok(true));
        assert_eq!(
            handled(RecordType::ALERT, &[2, 40]),
            Err("received fatal alert: HandshakeFailure".into())
        );
        assert_eq!(handled(RecordType::HANDSHAKE, &[24, 0, 0, 1, 0]), Ok(false), "other keys");
        assert!(handled(RecordType::HANDSHAKE, &[1, 0, 0, 0]).is_err(), "another handshake");
        assert!(handled(RecordType(20), &[1]).is_err());
    }
}
