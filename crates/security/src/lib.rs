//! TLS and SASL building blocks: reading keys, certificates and passwords, and authenticating as a client.
//!
//! The server, the command-line tools and the load generator share this crate, so that all of them accept the
//! same stores. [`client`] is the client side of a connection.
//!
//! Invariants: no secret appears in an error, a log line or a description, and no input causes a panic. The
//! listener side of authentication is in the server.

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
pub mod location;
mod p521;
pub mod password_encoder;
pub mod placeholder;
mod protocol;
mod proxy;
pub mod records;
pub mod scram;
pub mod token_signature;
pub mod trust;

use std::fmt;

use thalweg_workspace_hack as _;

pub use cipher_suites::CipherSuites;
pub use protocol::{Mechanism, Protocol};

/// A string that never appears in log lines or descriptions.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The cryptography provider for TLS.
#[expect(
    deprecated,
    reason = "the other provider has key exchanges against quantum computers, and takes a minute of C to compile"
)]
pub fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Why a client's authentication failed. The messages are Kafka's, because clients display them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("Authentication failed: Invalid username or password")]
    Password,
    #[error("Authentication failed during authentication due to invalid credentials with SASL mechanism {0}")]
    Credentials(&'static str),
    /// The client's message is malformed for the mechanism.
    #[error("Authentication failed: {0}")]
    Malformed(&'static str),
    /// The client's token was rejected. The message is JSON (RFC 7628).
    #[error("{0}")]
    Token(String),
    /// The client re-authenticated as a different principal.
    #[error("Cannot change principals during re-authentication from User.{was}: User.{is}")]
    Changed { was: String, is: String },
    /// The client re-authenticated with a different mechanism.
    #[error(
        "SASL mechanism '{is}' requested by client is not supported for re-authentication of mechanism '{was}'"
    )]
    MechanismChanged { was: &'static str, is: &'static str },
}

/// Compares two secrets in constant time.
pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    let differing = one.iter().zip(other).fold(0, |sum, (a, b)| sum | (a ^ b));
    one.len() == other.len() && differing == 0
}

/// Fuzzing entry point: passes `bytes` to every parser of external input (messages of clients, brokers and
/// ZooKeeper, and files).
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
