//! The credentials that this broker uses on connections to other brokers and to controllers.

use thalweg_security::client::Credentials;

use super::{BrokerConfig, security_check};
use crate::Properties;
use crate::error::ConfigError;
use crate::listener::controller_listener::{self, ControllerListener};
use crate::listener::security::OfListener;
use crate::listener::token_renewal::TokenRenewal;
use crate::reader::Reader;

/// This broker's credentials for inter-broker connections; None if the inter-broker listener has no SASL.
///
/// # Errors
/// If a required setting is missing. A standalone broker does not need the credentials.
pub fn broker_credentials(config: &BrokerConfig) -> Result<Option<Credentials>, ConfigError> {
    let listener = &config.listeners[config.inter_broker_listener];
    let reader = Reader::new(&config.properties);
    let credentials = || OfListener::new(&reader, &listener.name).credentials(listener);
    listener.protocol.has_sasl().then(credentials).transpose()
}

/// When this broker refreshes its token for inter-broker connections.
///
/// # Errors
/// The first invalid value.
pub fn broker_token_renewal(config: &BrokerConfig) -> Result<TokenRenewal, ConfigError> {
    let listener = &config.listeners[config.inter_broker_listener];
    OfListener::new(&Reader::new(&config.properties), &listener.name).token_renewal()
}

impl ControllerListener {
    /// Resolves the settings for connections to controllers, without reading any keystore.
    ///
    /// # Errors
    /// If a setting is missing or cannot be enforced.
    pub fn resolve(properties: &Properties) -> Result<ControllerListener, ConfigError> {
        if let Some(name) = controller_listener::first_name(properties) {
            security_check::check_listener(properties, &name)?;
        }
        ControllerListener::read(properties)
    }
}
