//! Client authentication and encryption: SASL and TLS.
//!
//! ```text
//! connection -> TLS (handshake off the shards) -> session: SaslHandshake, SaslAuthenticate -> all other requests
//! ```
//! Invariants: on a SASL listener no other request starts before the client has authenticated. No secret appears in a
//! log line, an error or a description. Authorization is the job of the [authorizer](crate::authorizer).

mod bearer;
mod failure;
mod listener;
mod pace;
mod plain;
mod session;

pub use bearer::{KeyRing, KeyRingError, Refusal, TokenIdentity, validate as validate_token};
pub use failure::LoginFailure;
pub use listener::{ActiveListener, ListenerSecurity};
pub use pace::LoginPace;
pub use session::{ANONYMOUS, Authenticator, Session, SessionSnapshot, Step};
pub use thalweg_net::{
    Acceptor, Connector, ConnectorError, Encryption, TlsError, Transport, TrialClient,
    connect_tls as shake_hands_as_client,
};
pub use thalweg_security::{Denied, scram};

/// The name of an authenticated user.
pub type User = String;

/// Entry point for the fuzz target: feeds bytes to every parser of credentials.
pub fn parse(bytes: &[u8]) {
    let _plain = plain::validate(bytes, &std::collections::BTreeMap::new());
    bearer::parse(bytes);
    thalweg_security::parse(bytes);
    let _subject = thalweg_net::certificate_subject(bytes);
}
