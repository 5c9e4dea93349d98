//! The client side of TLS, for connections to other brokers and to ZooKeeper.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use thalweg_config::TlsSettings;
use thalweg_engine::reactor::Socket;
use thalweg_security::client::{Cause, Refusal, TlsOptions};

use super::handshake::{self, HandshakeError};
use super::{TlsError, TlsStream, Transport};

pub(crate) fn client_config(settings: &TlsSettings) -> Result<ClientConfig, TlsError> {
    let options = TlsOptions {
        keystore: Some(settings.keystore.clone()),
        truststore: settings.truststore.clone(),
        versions: settings.versions,
        cipher_suites: settings.cipher_suites.clone(),
        checks_names: settings.checks_names,
    };
    options.config().map_err(|error| TlsError::Config(error.to_string()))
}

/// Shakes hands with `host`, whom its certificate must name.
///
/// # Errors
/// The socket's, or a [`Refusal`].
pub async fn connect_tls(socket: Socket, config: Arc<ClientConfig>, host: &str) -> io::Result<Transport> {
    let refused = |why: String| io::Error::from(Refusal { cause: Cause::Tls, message: why });
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| refused(format!("{host} cannot be in a certificate: {error}")))?;
    let session = ClientConnection::new(config, name).map_err(|error| Refusal::of_tls(&error))?;
    // Whoever waits for this waits for a leader.
    match handshake::agree(socket, session.into(), BytesMut::new(), None).await {
        Ok(agreed) => Ok(Transport::Tls(Box::new(TlsStream::new(agreed, None)))),
        Err(HandshakeError::Io(error) | HandshakeError::Refused(error)) => Err(Refusal::explained(error)),
        Err(why @ (HandshakeError::Closed | HandshakeError::TooLong)) => Err(io::Error::other(why)),
    }
}
