//! Converts the secrets of a TLS session into keys for kernel TLS.

use rustls::{
    CipherSuite, Connection, ConnectionTrafficSecrets, Error, ExtractedSecrets, SupportedCipherSuite,
};
use thalweg_engine_core::bounds::TLS_RECORD_BYTES_MAX;
use thalweg_engine_core::io::{TlsCipher, TlsKey, TlsVersion};

/// A cipher suite that kernel TLS may support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Suite {
    pub version: TlsVersion,
    pub cipher: TlsCipher,
    /// The number of bytes that one key may encrypt. The record limit of RFC 8446, section 5.5, assumes full
    /// records; what matters is the number of cipher blocks.
    pub bytes_max: u64,
}

impl Suite {
    /// The suite that the handshake has negotiated.
    pub(super) fn of(session: &Connection) -> Option<Suite> {
        let (version, common) = match session.negotiated_cipher_suite()? {
            SupportedCipherSuite::Tls12(suite) => (TlsVersion::Tls12, &suite.common),
            SupportedCipherSuite::Tls13(suite) => (TlsVersion::Tls13, &suite.common),
        };
        let cipher = match common.suite {
            CipherSuite::TLS13_AES_128_GCM_SHA256
            | CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
            | CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => TlsCipher::Aes128Gcm,
            CipherSuite::TLS13_AES_256_GCM_SHA384
            | CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
            | CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => TlsCipher::Aes256Gcm,
            CipherSuite::TLS13_CHACHA20_POLY1305_SHA256
            | CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
            | CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => TlsCipher::Chacha20Poly1305,
            _ => return None,
        };
        let bytes_max = common.confidentiality_limit.saturating_mul(TLS_RECORD_BYTES_MAX as u64);
        Some(Suite { version, cipher, bytes_max })
    }

    /// Consumes `session`, and returns its keys for sending and for receiving.
    ///
    /// # Errors
    /// If the session has unsent records, or its configuration disables secret extraction.
    pub(super) fn keys(self, session: Connection) -> Result<(TlsKey, TlsKey), Error> {
        let ExtractedSecrets { tx, rx } = session.dangerous_extract_secrets()?;
        Ok((self.key(tx)?, self.key(rx)?))
    }

    fn key(self, (sequence, secrets): (u64, ConnectionTrafficSecrets)) -> Result<TlsKey, Error> {
        let (key, iv) = match &secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv }
            | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
            | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (key, iv),
            _ => {
                return Err(Error::General(
                    "the exported TLS secrets do not match the negotiated cipher suite".to_owned(),
                ));
            }
        };
        let mut nonce = [0; 12];
        nonce.copy_from_slice(iv.as_ref());
        if self.version == TlsVersion::Tls12 && self.cipher != TlsCipher::Chacha20Poly1305 {
            nonce = unused_nonce(nonce, sequence);
        }
        Ok(TlsKey { version: self.version, cipher: self.cipher, key: key.as_ref().to_vec(), nonce, sequence })
    }
}

/// The nonce from which the kernel may count up with AES in TLS 1.2. The first `used` records had `first` XOR
/// their sequence number as their nonce. No nonce may repeat, or an eavesdropper could forge records.
fn unused_nonce(first: [u8; 12], used: u64) -> [u8; 12] {
    let [salt @ .., _, _, _, _, _, _, _, _] = first;
    let [_, _, _, _, explicit @ ..] = first;
    // The used nonces differ from `first` only in these bits.
    let touched = u64::MAX.checked_shr(used.leading_zeros()).unwrap_or(0);
    let next = (u64::from_be_bytes(explicit) | touched).wrapping_add(1);
    let mut nonce = [0; 12];
    nonce[..4].copy_from_slice(&salt);
    nonce[4..].copy_from_slice(&next.to_be_bytes());
    nonce
}

#[cfg(test)]
mod tests;
