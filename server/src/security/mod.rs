//! Who speaks, and whether others can listen in: TLS, and authentication by SASL.
//!
//! ```text
//! connection -> tls (handshake aside from the shards) -> session: SaslHandshake, SaslAuthenticate -> every other request
//! ```
//! Invariants: on a SASL listener no request is started before its client has proved who it is; no secret is in a log line, an error
//! or a description. What a client may do is not decided here, but by the [authorizer](crate::authorizer).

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

/// Who a client has proved to be.
pub type User = String;

/// Gives bytes to everything that reads what clients and files say of who they are.
pub fn parse(bytes: &[u8]) {
    let _plain = plain::validate(bytes, &std::collections::BTreeMap::new());
    bearer::parse(bytes);
    thalweg_security::parse(bytes);
    let _subject = thalweg_net::certificate_subject(bytes);
}
