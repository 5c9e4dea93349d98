//! A TLS connection that the kernel encrypts and decrypts (kTLS), from the end of its handshake on.
//!
//! Bytes go through the socket as without TLS. What is no application data the kernel leaves to whoever receives: alerts, and a client's
//! announcement that it goes on with other keys. Those are not taken up: what was asked before is answered, and the connection ends.

use std::cell::{Cell, RefCell};
use std::io;

use bytes::{Bytes, BytesMut};
use nix::errno::Errno;
use rustls::{AlertDescription, Error, HandshakeType};
use thalweg_engine::bounds::TLS_RECORD_BYTES_MAX;
use thalweg_engine::io::{KernelTls, RecordType};
use thalweg_engine::reactor::Socket;

use super::handshake::Agreed;
use super::traffic_key::Suite;

/// See the module. Receives and sends may be under way at the same time.
pub struct KernelStream {
    socket: Socket,
    /// What the other side sent behind its handshake, decrypted.
    kept: RefCell<BytesMut>,
    /// Nothing more comes.
    is_over: Cell<bool>,
    /// What the key may still encrypt, bytes.
    key_bytes_left: Cell<u64>,
    client_name: Option<String>,
}

/// With what the kernel can go on with a connection. It has been told that it may have to; nothing else has changed.
pub(super) fn suite(agreed: &Agreed, kernel: &KernelTls) -> Option<Suite> {
    let suite = Suite::of(&agreed.session).filter(|suite| kernel.has(suite.version, suite.cipher))?;
    let is_fit = agreed.is_between_records && !agreed.is_over && agreed.socket.offer_tls().is_ok();
    is_fit.then_some(suite)
}

impl KernelStream {
    /// Has the kernel go on with a connection.
    ///
    /// # Errors
    /// If it does not, or the TLS library keeps the keys. The connection is lost.
    pub(super) fn new(agreed: Agreed, suite: Suite, client_name: Option<String>) -> io::Result<KernelStream> {
        let Agreed { mut socket, session, kept, .. } = agreed;
        let (sends, receives) = suite.keys(session).map_err(io::Error::other)?;
        socket.encrypt(&sends, &receives)?;
        Ok(KernelStream {
            socket,
            kept: RefCell::new(kept),
            is_over: Cell::new(false),
            key_bytes_left: Cell::new(suite.bytes_max),
            client_name,
        })
    }

    /// Whom the client's certificate names, if it has shown one.
    pub fn client_name(&self) -> Option<&String> {
        self.client_name.as_ref()
    }

    /// As [`Socket::recv`].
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
        while !self.is_over.get() && self.key_bytes_left.get() > 0 {
            let received;
            (received, buf) = self.socket.recv(buf, max).await;
            match received {
                Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                    let heeded = self.socket.take_record().and_then(|(kind, body)| heed(kind, &body));
                    match heeded {
                        Ok(goes_on) => self.is_over.set(!goes_on),
                        Err(error) => return (Err(error), buf),
                    }
                }
                other => return (other, buf),
            }
        }
        (Ok(0), buf)
    }

    /// As [`Socket::send_counting`].
    ///
    /// # Errors
    /// As there.
    pub async fn send_counting(&self, data: Vec<Bytes>, mut sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        let count = |bytes: usize| {
            let used = bytes + bytes.div_ceil(TLS_RECORD_BYTES_MAX) * RECORD_OVERHEAD_BYTES;
            self.key_bytes_left.set(self.key_bytes_left.get().saturating_sub(used as u64));
            sent_bytes(bytes);
        };
        self.socket.send_counting(data, false, count).await
    }

    /// Tells the other side that nothing more comes.
    pub async fn close(&self) {
        let told = Bytes::from_static(&[WARNING, CLOSE_NOTIFY]);
        // It may be gone already.
        let _told = self.socket.send_record(RecordType::ALERT, told).await;
    }
}

/// What a record encrypts beside its content, rounded up.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// Alerts are pairs of a level and a description (RFC 8446, section 6).
const WARNING: u8 = 1;
const CLOSE_NOTIFY: u8 = 0;

/// Whether a connection goes on behind a record that is no application data, or several of its type.
fn heed(record: RecordType, body: &[u8]) -> io::Result<bool> {
    let refused = |error: Error| Err(io::Error::new(io::ErrorKind::InvalidData, error));
    match (record, body) {
        (RecordType::ALERT, alerts) => {
            for alert in alerts.chunks(2) {
                match alert.last().copied().map(AlertDescription::from) {
                    Some(AlertDescription::CloseNotify) => return Ok(false),
                    // Some say so before they close.
                    Some(AlertDescription::UserCanceled) => {}
                    Some(other) => return refused(Error::AlertReceived(other)),
                    None => {}
                }
            }
            Ok(true)
        }
        (RecordType::HANDSHAKE, [kind, ..]) if HandshakeType::from(*kind) == HandshakeType::KeyUpdate => {
            tracing::debug!(
                "a client goes on with other keys, which the kernel is not given: its connection ends"
            );
            Ok(false)
        }
        (RecordType(other), _) => {
            refused(Error::General(format!("a TLS record of type {other} out of turn")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_application_data_ends_a_connection_or_is_passed_over() {
        let heeded = |record, body: &[u8]| heed(record, body).map_err(|error| error.to_string());
        assert_eq!(heeded(RecordType::ALERT, &[1, 0]), Ok(false), "a farewell");
        assert_eq!(heeded(RecordType::ALERT, &[1, 90, 1, 0]), Ok(false), "as Java says it");
        assert_eq!(heeded(RecordType::ALERT, &[1, 90]), Ok(true));
        assert_eq!(heeded(RecordType::ALERT, &[2, 40]), Err("received fatal alert: HandshakeFailure".into()));
        assert_eq!(heeded(RecordType::HANDSHAKE, &[24, 0, 0, 1, 0]), Ok(false), "other keys");
        assert!(heeded(RecordType::HANDSHAKE, &[1, 0, 0, 0]).is_err(), "another handshake");
        assert!(heeded(RecordType(20), &[1]).is_err());
    }
}
