//! This broker's stored listener settings, and how they are applied on top of the file's configuration.
//!
//! Invariant: a stored security setting is applied or is an error; it is never skipped.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_security::placeholder;

use crate::BrokerConfig;
use crate::broker::dynamic::DynamicConfig;
use crate::broker::resolve::resolve;
use crate::error::ConfigError;
use crate::keys::listener_keys::{is_listener_setting, is_password, is_security_setting, is_store_key};
use crate::password_encoder::EncoderError;

/// The stored listener settings of one broker. Passwords are encoded.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoredListeners {
    settings: BTreeMap<String, String>,
    /// Stored security settings that cannot be set dynamically at their scope, and that differ from the file.
    misplaced: BTreeSet<String>,
}

/// Why the stored settings cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoredListenersError {
    #[error(
        "{0} cannot be set dynamically in this form: keystore and truststore settings need the prefix listener.name.NAME., \
         listener settings must be set per broker, and all others belong in server.properties. \
         Delete the stored value, or put the same one into server.properties"
    )]
    Misplaced(String),
    #[error("{name}: {source}")]
    Password { name: String, source: EncoderError },
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl StoredListeners {
    /// Selects the listener settings from `stored`, for a broker whose static configuration is `file`.
    pub fn of(file: &BrokerConfig, stored: &DynamicConfig) -> StoredListeners {
        let mut listeners = StoredListeners::default();
        let own = stored.broker.iter().map(|setting| (true, setting));
        for (is_own, (name, value)) in own.chain(stored.cluster.iter().map(|setting| (false, setting))) {
            if is_own && is_listener_setting(name) && !is_store_key(name) {
                listeners.settings.insert(name.clone(), value.clone());
            } else if is_security_setting(name)
                && file.properties.get(name).map(str::trim) != Some(value.trim())
            {
                listeners.misplaced.insert(name.clone());
            }
        }
        if !listeners.settings.is_empty() {
            let providers =
                stored.cluster.iter().chain(&stored.broker).filter(|(name, _)| placeholder::is_key(name));
            listeners.settings.extend(providers.map(|(name, value)| (name.clone(), value.clone())));
        }
        listeners
    }

    pub fn is_empty(&self) -> bool {
        self.settings.is_empty() && self.misplaced.is_empty()
    }

    /// The value of a setting, as it is stored.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// The names of all settings, including misplaced ones.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.settings.keys().chain(&self.misplaced).map(String::as_str)
    }

    /// The names of the settings that differ in `other`.
    pub fn differences<'a>(&'a self, other: &'a StoredListeners) -> BTreeSet<&'a str> {
        let differs = |name: &&str| {
            self.get(name) != other.get(name)
                || self.misplaced.contains(*name) != other.misplaced.contains(*name)
        };
        self.names().chain(other.names()).filter(differs).collect()
    }

    /// Returns the configuration `file` overridden by these settings. Blocks while it resolves host names and
    /// reads files.
    ///
    /// # Errors
    /// [`StoredListenersError`].
    pub fn resolve(&self, file: &BrokerConfig) -> Result<BrokerConfig, StoredListenersError> {
        if let Some(name) = self.misplaced.first() {
            return Err(StoredListenersError::Misplaced(name.escape_debug().to_string()));
        }
        if self.settings.is_empty() {
            return file.listener_error.clone().map_or_else(|| Ok(file.clone()), |error| Err(error.into()));
        }
        let mut merged = file.properties.clone();
        for (name, stored) in &self.settings {
            let failed =
                |source| StoredListenersError::Password { name: name.escape_debug().to_string(), source };
            let value = match is_password(name) {
                true => file.password_encoder.decode(stored).map_err(failed)?.0,
                false => stored.clone(),
            };
            merged.set(name.clone(), value);
        }
        Ok(resolve(merged, file.shards.into())?.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientCertificate, resolve_file};

    fn file() -> BrokerConfig {
        let settings = [
            ("listeners", "PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2"),
            ("ssl.keystore.location", "/old"),
            ("ssl.truststore.location", "/trust"),
            ("password.encoder.secret", "secret"),
            ("super.users", "User:a"),
        ];
        resolve(settings.into_iter().collect(), 1).unwrap().0
    }

    fn resolved(
        broker: &[(&str, &str)],
        cluster: &[(&str, &str)],
    ) -> Result<BrokerConfig, StoredListenersError> {
        let owned = |settings: &[(&str, &str)]| {
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let file = file();
        StoredListeners::of(&file, &DynamicConfig { broker: owned(broker), cluster: owned(cluster) })
            .resolve(&file)
    }

    #[test]
    fn stored_settings_override_the_file_with_their_passwords_decoded() {
        let encoded = file().password_encoder.encode("hidden").unwrap();
        let stored =
            [("listener.name.ssl.ssl.keystore.password", &*encoded), ("ssl.client.auth", "required")];
        let tls = resolved(&stored, &[]).unwrap().listeners.remove(1).tls.unwrap();
        assert_eq!(tls.keystore.password.unwrap().0, "hidden");
        assert_eq!(tls.client_certificate, ClientCertificate::Required);
    }

    #[test]
    fn a_keystore_may_be_set_only_dynamically_but_must_not_be_missing() {
        let settings =
            [("listeners", "PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2"), ("password.encoder.secret", "s")];
        assert!(resolve_file(settings[..1].iter().copied().collect(), 1).is_err());
        let file = resolve_file(settings.into_iter().collect(), 1).unwrap().0;
        let with = |name: &str| {
            let broker = BTreeMap::from([(name.to_owned(), "/k".to_owned())]);
            StoredListeners::of(&file, &DynamicConfig { broker, ..DynamicConfig::default() }).resolve(&file)
        };
        assert!(with("listener.name.ssl.ssl.keystore.location").unwrap().listeners[1].tls.is_some());
        assert!(with("listener.name.other.ssl.keystore.location").is_err() && with("my.key").is_err());
    }

    #[test]
    fn a_stored_security_setting_is_never_skipped() {
        let refusals = [
            resolved(&[("ssl.truststore.location", "/other")], &[]),
            resolved(&[], &[("listener.name.ssl.ssl.client.auth", "required")]),
            resolved(&[("allow.everyone.if.no.acl.found", "false")], &[]),
            resolved(&[], &[("super.users", "User:b")]),
            resolved(&[("ssl.client.auth", "true")], &[]),
            resolved(&[("listener.name.ssl.ssl.key.password", "encryptedPassword:AA==")], &[]),
        ];
        for (index, refusal) in refusals.iter().enumerate() {
            assert!(refusal.is_err(), "{index}");
        }
        assert!(resolved(&[("num.partitions", "x")], &[("super.users", "User:a")]).is_ok());
    }
}
