//! Everything that the listeners need for one set of stored settings, loaded and not yet in use. Building it blocks.

use std::sync::Arc;

use thalweg_config::{BrokerConfig, Listener, StoredListeners, StoredListenersError, TokenRules};
use thalweg_net::token::{KeyRing, KeyRingError};
use thalweg_net::{Acceptor, Connector, ConnectorError, TlsError, TrialClient};

use crate::host_name;

/// Why the listeners cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Stored(#[from] StoredListenersError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    #[error(transparent)]
    Connector(#[from] ConnectorError),
    /// Any of the other errors, with the values from config providers redacted.
    #[error("{0}")]
    Redacted(String),
}

/// The settings of a listener, with the certificates and keys loaded for them.
pub struct ListenerSecurity {
    pub settings: Listener,
    pub tls: Option<Acceptor>,
    /// The keys for verifying signed tokens, if the listener accepts those.
    pub token_keys: Option<Arc<KeyRing>>,
}

/// The loaded listeners of one set of stored settings.
pub struct Setup {
    pub stored: StoredListeners,
    pub listeners: Vec<Arc<ListenerSecurity>>,
    /// Index of the inter-broker listener.
    pub inter_broker: usize,
    /// The connector to other brokers. None for a standalone broker.
    pub connector: Option<Connector>,
    /// A client with the stores of the inter-broker listener, if it has TLS.
    pub trial_client: Option<TrialClient>,
}

impl Setup {
    /// Loads every store again. Token keys and this broker's own token are taken from `previous` if their settings are the
    /// same, so that a change does not depend on the identity provider.
    ///
    /// # Errors
    /// The first setting that cannot be applied.
    pub fn build(
        file: &BrokerConfig,
        stored: StoredListeners,
        connects_to_brokers: bool,
        previous: Option<&Setup>,
    ) -> Result<Setup, LoadError> {
        let mut config = stored.resolve(file)?;
        name_listeners(&mut config.listeners);
        Setup::load(&config, stored, connects_to_brokers, previous).map_err(|error| {
            let (message, redacted) = (error.to_string(), config.properties.redact(&error.to_string()));
            if redacted == message { error } else { LoadError::Redacted(redacted) }
        })
    }

    fn load(
        config: &BrokerConfig,
        stored: StoredListeners,
        connects_to_brokers: bool,
        previous: Option<&Setup>,
    ) -> Result<Setup, LoadError> {
        let previous_connector = previous.and_then(|setup| setup.connector.as_ref());
        let connector =
            connects_to_brokers.then(|| Connector::new(config, previous_connector)).transpose()?;
        let inter_broker = config.inter_broker_listener;
        let trial_client = config.listeners[inter_broker].tls.as_ref().and_then(TrialClient::new);
        let acceptors = Acceptor::all(config, connects_to_brokers)?;
        let mut listeners = Vec::new();
        for (settings, tls) in config.listeners.iter().cloned().zip(acceptors) {
            let token_keys = match previous.and_then(|setup| setup.listener(&settings.name)) {
                Some(old) if token_rules(&old.settings) == token_rules(&settings) => old.token_keys.clone(),
                _ => KeyRing::of(&settings)?,
            };
            listeners.push(Arc::new(ListenerSecurity { settings, tls, token_keys }));
        }
        Ok(Setup { stored, listeners, inter_broker, connector, trial_client })
    }

    pub fn listener(&self, name: &str) -> Option<&ListenerSecurity> {
        self.listeners.iter().find(|listener| listener.settings.name == name).map(|listener| &**listener)
    }

    pub fn has_tls(&self) -> bool {
        self.listeners.iter().any(|listener| listener.tls.is_some())
    }

    /// Reloads the key stores whose files have changed.
    pub fn refresh(&self) {
        self.listeners.iter().filter_map(|listener| listener.tls.as_ref()).for_each(Acceptor::refresh);
        self.connector.iter().for_each(Connector::refresh);
        self.trial_client.iter().for_each(TrialClient::refresh);
    }
}

fn token_rules(listener: &Listener) -> Option<&TokenRules> {
    listener.sasl.as_ref()?.tokens.as_ref()
}

/// Gives listeners without a host this machine's host name. The lookup may take seconds.
pub fn name_listeners(listeners: &mut [Listener]) {
    let mut name = None;
    for listener in listeners {
        if let Some((host @ None, _)) = &mut listener.advertised {
            *host = Some(name.get_or_insert_with(host_name::canonical).clone());
        }
    }
}
