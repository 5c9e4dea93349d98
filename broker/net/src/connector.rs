//! This broker as a client of the others of its cluster: whom it believes on their listener for each other, and who it says it is.
//!
//! What the listener has for its own clients serves here too: its key is this broker's certificate, its trust store says who has
//! signed those of the others.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::ClientConfig;
use thalweg_config::{BrokerConfig, ConfigError, TokenRenewal, broker_credentials, broker_token_renewal};
use thalweg_engine::reactor::Socket;
use thalweg_security::client::{Cause, Credentials, Login, Refusal, TokenSource};

use crate::token::LoginToken;
use crate::transport::{Renewed, TlsError, Transport, client_config, connect_tls};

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
    /// None until the stored settings are known.
    security: ArcSwapOption<ClientSecurity>,
}

#[derive(Default)]
struct ClientSecurity {
    tls: Option<Renewed<ClientConfig>>,
    proof: Option<Proof>,
}

/// What this broker shows where the listener asks who it is.
enum Proof {
    Password(Box<Credentials>),
    Token(Arc<LoginToken>, Box<(TokenSource, TokenRenewal)>),
}

impl Connector {
    /// As the inter-broker listener has it. The token of `previous` is kept if it has the same settings.
    ///
    /// # Errors
    /// What is missing, with the setting.
    pub fn new(config: &BrokerConfig, previous: Option<&Connector>) -> Result<Connector, ConnectorError> {
        let listener = &config.listeners[config.inter_broker_listener];
        let what = "connections to other brokers".to_owned();
        let tls = listener.tls.clone().map(|settings| Renewed::new(what, settings, client_config));
        let tls = tls.transpose()?;
        let previous = previous.and_then(|connector| connector.security.load_full());
        let proof = match broker_credentials(config)? {
            None => None,
            Some(Credentials { tokens: Some(source), .. }) => {
                let settings = Box::new((source, broker_token_renewal(config)?));
                let token = match previous.as_ref().and_then(|previous| previous.proof.as_ref()) {
                    Some(Proof::Token(token, old)) if *old == settings => Arc::clone(token),
                    _ => LoginToken::open(&listener.name, settings.0.clone(), settings.1)?,
                };
                Some(Proof::Token(token, settings))
            }
            Some(credentials) => Some(Proof::Password(Box::new(credentials))),
        };
        let security = ArcSwapOption::from_pointee(ClientSecurity { tls, proof });
        Ok(Connector { listener: listener.name.clone(), security })
    }

    /// For a listener without TLS and SASL.
    pub fn plain(listener: &str) -> Connector {
        Connector {
            listener: listener.to_owned(),
            security: ArcSwapOption::from_pointee(ClientSecurity::default()),
        }
    }

    /// One that opens no connection before it has [adopted](Self::adopt) settings.
    pub fn pending(listener: &str) -> Connector {
        Connector { listener: listener.to_owned(), security: ArcSwapOption::empty() }
    }

    /// Opens new connections as `other` does.
    pub fn adopt(&self, other: &Connector) {
        self.security.store(other.security.load_full());
    }

    fn security(&self) -> io::Result<Arc<ClientSecurity>> {
        self.security
            .load_full()
            .ok_or_else(|| io::Error::other("this broker's listeners have not started yet"))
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
        match &self.security()?.proof {
            None => Ok(None),
            Some(Proof::Password(credentials)) => begin(credentials),
            Some(Proof::Token(token, _)) => match token.credentials() {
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
        match &self.security()?.tls {
            None => Ok(Transport::Plain(socket)),
            Some(tls) => connect_tls(socket, tls.current(), host).await,
        }
    }

    /// Takes up files that were written since.
    pub fn refresh(&self) {
        self.security.load_full().iter().flat_map(|security| &security.tls).for_each(Renewed::refresh);
    }
}
