//! Keys, certificates and passwords: the files and texts that people have them in, and how a client proves with them who it is.
//!
//! Server, command-line tools and load generator share it, so that all of them take the same stores. [`client`] is the side of
//! whoever connects.
//!
//! Invariants: no secret is in an error, a log line or a description; whatever bytes come, nothing here panics. What a listener does
//! with its clients is the server's.

mod ber;
pub mod builtin;
mod cipher_suites;
pub mod client;
pub mod digest_md5;
mod hash;
mod https;
pub mod jaas;
pub mod java_options;
pub mod keystore;
mod p521;
pub mod password_encoder;
pub mod place;
pub mod placeholder;
mod protocol;
pub mod records;
pub mod scram;
pub mod trust;

use std::fmt;

pub use cipher_suites::CipherSuites;
pub use protocol::{Mechanism, Protocol};

/// A text that no log line and no description shows.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// What reckons for TLS.
#[expect(
    deprecated,
    reason = "the other provider has key exchanges against quantum computers, and takes a minute of C to compile"
)]
pub fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Why somebody is not authenticated. The texts are Kafka's, which clients show.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("Authentication failed: Invalid username or password")]
    Password,
    #[error("Authentication failed during authentication due to invalid credentials with SASL mechanism {0}")]
    Credentials(&'static str),
    /// It does not follow the mechanism.
    #[error("Authentication failed: {0}")]
    Malformed(&'static str),
    /// Its token is refused; what is said is JSON (RFC 7628).
    #[error("{0}")]
    Token(String),
    /// It has proved to be somebody else before.
    #[error("Cannot change principals during re-authentication from User.{was}: User.{is}")]
    Changed { was: String, is: String },
    /// It has authenticated with another mechanism before.
    #[error(
        "SASL mechanism '{is}' requested by client is not supported for re-authentication of mechanism '{was}'"
    )]
    MechanismChanged { was: &'static str, is: &'static str },
}

/// Whether two secrets are the same, in a time that does not tell where they differ.
pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    let differing = one.iter().zip(other).fold(0, |sum, (a, b)| sum | (a ^ b));
    one.len() == other.len() && differing == 0
}

/// Gives bytes to everything here that reads what comes from outside: messages of clients, brokers and ZooKeeper, and files.
pub fn parse(bytes: &[u8]) {
    if let Ok((exchange, _)) = scram::Exchange::begin(Mechanism::ScramSha256, bytes, |_| None) {
        assert!(exchange.end(bytes).is_err(), "nobody has a password");
    }
    if let Ok(text) = std::str::from_utf8(bytes) {
        placeholder::parse(text);
        password_encoder::parse(text);
        let written = scram::Credential::parse(text).map(|credential| credential.write());
        assert!(written.is_none_or(|written| scram::Credential::parse(&written).is_some()));
    }
    jaas::parse(bytes);
    keystore::parse(bytes);
    trust::parse(bytes);
    client::parse(bytes);
    digest_md5::parse(bytes);
}
