//! Who speaks, and whether others can listen in: TLS, and authentication by SASL.
//!
//! ```text
//! connection -> tls (handshake aside from the shards) -> session: SaslHandshake, SaslAuthenticate -> every other request
//! ```
//! Invariants: on a SASL listener no request is started before its client has proved who it is; no secret is in a log line, an error
//! or a description. What a client may do is not decided here, but by the [authorizer](crate::authorizer).

mod bearer;
mod connector;
mod failure;
mod handshake;
mod kernel;
mod pace;
mod plain;
mod renewal;
#[cfg(test)]
mod rig;
mod session;
mod stream;
mod subject;
mod tls;
mod traffic_key;
mod transport;
mod trial;

pub use bearer::{KeyRing, KeyRingError, Refusal, Vouched, judge as judge_token};
pub use connector::{Connector, ConnectorError, shake_hands_as_client};
pub use failure::LoginFailure;
use kernel::KernelStream;
pub use pace::LoginPace;
pub use session::{ANONYMOUS, Judge, Proved, Session, Step};
use stream::TlsStream;
pub use thalweg_security::{Denied, scram};
pub use tls::{Acceptor, TlsError};
pub use transport::{Encryption, Transport};
pub use trial::TrialClient;

/// Who a client has proved to be.
pub type User = String;

/// Gives bytes to everything that reads what clients and files say of who they are.
pub fn parse(bytes: &[u8]) {
    let _plain = plain::judge(bytes, &std::collections::BTreeMap::new());
    bearer::parse(bytes);
    thalweg_security::parse(bytes);
    let _subject = subject::of(bytes);
}
