//! Kernel TLS (kTLS): which ciphers the kernel supports, and the key material that it needs to take over a connection.
//!
//! A connection is first [prepared](super::Driver::offer_tls), which changes nothing yet. Once it has
//! [keys](super::Driver::encrypt), the kernel encrypts sent data and decrypts received data. It does not
//! perform the handshake, and leaves all records other than application data to the caller.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsFd;

use nix::libc;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{TcpTlsRx, TcpTlsTx, TcpUlp, TlsCryptoInfo};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    Tls12,
    Tls13,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsCipher {
    Aes128Gcm,
    Aes256Gcm,
    Chacha20Poly1305,
}

/// The key material and record sequence number for one direction of a connection.
#[derive(Clone)]
pub struct TlsKey {
    pub version: TlsVersion,
    pub cipher: TlsCipher,
    /// 16 bytes for AES-128, 32 for the others.
    pub key: Vec<u8>,
    /// With AES in TLS 1.2, the nonce of the next record, which the kernel increments. Otherwise the IV that
    /// is combined with each record's sequence number.
    pub nonce: [u8; 12],
    /// The sequence number of the next record.
    pub sequence: u64,
}

/// The content type of a TLS record (RFC 8446, section 5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordType(pub u8);

impl RecordType {
    pub const ALERT: RecordType = RecordType(21);
    pub const HANDSHAKE: RecordType = RecordType(22);
    pub const DATA: RecordType = RecordType(23);
}

impl TlsCipher {
    fn key_bytes(self) -> usize {
        match self {
            TlsCipher::Aes128Gcm => libc::TLS_CIPHER_AES_GCM_128_KEY_SIZE,
            TlsCipher::Aes256Gcm => libc::TLS_CIPHER_AES_GCM_256_KEY_SIZE,
            TlsCipher::Chacha20Poly1305 => libc::TLS_CIPHER_CHACHA20_POLY1305_KEY_SIZE,
        }
    }
}

/// The TLS versions and ciphers that this kernel supports.
#[derive(Debug, Default)]
pub struct KernelTls(Vec<(TlsVersion, TlsCipher)>);

impl KernelTls {
    /// Probes the kernel. Blocking: for startup only, because the kernel may have to load modules, which
    /// takes many milliseconds.
    pub fn probe() -> KernelTls {
        let ciphers = [TlsCipher::Aes128Gcm, TlsCipher::Aes256Gcm, TlsCipher::Chacha20Poly1305];
        let versions = [TlsVersion::Tls12, TlsVersion::Tls13];
        let all = versions.into_iter().flat_map(|version| ciphers.map(|cipher| (version, cipher)));
        KernelTls(all.filter(|(version, cipher)| probe(*version, *cipher).is_ok()).collect())
    }

    /// Whether the kernel supports this version with this cipher.
    pub fn has(&self, version: TlsVersion, cipher: TlsCipher) -> bool {
        self.0.contains(&(version, cipher))
    }

    /// Whether the kernel supports no cipher at all.
    pub fn is_absent(&self) -> bool {
        self.0.is_empty()
    }
}

/// Probes a cipher on a loopback connection. Only setting a key reveals whether it is supported, and a
/// connection whose key is refused is unusable.
fn probe(version: TlsVersion, cipher: TlsCipher) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let socket = TcpStream::connect(listener.local_addr()?)?;
    let key = TlsKey { version, cipher, key: vec![0; cipher.key_bytes()], nonce: [0; 12], sequence: 0 };
    offer(&socket)?;
    encrypt(&socket, &key, &key)
}

/// See [`Driver::offer_tls`](super::Driver::offer_tls).
pub(super) fn offer(socket: &impl AsFd) -> io::Result<()> {
    Ok(setsockopt(socket, TcpUlp::default(), b"tls")?)
}

/// See [`Driver::encrypt`](super::Driver::encrypt).
pub(super) fn encrypt(socket: &impl AsFd, sends: &TlsKey, receives: &TlsKey) -> io::Result<()> {
    setsockopt(socket, TcpTlsTx, &sends.to_crypto_info()?)?;
    // TLS_RX_EXPECT_NO_PAD would save a copy, but Java pads its records, which would then be decrypted twice.
    Ok(setsockopt(socket, TcpTlsRx, &receives.to_crypto_info()?)?)
}

impl TlsKey {
    /// The key in the kernel's format; see linux/tls.h.
    fn to_crypto_info(&self) -> io::Result<TlsCryptoInfo> {
        let version = match self.version {
            TlsVersion::Tls12 => libc::TLS_1_2_VERSION,
            TlsVersion::Tls13 => libc::TLS_1_3_VERSION,
        };
        let info = |cipher_type| libc::tls_crypto_info { version, cipher_type };
        let key = self.key.as_slice();
        let wrong = |_length| io::Error::from(io::ErrorKind::InvalidInput);
        let rec_seq = self.sequence.to_be_bytes();
        let [s0, s1, s2, s3, iv @ ..] = self.nonce;
        let salt = [s0, s1, s2, s3];
        Ok(match self.cipher {
            TlsCipher::Aes128Gcm => TlsCryptoInfo::Aes128Gcm(libc::tls12_crypto_info_aes_gcm_128 {
                info: info(libc::TLS_CIPHER_AES_GCM_128),
                iv,
                key: key.try_into().map_err(wrong)?,
                salt,
                rec_seq,
            }),
            TlsCipher::Aes256Gcm => TlsCryptoInfo::Aes256Gcm(libc::tls12_crypto_info_aes_gcm_256 {
                info: info(libc::TLS_CIPHER_AES_GCM_256),
                iv,
                key: key.try_into().map_err(wrong)?,
                salt,
                rec_seq,
            }),
            TlsCipher::Chacha20Poly1305 => {
                TlsCryptoInfo::Chacha20Poly1305(libc::tls12_crypto_info_chacha20_poly1305 {
                    info: info(libc::TLS_CIPHER_CHACHA20_POLY1305),
                    iv: self.nonce,
                    key: key.try_into().map_err(wrong)?,
                    salt: [],
                    rec_seq,
                })
            }
        })
    }
}
