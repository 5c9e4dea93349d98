//! The security of connections that this broker opens to other brokers: TLS and SASL as on the inter-broker listener.
//!
//! The listener's keystore provides this broker's client certificate, and its truststore verifies the other brokers. A second
//! connector has the settings of the KRaft controllers' listener.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::ClientConfig;
use thalweg_config::{
    BrokerConfig, ConfigError, ControllerListener, TokenRenewal, broker_credentials, broker_token_renewal,
};
use thalweg_engine_core::reactor::Socket;
use thalweg_security::client::{AuthenticationFailure, Cause, Credentials, Login, TlsOptions, TokenSource};

use crate::token::LoginToken;
use crate::transport::{
    Reloadable, Requirements, TlsError, Transport, client_config, client_options, connect_tls,
};

/// Why the inter-broker security settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConnectorError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot start the thread that refreshes this broker's OAUTHBEARER token: {0}")]
    Thread(#[from] io::Error),
}

/// The kind of node that a connector connects to, for error messages.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub name: &'static str,
    /// The name of the setting that selects the SASL mechanism.
    pub mechanism_key: &'static str,
}

pub(crate) const BROKER: Target =
    Target { name: "broker", mechanism_key: "sasl.mechanism.inter.broker.protocol" };
pub(crate) const CONTROLLER: Target =
    Target { name: "controller", mechanism_key: "sasl.mechanism.controller.protocol" };

/// Opens connections to other brokers, or to controllers. A broker has one for each.
pub struct Connector {
    listener: String,
    pub(crate) target: Target,
    /// The TLS and SASL settings. None until the stored settings are known.
    security: ArcSwapOption<ClientSecurity>,
}

#[derive(Default)]
struct ClientSecurity {
    tls: Option<Reloadable<ClientConfig, TlsOptions>>,
    sasl: Option<SaslCredentials>,
}

/// This broker's SASL credentials.
enum SaslCredentials {
    Password(Box<Credentials>),
    Token(Arc<LoginToken>, Box<(TokenSource, TokenRenewal)>),
}

impl Connector {
    /// Builds a connector from the settings of the inter-broker listener. It reuses the token of `previous`
    /// if the token settings are unchanged.
    ///
    /// # Errors
    /// If a required setting is missing. The error names the setting.
    pub fn new(config: &BrokerConfig, previous: Option<&Connector>) -> Result<Connector, ConnectorError> {
        let listener = &config.listeners[config.inter_broker_listener];
        let what = "connections to other brokers".to_owned();
        let tls = listener.tls.as_ref().map(|settings| {
            Reloadable::new(what, client_options(settings), Requirements::BROKERS, client_config)
        });
        let tls = tls.transpose()?;
        let previous = previous.and_then(|connector| connector.security.load_full());
        let sasl = match broker_credentials(config)? {
            None => None,
            Some(Credentials { tokens: Some(source), .. }) => {
                let settings = Box::new((source, broker_token_renewal(config)?));
                let token = match previous.as_ref().and_then(|previous| previous.sasl.as_ref()) {
                    Some(SaslCredentials::Token(token, old)) if *old == settings => Arc::clone(token),
                    _ => LoginToken::open(&listener.name, settings.0.clone(), settings.1)?,
                };
                Some(SaslCredentials::Token(token, settings))
            }
            Some(credentials) => Some(SaslCredentials::Password(Box::new(credentials))),
        };
        let security = ArcSwapOption::from_pointee(ClientSecurity { tls, sasl });
        Ok(Connector { listener: listener.name.clone(), target: BROKER, security })
    }

    /// Builds the connector for KRaft controllers, and reads its key stores.
    ///
    /// # Errors
    /// If the key stores cannot be used.
    pub fn to_controllers(listener: ControllerListener) -> Result<Connector, ConnectorError> {
        let ControllerListener { name, tls, credentials, token_renewal } = listener;
        let what = "connections to controllers".to_owned();
        let tls = tls
            .map(|options| Reloadable::new(what, options, Requirements::default(), client_config))
            .transpose()?;
        let sasl = match (credentials, token_renewal) {
            (Some(Credentials { tokens: Some(source), .. }), Some(renewal)) => {
                let token = LoginToken::open(&name, source.clone(), renewal)?;
                Some(SaslCredentials::Token(token, Box::new((source, renewal))))
            }
            (credentials, _) => credentials.map(Box::new).map(SaslCredentials::Password),
        };
        let security = ArcSwapOption::from_pointee(ClientSecurity { tls, sasl });
        Ok(Connector { listener: name, target: CONTROLLER, security })
    }

    /// A connector for a listener without TLS and SASL.
    pub fn plain(listener: &str) -> Connector {
        Connector {
            listener: listener.to_owned(),
            target: BROKER,
            security: ArcSwapOption::from_pointee(ClientSecurity::default()),
        }
    }

    /// A connector that opens no connection until it has [adopted](Self::adopt) settings.
    pub fn pending(listener: &str) -> Connector {
        Connector { listener: listener.to_owned(), target: BROKER, security: ArcSwapOption::empty() }
    }

    /// Uses the security settings of `other` for new connections.
    pub fn adopt(&self, other: &Connector) {
        self.security.store(other.security.load_full());
    }

    /// Whether the connector still lacks its settings, and so opens no connection.
    pub fn is_pending(&self) -> bool {
        self.security.load().is_none()
    }

    fn security(&self) -> io::Result<Arc<ClientSecurity>> {
        self.security
            .load_full()
            .ok_or_else(|| io::Error::other("this broker's listeners have not started yet"))
    }

    pub fn has_tls(&self) -> bool {
        self.security.load().as_ref().is_some_and(|security| security.tls.is_some())
    }

    /// The name of the listener that this connector connects to.
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// Starts a SASL login, and returns it with its first frame. None if the listener has no SASL.
    ///
    /// # Errors
    /// A [`AuthenticationFailure`] while there is no token to log in with.
    pub(crate) fn begin_login(&self, client_id: &str) -> io::Result<Option<(Login, Vec<u8>)>> {
        let begin = |credentials: &Credentials| Ok(Some(Login::begin(credentials, client_id)));
        match &self.security()?.sasl {
            None => Ok(None),
            Some(SaslCredentials::Password(credentials)) => begin(credentials),
            Some(SaslCredentials::Token(token, _)) => match token.credentials() {
                Some(credentials) => begin(&credentials),
                None => {
                    let message =
                        "this broker has no valid OAUTHBEARER token yet and keeps requesting one".to_owned();
                    Err(AuthenticationFailure { cause: Cause::Sasl, message }.into())
                }
            },
        }
    }

    /// Performs the TLS handshake, if there is one, with the broker at `host`. Its certificate must match `host`.
    ///
    /// # Errors
    /// A socket error, or a [`AuthenticationFailure`].
    pub async fn open(&self, socket: Socket, host: &str) -> io::Result<Transport> {
        match &self.security()?.tls {
            None => Ok(Transport::Plain(socket)),
            Some(tls) => connect_tls(socket, tls.current(), host).await,
        }
    }

    /// Reloads the keystore and truststore if they have changed.
    pub fn refresh(&self) {
        self.security.load_full().iter().flat_map(|security| &security.tls).for_each(Reloadable::refresh);
    }
}
