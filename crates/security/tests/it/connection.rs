//! Both sides of a TLS connection, configured as listeners and clients are, and a handshake between them in memory.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{
    ClientConfig, ClientConnection, Connection, Error, HandshakeKind, ServerConfig, ServerConnection,
};
use thalweg_security::client::TlsOptions;
use thalweg_security::keystore::{Keys, Store};
use thalweg_security::trust::TrustStore;

pub const TLS12: (bool, bool) = (true, false);
pub const TLS13: (bool, bool) = (false, true);

pub fn client(
    keys: Option<&Store>,
    trust: &Store,
    versions: (bool, bool),
    checks_names: bool,
) -> ClientConfig {
    TlsOptions {
        keystore: keys.cloned(),
        truststore: Some(trust.clone()),
        versions,
        checks_names,
        cipher_suites: Default::default(),
    }
    .config()
    .unwrap()
}

/// A server configuration. With `trust`, it requires a client certificate.
pub fn server(keys: &Store, trust: Option<&Store>) -> ServerConfig {
    let builder = ServerConfig::builder_with_provider(Arc::new(thalweg_security::provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let builder = match trust {
        Some(trust) => {
            builder.with_client_cert_verifier(TrustStore::load(trust).unwrap().client_verifier(true))
        }
        None => builder.with_no_client_auth(),
    };
    builder.with_cert_resolver(Arc::new(Keys::load(keys).unwrap()))
}

pub fn shake_hands(client: ClientConfig, server: ServerConfig, host: &'static str) -> Result<(), Error> {
    connect(client, server, host).map(drop)
}

/// Runs a handshake, and also delivers the messages after it, such as tickets. Returns whether the session was resumed.
pub fn connect(client: ClientConfig, server: ServerConfig, host: &'static str) -> Result<bool, Error> {
    let client = ClientConnection::new(Arc::new(client), ServerName::try_from(host).unwrap())?;
    let mut sides: [Connection; 2] = [client.into(), ServerConnection::new(Arc::new(server))?.into()];
    while sides.iter().any(|side| side.is_handshaking() || side.wants_write()) {
        let mut bytes = Vec::new();
        while sides[0].wants_write() {
            sides[0].write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            sides[1].read_tls(&mut rest).unwrap();
            sides[1].process_new_packets()?;
        }
        sides.swap(0, 1);
    }
    Ok(sides[0].handshake_kind() == Some(HandshakeKind::Resumed))
}
