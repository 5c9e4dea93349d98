//! The client side of TLS, for connections to other brokers, to controllers and to ZooKeeper.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use thalweg_config::TlsSettings;
use thalweg_engine_core::reactor::Socket;
use thalweg_security::client::{AuthenticationFailure, Cause, TlsOptions};

use super::handshake::{self, HandshakeError};
use super::{TlsError, TlsStream, Transport};

/// The TLS client options that follow from a listener's settings.
pub(crate) fn client_options(settings: &TlsSettings) -> TlsOptions {
    TlsOptions {
        keystore: Some(settings.keystore.clone()),
        truststore: settings.truststore.clone(),
        versions: settings.versions,
        cipher_suites: settings.cipher_suites.clone(),
        checks_names: settings.checks_names,
    }
}

pub(crate) fn client_config(options: &TlsOptions) -> Result<ClientConfig, TlsError> {
    options.config().map_err(|error| TlsError::Config(error.to_string()))
}

/// Performs the TLS handshake with `host`, whose certificate must match that name.
///
/// # Errors
/// A socket error, or a [`AuthenticationFailure`].
pub async fn connect_tls(socket: Socket, config: Arc<ClientConfig>, host: &str) -> io::Result<Transport> {
    let refused = |why: String| io::Error::from(AuthenticationFailure { cause: Cause::Tls, message: why });
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| refused(format!("{host} is not a valid TLS server name: {error}")))?;
    let session =
        ClientConnection::new(config, name).map_err(|error| AuthenticationFailure::of_tls(&error))?;
    // Do not use the low-priority worker, because replication waits for this handshake.
    match handshake::complete(socket, session.into(), BytesMut::new(), None).await {
        Ok(established) => Ok(Transport::Tls(Box::new(TlsStream::new(established, None)))),
        Err(HandshakeError::Io(error) | HandshakeError::Refused(error)) => {
            Err(AuthenticationFailure::explained(error))
        }
        Err(why @ (HandshakeError::Closed | HandshakeError::TooLong)) => Err(io::Error::other(why)),
    }
}
