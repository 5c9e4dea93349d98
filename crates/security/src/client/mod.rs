//! The side of whoever connects: a client's `security.protocol`, `ssl.*` and `sasl.*`, with the meaning that they have in Kafka.
//!
//! ```text
//! properties -> Security -> TCP connection -> TLS -> SaslHandshake, SaslAuthenticate -> Stream, ready for any request
//! ```
//! [`Stream`] blocks. Who has another kind of I/O takes the parts: [`Security::tls`] and [`Login`] do none.

mod bearer;
mod login;
mod refusal;
mod scram;
mod settings;
mod stream;
mod tls;
mod zookeeper;

pub use bearer::TokenSource;
pub use login::{Login, Step};
pub use refusal::{Cause, Refusal};
pub use settings::{Credentials, Security, SettingError, is_key};
pub use stream::Stream;
pub(crate) use tls::client_config;
pub use tls::{TlsOptions, authorities, checks_names, truststore};
pub use zookeeper::zookeeper_login;

/// What a broker may send to a client that is not yet authenticated.
pub(crate) fn parse(bytes: &[u8]) {
    login::parse(bytes);
    scram::parse(bytes);
}
