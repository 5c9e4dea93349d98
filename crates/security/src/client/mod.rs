//! The client side of connection security: `security.protocol`, `ssl.*` and `sasl.*`, with the same meaning
//! as in Kafka.
//!
//! ```text
//! properties -> Security -> TCP connection -> TLS -> SaslHandshake, SaslAuthenticate -> Stream, ready for any request
//! ```
//! [`Stream`] is blocking. Callers with another I/O model use [`Security::tls`] and [`Login`], which do no I/O.

mod bearer;
mod failure;
mod login;
mod scram;
mod settings;
mod stream;
mod tls;
mod zookeeper;

pub use bearer::TokenSource;
pub use failure::{AuthenticationFailure, Cause};
pub use login::{Login, Step};
pub use settings::{Credentials, Security, SettingError, is_key};
pub use stream::Stream;
pub(crate) use tls::client_config;
pub use tls::{TlsOptions, authorities, checks_names, truststore};
pub use zookeeper::zookeeper_login;

/// Fuzzing entry point: treats `bytes` as what a broker sends to a client that is not yet authenticated.
pub(crate) fn parse(bytes: &[u8]) {
    login::parse(bytes);
    scram::parse(bytes);
}
