//! This broker as a client of the others of its cluster: whom it believes on their listener for each other, and who it says it is.
//!
//! What the listener has for its own clients serves here too: its key is this broker's certificate, its trust store says who has
//! signed those of the others.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use thalweg_engine::reactor::Socket;
use thalweg_security::client::{Cause, Credentials, Login, Refusal, TlsOptions};

use super::bearer::LoginToken;
use super::handshake::{self, HandshakeError};
use super::renewal::Renewed;
use super::stream::TlsStream;
use super::{TlsError, Transport};
use crate::config::{BrokerConfig, ConfigError, TlsSettings, broker_credentials, broker_token_renewal};

/// Why a broker cannot be a client of others.
#[derive(Debug, thiserror::Error)]
pub enum ConnectorError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("there is no thread that would renew this broker's token: {0}")]
    Thread(#[from] io::Error),
}

/// See the module. One per broker.
pub struct Connector {
    listener: String,
    tls: Option<Renewed<ClientConfig>>,
    proof: Option<Proof>,
}

/// What this broker shows where the listener asks who it is.
enum Proof {
    Password(Box<Credentials>),
    Token(Arc<LoginToken>),
}

impl Connector {
    /// As the inter-broker listener has it.
    ///
    /// # Errors
    /// What is missing, with the setting.
    pub fn new(config: &BrokerConfig) -> Result<Connector, ConnectorError> {
        let listener = &config.listeners[config.inter_broker_listener];
        let what = "connections to other brokers".to_owned();
        let tls = listener.tls.clone().map(|settings| Renewed::new(what, settings, client_config));
        let tls = tls.transpose()?;
        let proof = match broker_credentials(config)? {
            None => None,
            Some(Credentials { tokens: Some(source), .. }) => {
                let renewal = broker_token_renewal(config)?;
                Some(Proof::Token(LoginToken::open(&listener.name, source, renewal)?))
            }
            Some(credentials) => Some(Proof::Password(Box::new(credentials))),
        };
        Ok(Connector { listener: listener.name.clone(), tls, proof })
    }

    /// For a listener without TLS and SASL.
    pub fn plain(listener: &str) -> Connector {
        Connector { listener: listener.to_owned(), tls: None, proof: None }
    }

    /// The name of the listener that brokers have for each other.
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// A login and its first frame; None where the listener does not ask.
    ///
    /// # Errors
    /// A [`Refusal`] while there is no token to log in with.
    pub fn begin_login(&self, client_id: &str) -> io::Result<Option<(Login, Vec<u8>)>> {
        let begin = |credentials: &Credentials| Ok(Some(Login::begin(credentials, client_id)));
        match &self.proof {
            None => Ok(None),
            Some(Proof::Password(credentials)) => begin(credentials),
            Some(Proof::Token(token)) => match token.credentials() {
                Some(credentials) => begin(&credentials),
                None => {
                    let message =
                        "this broker has no token to log in with, and goes on asking for one".to_owned();
                    Err(Refusal { cause: Cause::Sasl, message }.into())
                }
            },
        }
    }

    /// What carries the connection to the broker at `host`, whom its certificate must name.
    ///
    /// # Errors
    /// The socket's, or a [`Refusal`].
    pub async fn open(&self, socket: Socket, host: &str) -> io::Result<Transport> {
        match &self.tls {
            None => Ok(Transport::Plain(socket)),
            Some(tls) => shake_hands_as_client(socket, tls.current(), host).await,
        }
    }

    /// Takes up files that were written since.
    pub(super) fn refresh(&self) {
        self.tls.iter().for_each(Renewed::refresh);
    }
}

fn client_config(settings: &TlsSettings) -> Result<ClientConfig, TlsError> {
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
pub async fn shake_hands_as_client(
    socket: Socket,
    config: Arc<ClientConfig>,
    host: &str,
) -> io::Result<Transport> {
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
