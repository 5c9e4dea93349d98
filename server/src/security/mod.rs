//! Client authentication and encryption: SASL and TLS.
//!
//! ```text
//! connection -> TLS (handshake off the shards) -> session: SaslHandshake, SaslAuthenticate -> all other requests
//! ```
//! Invariants: on a SASL listener no other request starts before the client has authenticated. No secret appears in a
//! log line, an error or a description. Authorization is the job of the `authorizer` module.

mod bearer;
mod failure;
mod listener;
mod pace;
mod plain;
mod session;

pub(crate) use bearer::{Refusal, TokenIdentity, validate as validate_token};
pub(crate) use failure::LoginFailure;
pub(crate) use listener::ActiveListener;
pub(crate) use pace::LoginPace;
pub(crate) use session::{ANONYMOUS, Authenticator, Session, SessionSnapshot, Step, StoredSecret};
pub(crate) use thalweg_net::token::KeyRing;
pub(crate) use thalweg_net::{Encryption, Transport};
pub(crate) use thalweg_security::{Denied, scram};
pub(crate) use thalweg_startup::ListenerSecurity;

/// The name of an authenticated user.
pub(crate) type User = String;

/// Entry point for the fuzz target: feeds bytes to every parser of credentials.
pub fn parse(bytes: &[u8]) {
    let _plain = plain::validate(bytes, &std::collections::BTreeMap::new());
    bearer::parse(bytes);
    thalweg_security::parse(bytes);
    let _subject = thalweg_net::certificate_subject(bytes);
}
